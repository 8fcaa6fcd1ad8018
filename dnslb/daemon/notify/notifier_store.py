"""Keeps an instance's `NotifierState` in a file of its own."""

from pathlib import Path

import trio

from dnslb.election.singleton import StateFile
from dnslb.election.state_codec import notifier_state_from_bytes, notifier_state_to_bytes
from dnslb.model.state.notifier_state import NotifierState
from dnslb.model.state.tables import RowChange


class NotifierStore:
    """Implements `LocalIncidentStore`. Its methods raise `StoreError`."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._file = StateFile(path)
        self._state: NotifierState | None = None
        self._lock = trio.Lock()

    async def read(self) -> NotifierState:
        async with self._lock:
            return await self._load()

    async def propose(self, changes: tuple[RowChange[NotifierState], ...]) -> NotifierState:
        """Store the changes durably, and return the new state."""
        async with self._lock:
            state = await self._load()
            for change in changes:
                state = change.apply(state)
            await trio.to_thread.run_sync(self._write, state)
            self._state = state
            return state

    async def _load(self) -> NotifierState:
        if self._state is None:
            self._state = await trio.to_thread.run_sync(self._read)
        return self._state

    def _read(self) -> NotifierState:
        data = self._file.read_state()
        return NotifierState() if data is None else notifier_state_from_bytes(data, str(self._path))

    def _write(self, state: NotifierState) -> None:
        self._file.write_state(notifier_state_to_bytes(state))
