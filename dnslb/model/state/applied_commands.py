"""Remembers when this instance applied each command, to order commands across leases.

The times in stamps of different leases are not comparable. But a command that any instance had
applied when another one was issued is the earlier of the two (`drains.md` 5.9).
"""

from collections import deque

from dnslb.model.command_stamp import Stamp
from dnslb.model.operator_commands import HISTORY_MAX, CommandRecord


class RevisionTimeline:
    """The times at which the operator state reached its recent revisions on this instance."""

    def __init__(self) -> None:
        self._history: tuple[CommandRecord, ...] = ()
        self._revisions: deque[tuple[float, int]] = deque(maxlen=HISTORY_MAX + 1)

    def record(self, history: tuple[CommandRecord, ...], now_boot: float) -> None:
        """Record the current history of commands. Call this whenever it may have changed."""
        old_revision = self.revision
        self._history = history
        if self.revision != old_revision:
            self._revisions.append((now_boot, self.revision))

    @property
    def revision(self) -> int:
        """The revision that was last recorded."""
        return self._history[-1].revision if self._history else 0

    def revision_at(self, boot_s: float) -> int:
        """Return the revision that this instance had at ``boot_s``, or 0 if that is not known."""
        return next((revision for time, revision in reversed(self._revisions) if time <= boot_s), 0)

    def backdate(self, stamp: Stamp, known_revision: int = 0) -> Stamp:
        """Lower a new stamp's revision below the commands of other leases that may be later.

        ``known_revision`` is one that another member had when the stamped command was issued.
        """
        revision = max(known_revision, self.revision_at(stamp.issued_us / 1e6))
        for record in self._history:
            if revision < record.revision <= stamp.revision and record.stamp.lease != stamp.lease:
                return stamp._replace(revision=record.revision - 1)
        return stamp
