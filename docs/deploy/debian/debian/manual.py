"""Generate the manual pages from the same declarations as `--help` and the reference.

manual.py DIRECTORY
"""

import re
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from dnslb import __version__
from dnslb.cli.framework.help_lookup import PAGES as HELP_PAGES, PROGRAM_SUMMARY
from dnslb.config.help_page_format import HelpPage, format_option
from dnslb.config.reference import default_text, flag_sections, format_key_default
from dnslb.config.tables.table_keys import LB_KEYS
from dnslbctl import cli, help_text
from dnslbctl.usage import raft_usage

_MARKDOWN_SUBSTITUTIONS = ((r"\[(.+?)\]\(.+?\)", r"\1"), (r"`(.+?)`", r"\1"))


def text(source: str) -> str:
    """Escape text as a roff line; see groff(7) for control characters and man(7) for hyphens."""
    for pattern, replacement in _MARKDOWN_SUBSTITUTIONS:
        source = re.sub(pattern, replacement, source)
    source = source.replace("\\", "\\e").replace("-", "\\-")
    return f"\\&{source}" if source.startswith((".", "'")) else source


def item(head: str, *body: str) -> Iterator[str]:
    yield from (".TP", f".B {text(head)}", *map(text, body))


def literal_block(lines: Iterable[str]) -> Iterator[str]:
    yield from (".PP", ".nf", *map(text, lines), ".fi")


def page(name: str, section: int, summary: str, body: Iterable[str]) -> str:
    title = f'.TH {name.upper()} {section} "" "dnslb {__version__}"'
    header_lines = (title, ".SH NAME", f"{text(name)} \\- {text(summary)}")
    files = item("/usr/share/doc/dnslb/docs", "The manual, alerting rules, dashboard and examples.")
    return "\n".join([*header_lines, *body, ".SH FILES", *files, ""])


def command_section(help_page: HelpPage) -> Iterator[str]:
    yield from (f".SS {text(help_page.name)}", f".B {text(help_page.usage)}")
    for paragraph in help_page.description.split("\n\n"):
        yield from (".PP", text(paragraph))
    if help_page.takes_daemon_flags:
        yield from (".PP", "The flags of the daemon are listed under FLAGS.")
    for flag in help_page.options:
        first_line, *extra_lines = flag.help.splitlines()
        yield from item(format_option(flag), first_line)
        for line in extra_lines:
            yield from (".br", text(line))
    yield from literal_block(["Example:", *(f"  {example}" for example in help_page.examples)])


def dnslb_page() -> Iterator[str]:
    yield from (".SH SYNOPSIS", ".B dnslb", "COMMAND [OPTIONS]", ".br", ".B dnslb", "[FLAGS]")
    yield from (".SH DESCRIPTION", "Without a command, dnslb runs the daemon.")
    yield ".SH COMMANDS"
    for help_page in HELP_PAGES.values():
        yield from command_section(help_page)
    yield ".SH FLAGS"
    for title, flags in flag_sections():
        yield f".SS {text(title)}"
        for flag in flags:
            yield from item(format_option(flag), f"{flag.help} (default: {default_text(flag)})")
    yield from (".SH SEE ALSO", ".BR dnslbctl (1),", ".BR dnslb.toml (5)")


def dnslbctl_page() -> Iterator[str]:
    yield from (".SH SYNOPSIS", ".B dnslbctl", "[options] COMMAND [arguments]")
    yield from (".SH DESCRIPTION", "Without a command, dnslbctl opens the console.")
    yield from map(text, help_text.FOOTER_LINES)
    yield ".SH COMMANDS"
    for spec in filter(
        None, (cli.find_command(name) for _, names in help_text.COMMAND_GROUPS for name in names)
    ):
        yield from item(f"{spec.name} {spec.arguments}".strip(), spec.text)
        for option in spec.options:
            yield from (".RS", *item(f"{option.name} {option.value}".strip(), option.text), ".RE")
        if spec.name == "raft":
            for command, summary in raft_usage.HELP.items():
                yield from (".RS", *item(raft_usage.usage_of(command), summary), ".RE")
    yield ".SH OPTIONS"
    for option in cli.OPTIONS:
        yield from item(f"{option.name} {option.value}".strip(), option.text)
    yield from (".SH SEE ALSO", ".BR dnslb (1)")


def dnslb_toml_page() -> Iterator[str]:
    yield from (
        ".SH DESCRIPTION",
        "dnslb reads its configuration from the TOML file given with \\-\\-config.",
    )
    yield "The packaged service uses /etc/dnslb/dnslb.toml."
    yield "dnslb check validates it, and systemctl reload dnslb applies it."
    reference = Path("docs/reference/configuration.md").read_text()
    example, *_ = re.findall(r"(?s)```toml\n(.*?)```", reference)
    yield from (".SH EXAMPLE", *literal_block(example.splitlines()))
    yield ".SH KEYS"
    for title, flags in flag_sections():
        yield f".SS {text(title)}"
        for flag in flags:
            if flag.key:
                yield from item(flag.key, f"{flag.help} (default: {default_text(flag)})")
    yield from (".SH LOAD BALANCERS", 'Each [lb."NAME"] table accepts these keys:')
    for key, option in LB_KEYS.items():
        yield from item(key, f"{option.help} (default: {format_key_default(option)})")
    yield from (".SH SEE ALSO", ".BR dnslb (1)")


PAGES = (
    page("dnslb", 1, PROGRAM_SUMMARY, dnslb_page()),
    page("dnslbctl", 1, "inspect and control a running dnslb", dnslbctl_page()),
    page("dnslb.toml", 5, "dnslb configuration file", dnslb_toml_page()),
)

if __name__ == "__main__":
    for page_text, file_name in zip(PAGES, ("dnslb.1", "dnslbctl.1", "dnslb.toml.5"), strict=True):
        Path(sys.argv[1], file_name).write_text(page_text)
