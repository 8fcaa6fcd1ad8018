"""Collects configuration errors and warnings, so that all of them are reported at once.

Each one names its location: a flag, an environment variable or a line of the file. No message
contains any part of a secret.
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from dnslb.api.text import plural
from dnslb.errors import ConfigError, InvalidValue, Problem
from dnslb.model.sanitize_text import without_arguments

PROBLEMS_MAX = 1000
_WARNINGS_PER_TOPIC_MAX = 10
_VALUE_SHOWN_LENGTH_MAX = 80
_LINE_NUMBER_RE = re.compile(r":([0-9]+)(?:: |\Z)")
_BARE_KEY_RE = re.compile(r"[A-Za-z0-9_-]+")

type KeyPath = tuple[str | int, ...]
"""The path to a key in a TOML document, such as ``("lb", "www.example.org", "endpoints", 2)``."""


class ConfigProblems(ConfigError):
    """Raised for an invalid configuration; carries all of its errors and warnings."""

    def __init__(self, problems: tuple[Problem, ...], warnings: tuple[str, ...] = ()) -> None:
        super().__init__("\n".join(map(str, problems)))
        self.problems = problems
        self.warnings = warnings


class ProblemCollector:
    """Collects configuration errors and warnings, and stops the load after too many errors."""

    def __init__(self) -> None:
        self._errors: dict[Problem, None] = {}
        self._warnings: dict[Problem, None] = {}
        self._warnings_by_topic: dict[str, set[Problem]] = {}
        self._paths_by_name: dict[str, Path] = {}
        self.errors_added = 0
        """The number of errors ever added. Unlike `error_count`, it also grows with a duplicate."""
        self.file_path: Path | None = None
        """The path of the configuration file, if there is one."""

    def error(self, location: str, message: str, file: str = "") -> None:
        self.add(Problem(location, message, file))

    def add(self, problem: Problem) -> None:
        """Record ``problem`` as an error.

        Raises `ConfigProblems` beyond `PROBLEMS_MAX` errors, because finding advice for each of
        thousands more would take many seconds.
        """
        if len(self._errors) == PROBLEMS_MAX and problem not in self._errors:
            note = Problem("", f"stopped after {PROBLEMS_MAX} errors; fix these to see the rest")
            raise ConfigProblems((*self.problems, note), self.warnings)
        self.errors_added += 1
        self._errors[problem] = None

    @contextmanager
    def recording_errors(self, origin: Origin, *subpath: str | int) -> Iterator[None]:
        """Record an `InvalidValue` as an error at this location, and continue after the block."""
        try:
            yield
        except InvalidValue as error:
            self.error(origin.where(*subpath), str(error))

    def warn(self, location: str, message: str) -> None:
        if len(self._warnings) < PROBLEMS_MAX:
            self._warnings[Problem(location, message)] = None

    def warn_once(self, location: str, message: str) -> None:
        """Record a warning, unless the same one was already recorded for another location."""
        if all(warning.sentence != message for warning in self._warnings):
            self.warn(location, message)

    def warn_limited(self, location: str, message: str, *, topic: str) -> None:
        """Record a warning that every name may get; after the first few, only count it."""
        similar = self._warnings_by_topic.setdefault(topic, set())
        similar.add(Problem(location, message))
        if len(similar) <= _WARNINGS_PER_TOPIC_MAX:
            self.warn(location, message)

    def record_path(self, name: str, path: Path) -> None:
        """Record the path given for setting ``name``, so that one warning can list all relative
        paths.

        A service manager or cron starts dnslb in another directory, where a relative state
        directory would be new and empty. There is no warning if dnslb runs in the configuration
        file's directory.
        """
        if not path.is_absolute():
            self._paths_by_name[name] = path

    @property
    def problems(self) -> tuple[Problem, ...]:
        """All errors: first those of flags and variables, then those of each file by line."""
        return tuple(sorted(self._errors, key=_file_and_line))

    @property
    def warnings(self) -> tuple[str, ...]:
        messages = [str(problem) for problem in sorted(self._warnings, key=_file_and_line)]
        for topic, similar in self._warnings_by_topic.items():
            if (omitted_count := len(similar) - _WARNINGS_PER_TOPIC_MAX) > 0:
                messages.append(describe_omitted_warnings(omitted_count, topic))
        is_in_cwd = self.file_path is not None and self.file_path.absolute().parent == Path.cwd()
        return (*messages, *(() if is_in_cwd else _relative_path_warnings(self._paths_by_name)))

    @property
    def warning_count(self) -> int:
        """The number of warnings recorded so far."""
        return len(self._warnings)

    def warnings_after(self, skip_count: int) -> tuple[Problem, ...]:
        """Return the warnings recorded after the first ``skip_count``, ordered by line."""
        new_warnings = list(self._warnings)[skip_count:]
        return tuple(sorted(new_warnings, key=_file_and_line))

    def pop_errors_after(self, keep_count: int) -> tuple[Problem, ...]:
        """Remove and return all errors recorded after the first ``keep_count``.

        Nothing is removed if one of them has no location (it affects the whole configuration).
        """
        new_errors = tuple(self._errors)[keep_count:]
        if not all(problem.place for problem in new_errors):
            return ()
        for problem in new_errors:
            del self._errors[problem]
        return new_errors

    @property
    def error_count(self) -> int:
        """The number of errors recorded so far."""
        return len(self._errors)

    @property
    def has_errors(self) -> bool:
        return bool(self._errors)

    def raise_if_errors(self) -> None:
        if self._errors:
            raise ConfigProblems(self.problems, self.warnings)


def describe_omitted_warnings(count: int, topic: str) -> str:
    """Return the line that replaces the warnings beyond a limit."""
    return f"{plural(count, 'more warning')} about {topic}; fix those above to see the rest"


def _relative_path_warnings(paths: Mapping[str, Path]) -> Iterator[str]:
    if paths:
        listing = ", ".join(f"{name} resolves to {path.absolute()}" for name, path in paths.items())
        yield (
            f"relative paths depend on the working directory ({listing}); use absolute paths if "
            "dnslb runs as a service or cron job"
        )


def _file_and_line(problem: Problem) -> tuple[str, int]:
    match = _LINE_NUMBER_RE.search(problem.place)
    return (problem.place[: match.start()], int(match[1])) if match else ("", 0)


def read_error_text(file_label: object, cause: object) -> str:
    """Return the error for an unreadable file. ``cause`` is usually the system's error text."""
    reason = str(cause)
    return f"cannot read {file_label} ({reason[:1].lower()}{reason[1:]})"


def describe_value(value: object) -> str:
    """Return a short, printable "found ..." phrase that describes an invalid value."""
    match value:
        case bool():
            return f"found {str(value).lower()}"
        case int() if value.bit_length() > 200:
            return "found a number that is too large"
        case str() if "://" in value and "@" in value:
            return "found a URL with an @ (not shown, because it may contain a password)"
        case str():
            shown = without_arguments(value)
            cut = shown[:_VALUE_SHOWN_LENGTH_MAX]
            return f"found {cut!r}" + ("..." if cut != shown else "") if value else "found nothing"
        case int() | float():
            return f"found {value!r}"
        case dict():
            return "found a table"
        case list() if value and len(value) <= 4 and all(_is_small_int(item) for item in value):
            return f"found {value!r}"
        case list():
            return "found a list"
        case _:
            return "found a date or time"


def _is_small_int(value: object) -> bool:
    return type(value) is int and value.bit_length() <= 32


def format_key_path(path: Iterable[str | int]) -> str:
    """Format a key path in TOML notation, such as ``lb."www.example.org".endpoints[0]``."""
    text = ""
    for part in path:
        if isinstance(part, int):
            text += f"[{part}]"
        else:
            key = part[:_VALUE_SHOWN_LENGTH_MAX]
            key_text = key if _BARE_KEY_RE.fullmatch(part) else json.dumps(key)
            text += f".{key_text}" if text else key_text
    return text


class Origin(Protocol):
    """The source of a configuration value, used to give errors a location."""

    def where(self, *subpath: str | int) -> str:
        """Return the location of the value, or of the key or list index at ``subpath`` below it."""


@dataclass(frozen=True, slots=True)
class FromFlag:
    """The origin of a value given as a command-line flag."""

    name: str

    def where(self, *subpath: str | int) -> str:
        return f"-{self.name}" if len(self.name) == 1 else f"--{self.name}"


@dataclass(frozen=True, slots=True)
class EnvVarOrigin:
    """The origin of a value given in an environment variable."""

    name: str

    def where(self, *subpath: str | int) -> str:
        return f"environment variable {self.name}"


@dataclass(frozen=True)
class NamedItemOrigin:
    """The origin of a named item within a flag or variable, such as one load balancer in `--lb`."""

    parent: Origin
    key: str

    def where(self, *subpath: str | int) -> str:
        return f"{self.parent.where()} {self.key}"
