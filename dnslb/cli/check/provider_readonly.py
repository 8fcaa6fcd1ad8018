"""The read-only checks of ``dnslb check provider``, each of which produces a finding.

A provider error is reported as such, and never taken as evidence about the records.
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager, nullcontext
from typing import Literal, NamedTuple

import trio

from dnslb.advice.long_ttl import long_ttl
from dnslb.advice.many_zones import notify_rate_advice, rate_limit_warning
from dnslb.advice.proxied_names import find_proxy_blockers
from dnslb.api.codec import to_time
from dnslb.api.text import plural
from dnslb.cli.check.proxied_names import proxy_finding
from dnslb.config.config import Config
from dnslb.config.provider_sections import AutodnsConfig
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.decide.status.alerts.readiness import names_by_blocker
from dnslb.decide.status.explanations import missing_zone_next_step
from dnslb.errors import CallDeferred, ProviderError
from dnslb.model.cname import ADDRESS_RTYPES, CNAME, MANAGED_RTYPES
from dnslb.model.dns.readiness import Caveat
from dnslb.model.dns.records import Capabilities, RRsetKey, ZoneReading
from dnslb.model.dns.writable_rrsets import failover_rrsets
from dnslb.model.names import plain_name
from dnslb.ports import Fence
from dnslb.providers import features
from dnslb.providers.common.call_order import BUDGET_POLL_S, JobRank

type Level = Literal["ok", "info", "warning", "error"]
type _ZoneResult = str | ProviderError | None
"""A name's zone, or why it could not be looked up; None if the provider has none."""
CLOCK_SKEW_S_MAX = 2.0
"""The tolerated clock skew. HTTP and TSIG timestamps have a resolution of one second."""
UNFOLDED_ZONES_MAX = 5
"""How many zones without a problem are reported in full when the others are folded."""
_PLACEHOLDER_NAME = "canary.invalid"
"""The name to look up if none is configured. It is in no zone (RFC 6761 6.4)."""
_NO_ZONE_MSG = "the provider has no zone that contains"


class ProviderFinding(NamedTuple):
    """The result of one provider check.

    ``subject`` is the name, zone or provider that it concerns.
    """

    level: Level
    subject: str
    sentence: str

    def __str__(self) -> str:
        return f"{self.subject}: {self.sentence}"


class _SubjectPrefixedFinding(ProviderFinding):
    """A finding whose sentence continues its subject, such as "belongs to ..."."""

    def __str__(self) -> str:
        return f"{self.subject} {self.sentence}"


type ReportFinding = Callable[[ProviderFinding], None]


class _ZoneFolder:
    """Passes findings on, but only counts the zones without a problem after the first few."""

    def __init__(self, report: ReportFinding) -> None:
        self._report = report
        # The findings of the zone that is being checked; None outside `zone`.
        self._held_findings: list[ProviderFinding] | None = None
        self._good_zone_count = 0
        self._folded_note_count = 0

    def report(self, finding: ProviderFinding) -> None:
        if self._held_findings is None:
            self._report(finding)
        else:
            self._held_findings.append(finding)

    @contextmanager
    def zone(self) -> Iterator[None]:
        """Hold back the findings of one zone until it is known whether any is a problem."""
        findings = self._held_findings = []
        try:
            yield
            if all(finding.level in ("ok", "info") for finding in findings):
                self._good_zone_count += 1
                if self._good_zone_count > UNFOLDED_ZONES_MAX:
                    self._folded_note_count += sum(f.level == "info" for f in findings)
                    findings.clear()
        finally:
            self._held_findings = None
            for finding in findings:
                self._report(finding)

    def report_folded(self, provider: str) -> None:
        """Report how many zones were left out, if any."""
        if (zone_count := self._good_zone_count - UNFOLDED_ZONES_MAX) <= 0:
            return
        text = f"no errors or warnings in {plural(zone_count, 'more zone')}"
        if self._folded_note_count:
            text += f" ({plural(self._folded_note_count, 'info line')} not shown)"
        self._report(ProviderFinding("ok", provider, f"{text}; pipe the output to list all zones"))


class ReadOnlyProviderCheck:
    """Checks a provider's zones, records, markers, permissions and clock, read-only."""

    def __init__(self, config: Config, bundle: ProviderBundle, report: ReportFinding) -> None:
        self._config = config
        self._provider_bundle = bundle
        self._provider = bundle.provider
        self._folder = _ZoneFolder(report)
        self._report_finding = self._folder.report
        self._has_waited = False
        self._policies = {lb.name: lb.policy for lb in config.loadbalancers}
        self._rrsets = {lb.name: failover_rrsets(lb) for lb in config.loadbalancers}

    async def run(self, *, has_canary: bool = False, folds_zones: bool = False) -> None:
        """Check the provider, and then each zone and its names, reporting every finding.

        With ``has_canary``, fencing and reloading are left to the canary test, which reports what
        it measures. With ``folds_zones``, one finding stands for most zones that have no problem.
        """
        zones = await self._group_by_zone([*{lb.name: lb for lb in self._config.lbs_and_templates}])
        # Without a zone the provider may be unreachable, so an "ok" for it would mislead.
        if zones and not has_canary:
            self._report_fencing(self._provider.capabilities)
        section = self._config.section
        is_bulk = isinstance(section, AutodnsConfig) and section.bulk
        if warning := rate_limit_warning(self._config.provider, len(zones), is_bulk=is_bulk):
            self._report("warning", self._config.provider_text, warning)
        for zone, names in sorted(zones.items()):
            await self._wait_for_budget(zone, len(zones))
            with self._folder.zone() if folds_zones else nullcontext():
                await self._check_zone(zone, names, has_canary=has_canary)
        self._folder.report_folded(self._config.provider_text)
        if advice := notify_rate_advice(self._config.provider, len(zones)):
            self._report("info", self._config.provider_text, advice)
        provider = self._provider_bundle.raw_provider
        if isinstance(provider, features.ClockSkew) and provider.clock_skew_s is not None:
            self._report_clock_skew(provider.clock_skew_s)
        if zones and isinstance(provider, features.ExpiringToken):
            await self._report_token_expiry(provider, min(zones))

    async def _wait_for_budget(self, zone: str, zone_count: int) -> None:
        """Wait until checking a zone leaves a running daemon the calls for a failover."""
        budget = self._provider_bundle.budget
        while budget is not None and not budget.has_room(JobRank.READ, 0, zone_count):
            await self._pause_for_rate_limit()
            if budget.admits_job(JobRank.READ, 0, zone_count):
                try:  # Only a call shows whether the limit has recovered.
                    await self._provider.read(zone, frozenset())
                except CallDeferred:
                    continue
                except ProviderError:
                    return  # The zone's check repeats the read, and reports the error.

    async def _find_zones(self, names: list[str]) -> dict[str, _ZoneResult]:
        """Return the result for each name, in their order.

        Zone files batch concurrent lookups. An API gets one at a time, to spare its rate limit.
        """
        bundle = self._provider_bundle
        has_files = isinstance(bundle.raw_provider, features.ZoneFiles)
        results_by_name: dict[str, _ZoneResult] = dict.fromkeys(names)
        pending_names = iter(names)

        async def look_up_pending() -> None:
            for name in pending_names:
                results_by_name[name] = await self._find_zone(name)

        if has_files:
            async with trio.open_nursery() as nursery:
                for _ in range(bundle.zone_lookup_concurrency):
                    nursery.start_soon(look_up_pending)
        else:
            await look_up_pending()
        return results_by_name

    async def _find_zone(self, name: str) -> _ZoneResult:
        while True:
            try:
                return await self._provider.find_zone(name)
            except CallDeferred:
                await self._pause_for_rate_limit()
            except ProviderError as error:
                return error

    async def _pause_for_rate_limit(self) -> None:
        if not self._has_waited:
            self._has_waited = True
            message = (
                "waiting for the API rate limit, to leave enough calls for a failover; this can "
                "take several minutes"
            )
            self._report("info", self._config.provider_text, message)
        await trio.sleep(BUDGET_POLL_S)

    async def _report_token_expiry(self, provider: features.ExpiringToken, zone: str) -> None:
        subject = self._config.provider_text
        try:
            expiry_wall = await provider.token_expiry_wall(zone)
        except ProviderError as error:
            self._report("info", subject, f"the token's expiry is unknown: {error}")
            return
        if expiry_wall is not None:
            message = f"the token is valid until {to_time(expiry_wall)}; failover stops after that"
            self._report("info", subject, message)

    def _report(self, level: Level, subject: str, message: str) -> None:
        self._report_finding(ProviderFinding(level, subject, message))

    async def _group_by_zone(self, names: list[str]) -> dict[str, list[str]]:
        """Return the names grouped by zone.

        A problem that affects several names is reported once.
        """
        names_by_zone: dict[str, list[str]] = {}
        by_problem: dict[str, list[str]] = {}
        for name, zone in (await self._find_zones(names or [_PLACEHOLDER_NAME])).items():
            if isinstance(zone, ProviderError):
                by_problem.setdefault(str(zone), []).append(name)
            elif zone is None:
                by_problem.setdefault(_NO_ZONE_MSG, []).append(name)
            else:
                names_by_zone.setdefault(zone, []).append(name)
        for problem, lb_names in by_problem.items():
            if names and problem == _NO_ZONE_MSG:
                hint = missing_zone_next_step(lb_names[0], self._config.provider)
                phrase = "this name" if len(lb_names) == 1 else "these names"
                self._report("error", _names_summary(lb_names), f"{_NO_ZONE_MSG} {phrase}; {hint}")
            elif names:
                self._report("error", _names_summary(lb_names), problem)
            elif problem != _NO_ZONE_MSG:
                self._report("error", self._config.provider_text, problem)
        if not names:
            problem = "no load balancer is configured, so there are no zones to check"
            self._report("warning", self._config.provider_text, problem)
        return names_by_zone

    def _report_fencing(self, capabilities: Capabilities) -> None:
        provider = self._config.provider_text
        if capabilities.fenced:
            message = (
                "fencing is enabled, so a former leader cannot change DNS (each write checks the "
                "ownership marker atomically)"
            )
            self._report("ok", provider, message)
        elif capabilities.shared:
            message = (
                "unfenced: the ownership marker is checked only before each write, so a stalled "
                "former leader may be able to write once after another has taken over"
                if capabilities.marked
                else "unfenced: the ownership marker is not used, so nothing stops a stalled "
                "former leader from writing after another has taken over"
            )
            if capabilities.marked and self._config.election == "singleton":
                message = (
                    "unfenced: the ownership marker is checked just before each write, not "
                    "atomically with it; no action is needed for a single instance"
                )
            self._report("warning", provider, message)

    async def _check_zone(self, zone: str, names: list[str], *, has_canary: bool) -> None:
        # A template stands for the names yet to be declared: it needs permission, but no records.
        templates = [name for name in names if name not in self._policies]
        names = [name for name in names if name in self._policies]
        configured_keys = frozenset(key for name in names for key in self._rrsets.get(name, ()))
        try:
            reading = await self._provider.read(zone, frozenset(names), configured=configured_keys)
        except ProviderError as error:
            message = str(error).removeprefix(f"{zone} ")  # The subject already names the zone.
            self._report("error", zone, message)
            return
        await self._validate_zone_file(zone)
        names = self._report_names(reading, names)
        if (fence := self._provider_bundle.fence) is not None:
            self._report_finding(await check_marker_owner(fence, zone, self._config.owner_id))
        if names := names + templates:
            await self._check_write_permission(zone, names, has_canary=has_canary)
            finding = await check_untested_precondition(self._provider_bundle, zone)
            will_reload = has_canary and self._config.file is not None
            if finding and not (will_reload and finding.level == "info"):
                self._report_finding(finding)

    def _report_names(self, reading: ZoneReading, names: list[str]) -> list[str]:
        """Report the findings about each name, and return the names that can fail over."""
        all_blocked_names: set[str] = set()
        proxied_lbs = (lb for lb in self._config.loadbalancers if lb.name in reading.proxied)
        blockers_by_name = {**find_proxy_blockers(proxied_lbs), **reading.blockers}
        for blocker, blocked_names in names_by_blocker(blockers_by_name, reading.names).items():
            all_blocked_names.update(blocked_names)
            for name in blocked_names:
                self._report("error", name, f"cannot fail over: {blocker}")
        names = [name for name in names if name not in all_blocked_names]
        for name in names:
            self._report_existing_records(reading, name)
            self._warn_about_underscore(reading, name)
            self._report_long_ttl(reading, name)
            policy = self._policies[name]
            if self._config.has_proxy and (finding := proxy_finding(reading, name, policy)):
                self._report(finding[0], name, finding[1])
        return names

    async def _validate_zone_file(self, zone: str) -> None:
        if isinstance(provider := self._provider_bundle.raw_provider, features.ZoneFiles):
            ok_finding = ProviderFinding("ok", zone, "the zone file is valid")
            self._report_finding(await _run_caveat_check(provider.validate, zone) or ok_finding)

    async def _check_write_permission(
        self, zone: str, names: list[str], *, has_canary: bool
    ) -> None:
        if not isinstance(self._provider_bundle.raw_provider, features.SupportsPermissionCheck):
            uses_marker = self._provider_bundle.fence is not None
            finding = _write_untested_finding(zone, uses_marker=uses_marker, has_canary=has_canary)
            self._report_finding(finding)
            return
        try:
            message = await self._provider_bundle.rehearse(zone, names)
        except ProviderError as error:
            self._report("error", zone, str(error))
        else:
            if not has_canary and self._config.file is None:
                message += "; to test a real write, add --canary NAME"
            self._report("ok", zone, message)

    def _is_cname(self, name: str) -> bool:
        return RRsetKey(name, CNAME) in self._rrsets.get(name, ())

    def _report_existing_records(self, reading: ZoneReading, name: str) -> None:
        wildcard = reading.wildcards.get(name)
        created_rtypes = [key.rtype for key in self._rrsets.get(name, ())]
        lbs = (lb for lb in self._config.loadbalancers if lb.policy.overrides_wildcard)
        setting = "adopt-existing" if self._config.adopt_existing else ""
        if wildcard and plain_name(name) in (plain_name(lb.name) for lb in lbs):
            setting = "override-wildcard"
        if wildcard and setting and wildcard.is_adoptable(name, created_rtypes):
            message = (
                f"currently answered by the wildcard {wildcard.owner}. With {setting}, dnslb "
                "creates its own record, and names below it stop resolving"
            )
            self._report("info", name, message)
        else:
            self._report_finding(_existing_records_finding(reading, name, self._is_cname(name)))

    def _warn_about_underscore(self, reading: ZoneReading, name: str) -> None:
        """Warn about a name to which the zone file provider may refuse to add addresses."""
        if self._config.file is None or "_" not in name or self._is_cname(name):
            return
        if not any(RRsetKey(name, rtype) in reading.rrsets for rtype in ADDRESS_RTYPES):
            message = (
                "contains an underscore, which named rejects by default (check-names); choose "
                "another name, or add its first address record to the zone file manually"
            )
            self._report("warning", name, message)

    def _report_long_ttl(self, reading: ZoneReading, name: str) -> None:
        rtypes = (CNAME,) if self._is_cname(name) else ADDRESS_RTYPES
        rrsets = (reading.rrsets.get(RRsetKey(name, rtype)) for rtype in rtypes)
        ttl = max((rrset.ttl for rrset in rrsets if rrset), default=0)
        capabilities = self._provider.capabilities
        ttl_min = max(capabilities.ttl_min, reading.ttl_min)
        policy = self._policies[name]
        if notice := long_ttl(name, policy, ttl, ttl_min, deletes_first=capabilities.deletes_first):
            message = f"{notice.sentence.removeprefix(f'{name} ')}; {notice.next_step}"
            self._report("info", name, message)

    def _report_clock_skew(self, skew_s: float) -> None:
        provider = self._config.provider_text
        if abs(skew_s) <= CLOCK_SKEW_S_MAX:
            self._report("ok", provider, f"clock skew is within {CLOCK_SKEW_S_MAX:g} s")
            return
        side = "ahead of" if skew_s > 0 else "behind"
        message = (
            f"the provider's clock is {abs(skew_s):.0f} s {side} this machine's; synchronize both "
            "with NTP"
        )
        self._report("warning", provider, message)


async def check_untested_precondition(bundle: ProviderBundle, zone: str) -> ProviderFinding | None:
    """Return a finding about any failover precondition of ``zone`` that only a write can test.

    The finding may instead report what an earlier write has shown.
    """
    return await _run_caveat_check(bundle.caveat, zone)


async def _run_caveat_check(
    check: Callable[[str], Awaitable[Caveat | None]], zone: str
) -> ProviderFinding | None:
    try:
        caveat = await check(zone)
    except ProviderError as error:
        return ProviderFinding("error", zone, str(error))
    if caveat is None:
        return None
    return ProviderFinding("warning" if caveat.is_warning else "info", zone, caveat.text)


async def check_marker_owner(fence: Fence, zone: str, owner_id: str | None) -> ProviderFinding:
    """Read a zone's ownership marker, and return a finding that says who owns the zone."""
    try:
        marker = await fence.read(zone)
    except ProviderError as error:
        return ProviderFinding("error", zone, str(error))
    if marker is None:
        message = "has no ownership marker yet; dnslb creates one if it can write to the zone"
        return ProviderFinding("ok", zone, message)
    if marker.owner_id == owner_id:
        message = f"the ownership marker is ours (epoch {marker.epoch}, term {marker.term})"
        return ProviderFinding("ok", zone, message)
    message = (
        f"belongs to owner id {marker.owner_id!r}, but this configuration uses {owner_id!r}, so "
        "dnslb will not update the zone. If this is the same installation, set owner-id = "
        f"{marker.owner_id!r}; if the other one has stopped, run 'dnslb adopt {zone} --config FILE'"
    )
    return _SubjectPrefixedFinding("error", zone, message)


def _write_untested_finding(zone: str, *, uses_marker: bool, has_canary: bool) -> ProviderFinding:
    """Return the finding that write permission cannot be tested without writing."""
    untested_note = "write permission was not tested (add --canary NAME to test it)"
    if has_canary:
        untested_note = "write permission is tested only for the canary name"
    if uses_marker:
        hint = "a running dnslb tests this zone when it writes the ownership marker"
        return ProviderFinding("ok", zone, f"the zone is readable, but {untested_note}; {hint}")
    message = (
        f"{untested_note}; ownership markers are not in use, so a missing permission would go "
        "unnoticed until the first DNS update"
    )
    return ProviderFinding("warning", zone, message)


def _existing_records_finding(reading: ZoneReading, name: str, is_cname: bool) -> ProviderFinding:
    if not is_cname and (target := reading.cnames.get(name)) is not None:
        message = (
            f"is a CNAME to {target}, so it cannot have address records; remove the CNAME from "
            f"{reading.zone}, or remove the name from dnslb"
        )
        return ProviderFinding("error", name, message)
    if (wildcard := reading.wildcards.get(name)) is not None:
        message = (
            f"currently answered by the wildcard {wildcard.owner}. Creating its own record needs "
            "approval; review it with 'dnslb plan'"
        )
        return ProviderFinding("warning", name, message)
    rrs = [reading.rrsets.get(RRsetKey(name, rtype)) for rtype in MANAGED_RTYPES]
    records_text = " and ".join(
        f"{rrset.key.rtype} {', '.join(rrset.values)} (TTL {rrset.ttl})" for rrset in rrs if rrset
    )
    absent_text = "no CNAME record yet" if is_cname else "no A or AAAA records yet"
    return ProviderFinding("ok", name, f"has {records_text or absent_text} in zone {reading.zone}")


def _names_summary(names: Iterable[str]) -> str:
    first_name, *other_names = names
    if len(other_names) > 1:
        return f"{first_name} and {len(other_names)} other names"
    return " and ".join([first_name, *other_names])
