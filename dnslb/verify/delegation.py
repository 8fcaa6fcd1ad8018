"""Checks each zone from a resolver's point of view: its delegation and its DNSSEC signature expiry.

A delegation to other name servers than the verified ones is not a fault by itself: they may be the
secondaries of a hidden primary, or serve the public side of a split view. `delegated-elsewhere`
therefore needs one of these findings, each confirmed by this machine's resolver:

- A delegated server returns other records than dnslb's.
- It still returns an address that dnslb has withdrawn. Only this reveals a copy of the zone.
- The parent zone says that the zone does not exist.
- The parent no longer delegates a zone that it did delegate, and dnslb's records do not resolve.

After a restart or a leader change, an open incident stands in for the lost findings. Its alert
fires again at once, and until a check rules it out.

No query is sent for a zone whose name servers are all on loopback.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.errors import NameServersUnknown, ProviderError
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.dns.records import RRsetKey
from dnslb.model.dns.served_answers import WithdrawnAddress
from dnslb.model.grouping import group_by
from dnslb.model.views.status import Severity
from dnslb.net.clock import Clock
from dnslb.net.local_address import is_loopback
from dnslb.ports import Alerts, PublishedRecords
from dnslb.verify.dns_query import NameServer, Records
from dnslb.verify.public_view import PublicView, Referral
from dnslb.verify.withdrawal_ages import WithdrawalAges

TICK_S = 60.0
WITHDRAWAL_POLL_S = 5.0
INTERVAL_S = 3600.0
RETRY_S = 300.0
"""How soon an inconclusive check is repeated."""
PAUSE_BETWEEN_ZONES_S = 5.0
"""The pause between the checks of two zones."""
DELEGATED_ELSEWHERE = Kind.DELEGATED_ELSEWHERE
SIGNATURES_EXPIRED = Kind.SIGNATURES_ENDED
_PROBLEM_BY_KIND = {
    DELEGATED_ELSEWHERE: "a wrong or missing delegation",
    SIGNATURES_EXPIRED: "expired DNSSEC signatures",
}
_TLDS_WITHOUT_REGISTRY = frozenset(
    {"arpa", "corp", "example", "home", "internal", "invalid", "lan", "local", "localhost", "test"}
)
"""No domain expires below these, although a local resolver may serve them as empty zones."""

type FindServersFn = Callable[[str], Awaitable[tuple[NameServer, ...]]]
type IsPrivateFn = Callable[[str], Awaitable[bool]]


class _Finding(NamedTuple):
    """The text of an alert about a zone."""

    message: str
    next_step: str
    outdated_name: str = ""
    """The name for which a withdrawn address was returned, if that is the finding."""
    is_undelegated: bool = False
    is_inherited: bool = False
    """Whether it is known only from an open incident, which does not tell its cause."""
    severity: Severity = "warning"


@dataclass(slots=True)
class _Zone:
    """This process's findings about one zone."""

    name: str
    records: Mapping[RRsetKey, tuple[str, ...]] = field(default_factory=dict)
    """The records of one of its names; empty while they are unknown."""
    due_mono: float = 0.0
    findings: dict[Kind, _Finding] = field(default_factory=dict)


class _Inconclusive(Exception):
    """A check can neither confirm nor rule out a problem, so the zone's alerts stay as they are."""


class DelegationChecker:
    """Periodically alerts on zones with a wrong delegation or expired DNSSEC signatures.

    ``find_servers`` returns the name servers that dnslb verifies for a zone, or raises
    `NameServersUnknown`. ``is_private`` is given if the provider has private zones.
    """

    def __init__(
        self,
        find_servers: FindServersFn,
        published_records: PublishedRecords,
        alerts: Alerts,
        clock: Clock,
        *,
        verify_timeout_s: float,
        is_private: IsPrivateFn | None = None,
        view: PublicView | None = None,
    ) -> None:
        self._find_servers = find_servers
        self._published = published_records
        self._alerts = alerts
        self._clock = clock
        self._provider_calls_private = is_private
        self._view = view or PublicView()
        self._withdrawals = WithdrawalAges(published_records, verify_timeout_s)
        self._zones: dict[str, _Zone] = {}
        # Unlike `_zones`, this outlasts a time as a follower.
        self._once_delegated: set[str] = set()

    async def run(self) -> None:
        """Check every zone periodically, and after each withdrawal, until cancelled."""
        end_mono = self._clock.now().mono + TICK_S
        while True:
            urgent_zones = await self._wait_for_urgent_zones(end_mono)
            start_mono = self._clock.now().mono
            end_mono = start_mono + TICK_S
            self._update_zones()
            for name in urgent_zones & self._zones.keys():
                self._zones[name].due_mono = -inf
            # A round ends with its tick, so that a withdrawal does not wait for hundreds of zones.
            for zone in sorted(self._zones.values(), key=lambda zone: zone.due_mono):
                if not zone.due_mono <= self._clock.now().mono < end_mono:
                    break
                zone.due_mono = start_mono + await self._check_and_get_interval_s(zone)
                await trio.sleep(PAUSE_BETWEEN_ZONES_S)

    async def _wait_for_urgent_zones(self, until_mono: float) -> set[str]:
        """Return the zones that get a complete withdrawal or inherit an alert by ``until_mono``."""
        with trio.move_on_after(max(0.0, until_mono - self._clock.now().mono)):
            while True:
                if zones := self._withdrawals.update(self._clock.now().mono):
                    return zones
                if zones := self._take_over_reported_zones():
                    return zones
                await trio.sleep(WITHDRAWAL_POLL_S)
        return set()

    def _take_over_reported_zones(self) -> set[str]:
        """Begin to track the new zones that have an open incident, and return them."""
        reported = {
            zone for kind in _PROBLEM_BY_KIND for zone in self._alerts.in_open_incidents(kind)
        }
        if untracked := reported - self._zones.keys():
            self._update_zones()
        return untracked & self._zones.keys()

    def _update_zones(self) -> None:
        """Refresh the zones and their records, and clear the alerts of zones that are gone."""
        earlier = self._zones
        tracked_names = set(earlier)
        self._zones = {}
        for name in self._published.names():
            if (zone_name := self._published.zone_of(name)) is None:
                continue
            if (zone := self._zones.get(zone_name)) is None:
                zone = self._zones[zone_name] = earlier.pop(zone_name, _Zone(zone_name))
                zone.records = {}
            if not zone.records and (zone_records := self._published.records(name)):
                zone.records = zone_records[1]
        for zone in earlier.values():
            for kind in zone.findings:
                self._alerts.clear(kind, zone.name)
        self._inherit_alerts(self._zones.keys() - tracked_names)

    def _inherit_alerts(self, zone_names: set[str]) -> None:
        """Raise the alerts that an earlier process or leader has reported for these zones."""
        for kind, problem in _PROBLEM_BY_KIND.items():
            open_alerts = self._alerts.in_open_incidents(kind)
            for name in sorted(zone_names.intersection(open_alerts)):
                self._once_delegated.add(name)
                self._zones[name].due_mono = -inf
                finding = _Finding(
                    f"{name} had {problem} before dnslb restarted or the leader changed, and no "
                    "check has confirmed a fix",
                    f"inspect the zone with dig +trace {name} SOA; dnslb keeps checking it",
                    severity=open_alerts[name].severity,
                    is_inherited=True,
                )
                self._set_alert(self._zones[name], kind, finding)

    async def _check_and_get_interval_s(self, zone: _Zone) -> float:
        interval_s = INTERVAL_S
        try:
            await self._check_zone(zone)
        except NameServersUnknown, ProviderError, _Inconclusive:
            # This is normal without internet access, and a provider's error has its own alert.
            interval_s = RETRY_S
        # Recheck a zone with an alert sooner, so that the alert resolves soon after the fix.
        return TICK_S if zone.findings else interval_s

    async def _check_zone(self, zone: _Zone) -> None:
        try:
            servers = [s for s in await self._find_servers(zone.name) if not is_loopback(s.address)]
            is_exempt = not servers
        except NameServersUnknown:
            servers = []  # They may be unknown because the domain has expired.
            is_exempt = await self._is_private(zone)
        if is_exempt:
            for kind in _PROBLEM_BY_KIND:
                self._set_alert(zone, kind, None)
            return
        referral = await self._view.fetch_referral(zone.name)
        if not referral.hosts:
            await self._check_undelegated_zone(zone, referral)
            return
        self._once_delegated.add(zone.name)
        if any(finding.is_undelegated for finding in zone.findings.values()):
            self._set_alert(zone, DELEGATED_ELSEWHERE, None)
        if not servers:
            raise _Inconclusive
        with suppress(_Inconclusive):
            finding = await self._find_expired_signatures(zone, referral, servers)
            self._set_alert(zone, SIGNATURES_EXPIRED, finding)
        finding = await self._find_wrong_delegation(zone, referral, servers)
        self._set_alert(zone, DELEGATED_ELSEWHERE, finding)

    async def _check_undelegated_zone(self, zone: _Zone, referral: Referral) -> None:
        """Judge a zone that its parent does not delegate, which is normal for a private one."""
        was_delegated = zone.name in self._once_delegated
        if was_delegated and not referral.parent:
            raise _Inconclusive  # The resolver does not even find the top-level domain.
        finding = await self._find_expiry(zone, referral)
        if finding is None and was_delegated:
            finding = await self._find_lost_delegation(zone, referral)
        self._set_alert(zone, DELEGATED_ELSEWHERE, finding)
        self._set_alert(zone, SIGNATURES_EXPIRED, None)  # No DS record requires signatures.
        if finding is None and was_delegated:
            raise _Inconclusive  # The resolver may only have cached the delegation.

    def _set_alert(self, zone: _Zone, kind: Kind, finding: _Finding | None) -> None:
        if finding is not None:
            zone.findings[kind] = finding
            self._alerts.put(finding.severity, kind, zone.name, finding.message, finding.next_step)
        elif zone.findings.pop(kind, None):
            self._alerts.clear(kind, zone.name)

    async def _is_private(self, zone: _Zone) -> bool:
        if self._provider_calls_private is None:
            return False
        return await self._provider_calls_private(zone.name)

    async def _find_expiry(self, zone: _Zone, referral: Referral) -> _Finding | None:
        """Find out whether both the parent and the resolver deny that a public zone exists."""
        parent = referral.parent
        has_registry = "." not in parent and parent not in _TLDS_WITHOUT_REGISTRY
        is_public = has_registry or zone.name in self._once_delegated
        if not (referral.is_nxdomain and is_public) or await self._is_private(zone):
            return None
        if await self._view.resolver_knows(zone.name, {key.name for key in zone.records}):
            return None
        evidence = (
            f"the name servers of {parent} and this machine's resolver both report that the zone "
            "does not exist"
        )
        if not has_registry:
            # The name does not tell the operator's own parent zone from a registry such as com.au.
            return _Finding(
                f"{parent} no longer delegates {zone.name}: {evidence}",
                f"restore the NS records of {zone.name} in {parent}; if a registry runs that zone, "
                "check whether your domain has expired",
                is_undelegated=True,
            )
        return _Finding(
            f"the domain of {zone.name} may have expired: {evidence}",
            f"renew the domain at the registrar, or restore the delegation of {zone.name}",
            is_undelegated=True,
        )

    async def _find_lost_delegation(self, zone: _Zone, referral: Referral) -> _Finding | None:
        """Find out whether dnslb's records have stopped resolving, now that the delegation is gone.

        The response code does not tell: a parent returns NOERROR if it has a wildcard, or if it
        signs its denials on the fly (RFC 9824).
        """
        if await self._is_private(zone):
            return None
        if not zone.records:
            raise _Inconclusive
        for key, values in zone.records.items():
            if await self._view.resolver_returns(key, values):
                return None
        return _Finding(
            f"{referral.parent} no longer delegates {zone.name}, and this machine's resolver does "
            f"not return dnslb's records for {min(zone.records).name}, so failover has no effect",
            f"restore the NS records of {zone.name} in its parent zone, or renew the domain if it "
            "has expired",
            is_undelegated=True,
        )

    async def _find_expired_signatures(
        self, zone: _Zone, referral: Referral, servers: Sequence[NameServer]
    ) -> _Finding | None:
        if not referral.is_signed:
            return None
        now_wall = self._clock.now().wall
        problem = await self._view.find_expired_signatures(zone.name, servers, now_wall)
        if problem is None:
            raise _Inconclusive
        if not problem:
            return None
        next_step = f"re-sign {zone.name} on that server, or remove the DS record at the registrar"
        # Resolvers try the next server after a bogus response, but know no hidden primary.
        for server in servers:
            if not referral.names_any([server]):
                continue
            if await self._view.find_expired_signatures(zone.name, [server], now_wall) == "":
                effect = f"depend on the other name servers of {zone.name}"
                return _Finding(f"{problem}, so resolvers that validate DNSSEC {effect}", next_step)
        return _Finding(
            f"{problem}, so resolvers that validate DNSSEC cannot resolve any name in {zone.name}",
            next_step,
            severity="critical",
        )

    async def _find_wrong_delegation(
        self, zone: _Zone, referral: Referral, servers: Sequence[NameServer]
    ) -> _Finding | None:
        if referral.names_any(servers):
            return None
        finding = await self._find_copy(zone, referral, servers)
        if finding is None or finding.is_inherited:
            return await self._find_other_records(zone, referral) or finding
        return finding

    async def _find_other_records(self, zone: _Zone, referral: Referral) -> _Finding | None:
        """Find out whether neither the resolver nor a delegated server returns dnslb's records."""
        if not zone.records:
            raise _Inconclusive
        key = min(key for key, values in zone.records.items() if values)
        if await self._view.resolver_returns(key, zone.records[key]):
            return None
        host, answer = next(iter((await self._view.delegated_answers(referral, key)).items()))
        if isinstance(answer, Records) and set(answer.values) == set(zone.records[key]):
            return None
        return _delegated_to(zone.name, host, f"{answer} for {key}")

    async def _find_copy(
        self, zone: _Zone, referral: Referral, servers: Sequence[NameServer]
    ) -> _Finding | None:
        """Find out whether the delegated servers have a copy of the zone that misses failovers."""
        earlier = zone.findings.get(DELEGATED_ELSEWHERE)
        outdated_name = earlier.outdated_name if earlier else ""
        withdrawals = self._withdrawals.sample(zone.name, outdated_name)
        is_suspect = earlier is not None and (earlier.is_inherited or bool(outdated_name))
        if not (withdrawals or is_suspect) or await self._is_private(zone):
            return None
        if await self._view.shares_address(referral, servers):
            return None
        if finding := await self._find_withdrawn_address(referral, withdrawals):
            return finding
        # The delegated servers have applied a withdrawal, of the outdated name if that is known.
        if any(outdated_name in ("", entry.name) for entry in withdrawals):
            return None
        # The address is back in DNS. The copy looks right again, but would miss the next failover.
        if await self._view.has_current_secondaries(zone.name, referral, servers):
            return None
        return earlier

    async def _find_withdrawn_address(
        self, referral: Referral, withdrawals: Sequence[WithdrawnAddress]
    ) -> _Finding | None:
        """Find a withdrawn address that both a delegated server and the resolver return."""
        by_key = group_by(withdrawals, lambda entry: RRsetKey(entry.name, rtype_of(entry.address)))
        for key, entries in by_key.items():
            answers = await self._view.delegated_answers(referral, key)
            usable = {host: a.values for host, a in answers.items() if isinstance(a, Records)}
            for entry in entries:
                hosts = [host for host, values in usable.items() if entry.address in values]
                if not hosts or not await self._view.resolver_returns(key, [entry.address]):
                    continue
                if not self._withdrawals.is_current(entry):
                    raise _Inconclusive
                address = entry.address.removesuffix(".")
                evidence = f"kept returning {address} for {key.name} after its withdrawal"
                return _delegated_to(entry.zone, hosts[0], evidence, outdated_name=key.name)
        return None


def _delegated_to(zone: str, host: str, evidence: str, *, outdated_name: str = "") -> _Finding:
    return _Finding(
        f"{zone} is delegated to {host}, which {evidence}. Clients do not get the records that "
        "dnslb writes, so failover has no effect",
        f"fix the delegation of {zone} at the registrar, or point dnslb at the provider that "
        "serves it",
        outdated_name,
    )
