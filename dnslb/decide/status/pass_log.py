"""Collects the event log and the counters, and words the entries that the controller reports."""

import traceback
from collections.abc import Iterable
from itertools import islice

from dnslb.api.legacy_text import change_event
from dnslb.api.text import join_limited, plural
from dnslb.decide.events_and_actions import Action, Log
from dnslb.decide.state.maintenance_schedule import MaintenanceChanges
from dnslb.decide.state.store_client import CommandResult
from dnslb.decide.status.detection_text import describe_check
from dnslb.decide.status.explanations import describe_maintenance_edge
from dnslb.decide.status.peer_changes import changes_between
from dnslb.errors import CommandRefused
from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.discovered_names import DeclaredNames
from dnslb.model.current_time import Now
from dnslb.model.dns.records import Failure
from dnslb.model.election.lease import Lease
from dnslb.model.grouping import group_by
from dnslb.model.operator_commands import Command
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.stored_state import State
from dnslb.model.views.status import LogEntry
from dnslb.model.votes.health import LONG_STALL_S

_DETECTIONS_LOGGED_MAX = 20
"""The most auto-detected checks that are logged per pass."""
_CHANGES_LOGGED_MAX = 100
"""The most DNS changes by another instance that are logged per pass."""
_NAMES_LOGGED_MAX = 100
"""The maximum number of declared and undeclared names that are logged per commit."""
_REFUSAL_LOG_INTERVAL_S = 300.0
"""The minimum time between two log entries for the same repeated refusal."""
_STALL_LOG_INTERVAL_S = 60.0
"""The minimum time between log entries for short stalls, which can occur every second.

Long stalls are always logged.
"""


class PassLog:
    """Buffers event log entries until the end of a pass, and counts events since startup."""

    def __init__(self) -> None:
        # The counters, keyed by ``name`` or ``name:label``.
        self.counters: dict[str, float] = {}
        self._entries: list[LogEntry] = []
        self._logged_at: dict[str, float] = {}
        # The durations of the short stalls since the last log entry.
        self._unlogged_stalls_s: list[float] = []
        self._stall_logged_mono = float("-inf")

    def increment(self, name: str, label: str = "") -> None:
        key = f"{name}:{label}" if label else name
        self.counters[key] = self.counters.get(key, 0) + 1

    def log(self, kind: str, message: str, now: Now, **fields: object) -> None:
        self._entries.append(LogEntry(now.wall, kind, message, fields))

    def log_failure(
        self, kind: str, message: str, failure: Failure, now: Now, **fields: object
    ) -> None:
        """Log a provider failure.

        A refusal that is retried frequently is logged only once per `_REFUSAL_LOG_INTERVAL_S`.
        """
        if failure.kind == "refused" and failure.refused_s_max is not None:
            oldest_mono = now.mono - _REFUSAL_LOG_INTERVAL_S
            self._logged_at = {m: ts for m, ts in self._logged_at.items() if ts > oldest_mono}
            if message in self._logged_at:
                return
            self._logged_at[message] = now.mono
        self.log(kind, message, now, **fields)

    def take_entries(self) -> list[Action]:
        """Return the entries logged since the last call, as `Log` actions."""
        entries, self._entries = self._entries, []
        return [Log(entry) for entry in entries]

    def on_report(self, *, is_ignored: bool) -> None:
        self.increment("reports")
        if is_ignored:
            self.increment("reports_ignored")

    def on_lease_acquired(self, lease: Lease, settings: Settings, paused: bool, now: Now) -> None:
        """Log what acquiring ``lease`` means; a single instance has no lease to speak of."""
        blocker = "dry run" if settings.dry_run else "" if settings.providers else "no provider"
        text = "DNS updates enabled, except where paused" if paused else "DNS updates enabled"
        if not lease.is_singleton:
            write_text = "but does not write" if blocker else "and may write"
            text = f"{lease.holder} acquired the lease {write_text} to DNS (term {lease.term})"
        elif blocker:
            text = f"running as a single instance; DNS is not updated ({blocker})"
        self.log("lease", text, now)

    def on_lease_lost(self, lease: Lease, settings: Settings, now: Now) -> None:
        """Log the end of ``lease``, which may be on purpose, as in a clean shutdown."""
        can_write = bool(settings.providers) and not settings.dry_run
        suffix = " and has stopped writing to DNS" if can_write else ""
        text = f"this instance no longer holds the lease{suffix}"
        if lease.is_singleton:
            text = "DNS updates stopped" if can_write else "this instance is no longer active"
        self.log("lease", text, now)

    def on_commit_failed(self, error: str, now: Now) -> None:
        self.increment("commit_failures")
        self.log("state-store", f"cannot save state: {error}", now)

    def on_maintenance_changed(self, changes: MaintenanceChanges, now: Now) -> None:
        """Log the windows that have started or ended by themselves, those of one command once."""
        for windows, is_start in ((changes.started, True), (changes.expired, False)):
            for group in group_by(windows, lambda w: (w.reason, w.by, w.end_wall)).values():
                names = [window.subject for window in group]
                text = describe_maintenance_edge(names, group[0], is_start=is_start)
                subject = {"lb": names[0]} if len(names) == 1 else {"names": names}
                self.log("maintenance", text, now, **subject)

    def on_checks_detected(self, checks: Iterable[tuple[str, AutoCheck, str]], now: Now) -> None:
        for name, check, path in islice(checks, _DETECTIONS_LOGGED_MAX):
            self.log("learned", describe_check(name, check, path), now, lb=name)

    def on_names_changed(self, declarations: DeclaredNames, now: Now) -> None:
        """Log the names that are newly declared, and those without declarations as undeclared."""
        for name, entries in islice(declarations.items(), _NAMES_LOGGED_MAX):
            if not entries:
                self.log("undeclared", f"{name} is no longer declared", now, lb=name)
                continue
            labels = (entry.label or "a targets file" for entry in entries)
            text = f"{name} is declared by {join_limited([*dict.fromkeys(labels)], 3)}"
            self.log("declared", text, now, lb=name)
        omitted = [*islice(declarations, _NAMES_LOGGED_MAX, None)]
        if names := [name for name in omitted if declarations[name]]:
            self.log("declared", f"{plural(len(names), 'more name')} declared", now, names=names)
        if names := [name for name in omitted if not declarations[name]]:
            text = f"{plural(len(names), 'more name')} no longer declared"
            self.log("undeclared", text, now, names=names)

    def on_peer_state(self, old_state: State, new_state: State, now: Now) -> None:
        """Log the DNS changes that another instance made, as derived from the stored state."""
        changes = list(changes_between(old_state, new_state, now.wall, "applied by the leader"))
        for change in changes[:_CHANGES_LOGGED_MAX]:
            self.log("elsewhere", change_event(change.key, change.reason), now, id=change.id)
        if omitted := changes[_CHANGES_LOGGED_MAX:]:
            text = f"{plural(len(omitted), 'more change')} applied by the leader"
            self.log("elsewhere", text, now, names=sorted({change.key.name for change in omitted}))

    def on_clock_step(self, jump_s: float, now: Now) -> None:
        direction = "forward" if jump_s > 0 else "back"
        self.log("clock", f"the system clock jumped {abs(jump_s):.0f} s {direction}", now)

    def on_stall(self, duration_s: float, now: Now) -> None:
        self.increment("loop_stalls")
        if duration_s < LONG_STALL_S and now.mono < self._stall_logged_mono + _STALL_LOG_INTERVAL_S:
            self._unlogged_stalls_s.append(duration_s)
            return
        text = f"dnslb was unresponsive for {duration_s:.2f} s (event loop stall)"
        if stalls := self._unlogged_stalls_s:
            count_text = plural(len(stalls), "more time")
            text += f", and {count_text} for up to {max(stalls):.2f} s since the last such message"
        if duration_s < LONG_STALL_S:
            text += "; if this is frequent, check the host's CPU load"
        else:
            text += "; check whether the host is overloaded or was suspended"
        self.log("stall", text, now, delays_withdrawals=duration_s >= LONG_STALL_S)
        self._unlogged_stalls_s = []
        self._stall_logged_mono = now.mono

    def on_command_refused(self, command: Command, refusal: CommandRefused, now: Now) -> None:
        self.log("refused", f"refused '{command.kind}' from {command.by}: {refusal}", now)

    def on_command_crashed(self, command: Command, error: Exception, now: Now) -> None:
        """Log an unexpected exception with its frames; a full traceback would read the source."""
        frames = traceback.walk_tb(error.__traceback__)
        trace = " > ".join(f"{frame.f_code.co_qualname}:{line}" for frame, line in frames)
        text = f"internal error in '{command.kind}' from {command.by}: {error!r}"
        self.log("notice", text, now, trace=trace)

    def on_command_ended(self, result: CommandResult, now: Now) -> None:
        _, command, acceptance, error, is_uncertain = result
        if error is not None:
            command_line = " ".join((command.kind, *command.subjects))
            outcome = "may not have been saved" if is_uncertain else "failed and had no effect"
            text = f'the command "{command_line}" from {command.by} {outcome}: {error}'
            self.log("unconfirmed" if is_uncertain else "refused", text, now)
            return
        text = f"{command.by} ran {command.kind}: {acceptance.sentence}"
        # A short outcome already names the command, unless there was nothing to do.
        is_short = command.kind not in ("release", "learn") and not any(acceptance.notes)
        if is_short and (acceptance.changes or acceptance.override_edit or acceptance.reread_zones):
            text = f"{acceptance.sentence} (by {command.by})"
        names = sorted(acceptance.lbs)
        self.log("command", text, now, reason=command.reason, by=command.by, names=names)
