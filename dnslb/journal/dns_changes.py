"""Reconstructs the history of DNS changes from a journal."""

from collections.abc import Iterable
from dataclasses import replace

from dnslb.decide.status.peer_changes import changes_between
from dnslb.election.state_codec import owned_from_bytes
from dnslb.errors import StoreError
from dnslb.journal.codec.input_codec import is_cluster_settings
from dnslb.journal.codec.line_format import (
    AnyLine,
    DnsChangeLine,
    HeaderLine,
    LogEntryLine,
    SettingsLine,
    StoredStateLine,
)
from dnslb.journal.codec.output_codec import UNFINISHED_CHANGE_STATES
from dnslb.journal.reader import OnSkip
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.decision_rows import OwnedRRset
from dnslb.model.state.stored_state import State
from dnslb.model.views.status import ChangeView
from dnslb.model.votes.availability import Withdrawal

CHANGE_LINE_KINDS = ("began", "settings", "change", "state", "log")
"""The kinds of lines that `ChangeCollector` uses."""


class ChangeCollector:
    """Collects DNS changes from journal lines added oldest first.

    Changes by other instances are inferred from the stored state, which does not record their
    reasons. ``unconfirmed_writes`` continues where a collector of earlier files ended.
    """

    def __init__(
        self, unconfirmed_writes: Iterable[ChangeView] = (), *, infers_peer_changes: bool = True
    ) -> None:
        self._infers_peer_changes = infers_peer_changes
        # The owned records according to the current file, whose lines hold only differences.
        self._owned: dict[RRsetKey, OwnedRRset] = {}
        self._changes_by_id: dict[tuple[str, float], ChangeView] = {}
        self._last_state: State | None = None
        self._last_line_wall = 0.0
        self._leader = ""
        self._is_behind = self._is_clustered = False
        self._last_values: dict[RRsetKey, tuple[str, ...]] = {}
        self._in_flight_changes_by_key = {change.key: change for change in unconfirmed_writes}

    @property
    def list_changes(self) -> list[ChangeView]:
        return [*reversed(self._changes_by_id.values())]

    @property
    def unconfirmed_writes(self) -> list[ChangeView]:
        """The writes that were sent, and whose outcome the lines so far do not show."""
        return [*self._in_flight_changes_by_key.values()]

    @property
    def withdrawals(self) -> list[Withdrawal]:
        """The failed addresses that this instance withdrew."""
        return [
            Withdrawal(change.key.name, address, round(change.applied_wall, 3))
            for change in self._changes_by_id.values()
            if change.applied_wall is not None
            if change.cause == "health" and not change.is_from_other_instance
            for address in sorted({*change.before} - {*change.after})
        ]

    def add_line(self, line: AnyLine, on_skip: OnSkip) -> None:
        if isinstance(line, LogEntryLine):
            self._last_line_wall = line.wall
        elif isinstance(line, HeaderLine):
            self._owned = {}
        match line:
            case HeaderLine(first=True):
                self._leader = ""
                self._is_behind = True
                self._supersede_unfinished()
            case LogEntryLine(kind="election", fields={"leader": str(leader)}):
                self._leader = leader
                self._is_behind = False
            case SettingsLine(settings=raw_settings):
                self._is_clustered = is_cluster_settings(raw_settings)
            case DnsChangeLine(change=change):
                self._add_change(change)
                self._track_write(change)
            case StoredStateLine(at=now):
                self._last_line_wall = now.wall
                try:
                    self._add_state(line)
                except StoreError as error:
                    on_skip(str(error))
            case _:
                pass

    def _add_state(self, line: StoredStateLine) -> None:
        updates = owned_from_bytes(line.state)
        self._owned = dict(self._owned)
        for key in (*line.gone, *updates):
            self._owned.pop(key, None)
        self._owned.update(updates)
        # A cluster member starts from its stored state, which may be older than what it had
        # already seen. Ignore that state until the member has found a leader.
        is_first_state = self._last_state is None and not self._in_flight_changes_by_key
        if is_first_state or not (self._is_behind and self._is_clustered):
            self._add_owned(State(owned=self._owned), line.at.wall, line.ticket is None)

    def _add_owned(self, state: State, at_wall: float, is_from_peer: bool) -> None:
        self._resolve_in_flight_writes(state)
        if is_from_peer and self._infers_peer_changes and self._last_state is not None:
            reason = "reason not recorded in this journal"
            if self._leader:
                reason = f"applied by {self._leader}; see that member's journal for the reason"
            for change in changes_between(self._last_state, state, at_wall, reason):
                if sorted(change.after) != sorted(self._last_values.get(change.key, change.before)):
                    self._add_change(change)
        self._last_state = state

    def _add_change(self, change: ChangeView) -> None:
        if change.applied_wall is not None:
            self._last_values[change.key] = change.after
        self._changes_by_id.pop((change.id, change.created_wall), None)
        self._changes_by_id[change.id, change.created_wall] = change

    def _supersede_unfinished(self) -> None:
        """Mark the previous process's unfinished changes as superseded; the new process plans
        afresh.
        """
        for key, change in self._changes_by_id.items():
            if change.state in UNFINISHED_CHANGE_STATES:
                self._changes_by_id[key] = replace(change, state="superseded")

    def _track_write(self, change: ChangeView) -> None:
        """Track which DNS writes may have been applied although the journal shows no confirmation.

        This includes failed writes, because those may still have taken effect. Their assumed time
        of application is the time of the failure.
        """
        sent_change = self._in_flight_changes_by_key.pop(change.key, None)
        if change.applied_wall is not None:
            return
        now_wall = max(change.created_wall, self._last_line_wall)
        if change.state == "applying":
            self._in_flight_changes_by_key[change.key] = replace(change, applied_wall=now_wall)
        elif sent_change is not None and change.attempts > sent_change.attempts:
            if change.state == "pending":
                sent_change = replace(sent_change, applied_wall=now_wall)
            self._in_flight_changes_by_key[change.key] = sent_change

    def _resolve_in_flight_writes(self, state: State) -> None:
        """Resolve in-flight writes whose outcome was never recorded.

        This happens if dnslb was killed or lost the lease during a write. The write counts as
        applied if the stored state later shows its records.
        """
        for key, change in [*self._in_flight_changes_by_key.items()]:
            owned_rrset = state.owned.get(key)
            if owned_rrset is None or owned_rrset.intended is None:
                del self._in_flight_changes_by_key[key]
                if sorted(change.after) == sorted(owned_rrset.values if owned_rrset else ()):
                    self._add_change(replace(change, state="applied"))
