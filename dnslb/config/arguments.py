"""How a command line is read: that of the daemon, of each verb and of the health agent.

As Go's flag package has it: ``-flag value`` or ``-flag=value``, with one dash or two. A switch has
a value only after ``=``. The name of a configuration file may stand alone, where -cfg is known.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from dnslb.config.errors import Findings, FromFlag, found, lookalike, similar
from dnslb.config.flag_types import Flag
from dnslb.config.setting_values import Given

FILES = (".toml", ".yaml", ".yml")


class Argument(NamedTuple):
    """A flag with its value, or a word. ``written``: the one or two texts that it was read from.
    ``name``: of the flag; "" for a word. ``flag`` None: there is none of that name. ``value`` None:
    it needs one, and none follows."""

    written: tuple[str, ...]
    name: str = ""
    flag: Flag[Any] | None = None
    value: str | None = None


def scan(argv: Sequence[str], flags: Mapping[str, Flag[Any]]) -> Iterator[Argument]:
    """``flags``: those that are known, by name."""
    rest = list(argv)
    while rest:
        text = rest.pop(0)
        if "cfg" in flags and text.lower().endswith(FILES) and not text.startswith("-"):
            text = f"-cfg={text}"
        name, equals, value = text.lstrip("-").partition("=")
        if not name or text.startswith("---") or not text.startswith("-"):
            yield Argument((text,))
            continue
        flag = flags.get(name)
        if equals or (flag is not None and flag.kind.is_switch):
            yield Argument((text,), name, flag, value if equals else "true")
        elif rest and not _is_next(rest[0], flag, flags):
            yield Argument((text, rest[0]), name, flag, rest.pop(0))
        else:
            yield Argument((text,), name, flag)


def _is_next(text: str, flag: Flag[Any] | None, flags: Mapping[str, Flag[Any]]) -> bool:
    """Whether this is the next flag, and no value of ``flag``. A value may begin with a dash."""
    if not text.startswith("-"):
        return False
    return flag is None or text.lstrip("-").partition("=")[0] in flags


def read_arguments(
    argv: Sequence[str], flags: Mapping[str, Flag[Any]], findings: Findings
) -> dict[str, Given]:
    """What was given for each of ``flags``, by name. Reads on after a mistake."""
    texts: dict[str, list[str]] = {}
    before: Argument | None = None
    for argument in scan(argv, flags):
        name, flag, value = argument.name, argument.flag, argument.value
        if not name:
            _refuse_word(argument.written[0], before, findings)
        elif flag is None:
            hint = similar(name, flags, "-")
            findings.error("command line", f"there is no flag {f'-{name[:80]}'!r}{hint}")
        elif value is None:
            findings.error(f"-{name}", f"needs a value: expected {flag.kind.expected}")
        else:
            given = texts.setdefault(name, [])
            if given and flag.kind.split is None:
                findings.warn(f"-{name}", "is given more than once: the last one counts")
                given.clear()
            given.append(value)
        before = argument
    return {name: Given(tuple(given), FromFlag(name)) for name, given in texts.items()}


def _refuse_word(text: str, before: Argument | None, findings: Findings) -> None:
    """``before``: the argument before it, which may be a switch that it was meant for."""
    is_switch = before is not None and before.flag is not None and before.flag.kind.is_switch
    if before and is_switch and "=" not in before.written[0] and text.lower() in ("true", "false"):
        wanted = f"-{before.name}={text.lower()}"
        findings.error(f"-{before.name}", f"takes its value after '=': write {wanted}")
    else:
        findings.error("command line", f"expected a flag, {found(text)}{lookalike(text)}")


def expand_abbreviations(argv: Sequence[str], names: Collection[str]) -> list[str]:
    """Replace each option that is a prefix of exactly one of ``names`` by that name."""

    def expand(text: str) -> str:
        prefix, equals, value = text.removeprefix("-").removeprefix("-").partition("=")
        matches = [name for name in names if name.startswith(prefix)]
        if text.startswith("-") and prefix and len(matches) == 1:
            return f"--{matches[0]}{equals}{value}"
        return text

    return [expand(text) for text in argv]


def asks_for_help(argv: Sequence[str]) -> bool:
    return argv[:1] == ["help"] or any(one in ("-h", "-help", "--help") for one in argv)


def option_lines(options: Iterable[Flag[Any]]) -> str:
    """What each option means, for the help."""
    heads = {f"-{option.name} {option.kind.word}".rstrip(): option for option in options}
    width = max(map(len, heads)) + 3
    return "\n".join(
        f"  {head if i == 0 else '':{width}}{line}"
        for head, option in heads.items()
        for i, line in enumerate(option.meaning.splitlines())
    )
