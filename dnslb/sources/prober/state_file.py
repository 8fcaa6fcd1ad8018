"""A JSON file in the state directory, in which the prober remembers something across restarts."""

import logging
from collections.abc import Callable
from pathlib import Path

import msgspec
import trio

from dnslb.net.system.atomic_files import replace_file
from dnslb.net.system.file_io_timeouts import read_file

RETRY_S = 60.0


class StateFile[T]:
    """Reads and writes one file; without a ``path``, nothing is stored.

    A problem with the file stops no check. It is logged with ``consequence``.
    """

    def __init__(self, path: Path | None, log: logging.Logger, consequence: str) -> None:
        self._path = path
        self._log = log
        self._consequence = consequence
        self._change_event = trio.Event()

    def read(self, content_type: type[T], bytes_max: int) -> T | None:
        if self._path is None:
            return None
        try:
            return msgspec.json.decode(read_file(self._path, bytes_max), type=content_type)
        except FileNotFoundError:
            pass  # There has been nothing to remember yet.
        except OSError as error:
            self._warn(f"cannot be read: {error.strerror}")
        except msgspec.DecodeError, UnicodeDecodeError:
            self._warn("is corrupt")
        return None

    def note_change(self) -> None:
        self._change_event.set()

    async def run(self, get_content: Callable[[], T], gap_s: float) -> None:
        """Store the changes until cancelled, at most every ``gap_s``.

        A failed write is logged once, and retried.
        """
        has_failed = False
        while self._path is not None:
            if not has_failed:
                await self._change_event.wait()
            self._change_event = trio.Event()
            data = msgspec.json.encode(get_content())
            try:
                await trio.to_thread.run_sync(_write_file, self._path, data, abandon_on_cancel=True)
                has_failed = False
            except OSError as error:
                if not has_failed:
                    self._warn(f"cannot be written: {error.strerror}")
                has_failed = True
            await trio.sleep(RETRY_S if has_failed else gap_s)

    def _warn(self, problem: str) -> None:
        self._log.warning("%s %s; %s", self._path, problem, self._consequence)


def _write_file(path: Path, data: bytes) -> None:
    with replace_file(path) as file:
        file.write(data)
