"""Ends the back-off after provider errors as soon as a file with credentials changes.

A provider rereads such a file when its request is refused, but that request may be minutes away.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import trio

from dnslb.config.config import Config
from dnslb.election.state_directory import FileStamp, read_stamp
from dnslb.model.views.status import Status
from dnslb.ports import Observable

POLL_INTERVAL_S = 2.0


class CredentialWatch:
    """Polls the providers' credential files while an alert quotes a provider's error."""

    def __init__(
        self, config: Config, status: Observable[Status], end_backoff: Callable[[], None]
    ) -> None:
        self._status = status
        self._end_backoff = end_backoff
        self.reconfigure(config)

    def reconfigure(self, config: Config) -> None:
        sections = (provider.section for provider in config.provider_configs if provider.section)
        self._paths = [path for section in sections for path in section.credential_files()]

    async def run(self) -> None:
        """Watch the files until cancelled."""
        old_stamps = await self._read_stamps()
        while True:
            await trio.sleep(POLL_INTERVAL_S)
            alerts = self._status.value.attention
            if not any(alert.facts and alert.facts.provider_error for alert in alerts):
                continue
            stamps = await self._read_stamps()
            if stamps != old_stamps:
                old_stamps = stamps
                self._end_backoff()

    async def _read_stamps(self) -> dict[Path, FileStamp | None]:
        paths = self._paths
        if not paths:
            return {}
        # A hung mount must not keep the process from shutting down.
        return await trio.to_thread.run_sync(
            lambda: {path: read_stamp(path) for path in paths}, abandon_on_cancel=True
        )
