"""Decides when the log has grown enough, and replaces its applied entries with a snapshot."""

from collections.abc import Callable
from dataclasses import dataclass, replace

from dnslb.election.raft.consensus.context import MemberContext
from dnslb.election.raft.consensus.log import STATE_BYTES_MAX, RaftSnapshot
from dnslb.errors import StoreError


@dataclass(frozen=True, slots=True)
class SnapshotDraft:
    """A snapshot whose state has been captured but not yet encoded; `encode` returns the bytes."""

    snapshot: RaftSnapshot
    encode: Callable[[], bytes]


class LogCompactor:
    """Measures the growth of the log since the last snapshot, and takes the next one."""

    def __init__(self, context: MemberContext) -> None:
        self._context = context
        self._log = context.log
        # The total size of the commands after ``_base_index``, up to ``_counted_index``.
        self._base_index = self._counted_index = self._byte_count = 0

    def is_due(self) -> bool:
        """Return whether enough entries or bytes were applied since the last snapshot."""
        if not self._context.state_machine.can_save:
            return False
        log = self._log
        settings = self._context.settings
        snapshot = log.snapshot
        applied_index = self._context.engine.applied
        base_index = snapshot.index if snapshot else 1
        if self._base_index != base_index:
            self._base_index = base_index
            self._counted_index = base_index
            self._byte_count = 0
        for index in range(self._counted_index + 1, applied_index + 1):
            self._byte_count += len(log.entries[index - log.first].command)
        self._counted_index = max(self._counted_index, applied_index)
        # A snapshot rewrites the whole state, so let the log grow longer when the state is large.
        threshold = max(settings.compact_after_bytes, 2 * len(snapshot.state) if snapshot else 0)
        return applied_index - base_index >= settings.compact_after or self._byte_count >= threshold

    def draft_snapshot(self) -> SnapshotDraft:
        """Capture the current state. Encode it in a thread, then call `RaftMember.compact`."""
        index = self._context.engine.applied
        term = self._log.term_at(index)
        assert term is not None
        configuration_index, configuration = self._log.configuration_at(index)
        snapshot = RaftSnapshot(index, term, configuration, configuration_index, b"")
        return SnapshotDraft(snapshot, self._context.state_machine.save())

    def store_snapshot(self, draft: SnapshotDraft, state: bytes) -> None:
        """Compact the log with the encoded ``state``, unless the draft is outdated by now."""
        log = self._log
        if log.snapshot is not None and log.snapshot.index >= draft.snapshot.index:
            return
        if len(state) > STATE_BYTES_MAX:
            raise StoreError(
                f"The replicated state is {len(state)} bytes, over the snapshot limit of "
                f"{STATE_BYTES_MAX}."
            )
        snapshot = replace(draft.snapshot, state=state)
        settings = self._context.settings
        log.compact(snapshot, keep_entries=settings.keep_entries, keep_bytes=settings.keep_bytes)

    def compact_now(self) -> None:
        draft = self.draft_snapshot()
        self.store_snapshot(draft, draft.encode())
