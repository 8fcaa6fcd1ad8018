"""Encodes the stored state as journal lines with only what has changed, and decodes them again."""

from dataclasses import replace

import msgspec
from msgspec import structs

from dnslb.election.migration.earlier_changes import apply_state_line
from dnslb.election.migration.earlier_state import EarlierState
from dnslb.election.migration.upgrade import Upgrader
from dnslb.election.state_codec import (
    SavedState,
    earlier_from_bytes,
    from_bytes,
    has_earlier_layout,
    to_bytes,
)
from dnslb.journal.codec.line_format import StoredStateLine
from dnslb.journal.codec.redaction import redact_state
from dnslb.model.changed_keys import removed_keys, replaced_keys
from dnslb.model.current_time import Now
from dnslb.model.state.stored_state import RecordDecisions, State, merge_rows
from dnslb.model.state.tables import RowChange, diff_tables

_ORIGIN = "a line of the journal"


class StateLineEncoder:
    """Encodes the successive states of one journal file."""

    def __init__(self) -> None:
        self._state = State()

    def encode(
        self, state: State, now: Now, ticket: int | None = None, guard_age_s: float = 0.0
    ) -> StoredStateLine:
        old_state, self._state = self._state, state
        new_keys = replaced_keys(old_state.owned, state.owned)
        change = diff_tables(structs.replace(old_state, owned=state.owned), state)
        change = change or RowChange(State())
        updated = structs.replace(change.updated, owned={key: state.owned[key] for key in new_keys})
        gone_flaps = None
        if "guard" in change.replaced and (old_flaps := old_state.guard.flaps):
            flaps = state.guard.flaps
            flap_keys = replaced_keys(old_flaps, flaps)
            gone_flaps = sorted(removed_keys(old_flaps, flaps, flap_keys))
            guard = replace(state.guard, flaps={key: flaps[key] for key in flap_keys})
            updated = structs.replace(updated, guard=guard)
        return StoredStateLine(
            at=now,
            state=msgspec.Raw(to_bytes(SavedState(redact_state(updated)), was_stored=True).strip()),
            gone=sorted(removed_keys(old_state.owned, state.owned, new_keys)),
            removed=dict(change.removed),
            replaced=change.replaced,
            ticket=ticket,
            guard_age_s=guard_age_s,
            gone_flaps=gone_flaps,
        )


class StateLineDecoder:
    """Decodes the successive state lines of one journal file, of any format."""

    def __init__(self) -> None:
        self.state = State()
        self._earlier_state = EarlierState()
        self._upgrader = Upgrader()

    def apply(self, line: StoredStateLine) -> State:
        """Return the state after a line. Raises `StoreError` or one of `DECODING_ERRORS`."""
        if has_earlier_layout(line.state):
            self.state = self._apply_earlier(line)
            return self.state
        updated = from_bytes(bytes(line.state), _ORIGIN).state
        change = RowChange(structs.replace(updated, owned={}), line.removed, line.replaced)
        state = self.state.apply(change)
        rrsets = {**dict.fromkeys(line.gone), **updated.owned}
        guard = state.guard
        if line.gone_flaps is not None:
            changed_flaps = {**dict.fromkeys(line.gone_flaps), **guard.flaps}
            guard = replace(guard, flaps=merge_rows(self.state.guard.flaps, changed_flaps))
        self.state = state.apply(RecordDecisions(rrsets, guard))
        return self.state

    def _apply_earlier(self, line: StoredStateLine) -> State:
        changes, _ = earlier_from_bytes(bytes(line.state), _ORIGIN)
        earlier = apply_state_line(
            self._earlier_state, changes, line.gone, line.in_force, bytes(line.facts)
        )
        state = self._upgrader.upgrade(earlier)
        self._earlier_state = earlier
        return state
