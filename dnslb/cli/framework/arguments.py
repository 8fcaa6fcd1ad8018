"""Parses a command's arguments into positionals, its own options and daemon flags."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from dnslb.config.config import FLAGS_BY_NAME
from dnslb.config.syntax.arguments import describe_unknown_flag, format_flag, scan_arguments
from dnslb.config.syntax.errors import ConfigProblems, FromFlag, ProblemCollector, describe_value
from dnslb.config.syntax.flag_types import Flag
from dnslb.config.syntax.raw_and_parsed_values import RawValue, SettingValues, read_value
from dnslb.errors import COMMAND_LINE, DnslbError, Problem

type Options = Iterable[Flag[Any]]


@dataclass(frozen=True, slots=True)
class Arguments:
    """The parsed arguments of a command. ``arguments[OPTION]`` is an option's value or default."""

    args: tuple[str, ...]
    """The positional arguments."""
    daemon_flags: tuple[str, ...]
    """The daemon's flags as they were typed, to pass on to `load_config`."""
    _option_values: SettingValues
    _option_counts: Mapping[str, int]
    """How often each single-valued option was given, by name."""
    _unknown_flag_errors: tuple[Problem, ...]

    def __getitem__[T](self, flag: Flag[T]) -> T:
        return self._option_values[flag]

    def reject_unknown_flags(self) -> None:
        """Raise `ConfigProblems` for the unknown flags that `parse_arguments` left unreported."""
        if self._unknown_flag_errors:
            raise ConfigProblems(self._unknown_flag_errors)

    def reject_repeated_options(self) -> None:
        """Raise `DnslbError` if a single-valued option was given more than once.

        Commands that write files call this instead of silently using one of the values.
        """
        for name, count in self._option_counts.items():
            if count > 1:
                raise DnslbError(f"{format_flag(name)} is given {count} times; give it only once")

    def single_positional(self, noun: str, usage: str) -> str:
        """Return the only positional argument. Raises `DnslbError` if there is not exactly one."""
        if len(self.args) != 1:
            found_text = describe_value(self.args[1]) if self.args else "found nothing"
            raise DnslbError(f"expected one {noun}, {found_text}\nusage: {usage}")
        return self.args[0]


def parse_arguments(
    argv: Sequence[str],
    options: Options,
    usage: str,
    *,
    takes_daemon_flags: bool = True,
    defer_errors: bool = False,
) -> Arguments:
    """Parse the arguments of a command that has these ``options``.

    - ``takes_daemon_flags``: also accept the daemon's flags.
    - ``defer_errors``: do not reject unexpected arguments here. Positional arguments are passed
      on with the daemon's flags for `load_config` to report, and unknown flags are left to
      `Arguments.reject_unknown_flags`.

    Raises `DnslbError` for invalid arguments.
    """
    by_name = {flag.name: flag for flag in options}
    known_flags = {**FLAGS_BY_NAME, **by_name} if takes_daemon_flags else by_name
    positionals = list[str]()
    daemon_flags = list[str]()
    flag_errors: list[Problem] = []
    texts: dict[str, list[str]] = {}
    for argument in scan_arguments(argv, known_flags):
        if argument.name in by_name:
            if not argument.value:
                raise DnslbError(f"{argument.written_name} needs a value\nusage: {usage}")
            texts.setdefault(argument.name, []).append(argument.value)
        elif argument.flag is not None or (defer_errors and not argument.name):
            daemon_flags += argument.raw_args
        elif not argument.name:
            positionals += argument.raw_args
        elif defer_errors:
            flag_errors.append(Problem(COMMAND_LINE, describe_unknown_flag(argument, known_flags)))
        else:
            raise DnslbError(describe_unknown_flag(argument, known_flags, f"\nusage: {usage}"))
    values = SettingValues()
    problems = ProblemCollector()
    for name, raw_values in texts.items():
        read_value(by_name[name], RawValue(tuple(raw_values), FromFlag(name)), values, {}, problems)
    problems.raise_if_errors()
    counts = {name: len(items) for name, items in texts.items() if by_name[name].kind.split is None}
    return Arguments(tuple(positionals), tuple(daemon_flags), values, counts, tuple(flag_errors))
