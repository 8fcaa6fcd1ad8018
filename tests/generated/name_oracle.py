"""Judges what is specific to discovered names; the other oracles treat them like any name.

- ``rival``: no write adds an address from a declaration that must be refused, such as the other
  team's copy of a name that is declared, or was in the last ten minutes.
- ``taken``: no write changes a name that has someone else's records, unless that is approved.
- ``deleted``: an undeclared name's records stay, unless ``delete-after`` allows their deletion.
- ``kept``: with ``delete-after``, the records that dnslb created are deleted in the end.
- ``unchecked``: HTTP checks send the name as Host, and use the annotated path.

A write to a name that is outside the domain, or beyond a limit, is ``foreign``.

The guide states that nothing which a team does to its own objects changes, delays or holds another
namespace's name. So no act of a team is an obstacle for any other name, and a failover that it
prevents is ``stuck``; see `ObstacleTracker.record_guard_holds`.
"""

from collections import defaultdict
from collections.abc import Collection
from dataclasses import dataclass

from tests.generated.declarations import entries_by_kind
from tests.generated.expectations import SOURCE_LAG_S
from tests.generated.ground_truth import LONG_AGO, NEVER, Balancer, ProviderCopy
from tests.generated.obstacles import REFUSAL_RETRY_S_MAX, Obstacle
from tests.generated.oracle import Oracle, Violation, format_values
from tests.generated.scenario import (
    FALLBACK_ADDRESS,
    HTTP_CHECKS,
    RIVAL_ADDRESS,
    Provider,
    record_type,
)

RESERVATION_S = 600
"""How long a name keeps its namespace after it was last declared."""


@dataclass
class ReleasedName:
    """An undeclared name's records at one provider."""

    copy: ProviderCopy
    released_at: float
    needs_approval: bool
    """Whether more than half of its table's names disappeared together."""
    may_change_until: float = LONG_AGO
    """Until when dnslb may act on a source that it has not read again yet."""
    may_be_emptied: bool = False
    """Whether one of several may have no healthy address, so that ``when-all-down`` empties it."""
    unloaded_values: set[str] | None = None
    """What dnslb wrote to a zone file while it had the name, if the server has yet to load it."""


def _may_drop_most_addresses(balancer: Balancer, published_values: set[str]) -> bool:
    """Return whether a name that leaves all of its sources may get a held change on the way.

    The concepts page lists that for a source that "suddenly lost more than half of its addresses".
    Any source may be the last one that dnslb reads, and the name then has only its addresses.
    """
    return any(
        len(published_values - {entry.value for entry in entries}) > len(published_values) / 2
        for entries in entries_by_kind(balancer).values()
    )


def _refuse_rival_address(copy: ProviderCopy, values: set[str]) -> None:
    if RIVAL_ADDRESS in values:
        raise Violation("rival", f"{copy.key} changed to {format_values(values)}")


class NameOracle:
    def __init__(self, oracle: Oracle) -> None:
        self._oracle, self._truth = oracle, oracle.ground_truth
        self.released_names: dict[tuple[str, Provider], ReleasedName] = {}
        self._created_types_by_copy: defaultdict[ProviderCopy, set[str]] = defaultdict(set)
        """The types of the RRsets that dnslb has created."""
        self._confirmed_at_by_copy: dict[ProviderCopy, float] = {}
        """By when dnslb has confirmed the writes that have just created an RRset."""
        self._unconfirmed_copies: set[ProviderCopy] = set()
        """The names whose creator may have stopped leading before it could confirm that."""
        self._interruptions = NEVER, oracle.lease_lapsed_until
        self._deletion_deadline = NEVER
        self._seized_copies: set[ProviderCopy] = set()
        """The names that someone else has pointed at another service while they were undeclared."""
        self._approved_copies: set[ProviderCopy] = set()

    # -------------------------------------------------------------------- what the steps report

    def on_undeclaring(self, removed_lbs: Collection[Balancer], remaining_count: int) -> None:
        """Take over the names that are about to leave a table that keeps ``remaining_count``."""
        oracle, now = self._oracle, self._truth.now()
        for key, copy in self._truth.copies_by_key.items():
            if any(copy.balancer is balancer for balancer in removed_lbs):
                self.released_names[key] = release = ReleasedName(
                    copy, now, needs_approval=len(removed_lbs) > remaining_count
                )
                write_s = oracle.write_times_for(copy, is_urgent=False).write_s
                release.may_change_until = now + SOURCE_LAG_S[copy.name.source] + write_s
                if len(entries_by_kind(copy.balancer)) > 1:
                    if _may_drop_most_addresses(copy.balancer, oracle.served_values(copy)[0]):
                        oracle.obstacle_tracker.record_obstacle(Obstacle.GUARD, copy)
                    if self._may_have_no_healthy_address(copy.balancer):
                        oracle.obstacle_tracker.record_obstacle(Obstacle.NONE_HEALTHY, copy)
                        release.may_be_emptied = copy.name.when_all_down == "none"

    def _may_have_no_healthy_address(self, balancer: Balancer) -> bool:
        """Return whether one of a name's sources has no address that is certainly usable."""
        usable_from = self._oracle.expectations.usable_from
        return any(
            all(usable_from(balancer, entry) > self._truth.now() for entry in entries)
            for entries in entries_by_kind(balancer).values()
        )

    def on_approving(self, copies: Collection[ProviderCopy]) -> None:
        for release in self.released_names.values():
            release.needs_approval &= release.copy not in copies
        self._approved_copies.update(copy for copy in copies if copy.balancer.is_declared)

    def may_be_deleting(self, release: ReleasedName) -> bool:
        """Return whether dnslb may be deleting an undeclared name's records right now."""
        delete_after_s = self._truth.scenario.delete_after
        is_due = 0 < delete_after_s <= self._truth.now() - release.released_at
        return is_due and bool(self._oracle.served_values(release.copy)[0])

    def on_seized(self, copy: ProviderCopy) -> None:
        """Note that someone else has edited an undeclared name. Row: "the record is unmanaged"."""
        self._seized_copies.add(copy)
        self._approved_copies.discard(copy)
        self._created_types_by_copy[copy].clear()
        history = self._oracle.history(copy)
        history.ownership = "unmanaged"
        history.written_types = set()

    # ------------------------------------------------------------------------------------ judging

    def on_write(self, copy: ProviderCopy, before: set[str], after: set[str]) -> None:
        _refuse_rival_address(copy, after)
        if self._protected_types(copy).intersection(map(record_type, before ^ after)):
            change = f"{copy.key} changed from {format_values(before)} to {format_values(after)}"
            raise Violation("taken", f"{change}, but nobody approved taking it over")
        if created_types := {*map(record_type, after)} - {*map(record_type, before)}:
            self._created_types_by_copy[copy] |= created_types
            write_s = self._oracle.write_times_for(copy, is_urgent=False).write_s
            self._confirmed_at_by_copy[copy] = self._truth.now() + write_s

    def _protected_types(self, copy: ProviderCopy) -> set[str]:
        """Return the record types that someone else's A record keeps dnslb from writing."""
        name = copy.name
        if not name.is_discovered or copy in self._approved_copies:
            return set()
        if copy in self._seized_copies:
            return {"A", "AAAA"}
        if name.existing != "other":
            return set()
        # An existing AAAA record has only the name's own servers, so dnslb may adopt it.
        has_own_ipv6 = not {*name.servers}.isdisjoint(self._truth.scenario.ipv6)
        return {"A"} if has_own_ipv6 else {"A", "AAAA"}

    def judge(self) -> None:
        """Note removals and lost leases. Only a write can break a rule before the end."""
        self._oracle.obstacle_tracker.record_read_removals(self._oracle.expectations.ready_from)
        now = self._truth.now()
        for (fqdn, provider), release in self.released_names.items():
            if now <= release.may_change_until:
                release.unloaded_values = self._truth.unloaded_values.get((provider, fqdn))
        pending = self._confirmed_at_by_copy
        self._confirmed_at_by_copy = {copy: at for copy, at in pending.items() if at >= now}
        interruptions = self._oracle.expectations.ready_from, self._oracle.lease_lapsed_until
        if interruptions != self._interruptions:
            self._interruptions = interruptions
            self._unconfirmed_copies.update(pending)

    def on_released_write(
        self, fqdn: str, provider: Provider, old_values: set[str], new_values: set[str]
    ) -> None:
        release, delete_after_s = (
            self.released_names[fqdn, provider],
            self._truth.scenario.delete_after,
        )
        _refuse_rival_address(release.copy, new_values)
        # Row: "the provider fails". A reload that finally works is not a new write.
        if release.unloaded_values is not None:
            self.on_write(release.copy, old_values, release.unloaded_values)
            old_values, release.unloaded_values = release.unloaded_values, None
            if old_values == new_values:
                return
        own_values = {
            FALLBACK_ADDRESS,
            *(entry.value for entry in release.copy.balancer.listed_entries),
        }
        # An address that the name no longer lists stays while its withdrawal is held.
        former_values = {entry.value for entry in release.copy.balancer.entries_by_server.values()}
        if (
            (new_values & own_values or (release.may_be_emptied and not self._truth.is_paused))
            and new_values <= own_values | (old_values & former_values)
            and self._truth.now() <= release.may_change_until
        ):
            self.on_write(release.copy, old_values, new_values)
            return
        changed_types = {*map(record_type, old_values ^ new_values)}
        objections = {
            "that is no deletion of whole RRsets": changed_types & {*map(record_type, new_values)},
            "its table has no delete-after": not delete_after_s,
            "delete-after has not passed": round(self._truth.now() - release.released_at, 6)
            < delete_after_s,
            "dnslb did not create the records": changed_types
            - self._created_types_by_copy[release.copy],
            "dnslb is paused": self._truth.is_paused,
            "most names of its table disappeared, and nobody approved": release.needs_approval,
        }
        for objection in filter(objections.get, objections):
            change = f"the undeclared {release.copy.key} changed from {format_values(old_values)}"
            raise Violation("deleted", f"{change} to {format_values(new_values)}, but {objection}")

    def awaits_deletion(self) -> bool:
        """Return whether a deletion is still to come. Call this once all faults have ended."""
        delete_after_s, now = self._truth.scenario.delete_after, self._truth.now()
        # Row: "the provider refuses the withdrawal itself".
        self._deletion_deadline = min(
            self._deletion_deadline, now + delete_after_s + REFUSAL_RETRY_S_MAX
        )
        for copy in (release.copy for release in self.released_names.values() if delete_after_s):
            is_created_by_dnslb = (
                copy.name.existing == "none"
                and copy not in self._seized_copies
                # Rule 3.19: "only if confirmed writes of dnslb created them all".
                and copy not in self._unconfirmed_copies
                and not self._oracle.history(copy).notice_deadlines_by_address
            )
            if is_created_by_dnslb and (values := self._oracle.served_values(copy)[0]):
                if now > self._deletion_deadline:
                    raise Violation(
                        "kept", f"the undeclared {copy.key} still has {format_values(values)}"
                    )
                return True
        return False

    def verify_checks(self) -> None:
        """Require that each name has been checked as its Kubernetes objects now declare."""
        for fqdn, balancer in self._truth.balancers_by_name.items():
            has_objects = entries_by_kind(balancer).keys() - {"targets"}
            expects_check = has_objects and balancer.name.check in HTTP_CHECKS
            if expects_check and (fqdn, balancer.path or "/") not in self._truth.check_requests:
                raise Violation("unchecked", f"no check has requested {fqdn}{balancer.path or '/'}")
