"""Follows a targets file that another program writes, or all files that match a pattern."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

import trio

from dnslb.api.text import plural
from dnslb.discovery.declaring_object import DeclaringObject
from dnslb.discovery.kubernetes.advice import SourceProblem
from dnslb.errors import InvalidValue
from dnslb.model.balancers.merge_discovered_endpoints import ListedTarget
from dnslb.net.clock import mono_s
from dnslb.net.system.file_io_timeouts import BackgroundCall
from dnslb.net.system.file_patterns import is_pattern
lazy from dnslb.discovery.file_sd import declarations, targets
lazy from dnslb.discovery.file_sd.declarations import DeclarationParser
lazy from dnslb.discovery.file_sd.labels import TargetWarning, WarnCallback
lazy from dnslb.discovery.file_sd.targets import SourceContent

if TYPE_CHECKING:
    from dnslb.discovery.file_sd.targets import FileText

UNUSED_S_MAX = 10.0
"""How long the latest version of a discovery source may be unused before a warning is raised."""
STABLE_POLLS = 2
"""The number of consecutive polls that must find the same content before it is used."""
REWRITTEN_STABLE_POLLS = 4
"""The same, if the file was rewritten meanwhile and a truncated version could be valid.

A writer that keeps overwriting the file in place can be seen twice at the same partial content.
"""
_FIX_FILE_ADVICE = "fix the file; it is reread automatically"
_FIX_FILES_ADVICE = "fix or restore the files; they are reread automatically"
_CHANGING_FILE_ADVICE = (
    "make the program that writes the file leave its content unchanged for a few seconds; omit "
    "timestamps, and keep the targets in a fixed order"
)


def parse_endpoints(
    source: str, files: Sequence[FileText], warn: WarnCallback
) -> tuple[ListedTarget, ...]:
    return targets.parse_endpoints(source, files, warn)


class NameParser:
    """Parses the versions of one source that declares names."""

    def __init__(self) -> None:
        self._parser: DeclarationParser | None = None

    def __call__(
        self, source: str, files: Sequence[FileText], warn: WarnCallback
    ) -> tuple[DeclaringObject, ...]:
        self._parser = self._parser or declarations.DeclarationParser()
        return self._parser.parse(source, files, warn)


class _Version(NamedTuple):
    """The result of one poll: the source's files, or why they cannot be read."""

    files: tuple[FileText, ...]
    read_error: str = ""


class TargetFile[V]:
    """A file, or the files of a pattern, whose entries ``parse`` returns.

    A version is only used once consecutive polls have found the same content, so that a partly
    written file is not taken for the complete list. If ``parse`` rejects every truncated file
    (``detects_truncation``), a change that only adds entries is used at the first poll.
    """

    def __init__(
        self,
        path: str,
        parse: Callable[[str, Sequence[FileText], WarnCallback], tuple[V, ...]],
        *,
        detects_truncation: bool = False,
    ) -> None:
        self._path = path
        self._parse = parse
        self._detects_truncation = detects_truncation
        # Use a separate thread limit, so that a hung file system does not block other components.
        self._thread_limiter = trio.CapacityLimiter(1)
        self._pending_read: BackgroundCall[SourceContent] | None = None
        self._seen_version: _Version | None = None
        self._seen_modified_ns = 0
        # The number of consecutive polls that have found `_seen_version`.
        self._seen_count = 0
        self._used_version: _Version | None = None
        # The first of the consecutive polls that have not found `_used_version`.
        self._unused_since_mono: float | None = None
        self._entries: tuple[V, ...] | None = None
        self._error = ""
        # The warnings about a file that is used despite them.
        self.warning: SourceProblem | None = None
        self._fix_advice = _FIX_FILES_ADVICE if is_pattern(path) else _FIX_FILE_ADVICE
        # What to do about the error that `poll_entries` has last raised.
        self.advice = self._fix_advice

    async def poll_entries(self) -> tuple[V, ...] | None:
        """Return the file's entries, or None until it has first been read.

        Raises `InvalidValue` while the file is invalid, or has kept changing for `UNUSED_S_MAX`.
        """
        version, modified_ns = await self._run_in_thread(self._read)
        is_stable = self._count_poll(version, modified_ns)
        may_use_early = self._detects_truncation and self._entries is not None
        if version != self._used_version and (is_stable or may_use_early):
            try_use = partial(self._try_use, version, is_stable=is_stable)
            if await self._run_in_thread(try_use):
                self._used_version = version
        if self._measure_unused_s(version) >= UNUSED_S_MAX:
            self.advice = _CHANGING_FILE_ADVICE
            raise InvalidValue(
                f"the latest version of {self._path} is not in use, because its content has kept "
                f"changing for {UNUSED_S_MAX:g} s and may be incomplete"
            )
        if self._error:
            self.advice = self._fix_advice
            raise InvalidValue(self._error)
        return self._entries

    async def _run_in_thread[T](self, function: Callable[[], T]) -> T:
        return await trio.to_thread.run_sync(
            function, abandon_on_cancel=True, limiter=self._thread_limiter
        )

    def _read(self) -> tuple[_Version, int]:
        """Return the file's current version and modification time. Blocks.

        If a read hangs, the next poll waits for that call instead of starting another.
        """
        read_call = self._pending_read or BackgroundCall(partial(targets.read_content, self._path))
        self._pending_read = read_call
        try:
            content = targets.wait_for_content(self._path, read_call)
        except InvalidValue as error:
            return _Version((), str(error)), 0
        finally:
            if read_call.is_done:
                self._pending_read = None
        return _Version(content.files), content.modified_ns

    def _count_poll(self, version: _Version, modified_ns: int) -> bool:
        """Record what a poll has found, and return whether that version is stable."""
        self._seen_count = self._seen_count + 1 if version == self._seen_version else 1
        may_be_partial = modified_ns != self._seen_modified_ns and not self._detects_truncation
        self._seen_version = version
        self._seen_modified_ns = modified_ns
        return self._seen_count >= (REWRITTEN_STABLE_POLLS if may_be_partial else STABLE_POLLS)

    def _measure_unused_s(self, version: _Version) -> float:
        """Return for how long the polls have found other versions than the one in use."""
        if version == self._used_version:
            self._unused_since_mono = None
            return 0.0
        if self._unused_since_mono is None:
            self._unused_since_mono = mono_s()
        return mono_s() - self._unused_since_mono

    def _try_use(self, version: _Version, *, is_stable: bool) -> bool:
        """Parse a version, and return whether the result was used."""
        warnings: list[TargetWarning] = []
        try:
            if version.read_error:
                raise InvalidValue(version.read_error)
            entries = self._parse(self._path, version.files, warnings.append)
        except InvalidValue as error:
            if is_stable:
                self._error = str(error)
            return is_stable
        if not (is_stable or set(entries).issuperset(self._entries or ())):
            return False
        self._entries = entries
        self._error = ""
        self.warning = _summarize_warnings(warnings) if warnings else None
        return True


def _summarize_warnings(warnings: list[TargetWarning]) -> SourceProblem:
    headline = max(warnings, key=lambda warning: warning.is_ignored)
    suffix = f" (and {plural(len(warnings) - 1, 'more warning')})" if warnings[1:] else ""
    hint = (
        "fix the file; dnslb is using it despite the warnings. Run dnslb check to list all warnings"
    )
    return SourceProblem(headline.text + suffix, hint, "warning" if headline.is_ignored else "info")
