"""The text of `dnslbctl --help` and `dnslbctl COMMAND --help`, built from `cli`. No I/O."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence

from dnslbctl import cli, raft_usage
from dnslbctl.cli import OPTIONS, PROGRAM, Option, Verb

GROUPS = (
    (
        "look",
        (
            *("status", "endpoints", "why", "changes", "events", "availability", "overrides"),
            *("members", "console"),
        ),
    ),
    ("steer", ("drain", "force-up", "force-down", "clear", "undrain", "pause", "resume")),
    ("decide", ("approve", "drop", "release", "sync", "learn")),
    ("other", ("reload", "raft", "config", "pki", "completion")),
)
_EXAMPLES = {
    "availability": ("availability www --since 30d",),
    "drain": (
        'drain 192.0.2.7 --reason "kernel update" --for 2h',
        "drain site:fra --reason INC-1234",
    ),
    "endpoints": (
        "endpoints --state down,unknown",
        "endpoints www --site fra --sort since",
        "endpoints --watch",
    ),
    "events": ("events --since 10m -n 20", "events -f"),
    "why": ("why www.example.org", "why www --at 03:12", "why 192.0.2.7"),
}

CLOSING = (
    "With --watch, what a verb shows is shown again whenever it changes.",
    f"{PROGRAM} VERB --help says more. ENDPOINT is tcp://192.0.2.1:80, 192.0.2.1:80",
    "or 192.0.2.1, or all of a site: site:fra; without --lb it means every endpoint",
    "that matches.",
    "exit codes: 0 done, 1 refused or failed, 2 usage, 3 no daemon reached,",
    "4 no leader within the time-out, 5 standard output took no more",
)


def overview() -> str:
    """Return the text of `dnslbctl --help`."""
    lines = [f"usage: {PROGRAM} [options] VERB [arguments]", ""]
    for title, names in GROUPS:
        lines.append(f"{title}:")
        for verb in filter(None, map(cli.find_verb, names)):
            call = f"{verb.name} {verb.arguments}".strip()
            lines.append(f"  {call:<26}{verb.text}")
        lines.append("")
    lines += ["options:", *_options(OPTIONS), ""]
    return "\n".join([*lines, *CLOSING])


def help_for(verb: Verb) -> str:
    """Return the text of `dnslbctl COMMAND --help`."""
    lines = [f"usage: {verb.usage}", "", f"{verb.text[0].upper()}{verb.text[1:]}."]
    if verb.options:
        lines += ["", *_options(verb.options)]
    if examples := _EXAMPLES.get(verb.name):
        lines += ["", "examples:", *(f"  {PROGRAM} {example}" for example in examples)]
    if verb.name == "raft":
        lines += ["", "commands:", *raft_usage.help_lines()]
    return "\n".join(lines)


def _options(options: Sequence[Option]) -> list[str]:
    lines = []
    for option in options:
        first, *more = textwrap.wrap(option.text, 52)
        lines.append(f"  {f'{option.name} {option.value}'.strip():<26}{first}")
        lines += [f"{'':28}{line}" for line in more]
    return lines
