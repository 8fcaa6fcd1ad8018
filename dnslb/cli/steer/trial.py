"""Tries a steering record under a temporary name, on every name server of its zone.

A plain record is written with it. That shows when a server has loaded the change, so that neither
a lagging server nor a wildcard is mistaken for the result.
"""

import secrets
from collections.abc import Sequence

import trio

from dnslb.cli.steer.plan import SteeringPlan, Target, open_zone
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.daemon.publish.verification import make_dns_clients
from dnslb.errors import DnslbError, NameServersUnknown, ProviderError
from dnslb.model.dns.records import RRset, RRsetKey
from dnslb.model.steering import ServerFinding, SteeringProbe
from dnslb.net.concurrency import gather
from dnslb.providers.common.steering import NameRecord, SteeringZone
from dnslb.verify.dns_query import DnsQueryClient, NameServer, QueryFailure, Question
from dnslb.verify.servers import QUERY_S_MAX
from dnslb.verify.steered_answers import check_server

_SIGNAL_VALUES = ("192.0.2.0",)
_POLL_INTERVAL_S = 0.5
_SERVERS_ADVICE = "list the name servers with --verify-servers"


async def try_record(target: Target, plan: SteeringPlan, bundle: ProviderBundle) -> None:
    """Raise `DnslbError` unless each name server that has a route serves the record correctly."""
    if not target.config.verify.enabled:
        raise DnslbError(f"the record cannot be tried with verify-servers off; {_SERVERS_ADVICE}")
    client, finder = make_dns_clients(target.config, bundle)
    try:
        found = await finder.find(plan.zone)
    except NameServersUnknown as error:
        raise DnslbError(f"the record cannot be tried: {error}; {_SERVERS_ADVICE}") from error
    zone = open_zone(bundle, plan.zone)
    steered = target.steered._replace(name=f"dnslb-trial-{secrets.token_hex(4)}.{plan.zone}")
    signal = RRset(RRsetKey(f"loaded-{steered.name}", "A"), 1, _SIGNAL_VALUES)
    built = await zone.build_steering(plan.request._replace(steered=steered))
    records = [*built.records, *zone.build_plain(signal)]
    probe = SteeringProbe(steered, plan.published_by_pool, is_thorough=True)
    limit_s = target.config.verify.timeout_s
    print(f"Trying the record as {steered.name}.", flush=True)
    try:
        await zone.replace([], records)
        findings = await gather(
            found.servers, lambda server: _try_at(client, server, probe, signal.key, limit_s)
        )
    finally:
        await _remove(zone, records, f"{steered.name} and {signal.key.name}")
    for reason in found.skip_reasons:
        print(f"  not tried: {reason}")
    for server, finding in zip(found.servers, findings, strict=True):
        if finding is not None and finding.outcome != "explained":
            raise DnslbError(f"in the trial, {finding.problem}; {_advice(finding, plan)}")
        print(f"  {server}: {'correct' if finding else 'not tried, no route from this machine'}")
    if not any(findings):
        raise DnslbError(f"no name server can be reached from this machine; {_SERVERS_ADVICE}")


def _advice(finding: ServerFinding, plan: SteeringPlan) -> str:
    if finding.outcome == "unknown":
        return (
            "fix that server (from PowerDNS 5.1, a secondary needs enable-lua-record-updates=yes), "
            "or leave it out with --verify-servers if clients do not use it"
        )
    if plan.after.warnings:
        return "; also, ".join(plan.after.warnings)
    return (
        "every name server of the zone must be PowerDNS with enable-lua-records=shared, and 4.9 or "
        "later for a name that has other records"
    )


async def _try_at(
    client: DnsQueryClient,
    server: NameServer,
    probe: SteeringProbe,
    signal: RRsetKey,
    limit_s: float,
) -> ServerFinding | None:
    problem = "does not respond"
    with trio.move_on_after(limit_s) as load_scope:
        while True:
            # Pause first, because a server caches its answer to a query that comes too early.
            await trio.sleep(_POLL_INTERVAL_S)
            answer = await client.query(server, Question(*signal), QUERY_S_MAX)
            if isinstance(answer, QueryFailure):
                if answer.is_unreachable:
                    return None
                problem = str(answer)
            elif answer.values == _SIGNAL_VALUES:
                break
            else:
                problem = f"has not loaded the change after {limit_s:g} s (verify-timeout)"
    if load_scope.cancelled_caught:
        return ServerFinding("unknown", f"{server} {problem}")
    return await check_server(client, server, probe)


async def _remove(zone: SteeringZone, records: Sequence[NameRecord], names: str) -> None:
    # Also after Ctrl-C. The provider's requests have their own time limits.
    with trio.CancelScope(shield=True):
        try:
            await zone.replace(records, [])
        except ProviderError as error:
            print(f"warning: delete the temporary records {names}, if they exist: {error}")
