"""Parses durations, percentages and secrets from their configuration syntax."""

import re
import stat
from collections.abc import Mapping
from pathlib import Path
from typing import NoReturn

from dnslb.config.syntax.errors import read_error_text
from dnslb.errors import InvalidValue
from dnslb.net.system.file_io_timeouts import call_with_timeout, read_file

EXPECTED_DURATION = "a duration such as 30 (seconds), 250ms, 1.5s or 1h30m"
EXPECTED_PERCENTAGE = 'a percentage from 0% to 100%, such as "50%"'

_UNIT_SECONDS = {"h": 3600.0, "m": 60.0, "s": 1.0, "ms": 0.001}
_NUMBER_PATTERN = r"[0-9]{1,12}(?:\.[0-9]{1,9})?"
_BARE_NUMBER_PATTERN = re.compile(_NUMBER_PATTERN)
_DURATION_PART = re.compile(rf"({_NUMBER_PATTERN})(ms|h|m|s)")
_DURATION_PATTERN = re.compile(rf"(?:{_NUMBER_PATTERN}(?:ms|h|m|s)){{1,8}}")
_DAYS_PATTERN = re.compile(r"([0-9]{1,6})d")
_PERCENTAGE_PATTERN = re.compile(rf"({_NUMBER_PATTERN})%")


def parse_duration(text: str) -> float:
    """Parse a Go-style duration such as ``1h30m``, or a bare number of seconds, into seconds."""
    if _BARE_NUMBER_PATTERN.fullmatch(text):
        return float(text)
    if match := _DAYS_PATTERN.fullmatch(text):
        raise InvalidValue(f"days are not supported here; write {text!r} as {int(match[1]) * 24}h")
    if not _DURATION_PATTERN.fullmatch(text):
        raise InvalidValue(f"expected {EXPECTED_DURATION}")
    return sum(float(number) * _UNIT_SECONDS[unit] for number, unit in _DURATION_PART.findall(text))


def parse_percentage(text: str) -> float:
    """Parse a percentage such as ``"50%"`` into a fraction (0.5).

    A bare number is rejected, because 1 could mean 1% or 100%.
    """
    match = _PERCENTAGE_PATTERN.fullmatch(text)
    fraction = float(match[1]) / 100 if match else -1.0
    if not 0 <= fraction <= 1:
        raise InvalidValue(f"expected {EXPECTED_PERCENTAGE}")
    return fraction


SECRET_BYTES_MAX = 65_536
REDACTED_TEXT = "***"
_ENV_NAME_PATTERN = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,127}")


class Secret:
    """A string that appears as ``***`` in logs, dumps, status output, errors and ``repr``.

    Only `reveal` returns the value. ``file`` is the file that it was read from, if any.
    """

    __slots__ = ("__text", "file")

    def __init__(self, text: str, file: Path | None = None) -> None:
        self.__text = text
        self.file = file

    def reveal(self) -> str:
        return self.__text

    def reread(self) -> Secret:
        """Return a new secret with the current content of its file. This call blocks.

        Returns this object if it has no file, or came from a pipe, which can be read only once.
        Raises `InvalidValue` if the file is unusable.
        """
        if self.file is None or stat.S_ISFIFO(_file_mode(self.file)):
            return self
        return Secret(_read_file_secret(str(self.file)), self.file)

    def refresh_in_place(self) -> bool:
        """Update this object with the result of `reread`; return whether the value changed."""
        old_text, self.__text = self.__text, self.reread().reveal()
        return self.__text != old_text

    def fingerprint(self) -> str:
        """Return the same text for every secret, so that rotating one changes no digest."""
        return "Secret(***)"

    def __repr__(self) -> str:
        return f"Secret({REDACTED_TEXT})"

    def __str__(self) -> str:
        return REDACTED_TEXT

    def __format__(self, spec: str) -> str:
        return REDACTED_TEXT

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Secret) and other.reveal() == self.__text

    def __hash__(self) -> int:
        return hash(Secret)  # The hash is constant, because the secret's value can change.

    def __reduce__(self) -> NoReturn:
        raise TypeError("a secret cannot be copied or pickled")


def read_secret(text: str, environ: Mapping[str, str]) -> Secret:
    """Resolve a secret given as ``env:NAME``, ``file:PATH`` or a literal value.

    Trailing newlines, as added by `echo` and editors, are removed. Raises `InvalidValue` with a
    message that names the variable or file but never its content.
    """
    text = _trim_secret(text)
    scheme, colon, reference = text.partition(":")
    if colon and scheme == "env":
        return Secret(_read_env_secret(reference, environ))
    if colon and scheme == "file":
        return Secret(_read_file_secret(reference), Path(reference))
    if not text:
        raise InvalidValue("expected a string, env:NAME or file:PATH, found only a line break")
    return Secret(text)


def _trim_secret(text: str) -> str:
    """Strip a leading byte-order mark, and trailing newlines and blank lines.

    Spaces at the end of the last line are kept, because they may be part of a password.
    """
    text = text.removeprefix("\ufeff")
    content_end = len(text.rstrip())
    return text[:content_end] + text[content_end:].partition("\n")[0].rstrip("\r")


def _read_env_secret(name: str, environ: Mapping[str, str]) -> str:
    # Do not quote an invalid name: it may be the secret itself, written after env: by accident.
    if not _ENV_NAME_PATTERN.fullmatch(name):
        raise InvalidValue("expected the name of an environment variable after env:")
    if not (value := _trim_secret(environ.get(name, ""))):
        raise InvalidValue(f"environment variable {name} is unset or empty")
    return value


def read_configured_file(path: str | Path, bytes_max: int, description: str) -> bytes:
    """Read a file that a setting names; raise `InvalidValue` about ``description`` on failure."""
    try:
        return read_file(path, bytes_max)
    except (OSError, ValueError) as error:
        reason = (error.strerror if isinstance(error, OSError) else None) or "invalid file name"
        raise InvalidValue(read_error_text(description, reason)) from None


def _read_file_secret(path: str) -> str:
    try:
        content = read_configured_file(path, SECRET_BYTES_MAX, f"the secret file {path!r}")
    except InvalidValue:
        if "://" not in path:
            raise
        # Do not quote a URL: it may be the secret itself, written after file: by accident.
        raise InvalidValue(
            'found a URL instead of a path after "file:"; remove that prefix'
        ) from None
    if len(content) > SECRET_BYTES_MAX:
        raise InvalidValue(f"secret file {path!r} is larger than {SECRET_BYTES_MAX} bytes")
    try:
        text = _trim_secret(content.decode("utf-8-sig"))
    except UnicodeDecodeError:
        # Drop the original exception, which contains the secret bytes.
        raise InvalidValue(f"secret file {path!r} is not valid UTF-8") from None
    if not text:
        raise InvalidValue(f"secret file {path!r} is empty")
    return text


def is_world_readable(path: Path) -> bool:
    """Return whether the file's mode is world-readable; parent directories are not checked."""
    return bool(_file_mode(path) & stat.S_IROTH)


def _file_mode(path: Path) -> int:
    """Return a file's type and permissions, or 0 if it is inaccessible."""
    try:
        return call_with_timeout(path.stat).st_mode
    except OSError, ValueError:
        return 0


def world_readable_warning(path: Path) -> str:
    return f"{str(path)!r} holds a secret but is world-readable; restrict it with chmod o-r"
