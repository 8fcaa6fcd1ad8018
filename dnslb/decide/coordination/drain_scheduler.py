"""Starts each scheduled drain when it is due; `dnslb.decide.overrides.schedule` has the states."""

from dataclasses import replace

from msgspec import structs

from dnslb.decide.commands.command_order import accept_in_order
from dnslb.decide.commands.scheduled_drains import check_start, drain_command
from dnslb.decide.coordination.command_runner import CommandRunner
from dnslb.decide.coordination.stages import Stages
from dnslb.decide.overrides.schedule import ON_TIME_S, startable_for_s
from dnslb.decide.state.store_client import CommitOwner
from dnslb.errors import CommandRefused, describe_internal_error
from dnslb.model.balancers.endpoint_input_parsing import normalize_selector
from dnslb.model.command_stamp import Stamp
from dnslb.model.current_time import Now
from dnslb.model.election.lease import FencingToken
from dnslb.model.state.stored_state import update_rows
from dnslb.model.views.drain_progress import has_first_results
from dnslb.model.views.status import ControllerStatus
from dnslb.model.windows import Window, scheduled_drains

RETRY_S = 60.0
"""The interval between the attempts to start a refused drain."""
MISSED_ALERT_S = 3600.0
"""How long one process keeps a missed drain, and so its alert, before it removes the row."""
_STORE_RETRY_S = 5.0
_NO_CLIENT_TICKET = 0
"""The daemon's tickets begin at 1, so it delivers the response to no client."""
_MISSED_TEXT = "dnslb was down or starting, had no leader, or could not save its state"


class DrainScheduler:
    """Runs on the leader, and has at most one commit in flight."""

    def __init__(self, stages: Stages, commands: CommandRunner) -> None:
        self._actions = stages.actions
        self._log = stages.log
        self._store = stages.store
        self._commands = commands
        # By `Window.key`: when the row is looked at again, and when it was first seen as missed.
        self._retry_mono: dict[str, float] = {}
        self._missed_mono: dict[str, float] = {}

    def run(self, status: ControllerStatus | None, token: FencingToken, now: Now) -> None:
        """Start, refuse or remove the drains that are due. No name may await its evaluation."""
        store = self._store
        windows = store.operator.windows
        self._retry_mono = {key: t for key, t in self._retry_mono.items() if key in windows}
        self._missed_mono = {key: t for key, t in self._missed_mono.items() if key in windows}
        for window in scheduled_drains(windows):
            # Each drain is judged by the result of the command before it.
            if store.has_pending_command or store.is_committing(CommitOwner.SCHEDULE):
                return
            if self._wait_s(window, now) > 0:
                continue
            if window.has_ended(now.wall):
                self._handle_missed(window, now)
            elif not self._awaits_results(window, status, now):
                self._try_start(window, token, now)

    def next_due_mono(self, now: Now) -> float | None:
        """Return when `run` next has something to do, even without an event."""
        waits_s = []
        for window in scheduled_drains(self._store.operator.windows):
            waits_s += [self._wait_s(window, now), ON_TIME_S - self._startable_for_s(window, now)]
        return min((now.mono + wait_s for wait_s in waits_s if wait_s > 0), default=None)

    def _startable_for_s(self, window: Window, now: Now) -> float:
        return startable_for_s(window, now, self._store.expiry.clock_trusted_boot)

    def _wait_s(self, window: Window, now: Now) -> float:
        retry_s = self._retry_mono.get(window.key, now.mono) - now.mono
        return max(retry_s, -self._startable_for_s(window, now))

    def _awaits_results(self, window: Window, status: ControllerStatus | None, now: Now) -> bool:
        """Return whether to wait for first check results, which later count as unknown."""
        if status is None or not status.has_all_names:
            return True
        has_time = self._startable_for_s(window, now) < ON_TIME_S
        return has_time and not has_first_results(status, normalize_selector(window.subject))

    def _try_start(self, window: Window, token: FencingToken, now: Now) -> None:
        context = self._commands.context()
        # With a stamp, a `clear` that was issued earlier and arrives late cannot undo the drain.
        stamp = Stamp.make(context.operator.revision, token, now.boot)
        command = structs.replace(drain_command(window, context), stamp=stamp)
        try:
            drain = accept_in_order(command, context, token, now)
            accepted = check_start(window, command, drain, context)
        except CommandRefused as refusal:
            self._refuse(window, str(refusal), now)
        except Exception as error:  # noqa: BLE001 - nothing is stored yet, and failover must go on
            self._log.on_command_crashed(command, error, now)
            self._refuse(window, describe_internal_error(error), now)
        else:
            self._retry_mono[window.key] = now.mono + _STORE_RETRY_S
            commit = self._store.propose_command(_NO_CLIENT_TICKET, command, accepted, (), now)
            self._actions.append(commit)

    def _refuse(self, window: Window, refusal: str, now: Now) -> None:
        self._retry_mono[window.key] = now.mono + RETRY_S
        if refusal != window.refusal:
            self._store_row(window.key, replace(window, refusal=refusal))

    def _handle_missed(self, window: Window, now: Now) -> None:
        missed_mono = self._missed_mono.setdefault(window.key, now.mono)
        self._refuse(window, window.refusal or _MISSED_TEXT, now)
        if window.refusal and now.mono >= missed_mono + MISSED_ALERT_S:
            self._store_row(window.key, None)

    def _store_row(self, key: str, window: Window | None) -> None:
        changes = (*self._store.unstored_windows(), update_rows(windows={key: window}))
        self._actions.append(self._store.propose(CommitOwner.SCHEDULE, *changes))
