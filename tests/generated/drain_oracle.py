"""Judges the drain guarantee in `docs/internals/safety.md` from the served records and their TTLs.

- ``drained``: no write adds a drained or forced-down address, except as a last resort.
- ``silent``: a last resort raises an alert.
- ``cached``: when ``drain --wait`` succeeds, no resolver can still have the address.
- ``command``: a drain is refused, and a wait fails, only for a documented reason.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from tests.generated.alert_oracle import Alert
from tests.generated.expectations import AUTO_DETECTION_S, SLACK_S, flap_damping_s
from tests.generated.ground_truth import (
    LONG_AGO,
    NEVER,
    Balancer,
    ProviderCopy,
    ProviderFaults,
    ServerEntry,
)
from tests.generated.oracle import (
    FAILOVER_DEADLINE_S,
    STALE_WRITE_S,
    Oracle,
    Violation,
    format_values,
)
from tests.generated.overrides import Override
from tests.generated.scenario import Provider, host_name

DRAIN_WAIT_TIMEOUT_S = 150
SHORT_TTL_S = 60
"""A wait must outlast TTLs up to this one, if nothing stands in its way."""


@dataclass(eq=False)
class DrainWait:
    """A ``drain --wait`` in progress."""

    override: Override
    entries: list[tuple[ProviderCopy, ServerEntry]]
    """The records that it must wait for."""
    started_at: float
    may_fail: bool = False
    may_be_interrupted: bool = False


class DrainOracle:
    def __init__(self, oracle: Oracle, get_ttls: Callable[[str, Provider], set[int]]) -> None:
        self._oracle, self._truth, self._get_ttls = oracle, oracle.ground_truth, get_ttls
        self.waits: list[DrainWait] = []
        self.violation: Violation | None = None
        """What a wait found in the background; the next `judge` raises it."""
        self._has_drain_wait_steps = any(
            step.action == "drain_wait" for step in oracle.scenario.steps
        )
        self._ttl_by_copy: dict[ProviderCopy, int] = {}
        self._longest_ttl_by_copy: dict[ProviderCopy, int] = {}
        self._cached_until: dict[tuple[ProviderCopy, str], float] = {}

    # ------------------------------------------------------------------------------------- health

    def _usable_from(self, balancer: Balancer, entry: ServerEntry) -> float:
        """Return when the leader certainly counts an entry as healthy, also after a start."""
        expectations = self._oracle.expectations
        checked_from = max(
            expectations.started_at, expectations.agents_ready_from, balancer.added_at
        )
        checked_from += (
            expectations.first_check_round_s
            + expectations.detection_s(balancer, entry.server)
            + SLACK_S
        )
        checked_from += flap_damping_s(self._truth.servers[entry.server].failure_count)
        if balancer.uses_auto_check:
            checked_from += AUTO_DETECTION_S if entry.has_passed else NEVER
        return max(expectations.usable_from(balancer, entry), checked_from)

    def _other_entries(self, balancer: Balancer, override: Override) -> list[ServerEntry]:
        return [
            entry
            for entry in balancer.entries_by_server.values()
            if not any(part.covers(balancer, entry) for part in override.parts)
        ]

    def _count_alternatives(self, balancer: Balancer, override: Override, cutoff_at: float) -> int:
        other_entries = self._other_entries(balancer, override)
        return sum(self._usable_from(balancer, entry) < cutoff_at for entry in other_entries)

    def _may_need_ipv4(self, balancer: Balancer, override: Override) -> bool:
        """Return whether a drain takes IPv4 addresses, and leaves none that surely works."""
        others = self._other_entries(balancer, override)
        if all(entry in others for entry in balancer.entries_by_server.values() if entry.is_ipv4):
            return False
        usable_times = [self._usable_from(balancer, entry) for entry in others if entry.is_ipv4]
        return all(usable_at >= self._truth.now() for usable_at in usable_times)

    def _has_no_alternative(self, balancer: Balancer, override: Override, cutoff_at: float) -> bool:
        """Return whether all other addresses have certainly been down or removed ``cutoff_at``."""
        return all(
            not (entry.override_kind or entry.is_cordoned)
            and self._oracle.expectations.unusable_from(balancer, entry) < cutoff_at
            for entry in self._other_entries(balancer, override)
        )

    # ------------------------------------------------------------------------------------- writes

    def on_write(self, copy: ProviderCopy, before: set[str], after: set[str]) -> None:
        oracle, now, balancer = self._oracle, self._truth.now(), copy.balancer
        # Exception: "a write that was already sent".
        sent_at = (
            now - oracle.write_times_for(copy, is_urgent=False).write_s - oracle.extra_tolerance_s
        )
        for entry in balancer.entries_by_server.values():
            override = self._truth.override_of(balancer, entry)
            if entry.value not in after - before or override is None or override.kind == "force-up":
                continue
            if max(override.acknowledged_at, entry.override_changed_at) > sent_at:
                continue
            # Exceptions: "a drained address that passes its checks", "`when-all-down`".
            is_allowed = override.has_last_resort(balancer, entry)
            is_allowed |= copy.name.when_all_down == "all" and (
                override.kind == "force-down" or not _has_undrained(balancer, now - STALE_WRITE_S)
            )
            if not is_allowed or self._count_alternatives(balancer, override, now - STALE_WRITE_S):
                change_text = (
                    f"{copy.key} changed from {format_values(before)} to {format_values(after)}"
                )
                raise Violation(
                    "drained", f"{change_text}, despite {override.kind} {override.subject}"
                )

    def check_alerts(self, alerts: Sequence[Alert]) -> None:
        """Require an alert for each name that has no alternative to its last resort."""
        oracle, cutoff_at = self._oracle, self._truth.now() - FAILOVER_DEADLINE_S
        alert_kinds = ("drain-ignored", "all-down", "unknown")
        alert_subjects = {alert["subject"] for alert in alerts if alert["kind"] in alert_kinds}
        for copy in self._truth.copies_by_key.values() if self._truth.overrides_by_target else ():
            balancer, publish_time_by_value = (
                copy.balancer,
                oracle.history(copy).published_at_by_address,
            )
            for entry in (
                entry for entry in balancer.listed_entries if entry.override_kind == "drain"
            ):
                changed_at = max(
                    entry.override_changed_at, entry.listing_changed_at, balancer.added_at
                )
                changed_at = max(changed_at, publish_time_by_value.get(entry.value, NEVER))
                if (
                    max(changed_at, oracle.writable_from(copy, is_urgent=True)) < cutoff_at
                    and entry.value in oracle.served_values(copy)[0]
                    and self._has_no_alternative(
                        balancer, self._truth.override_of(balancer, entry), cutoff_at
                    )
                    and alert_subjects.isdisjoint((copy.key, "more"))
                ):
                    text = f"{copy.key} has only the drained {entry.value}, and no alert reports it"
                    raise Violation("silent", text)

    # ----------------------------------------------------------------------------------- commands

    def may_refuse(self, override: Override) -> bool:
        """Return whether a drain may leave a name with too few healthy addresses."""
        return override.kind == "drain" and any(
            self._count_alternatives(balancer, override, self._truth.now())
            < max(balancer.name.min_published, 1)
            or self._may_need_ipv4(balancer, override)
            for balancer in self._truth.balancers_by_name.values()
            if any(
                override.covers(balancer, entry) for entry in balancer.entries_by_server.values()
            )
        )

    def must_refuse(self, override: Override) -> bool:
        """Return whether a drain that is not issued yet selects a name's last healthy address."""
        now, balancers_by_name = self._truth.now(), self._truth.balancers_by_name
        return (override.kind, override.is_site) == ("drain", False) and any(
            self._has_no_alternative(balancer, override, now - SLACK_S)
            and self._usable_from(balancer, entry) < now
            for balancer in map(balancers_by_name.get, override.revisions_by_fqdn)
            for entry in balancer.listed_entries
            if entry.value == override.target
        )

    # -------------------------------------------------------------------------------------- waits

    def judge(self) -> None:
        """Note how long resolvers may cache what is served now, and what obstructs the waits."""
        if self.violation is not None:
            raise self.violation
        for copy in self._truth.copies_by_key.values() if self._has_drain_wait_steps else ():
            if ttls := self._get_ttls(copy.name.fqdn, copy.provider):
                self._ttl_by_copy[copy] = min(ttls)
                self._longest_ttl_by_copy[copy] = max(self._longest_ttl_by_copy.get(copy, 0), *ttls)
            cached_until = self._truth.now() + self._ttl_by_copy.get(copy, 0)
            for value in self._visible_values(copy):
                self._cached_until[copy, value] = max(
                    cached_until, self._cached_until.get((copy, value), 0)
                )
        for wait in self.waits:
            self._update_wait_exemptions(wait)

    def _visible_values(self, copy: ProviderCopy) -> set[str]:
        """Return the values of dnslb's records. Exception: "`--wait` cannot observe the name"."""
        provider_values, secondary_values = self._oracle.served_values(copy)
        if self._truth.scenario.is_verified(copy.provider):
            provider_values = provider_values | secondary_values
        return provider_values.difference(self._oracle.history(copy).notice_deadlines_by_address)

    def begin_wait(self, override: Override) -> DrainWait:
        wait = DrainWait(override, [*self._covered_records(override)], self._truth.now())
        # Rule 5.7: a released name that still has the address must keep the wait from succeeding.
        values = {entry.value for _, entry in wait.entries if override.covers_all_names}
        for copy in self._truth.released_copies_by_key.values():
            visible_values = values & self._visible_values(copy)
            wait.entries += [
                (copy, e)
                for e in copy.balancer.entries_by_server.values()
                if e.value in visible_values
            ]
            wait.may_fail |= bool(visible_values)
        self.waits.append(wait)
        self._update_wait_exemptions(wait)
        return wait

    def _covered_records(self, override: Override) -> Iterator[tuple[ProviderCopy, ServerEntry]]:
        """Yield the records that a wait covers, whether or not they are still configured."""
        copy_entry_pairs = [
            (c, e)
            for c in self._truth.copies_by_key.values()
            for e in c.balancer.entries_by_server.values()
        ]
        covered_pairs = [
            (copy, entry)
            for copy, entry in copy_entry_pairs
            if any(part.covers(copy.balancer, entry) for part in override.parts)
        ]
        values = {entry.value for _, entry in covered_pairs} if override.covers_all_names else ()
        return (
            pair for pair in copy_entry_pairs if pair[1].value in values or pair in covered_pairs
        )

    def _update_wait_exemptions(self, wait: DrainWait) -> None:
        truth, oracle, override, now = self._truth, self._oracle, wait.override, self._truth.now()
        changed_at = max(
            oracle.expectations.ready_from, oracle.expectations.stopped_at, oracle.handed_over_at
        )
        wait.may_be_interrupted |= changed_at > wait.started_at or bool(truth.stopped_agents)
        wait.may_fail |= truth.overrides_by_target.get(override.target) is not override
        for copy, entry in self._covered_records(override):
            balancer, exemptions = copy.balancer, oracle.obstacle_tracker.exemptions_by_copy[copy]
            takeover_s, write_s = oracle.write_times_for(copy, is_urgent=False)
            wait.may_fail |= (
                truth.faults_by_provider[copy.provider] != ProviderFaults()
                or max(exemptions.blocked_until, exemptions.refused_at) > wait.started_at
                or bool(
                    exemptions.holdable_values or oracle.history(copy).notice_deadlines_by_address
                )
                or takeover_s + write_s > DRAIN_WAIT_TIMEOUT_S - SHORT_TTL_S - FAILOVER_DEADLINE_S
                or self._longest_ttl_by_copy.get(copy, 0) > SHORT_TTL_S
                or truth.override_of(balancer, entry) not in override.parts
                or self._count_alternatives(balancer, override, now) < copy.name.min_published
                or self._may_need_ipv4(balancer, override)
                or self._is_cname_target(wait, entry)
            )

    def _is_cname_target(self, wait: DrainWait, entry: ServerEntry) -> bool:
        """Return whether clients may have followed a CNAME to a drained address during a wait."""
        host = host_name(entry.server)
        if wait.override.lb or entry.value == host:
            return False
        return any(
            self._cached_until.get((copy, host), LONG_AGO) >= wait.started_at
            for copy in self._truth.all_copies
        )

    def end_wait(self, wait: DrainWait, status: int | None, reply: object) -> None:
        """Judge the result of a wait; ``status`` is None if its connection was lost."""
        self._update_wait_exemptions(wait)
        self.waits.remove(wait)
        command_line, now = f"drain {wait.override.subject} --wait", self._truth.now()
        if status != 200:
            if not (wait.may_be_interrupted or (wait.may_fail and status == 409)):
                raise Violation(
                    "command", f"{command_line} returned {status} without a cause: {reply}"
                )
            return
        for copy, entry in wait.entries:
            cache_s = self._cached_until.get((copy, entry.value), LONG_AGO) - now
            if cache_s > 0.01 or entry.value in self._visible_values(copy):
                detail = f"resolvers may have {entry.value} for {copy.key} for {cache_s:.0f} s more"
                raise Violation("cached", f"{command_line} succeeded, but {detail}")


def _has_undrained(balancer: Balancer, cutoff_at: float) -> bool:
    """Return whether one of the name's first addresses has not been drained since ``cutoff_at``."""
    return any(
        entry.override_kind != "drain"
        and not entry.is_cordoned
        and entry.listing_changed_at <= balancer.added_at
        and max(entry.override_changed_at, entry.cordon_changed_at) < cutoff_at
        for entry in balancer.listed_entries
    )
