"""Combines the controller's inputs and outputs into the journal lines of one process."""

from collections.abc import Iterator, Sequence

from dnslb.decide.events_and_actions import Action, Event, PublishStatus
from dnslb.journal.codec.input_codec import EventEncoder
from dnslb.journal.codec.line_format import JournalLine, SnapshotEndLine
from dnslb.journal.codec.output_codec import OutputWriter
from dnslb.model.current_time import Now
from dnslb.model.views.status import ControllerStatus


class StepEncoder:
    """Encodes controller steps as journal lines, and the current state for each new file."""

    def __init__(self) -> None:
        self._writer = EventEncoder()
        self._output_writer = OutputWriter()
        self._last_status: ControllerStatus | None = None

    def track_state(self, event: Event, now: Now, actions: Sequence[Action]) -> None:
        """Track the state after a controller step without producing journal lines for it.

        The state is needed for a later call of `snapshot_lines`.
        """
        self._writer.remember_event(event, now)
        for action in actions:
            if isinstance(action, PublishStatus):
                self._last_status = action.status

    def encode(self, event: Event, now: Now, actions: Sequence[Action]) -> Iterator[JournalLine]:
        self.track_state(event, now, actions)
        yield from self._writer.encode_event(event, now)
        yield from self._output_writer.lines(actions)

    def snapshot_lines(self) -> Iterator[JournalLine]:
        """Yield a snapshot of the current state, so that a new file is readable without earlier
        ones.
        """
        old_writer, self._writer, self._output_writer = self._writer, EventEncoder(), OutputWriter()
        for event, now in old_writer.current_state_events():
            yield from self._writer.encode_event(event, now)
        if self._last_status is not None:
            yield from self._output_writer.encode_status(self._last_status)
        yield SnapshotEndLine()
