"""Warns when a provider's credential file becomes unusable, and ends a back-off when it changes.

A provider rereads such a file when its request is refused, and repeats the request. It thus
switches when the server does, even if the file was replaced earlier. But that may be days after a
bad replacement, and during a back-off the next request may be minutes away.
"""

from collections.abc import Callable
from pathlib import Path

import trio

from dnslb.config.config import Config
from dnslb.errors import ConfigError, InvalidValue
from dnslb.model.views.status import ControllerStatus
from dnslb.net.system.replaced_files import FileSignature, ReplacementWarning, file_signatures
from dnslb.ports import Observable

POLL_INTERVAL_S = 2.0
IDLE_WAIT_S = 15.0
"""The additional time between two polls while no provider reports an error."""


class CredentialWatch:
    """Polls the providers' credential files."""

    def __init__(
        self, config: Config, status: Observable[ControllerStatus], end_backoff: Callable[[], None]
    ) -> None:
        self._status = status
        self._end_backoff = end_backoff
        self._signatures: dict[Path, FileSignature] = {}
        self.reconfigure(config)

    def reconfigure(self, config: Config) -> None:
        sections = (provider.section for provider in config.provider_configs if provider.section)
        self._section_by_path = {
            path: section for section in sections for path in section.credential_files()
        }

    async def run(self) -> None:
        """Watch the files until cancelled."""
        await self._poll()
        retried_signatures = self._signatures
        while True:
            with trio.move_on_after(IDLE_WAIT_S):
                while not _has_provider_error(self._status.value):
                    await self._status.wait_changed(self._status.revision)
            await trio.sleep(POLL_INTERVAL_S)
            await self._poll()
            if self._signatures == retried_signatures:
                continue
            if _has_provider_error(self._status.value):
                retried_signatures = self._signatures
                self._end_backoff()

    async def _poll(self) -> None:
        if self._section_by_path:
            # A hung mount must not keep the process from shutting down.
            await trio.to_thread.run_sync(self._check_changed_files, abandon_on_cancel=True)

    def _check_changed_files(self) -> None:
        section_by_path = self._section_by_path
        signatures = file_signatures(section_by_path)
        for path, signature in signatures.items():
            if signature != self._signatures.get(path, signature):
                try:
                    section_by_path[path].check_credential_file(path)
                except (ConfigError, InvalidValue) as error:
                    ReplacementWarning().report(str(error))
        self._signatures = signatures


def _has_provider_error(status: ControllerStatus) -> bool:
    return any(alert.facts.provider_error for alert in status.attention)
