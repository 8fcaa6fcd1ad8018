"""Checks with the running daemon that the records of a steered name may be replaced."""

from collections.abc import Sequence
from typing import Any
from urllib.parse import quote

from dnslb.api import messages
from dnslb.cli.framework.control_client import DaemonNotRunning, UnknownToDaemon, call_control_api
from dnslb.cli.steer.plan import SteeringPlan, Target
from dnslb.errors import DnslbError
from dnslb.model.balancers.site_names import site_in
from dnslb.model.names import plain_name
from dnslb.model.operator_commands import subject_address

_WITHDRAWING_KINDS = {"drain": "drained", "force-down": "forced down"}


async def check_apply(target: Target, plan: SteeringPlan) -> None:
    """Raise `DnslbError` if the planned steering record could send clients to the wrong servers."""
    steered = target.steered
    if any(plain_name(lb.name) == steered.name for lb in target.config.loadbalancers):
        raise _still_managed_error(steered.name)
    if pools := plan.unpublished_pools:
        raise DnslbError(
            f"the pool {pools[0]} is not published; reload dnslb, and wait until dnslbctl why "
            f"{pools[0]} shows its addresses in DNS"
        )
    try:
        overrides = await _get(target, "/overrides")
    except DaemonNotRunning as error:
        raise DnslbError(
            f"{error}, so its drains are unknown; run this command where the daemon runs"
        ) from error
    explanation = await _explain(target, steered.name)
    if explanation is not None and explanation["rule"] != "steered":
        raise _still_managed_error(steered.name)
    watched = {pool["name"] for pool in explanation["steered"][0]["pools"]} if explanation else None
    served_values = plan.reachable_values(plan.before)
    for pool in steered.used_pools:
        pool_status = await _explain(target, pool.name)
        if pool_status is None or (watched is not None and pool.name not in watched):
            raise DnslbError(
                f"the running daemon does not have the pool {pool.name}; run dnslbctl reload first"
            )
        # A standby counts too, unless the pool has its own drain of it.
        possible = plan.published_by_pool[pool.name] | _undrained_addresses(pool_status)
        _check_drains(steered.name, overrides, pool_status, possible - served_values)


async def check_undo(target: Target) -> None:
    """Raise `DnslbError` if plain records would replace those that the daemon maintains."""
    try:
        explanation = await _explain(target, target.steered.name)
    except DaemonNotRunning:
        return  # The way back must also work during an outage of dnslb.
    if explanation and explanation["rule"] != "steered" and explanation["published"]:
        raise DnslbError("it already has plain records, which dnslb manages as a load balancer")


def _still_managed_error(name: str) -> DnslbError:
    return DnslbError(
        f"dnslb still manages {name} as a load balancer; remove its [lb] table, and run dnslbctl "
        "reload"
    )


def _check_drains(
    name: str,
    overrides: Sequence[messages.StandingOrder],
    pool: messages.Why,
    new_addresses: frozenset[str],
) -> None:
    """Refuse a pool that can give ``name`` a new address which is drained for that name."""
    for override in overrides:
        # An override without a load balancer covers every name that gets the address or the site.
        if override["kind"] not in _WITHDRAWING_KINDS or plain_name(override["lb"] or name) != name:
            continue
        addresses = {subject_address(override["subject"])}
        if site := site_in(override["subject"]):
            addresses = {e["address"] for e in pool["endpoints"] if e["site"] == site}
        if not (conflicts := addresses & new_addresses):
            continue
        address = min(conflicts)
        remedy = f"run dnslbctl drain {override.get('server_name', address)} --wait"
        if address not in _undrained_addresses(pool):
            remedy = f"see dnslbctl why {pool['name']} for why the pool still publishes it"
        raise DnslbError(
            f"{address} is {_WITHDRAWING_KINDS[override['kind']]} for {name}, but the pool "
            f"{pool['name']} can return it; {remedy}, or clear the override"
        )


def _undrained_addresses(pool: messages.Why) -> set[str]:
    return {
        endpoint["address"]
        for endpoint in pool["endpoints"]
        if not endpoint["override"] or endpoint["override"]["kind"] not in _WITHDRAWING_KINDS
    }


async def _explain(target: Target, name: str) -> messages.Why | None:
    """Return the daemon's view of a load balancer or steered name; None if it has neither."""
    try:
        explanation: messages.Why = await _get(target, f"/why/{quote(target.qualify(name))}")
    except UnknownToDaemon:
        return None
    return explanation


async def _get(target: Target, path: str) -> Any:
    return (await call_control_api(target.config.control_socket, path)).body
