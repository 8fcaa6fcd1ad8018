"""Follows a targets file that another program writes."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Generic, TypeVar

import trio

from dnslb.api.text import plural
from dnslb.daemon.endpoints.kubernetes_discovery.advice import SourceProblem
from dnslb.errors import InvalidValue
from dnslb.model.balancers.merge_discovered_endpoints import ListedTarget
from dnslb.model.balancers.name_admission import DeclaringObject
from dnslb.net.system.file_io_timeouts import FILE_S_MAX, BackgroundCall

if TYPE_CHECKING:
    from dnslb.config.file_sd.labels import TargetWarning, WarnCallback

FIX_FILE_ADVICE = "fix the file; it is reread automatically"
T = TypeVar("T")
V = TypeVar("V")


def read_endpoints(path: str, warn: WarnCallback) -> tuple[ListedTarget, ...]:
    from dnslb.config.file_sd.targets import read_targets  # noqa: PLC0415 - YAML takes 1 MB

    return read_targets(path, warn)


def read_names(path: str, warn: WarnCallback) -> tuple[DeclaringObject, ...]:
    from dnslb.config.file_sd.targets import read_declarations  # noqa: PLC0415 - YAML takes 1 MB

    return read_declarations(path, warn)


class TargetFile(Generic[V]):
    """A file whose entries ``read_entries`` returns.

    The file is only read once it is unchanged between two polls, so that a partly written file is
    never taken for the complete list. If ``read_entries`` rejects every truncated file
    (``detects_truncation``), a change that only adds entries is used at the first poll.
    """

    def __init__(
        self,
        path: str,
        read_entries: Callable[[str, WarnCallback], tuple[V, ...]],
        *,
        detects_truncation: bool = False,
    ) -> None:
        self._path, self._read_entries = path, read_entries
        self._detects_truncation = detects_truncation
        # Use a separate thread limit, so that a hung file system does not block other components.
        self._thread_limiter = trio.CapacityLimiter(1)
        self._pending_stat: BackgroundCall[os.stat_result] | None = None
        self._seen_signature: object = None
        self._last_read_signature: object = None
        self._entries: tuple[V, ...] | None = None
        self._problem = ""
        # The warnings about a file that is used despite them.
        self.warning: SourceProblem | None = None

    async def poll_entries(self) -> tuple[V, ...] | None:
        """Return the file's entries, or None until it has first been read.

        Raises `InvalidValue` while the file is invalid.
        """
        signature = await self._run_in_thread(self._stat_signature)
        is_stable = signature == self._seen_signature
        may_read_early = self._detects_truncation and self._entries is not None
        should_read = signature != self._last_read_signature and (is_stable or may_read_early)
        if should_read and await self._run_in_thread(lambda: self._try_reload(is_stable=is_stable)):
            self._last_read_signature = signature
        self._seen_signature = signature
        if self._problem:
            raise InvalidValue(self._problem)
        return self._entries

    async def _run_in_thread(self, function: Callable[[], T]) -> T:
        return await trio.to_thread.run_sync(
            function, abandon_on_cancel=True, limiter=self._thread_limiter
        )

    def _stat_signature(self) -> object:
        """Return the targets file's inode, modification time, size and permissions, or the errno
        if `stat` fails.

        The result changes whenever the file does. If a `stat` call hangs, the next poll waits for
        that call instead of starting another.
        """
        stat_call = self._pending_stat or BackgroundCall(lambda: os.stat(self._path))
        self._pending_stat = stat_call
        try:
            file_stat = stat_call.result(FILE_S_MAX)
        except OSError as error:
            return error.errno
        finally:
            if stat_call.is_done:
                self._pending_stat = None
        permissions = file_stat.st_mode, file_stat.st_uid, file_stat.st_gid
        return file_stat.st_ino, file_stat.st_mtime_ns, file_stat.st_size, permissions

    def _try_reload(self, *, is_stable: bool) -> bool:
        """Read the file, and return whether the result was used."""
        warnings: list[TargetWarning] = []
        try:
            entries = self._read_entries(self._path, warnings.append)
        except InvalidValue as error:
            if is_stable:
                self._problem = str(error)
            return is_stable
        if not (is_stable or set(entries).issuperset(self._entries or ())):
            return False
        self._entries = entries
        self._problem, self.warning = "", _summarize_warnings(warnings) if warnings else None
        return True


def _summarize_warnings(warnings: list[TargetWarning]) -> SourceProblem:
    headline = max(warnings, key=lambda warning: warning.is_ignored)
    suffix = f" (and {plural(len(warnings) - 1, 'more warning')})" if warnings[1:] else ""
    hint = (
        "fix the file; dnslb is using it despite the warnings. Run dnslb check to list all warnings"
    )
    return SourceProblem(headline.text + suffix, hint, "warning" if headline.is_ignored else "info")
