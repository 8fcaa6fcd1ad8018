"""The text of `dnslbctl --help` and `dnslbctl COMMAND --help`, built from `cli`. No I/O."""

import textwrap
from collections.abc import Sequence

from dnslbctl import cli
from dnslbctl.cli import OPTIONS, PROGRAM, CommandSpec, Option
from dnslbctl.usage import raft_usage
from dnslbctl.usage.command_help import COMMAND_HELP

COMMAND_GROUPS = (
    (
        "inspect",
        (
            *("status", "names", "servers", "endpoints", "why", "probe", "changes", "incidents"),
            *("report", "events", "availability", "overrides", "members", "console"),
            "web",
        ),
    ),
    ("override", ("drain", "force-up", "force-down", "clear", "undrain", "pause", "resume")),
    ("plan downtime", ("maintenance",)),
    ("manage records", ("approve", "drop", "release", "sync", "learn")),
    ("other", ("ack", "reload", "raft", "config", "pki", "completion")),
)
FOOTER_LINES = (
    "ENDPOINT is a server (web1), 192.0.2.1[:80], tcp://192.0.2.1:80 or site:fra.",
    f"{PROGRAM} COMMAND --help describes a command, with examples.",
    "dnslb --help shows where the manual (docs/) is installed.",
    "exit codes: 0 success, 1 refused or failed, 2 usage error, 3 daemon unreachable,",
    "4 no leader within the timeout, 5 output could not be written",
    "Exit code 0 means accepted. To wait for DNS, use drain --wait or clear --wait.",
)


def main_help() -> str:
    """Return the text of `dnslbctl --help`."""
    lines = [f"usage: {PROGRAM} [options] COMMAND [arguments]", ""]
    for title, names in COMMAND_GROUPS:
        lines.append(f"{title}:")
        for spec in filter(None, map(cli.find_command, names)):
            synopsis = f"{spec.name} {spec.arguments}".strip()
            lines.append(f"  {synopsis:<28} {spec.text}")
        lines.append("")
    lines += ["options:", *_option_lines(OPTIONS), ""]
    return "\n".join([*lines, *FOOTER_LINES])


def command_help(spec: CommandSpec) -> str:
    """Return the text of `dnslbctl COMMAND --help`."""
    details, *examples = COMMAND_HELP[spec.name]
    description = f"{spec.text[0].upper()}{spec.text[1:]}. {details}"
    lines = [f"usage: {spec.usage}", "", *textwrap.wrap(description, 80, break_on_hyphens=False)]
    if spec.name == "raft":
        lines += ["", "commands:", *raft_usage.command_list_lines()]
    if spec.options:
        lines += ["", "options:", *_option_lines(spec.options)]
    if spec.name not in (*cli.DELEGATED_COMMANDS, "completion"):
        lines += ["", f"For global options such as --socket and -o json, see {PROGRAM} --help."]
    lines += ["", "examples:", *(f"  {PROGRAM} {example}" for example in examples)]
    return "\n".join(lines)


def _option_lines(options: Sequence[Option]) -> list[str]:
    prefixes_by_option = {name: f"{letter}, " for letter, name in cli.SHORT_OPTIONS.items()}
    lines = []
    for option in options:
        first_line, *extra_lines = textwrap.wrap(option.text, 52, break_on_hyphens=False)
        spelling = f"{prefixes_by_option.get(option.name, '')}{option.name} {option.value}".strip()
        lines.append(f"  {spelling:<26}{first_line}")
        lines += [f"{'':28}{line}" for line in extra_lines]
    return lines
