"""Durations, percentages and secrets, as people write them."""

from __future__ import annotations

import contextlib
import re
import stat
from collections.abc import Mapping
from pathlib import Path
from typing import NoReturn

from dnslb.errors import InvalidValue
from dnslb.net.file_access import in_time, read_file, to_text

EXPECTED_DURATION = "a duration such as 30 (seconds), 250ms, 1.5s or 1h30m"
EXPECTED_SHARE = 'a percentage from 0% to 100%, such as "50%"'

_UNITS = {"h": 3600.0, "m": 60.0, "s": 1.0, "ms": 0.001}
_NUMBER = r"[0-9]{1,12}(?:\.[0-9]{1,9})?"
_PLAIN = re.compile(_NUMBER)
_PART = re.compile(rf"({_NUMBER})(ms|h|m|s)")
_DURATION = re.compile(rf"(?:{_NUMBER}(?:ms|h|m|s)){{1,8}}")
_SHARE = re.compile(rf"({_NUMBER})%")


def parse_duration(text: str) -> float:
    """Seconds in ``text``, as Go's ``time.ParseDuration`` reads it, or a bare number of seconds."""
    if _PLAIN.fullmatch(text):
        return float(text)
    if not _DURATION.fullmatch(text):
        raise InvalidValue(f"expected {EXPECTED_DURATION}")
    return sum(float(number) * _UNITS[unit] for number, unit in _PART.findall(text))


def format_duration(seconds: float) -> str:
    """The shortest way to write ``seconds`` that `parse_duration` reads back."""
    if 0 < seconds < 1:
        return f"{seconds * 1000:.9g}ms"
    hours, rest = divmod(seconds, 3600)
    minutes, rest = divmod(rest, 60)
    parts = [f"{n:.0f}{unit}" for n, unit in ((hours, "h"), (minutes, "m")) if n]
    if rest or not parts:
        parts.append(f"{rest:.9g}s")
    return "".join(parts)


def parse_share(text: str) -> float:
    """``"50%"`` as 0.5; a bare number is refused, since 1 could mean either."""
    found = _SHARE.fullmatch(text)
    share = float(found[1]) / 100 if found else -1.0
    if not 0 <= share <= 1:
        raise InvalidValue(f"expected {EXPECTED_SHARE}")
    return share


SECRET_BYTES_MAX = 65_536
HIDDEN = "***"
_VARIABLE = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,127}")


class Secret:
    """A text that is shown as ``***`` in every log, dump, status, error and ``repr``.

    Only `reveal` returns it. ``file``: where it was read from.
    """

    __slots__ = ("__text", "file")

    def __init__(self, text: str, file: Path | None = None) -> None:
        self.__text = text
        self.file = file

    def reveal(self) -> str:
        return self.__text

    def read_again(self) -> Secret:
        """As its file has it by now; the same one if there is no file, or it cannot be read.
        Blocks."""
        if self.file is not None:
            with contextlib.suppress(InvalidValue):
                return Secret(_from_file(str(self.file)), self.file)
        return self

    def renew(self) -> bool:
        """As `read_again`, for all who have this object. Returns whether the text is another one
        now."""
        before, self.__text = self.__text, self.read_again().reveal()
        return self.__text != before

    def fingerprint(self) -> str:
        """Return the same text for every secret, so that rotating one changes no digest."""
        return "Secret(***)"

    def __repr__(self) -> str:
        return f"Secret({HIDDEN})"

    def __str__(self) -> str:
        return HIDDEN

    def __format__(self, spec: str) -> str:
        return HIDDEN

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Secret) and other.reveal() == self.__text

    def __hash__(self) -> int:
        return hash(Secret)  # the text may change

    def __reduce__(self) -> NoReturn:
        raise TypeError("a secret cannot be copied or pickled")


def read_secret(text: str, environ: Mapping[str, str]) -> Secret:
    """The secret that ``text`` is or names: ``env:NAME``, ``file:PATH`` or the text itself.

    Line ends behind it, as `echo` and editors write them, belong to no secret. Raises
    `InvalidValue`; its sentence names the variable or the file, never the content.
    """
    text = _trimmed(text)
    scheme, colon, rest = text.partition(":")
    if colon and scheme == "env":
        return Secret(_from_variable(rest, environ))
    if colon and scheme == "file":
        return Secret(_from_file(rest), Path(rest))
    if not text:
        raise InvalidValue("expected a string, env:NAME or file:PATH, found only a line break")
    return Secret(text)


def _trimmed(text: str) -> str:
    """Without a byte-order mark before it, and without line ends and blank lines behind it. Blanks
    at the end of the last line stay: they may belong to a password."""
    text = text.removeprefix("\ufeff")
    end = len(text.rstrip())
    return text[:end] + text[end:].partition("\n")[0].rstrip("\r")


def _from_variable(name: str, environ: Mapping[str, str]) -> str:
    # This may be the secret itself, written in the wrong place: it is not quoted.
    if not _VARIABLE.fullmatch(name):
        raise InvalidValue("expected the name of an environment variable after env:")
    if not (value := _trimmed(environ.get(name, ""))):
        raise InvalidValue(f"environment variable {name} is unset or empty")
    return value


def _from_file(path: str) -> str:
    try:
        content = read_file(path, SECRET_BYTES_MAX)
    except (OSError, ValueError) as error:
        why = (error.strerror if isinstance(error, OSError) else None) or "invalid file name"
        raise InvalidValue(f"secret file {path!r} cannot be read: {why}") from None
    if len(content) > SECRET_BYTES_MAX:
        raise InvalidValue(f"secret file {path!r} is larger than {SECRET_BYTES_MAX} bytes")
    try:
        text = _trimmed(to_text(content))
    except UnicodeDecodeError:
        # Without its cause, which holds the bytes.
        raise InvalidValue(f"secret file {path!r} is not valid UTF-8") from None
    if not text:
        raise InvalidValue(f"secret file {path!r} is empty")
    return text


def is_open_to_all(path: Path) -> bool:
    """Whether every user of this machine may read it, as far as its own mode says."""
    try:
        return bool(in_time(path.stat).st_mode & stat.S_IROTH)
    except (OSError, ValueError):
        return False


def open_to_all(path: Path) -> str:
    return f"secret file is world-readable: {str(path)!r}; restrict it with chmod o-r"
