"""The help of one command, from which ``--help``, the manual page and completion are generated."""

import textwrap
from collections.abc import Iterator, Sequence
from typing import Any, Literal, NamedTuple

from dnslb.config.config import FLAGS_BY_NAME
from dnslb.config.syntax.arguments import CONFIG_FLAG, format_flag
from dnslb.config.syntax.flag_types import Flag

COLUMNS = 80
_TERM_WIDTH_MAX = 22
DAEMON_FLAGS_NOTE = "The flags of the daemon are accepted, too; see 'dnslb run --help'."


class HelpPage(NamedTuple):
    """The usage, description, options and examples of a command."""

    name: str
    """The words after ``dnslb``, such as ``cluster join``."""
    synopsis: str
    """What follows the name in the usage line."""
    summary: str
    """One line for lists of commands."""
    description: str
    """Paragraphs, separated by blank lines."""
    examples: tuple[str, ...]
    options: tuple[Flag[Any], ...] = ()
    takes_daemon_flags: bool = False
    arg_kind: Literal["none", "names", "files"] = "none"
    """The kind of positional arguments that the command takes."""

    @property
    def usage(self) -> str:
        return f"dnslb {self.name} {self.synopsis}"

    @property
    def flags(self) -> dict[str, Flag[Any]]:
        """All flags that the command accepts, by name."""
        flags_by_name = {flag.name: flag for flag in self.options}
        return {**FLAGS_BY_NAME, **flags_by_name} if self.takes_daemon_flags else flags_by_name

    def render(self, extra_lines: Sequence[str] = ()) -> str:
        """Return the help text.

        ``extra_lines`` has further lines to show after the options, such as the subcommands.
        """
        # No-break spaces keep each [--option VALUE] on one line.
        usage = f"usage: {self.usage}".replace(" ", "\xa0").replace("\xa0[", " [")
        lines = [line.replace("\xa0", " ") for line in wrap_help_text(usage, "", " " * 9)]
        for paragraph in self.description.split("\n\n"):
            lines += ["", *wrap_help_text(paragraph)]
        if self.options:
            rows = [(format_option(flag), flag.help) for flag in self.options]
            lines += ["", "Options:", *format_two_columns(rows)]
        lines += extra_lines
        lines += ["", "Examples:" if len(self.examples) > 1 else "Example:"]
        return "\n".join([*lines, *(textwrap.indent(example, "  ") for example in self.examples)])


def format_option(flag: Flag[Any]) -> str:
    """Return the spellings of an option with its placeholder, such as ``--since TIME``."""
    if flag.name == CONFIG_FLAG:
        return "-c, --config FILE"
    return f"{format_flag(flag.name)} {flag.kind.placeholder}".rstrip()


def wrap_help_text(text: str, indent: str = "", next_indent: str = "") -> list[str]:
    """Wrap text to the terminal width with the given indents, without splitting flag names."""
    return textwrap.wrap(
        text, COLUMNS, initial_indent=indent, subsequent_indent=next_indent, break_on_hyphens=False
    )


def format_two_columns(rows: Sequence[tuple[str, str]]) -> Iterator[str]:
    """Yield the lines of an aligned list of terms and their explanations."""
    width = min(max(len(label) for label, _ in rows), _TERM_WIDTH_MAX) + 4
    for label, text in rows:
        prefix = f"  {label}  ".ljust(width)
        if len(prefix) > width:
            yield prefix.rstrip()
            prefix = " " * width
        for line in text.splitlines():
            yield from wrap_help_text(line, prefix, " " * width)
            prefix = " " * width
