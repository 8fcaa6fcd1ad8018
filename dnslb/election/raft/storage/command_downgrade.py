"""Rewrites commands for a cluster with members older than `DELTA_VERSION`.

Those members can read neither diffs nor a command that is split over several log entries.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import islice

import msgspec

from dnslb.compat.stored_state import (
    encode_guard,
)
from dnslb.election.raft.consensus.log import COMMAND_BYTES_MAX
from dnslb.election.raft.storage.command_codec import (
    ReplicatedChange,
    encoded_size_bytes,
)
from dnslb.model.state.stored_state import (
    GuardState,
    RecordDecisions,
)

_ENVELOPE_BYTES_MAX = 1024
"""The bytes to leave free in a Raft command for its proposer, time and list of tables."""
_OWNED_RECORDS_RESERVE_BYTES = COMMAND_BYTES_MAX // 4
"""The bytes to leave free for owned records in a Raft command that also contains the withdrawal
guard's state.
"""


def without_new_fields(changes: tuple[ReplicatedChange, ...]) -> tuple[ReplicatedChange, ...]:
    """Strip the fields that members older than `DELTA_VERSION` cannot read.

    This lets the cluster keep recording decisions during a rolling upgrade.
    """
    return tuple(
        replace(c, places={}, naming={}, guard=replace(c.guard, lost={}, kept_out=frozenset()))
        if isinstance(c, RecordDecisions)
        else c
        for c in changes
    )


def commands_for_older_members(
    changes: tuple[ReplicatedChange, ...],
) -> Iterator[tuple[ReplicatedChange, ...]]:
    """Yield the changes as Raft commands that older releases can read and that each fit in a log
    entry.

    Older releases do not support diffs, so each command contains the withdrawal guard's whole
    state. If that state is too large, its flap histories are dropped. If it is still too large, its
    address counts per load balancer are replaced by their total.
    """
    legacy_changes = without_new_fields(changes)
    record = legacy_changes[0] if len(legacy_changes) == 1 else None
    if not isinstance(record, RecordDecisions) or fits_in_entry(record):
        yield legacy_changes
        return
    guard = record.guard
    if not _leaves_room_for_records(guard):
        guard = replace(guard, flaps={})
    if guard.window and not _leaves_room_for_records(guard):
        base_counts = {"": sum(guard.window.base.values())}
        guard = replace(guard, window=replace(guard.window, base=base_counts))
    pending_chunks = [dict(record.owned)]
    while pending_chunks:
        chunk = pending_chunks.pop()
        partial_record = replace(record, owned=chunk, guard=guard)
        if len(chunk) < 2 or fits_in_entry(partial_record):
            yield (partial_record,)
        else:
            owned_items = iter(chunk.items())
            pending_chunks += [dict(islice(owned_items, len(chunk) // 2)), dict(owned_items)]


def fits_in_entry(*changes: ReplicatedChange) -> bool:
    """Return whether a command with these changes fits in one log entry."""
    return sum(map(encoded_size_bytes, changes)) <= COMMAND_BYTES_MAX - _ENVELOPE_BYTES_MAX


def _leaves_room_for_records(guard: GuardState) -> bool:
    size_bytes = len(msgspec.msgpack.encode(encode_guard(guard)))
    return size_bytes <= COMMAND_BYTES_MAX - _OWNED_RECORDS_RESERVE_BYTES
