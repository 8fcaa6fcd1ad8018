"""When a page may and must resolve, by rule 3 in `docs/internals/paging.md`.

The earliest time follows from the simulated world alone: a name that is down stays in its page
until a server may have recovered, plus a quiet time that doubles with each certain return. The
latest time waits for all health to be known, and doubles for each return that dnslb has logged.

For rule 4, it also knows when each name may last have affected clients.
"""

from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass

from tests.generated.ground_truth import LONG_AGO, NEVER, Balancer, ProviderFaults, ServerEntry
from tests.generated.oracle import Oracle, Violation
from tests.generated.scenario import Provider

RESOLVE_S, DOUBLINGS_MAX, RETURN_WINDOW_S, ALONE_S, STABLE_S = 60, 3, 600, 20, 30
"""The limits in the manual."""
SAMPLE_S = 3
"""How long a state must last for the incidents to have seen it."""
STORE_S = 15
"""The time in which a leader has stored a change of its incidents."""
_LOGGED_NAMES_MAX = 15
"""With more names, the log's rate limit may hide a return."""


@dataclass
class _PagedName:
    """A name for which a page has said that it is down."""

    down_at: float
    """When dnslb last certainly knew that it was down."""
    page_id: str = ""
    """The page that it certainly still belongs to, if any."""
    paged_at: float = NEVER
    returns: int = 0
    returned_at: float = LONG_AGO
    may_recover_at: float = NEVER
    """When a server may first have been healthy, or the name removed, since ``down_at``."""
    has_recovered: bool = False

    @property
    def may_leave_at(self) -> float:
        return self.may_recover_at + RESOLVE_S * 2**self.returns


class RecoveryModel:
    def __init__(self, oracle: Oracle, slack_s: float) -> None:
        self._oracle = oracle
        self._truth = oracle.ground_truth
        self._slack_s = slack_s
        self._paged_names: dict[str, _PagedName] = {}
        self._may_be_up_at: dict[str, float] = {}
        self._may_be_up_since: dict[str, float] = {}
        """When each name's latest possible recovery began."""
        self._updated_at = LONG_AGO
        self._impaired_names: set[str] = set()
        self.impaired_at_by_name: dict[str, float] = {}
        """When dnslb may last have seen a failed or drained address in each name."""
        self.unsettled_at = LONG_AGO
        """When the leader last changed or may have lost its lease."""
        self.leader_change_times: list[float] = [LONG_AGO]
        """When the statuses showed another leader, or none."""
        self.member_absent_at = LONG_AGO
        """When a member was last stopped or isolated."""

    @property
    def disturbed_at(self) -> float:
        """Since when all members have been running under one leader."""
        return max(self.unsettled_at, self.member_absent_at)

    def update(self, running_count: int) -> None:
        """Follow the world. Call this each second and after a step."""
        oracle = self._oracle
        now = self._truth.now()
        if running_count < self._truth.scenario.members:
            self.member_absent_at = now
        leader_changed_at = self.leader_change_times[-1]
        elected_at = oracle.expectations.ready_from if oracle.is_running else now
        times = (leader_changed_at, elected_at, oracle.handed_over_at, oracle.lease_lapsed_until)
        was_unsettled_at = self.unsettled_at
        self.unsettled_at = max(was_unsettled_at, *times)
        for fqdn in {*self._truth.balancers_by_name, *self._paged_names}:
            if self._may_be_up(fqdn):
                if self._may_be_up_at.get(fqdn) != self._updated_at:
                    self._may_be_up_since[fqdn] = now
                self._may_be_up_at[fqdn] = now
        self._updated_at = now
        self._update_impaired_names()
        for fqdn, name in self._paged_names.items():
            # The next leader knows the returns only of the alerts that were stored.
            is_stored = name.page_id and name.returned_at + STORE_S < now and self._can_store
            if self.unsettled_at > was_unsettled_at and not is_stored:
                name.returns = 0
            self._update_name(fqdn, name)

    def _update_impaired_names(self) -> None:
        """Track each name from a failure of one of its addresses until it is known to be over."""
        now = self._truth.now()
        if now > self.unsettled_at + SAMPLE_S + self._slack_s:
            self._impaired_names = {
                n for n in self._impaired_names if not self.is_health_known([n])
            }
        for fqdn, balancer in self._truth.balancers_by_name.items():
            entries = balancer.entries_by_server.values()
            if not balancer.listed_entries or any(map(self._may_be_unusable, entries)):
                self._impaired_names.add(fqdn)
        self.impaired_at_by_name |= dict.fromkeys(self._impaired_names, now)

    def _may_be_unusable(self, entry: ServerEntry) -> bool:
        """Return whether an address is drained, or fails for at least one agent."""
        truth = self._truth
        if entry.override_kind or entry.is_cordoned or truth.servers[entry.server].error_percent:
            return True
        if not entry.is_listed and truth.servers[entry.server].failure_count:
            return True  # No check may show its recovery.
        states = {truth.state_seen_by(agent, entry.server) for agent in truth.scenario.agent_ids}
        return not states <= {"up", "unroutable"}

    @property
    def _can_store(self) -> bool:
        return not any(step.how == "disk" for step in self._truth.scenario.steps)

    def _update_name(self, fqdn: str, name: _PagedName) -> None:
        now = self._truth.now()
        if now > name.may_leave_at - self._slack_s or self.may_fail_alone(fqdn, name.paged_at):
            name.page_id = ""
        if now > name.may_recover_at + RETURN_WINDOW_S - self._slack_s:
            name.returns = 0
            name.has_recovered = False
        elif self._may_be_up_at.get(fqdn) == now:
            name.may_recover_at = min(name.may_recover_at, now)
            name.has_recovered |= self._is_certain(fqdn, is_up=True)
        if self._may_be_up_at.get(fqdn) != now and self._is_certain(fqdn, is_up=False):
            if name.has_recovered and self.unsettled_at < name.down_at:
                name.returns = min(name.returns + 1, DOUBLINGS_MAX)
                name.returned_at = now
            name.down_at = now
            name.may_recover_at = NEVER
            name.has_recovered = False

    def may_fail_alone(self, fqdn: str, paged_at: float) -> bool:
        """Return whether a name of a page may have recovered, and failed again without flapping.

        That is a failure without most other names, or the first after a stable recovery.
        """
        recovered = {
            name
            for name, up_at in self._may_be_up_at.items()
            if min(up_at, self.impaired_at_by_name.get(name, LONG_AGO)) >= paged_at - SAMPLE_S
        }
        down_s = self._truth.now() - self._may_be_up_at.get(fqdn, LONG_AGO)
        up_count = sum(not self.is_certainly_down(name) for name in recovered - {fqdn})
        if fqdn not in recovered or down_s < ALONE_S - self._slack_s:
            return False
        return up_count >= 2 or self._may_have_been_stable(fqdn, paged_at)

    def _may_have_been_stable(self, fqdn: str, paged_at: float) -> bool:
        """Return whether a name's first recovery since its page may have lasted `STABLE_S`."""
        up_s = self._may_be_up_at[fqdn] - max(self._may_be_up_since[fqdn], paged_at)
        name = self._paged_names.get(fqdn)
        return up_s >= STABLE_S - self._slack_s and (name is None or name.returns <= 1)

    def _may_be_up(self, fqdn: str) -> bool:
        """Return whether dnslb may see a name as healthy, or as removed."""
        balancer = self._truth.balancers_by_name.get(fqdn)
        if balancer is None or not balancer.is_declared or fqdn in self._truth.outdated_names:
            return True
        return any(self._may_pass(balancer, entry) for entry in balancer.entries_by_server.values())

    def _may_pass(self, balancer: Balancer, entry: ServerEntry) -> bool:
        """Return whether an address may keep its name up, if only as a drained last resort."""
        override = self._truth.override_of(balancer, entry)
        if override and not override.has_last_resort(balancer, entry):
            return override.kind == "force-up"
        check = balancer.name.check
        is_voted_down = self._truth.majority_result(check, entry.server) is False
        return not is_voted_down and True in self._truth.votes(check, entry.server)

    def _is_certain(self, fqdn: str, *, is_up: bool) -> bool:
        """Return whether the leader has certainly seen a name as healthy, or as down."""
        balancer = self._truth.balancers_by_name.get(fqdn)
        if balancer is None or not self._is_listed_as_declared(balancer):
            return False
        expectations = self._oracle.expectations
        entries = balancer.entries_by_server.values()
        if is_up:
            known_from = min(expectations.usable_from(balancer, entry) for entry in entries)
        else:
            known_from = max(expectations.unusable_from(balancer, entry) for entry in entries)
        seen_from = max(known_from, balancer.blind_spots.all.end, self.unsettled_at)
        return self._truth.now() > seen_from + SAMPLE_S + self._slack_s

    def _is_listed_as_declared(self, balancer: Balancer) -> bool:
        truth = self._truth
        has_fault = balancer.declaration_error or truth.source_faults or truth.outdated_member
        return bool(balancer.is_declared and balancer.listed_entries and not has_fault)

    # ---------------------------------------------------------------------------- the earliest time

    def on_page(self, page_id: str, fqdn: str, *, open_until: float, may_be_shared: bool) -> None:
        """Note that a page has just said that a name is down.

        The name cannot have left it by ``open_until``, which is in the past for a delayed page.
        """
        now = self._truth.now()
        name = self._paged_names.setdefault(fqdn, _PagedName(now))
        if name.page_id:
            return
        if may_be_shared:  # Each instance counts the returns for itself.
            name.returns = 0
        if self._may_be_up_at.get(fqdn, LONG_AGO) < open_until - SAMPLE_S - self._slack_s:
            name.page_id = page_id
            name.paged_at = now
            name.may_recover_at = NEVER
        elif name.down_at == now:
            del self._paged_names[fqdn]

    def on_resolution(self, page_id: str, title: str, *, is_excused: bool) -> None:
        """Require that every name of a page has recovered, and stayed so for long enough."""
        for fqdn, name in self._paged_names.items():
            if name.page_id != page_id:
                continue
            name.page_id = ""
            if is_excused:
                continue
            text = f"although {fqdn} has not recovered"
            if name.may_recover_at < NEVER:
                quiet_s = self._truth.now() - name.may_recover_at
                text = f"{quiet_s:.0f} s after {fqdn} recovered, which had {name.returns} returns"
            raise Violation("silent", f'the page "{title}" resolved {text}')

    # ------------------------------------------------------------------------------ the latest time

    def is_certainly_down(self, fqdn: str) -> bool:
        return not self._may_be_up(fqdn) and self._is_certain(fqdn, is_up=False)

    def may_have_unread_zone(self, providers: Collection[Provider]) -> bool:
        """Return whether the leader may be unable to read a zone at one of these providers."""
        truth = self._truth
        return any(truth.faults_by_provider[p] != ProviderFaults() for p in providers) or any(
            self._oracle.writable_from(copy, is_urgent=False) > truth.now()
            for copy in truth.copies_by_key.values()
        )

    def has_failed_server(self, fqdns: set[str]) -> bool:
        balancers = self._truth.balancers_by_name
        servers = (
            s for fqdn in fqdns & balancers.keys() for s in balancers[fqdn].entries_by_server
        )
        return any(self._truth.servers[server].is_impaired for server in servers)

    def is_health_known(self, fqdns: Iterable[str]) -> bool:
        """Return whether dnslb certainly knows the health of every address of these names."""
        expectations = self._oracle.expectations
        for fqdn in fqdns:
            if (balancer := self._truth.balancers_by_name.get(fqdn)) is None:
                if self._truth.source_faults or self._truth.outdated_member:
                    return False  # The leader may not know of its removal.
                continue
            if not self._is_listed_as_declared(balancer):
                return False
            known_times = (
                min(expectations.usable_from(balancer, e), expectations.unusable_from(balancer, e))
                for e in balancer.entries_by_server.values()
            )
            if max(balancer.blind_spots.all.end, *known_times) > self._truth.now():
                return False
        return True

    @property
    def quiet_s_max(self) -> float:
        """The longest time for which any alert of a page may have to be gone."""
        truth = self._truth
        if len(truth.copies_by_key) > _LOGGED_NAMES_MAX or self._oracle.extra_tolerance_s:
            return RESOLVE_S * 2**DOUBLINGS_MAX
        logged = [alert for alert in truth.logged_alerts if alert.kind != "outage"]
        kinds = {alert.kind for alert in logged if alert.is_critical}
        counts = Counter((a.member, a.kind, a.topic) for a in logged if a.kind in kinds)
        returns = Counter[tuple[str, str]]()
        for (_, kind, topic), count in counts.items():
            # After its second return, the log calls an alert flapping, and omits further ones.
            returns[kind, topic] += count - 1 if count <= 2 else DOUBLINGS_MAX
        return RESOLVE_S * 2 ** min(max(returns.values(), default=0), DOUBLINGS_MAX)
