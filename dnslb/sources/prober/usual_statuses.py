"""Remembers across restarts the status code that each website usually returns.

Without this, a limiter's 429 or 403 after a restart would look like that of a website that has
always returned it, and a failed server would return to DNS; see `scheduling.websites`.

The codes are in ``STATE-DIR/usual-statuses.json``. They are stored by URL, so they also carry over
from the detection to the detected check.
"""

from __future__ import annotations

import logging
from pathlib import Path

from dnslb.sources.prober.state_file import StateFile

FILE_NAME = "usual-statuses.json"
WEBSITES_MAX = 100_000
"""How many websites are remembered. Beyond that, the oldest entries are dropped."""
_FILE_BYTES_MAX = 1000 * WEBSITES_MAX
_SAVE_DELAY_S = 5.0
"""The minimum time between writes, so that the first checks of many websites share one."""

log = logging.getLogger(__name__)


class UsualStatusStore:
    """A `StatusMemory` that is stored in ``directory``, if given.

    A website stays when its check is removed, because the monitor list is incomplete after a start,
    until discovery has run.
    """

    def __init__(self, directory: Path | None = None) -> None:
        self._file = StateFile[dict[str, int]](
            directory and directory / FILE_NAME,
            log,
            "a server that rejects the checks when dnslb starts may pass as healthy",
        )
        self._statuses = self._file.read(dict[str, int], _FILE_BYTES_MAX) or {}

    def get(self, key: str, default: int) -> int:
        return self._statuses.get(key, default)

    def __setitem__(self, key: str, status: int) -> None:
        if self._statuses.get(key) != status:
            self._statuses[key] = status
            if len(self._statuses) > WEBSITES_MAX:
                del self._statuses[next(iter(self._statuses))]
            self._file.note_change()

    async def run(self) -> None:
        """Store the changes until cancelled."""
        await self._file.run(lambda: self._statuses, _SAVE_DELAY_S)
