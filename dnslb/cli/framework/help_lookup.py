"""Finds and renders the help for a command line: the overview, or the page of one command."""

import os
from collections.abc import Sequence
from pathlib import Path

from dnslb.agent.options import HELP_PAGE as AGENT
from dnslb.cli.framework import help_pages as pages
from dnslb.config.help_page_format import DAEMON_FLAGS_NOTE, HelpPage, format_two_columns
from dnslb.config.reference import help_lines
from dnslb.config.syntax.arguments import scan_arguments

PROGRAM_SUMMARY = "DNS failover controller that keeps only healthy endpoints in DNS"
PAGES = {
    page.name: page
    for page in (
        pages.RUN_PAGE,
        pages.INIT_PAGE,
        pages.CHECK_PAGE,
        pages.CHECK_PROVIDER_PAGE,
        pages.PLAN_PAGE,
        pages.STEER_PAGE,
        pages.STEER_PLAN_PAGE,
        pages.STEER_APPLY_PAGE,
        pages.STEER_UNDO_PAGE,
        pages.SIMULATE_PAGE,
        pages.REPLAY_PAGE,
        pages.DEMO_PAGE,
        AGENT,
        pages.CLUSTER_PAGE,
        pages.CLUSTER_NEW_PAGE,
        pages.CLUSTER_JOIN_PAGE,
        pages.CLUSTER_ADD_PAGE,
        pages.CLUSTER_RENEW_PAGE,
        pages.CLUSTER_MOVE_PAGE,
        pages.CLUSTER_REMOVE_PAGE,
        pages.CLUSTER_SPLIT_PAGE,
        pages.PKI_PAGE,
        pages.PKI_INIT_PAGE,
        pages.PKI_ISSUE_PAGE,
        pages.ADOPT_PAGE,
        pages.FENCE_RESET_PAGE,
        pages.EXPLAIN_PAGE,
        pages.NOTIFY_TEST_PAGE,
        pages.CONFIG_PAGE,
        pages.CONFIG_SAMPLE_PAGE,
        pages.CONFIG_CONVERT_PAGE,
        pages.RAFT_RECOVER_PAGE,
        pages.COMPLETION,
    )
}
"""All help pages by command name, in the order in which they are listed."""


def subpages_of(command: str) -> dict[str, HelpPage]:
    """Return the pages below a command, by the name of the subcommand."""
    prefix = f"{command} "
    return {name.removeprefix(prefix): PAGES[name] for name in PAGES if name.startswith(prefix)}


def top_level_pages() -> list[HelpPage]:
    """Return one help page for each top-level command.

    A command that has only one subcommand is represented by the page of that subcommand.
    """
    return [page for name, page in PAGES.items() if " " not in name or name.split()[0] not in PAGES]


def find_page(argv: Sequence[str]) -> tuple[HelpPage | None, list[str]]:
    """Return the page of the command that ``argv`` starts with, and the remaining arguments."""
    command, *arguments = argv or [""]
    if command.startswith("-"):
        return pages.RUN_PAGE, list(argv)
    subpages_by_name = subpages_of(command)
    if arguments and arguments[0] in subpages_by_name:
        return subpages_by_name[arguments[0]], arguments[1:]
    return PAGES.get(command) or next(iter(subpages_by_name.values()), None), arguments


def requested_help(argv: Sequence[str]) -> str | None:
    """Return the help text that a command line asks for, or None if it asks for none."""
    if argv[0] in ("help", "-h", "-help", "--help"):
        page, _ = find_page([word for word in argv[1:] if not word.startswith("-")])
        return render_overview() if page is None else render_help(page)
    page, page_args = find_page(argv)
    if page is None:
        return None
    if page is pages.RUN_PAGE:
        # Parse the flags instead of searching for "-h", which could be a flag's value, such as a
        # password.
        has_flag = any(arg.name in ("h", "help") for arg in scan_arguments(page_args, page.flags))
    else:
        has_flag = any(word in ("-h", "-help", "--help") for word in page_args)
    # A "help" after a subcommand that takes names is not a request for help: it may be the name of
    # a certificate, host or zone.
    is_help_word = argv[1:2] == ["help"] or (page_args[:1] == ["help"] and page.arg_kind != "names")
    return render_help(page) if has_flag or (is_help_word and not argv[0].startswith("-")) else None


def find_manual() -> Path | None:
    """Return the directory that messages call docs/, or None if it is not installed.

    It is in the source tree, or below the installation's prefix. That is not `sys.prefix` for the
    Debian package, or after ``pip install --user``.
    """
    parents = Path(__file__).parents
    for directory in (parents[3], *(prefix / "share/doc/dnslb" for prefix in parents)):
        if os.path.exists(directory / "docs/reference/dnslb.md"):
            return directory / "docs"
    return None


def render_overview() -> str:
    """Return the text of ``dnslb --help``, which fits a 24-line terminal."""
    lines = [
        "usage: dnslb COMMAND [OPTIONS]",
        f"A {PROGRAM_SUMMARY}. Commands:",
        *format_two_columns([(page.name, page.summary) for page in top_level_pages()]),
        "See also: 'dnslb COMMAND --help', 'dnslb run --help' (all settings), and",
        "'dnslb --version'. To inspect or control a running daemon, use dnslbctl.",
        f"Manual and examples: {find_manual() or 'not installed'}",
    ]
    return "\n".join(lines)


def render_help(page: HelpPage) -> str:
    """Return the help of a command, including its subcommands or the daemon's flags."""
    if page is pages.RUN_PAGE:
        return page.render(help_lines())
    needs_flags_note = page.takes_daemon_flags and page is not pages.INIT_PAGE
    extra_lines = ["", DAEMON_FLAGS_NOTE] if needs_flags_note else []
    if rows := [(subpage.name, subpage.summary) for subpage in subpages_of(page.name).values()]:
        extra_lines += ["", "Subcommands (each has its own --help):", *format_two_columns(rows)]
    return page.render(extra_lines)
