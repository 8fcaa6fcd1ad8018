"""Finds the failures and recoveries of addresses that the opt-in failover messages report. No I/O.

Most of them are DNS changes, which `FailoverDetector.observe` finds. Two change no record, and
`FailoverDetector.poll` finds those:

- An address is still down `GRACE_S` after its drain has ended.
- An address that was reported as down recovers as a standby, or while it is a last resort.

An address that is new, or was drained, is *starting* until it is healthy or in DNS. Failed checks
are normal meanwhile, so its arrival in DNS is no recovery. Followers track all of this too, so that
a new leader continues it, but only the leader reports. The ends of drains also outlast a restart.

If a member takes over within a minute after the message about an ended drain was due, it sends that
message, possibly for the second time. Nothing else is stored, so after a restart an earlier failure
gets a recovery message only if the recovery changes DNS.

A drained address that returns within `GRACE_S` is reported only if it had failed before the drain.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from dnslb.model.changed_keys import removed_keys, replaced_keys
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.current_time import Now
from dnslb.model.views.status import ChangeView, ControllerStatus, LoadBalancerView

GRACE_S = 60.0
"""How long a server may take to start after its drain has ended."""
_HANDOVER_S = 60.0
"""How long a follower keeps a due report, in case the leader fails before it has sent it."""


class Move(NamedTuple):
    """The failure or recovery of one address in one name."""

    address: str
    name: str
    kind: Literal["withdrawn", "down-after-drain", "recovered"]
    cause: Reason | None = None
    """Why it failed. A recovery has this only if no message has reported the failure."""
    replacements: frozenset[str] = frozenset()
    """The addresses that entered DNS with its withdrawal."""
    was_last_resort: bool = False
    """Whether it stayed in DNS after its failure, which may therefore be long past."""

    @property
    def is_failure(self) -> bool:
        return self.kind != "recovered"

    @property
    def key(self) -> tuple[str, str]:
        return self.address, self.name


class Failover(NamedTuple):
    """Failures and recoveries in one name, with the applied DNS change if they caused one."""

    moves: list[Move]
    at: Now
    change: ChangeView | None = None

    @property
    def category(self) -> str:
        return "failover" if any(move.is_failure for move in self.moves) else "recovery"


@dataclass(slots=True)
class _NameState:
    """The addresses of one name that have failed or are starting."""

    failed: set[str] = field(default_factory=set)
    """Those that have been down while they were not starting, and have not recovered since."""
    reported: set[str] = field(default_factory=set)
    """Those of ``failed`` that this instance, or the leader of that time, has reported."""
    last_resorts: set[str] = field(default_factory=set)
    """Those of ``failed`` that are in DNS because the whole name was down."""
    added: set[str] = field(default_factory=set)
    """Those that are starting because they are new."""
    drain_ended_mono: dict[str, float] = field(default_factory=dict)
    """Those that are starting after a drain, each with the time at which it ended."""

    @property
    def is_empty(self) -> bool:
        return not (self.failed or self.added or self.drain_ended_mono)

    def update(self, old: LoadBalancerView, view: LoadBalancerView, now: Now) -> None:
        """Follow the name from one view to the next."""
        published = set(view.published or ())
        down = _down_addresses(view)
        absent = set(view.addresses) - published - view.healthy - view.excluded
        older_failures = {entry.address for entry in view.down_addresses if entry.is_continued}
        self.added |= absent.difference(old.addresses)
        self.added &= absent - older_failures
        ended = self.drain_ended_mono | dict.fromkeys(old.excluded, now.mono)
        self.drain_ended_mono = {a: mono for a, mono in ended.items() if a in absent}
        self.failed |= down.difference(self.added, self.drain_ended_mono)
        self.reported |= (self.failed & down).intersection(old.published or ()) - published
        if view.state == "down":
            self.last_resorts |= down
        self.last_resorts |= down.intersection(view.kept_ipv4)
        self.last_resorts &= published.union(old.published or ())

    def continue_drains(self, ended_mono: dict[str, float]) -> None:
        """Count addresses as starting, although this process did not see their drains end."""
        self.drain_ended_mono = ended_mono | self.drain_ended_mono
        self._forget(set(ended_mono))

    def follow_renumbering(self, successors: Mapping[str, set[str]]) -> None:
        """Let a server's new addresses inherit the reported failure of its old ones."""
        for address in self.reported & successors.keys():
            self.failed |= successors[address]
            self.reported |= successors[address]

    def take_change(self, change: ChangeView, view: LoadBalancerView) -> list[Move]:
        """Return what failed or recovered; nothing for another change, such as a new endpoint."""
        down = _down_addresses(view)
        added = frozenset(change.after).difference(change.before)
        recovered = (self.failed - down) & added
        withdrawn = self.failed.intersection(change.before).difference(change.after)
        # A last resort that passes its checks again may leave, as a standby does for its primary.
        withdrawn -= self.last_resorts.difference(view.down_since)
        if change.cause == "drift":
            withdrawn.clear()
        elif change.cause != "health":  # A drain or a reload may share a change with a failover.
            withdrawn &= down
        self._forget(recovered)
        self.reported |= withdrawn
        moves = [
            Move(
                address,
                view.name,
                "withdrawn",
                replacements=added,
                was_last_resort=address in self.last_resorts,
            )
            for address in sorted(withdrawn)
        ]
        return moves + [Move(address, view.name, "recovered") for address in sorted(recovered)]

    def take_overdue(self, view: LoadBalancerView, now: Now, *, is_writer: bool) -> Iterator[Move]:
        """Yield the addresses that are down although the grace after their drain has passed."""
        for address, ended_mono in list(self.drain_ended_mono.items()):
            is_down = address in view.down_since and address in _down_addresses(view)
            if is_down and now.mono >= ended_mono + GRACE_S:
                if is_writer or now.mono >= ended_mono + GRACE_S + _HANDOVER_S:
                    del self.drain_ended_mono[address]
                self.failed.add(address)
                self.reported.add(address)
                yield Move(address, view.name, "down-after-drain")

    def take_settled(self, view: LoadBalancerView) -> list[Move]:
        """End the failures that no DNS change will end, and return the reported ones."""
        if view.published is None:
            return []
        moving = set(view.published).symmetric_difference(view.desired)
        settled = (self.failed & view.healthy).difference(moving, view.down_since)
        moves = [Move(a, view.name, "recovered") for a in sorted(settled & self.reported)]
        self._forget(settled | self.failed.difference(view.addresses, view.recently_removed))
        return moves

    def _forget(self, addresses: set[str]) -> None:
        self.failed -= addresses
        self.reported -= addresses
        self.last_resorts -= addresses


class FailoverDetector:
    """Finds the failures and recoveries that this instance has to report."""

    def __init__(self) -> None:
        self._states: dict[str, _NameState] = {}
        self._status: ControllerStatus | None = None
        self._seen_keys: set[tuple[str, float | None]] = set()
        self._restored_drains: dict[str, dict[str, float]] = {}

    @property
    def ended_drains(self) -> dict[str, dict[str, float]]:
        """`_NameState.drain_ended_mono` of each name that has such addresses."""
        return self._restored_drains | {
            name: dict(state.drain_ended_mono)
            for name, state in self._states.items()
            if state.drain_ended_mono
        }

    def restore(self, ended_drains: dict[str, dict[str, float]]) -> None:
        """Continue an earlier process's `ended_drains`, once the status has the stored state."""
        self._restored_drains = ended_drains

    def observe(self, status: ControllerStatus) -> list[Failover]:
        """Return the new changes. Call this for every status, because some appear in only one.

        A status lists only this instance's own writes, so the lease does not matter.
        """
        # The changes in the first status were applied before these messages were enabled.
        is_first = self._status is None
        self._update_states(status)
        changes = [change for change in reversed(status.changes) if change.applied_wall is not None]
        failovers = []
        for change in changes:
            name = change.key.name
            if name in self._states and (change.id, change.applied_wall) not in self._seen_keys:
                moves = self._states[name].take_change(change, status.loadbalancers[name])
                if moves and not is_first:
                    failovers.append(Failover(moves, status.at, change))
        self._seen_keys = {(change.id, change.applied_wall) for change in changes}
        return _with_causes(failovers, status)

    def poll(self, now: Now) -> list[Failover]:
        """Return the failures and recoveries that change no record. Call this every second."""
        status = self._status
        if status is not None and status.is_state_loaded:
            self._continue_restored_drains(status)
        if status is None or not self._states:
            return []
        changing_names = {c.key.name for c in status.changes if c.state in ("pending", "applying")}
        failovers = []
        for name, state in list(self._states.items()):
            view = status.loadbalancers[name]
            moves: list[Move] = []
            if status.is_writer or status.has_lasting_leader:  # Otherwise, the next leader reports.
                moves += state.take_overdue(view, now, is_writer=status.is_writer)
            if name not in changing_names:
                moves += state.take_settled(view)
            if moves and status.is_writer and not status.dry_run:
                failovers.append(Failover(moves, now))
            if state.is_empty:
                del self._states[name]
        return _with_causes(failovers, status)

    def _continue_restored_drains(self, status: ControllerStatus) -> None:
        for name, ended_mono in self._restored_drains.items():
            if (view := status.loadbalancers.get(name)) is not None:
                state = self._states.setdefault(name, _NameState())
                state.continue_drains(ended_mono)
                state.update(view, view, status.at)
        self._restored_drains = {}

    def _update_states(self, status: ControllerStatus) -> None:
        old_views = self._status.loadbalancers if self._status else {}
        self._status = status
        names = replaced_keys(old_views, status.loadbalancers)
        for name in removed_keys(old_views, status.loadbalancers, names):
            self._states.pop(name, None)
        for name in names:
            view = status.loadbalancers[name]
            old = old_views.get(name, view)
            if name not in self._states and view.healthy_count == view.total:
                continue
            state = self._states.setdefault(name, _NameState())
            state.update(old, view, status.at)
            if old.addresses != view.addresses:
                state.follow_renumbering(_successors(old, view))


def _down_addresses(view: LoadBalancerView) -> set[str]:
    return {entry.address for entry in view.down_addresses}


def _successors(old: LoadBalancerView, view: LoadBalancerView) -> dict[str, set[str]]:
    """Return the new addresses of the named server of each address that was removed."""
    added = view.server_by_address.keys() - old.addresses
    return {
        address: {new for new in added if view.server_by_address[new] == server}
        for address, server in old.server_by_address.items()
        if address not in view.addresses
    }


def _with_causes(failovers: list[Failover], status: ControllerStatus) -> list[Failover]:
    """Add each failure's cause. Endpoint views are costly, so one name's stands for the others."""
    views = status.loadbalancers
    failures = [move for failover in failovers for move in failover.moves if move.is_failure]
    cause_by_address: dict[str, Reason | None] = {}
    # Prefer a name whose own check has failed to one in which the address is presumed down.
    for move in sorted(failures, key=lambda move: not views[move.name].check_errors):
        if move.address not in cause_by_address:
            endpoints = views[move.name].endpoints
            reasons = (e.down_reason for e in endpoints if e.endpoint.address == move.address)
            cause_by_address[move.address] = next(filter(None, reasons), None)

    def with_cause(move: Move) -> Move:
        return move._replace(cause=cause_by_address[move.address]) if move.is_failure else move

    return [one._replace(moves=[with_cause(move) for move in one.moves]) for one in failovers]
