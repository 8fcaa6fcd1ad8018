"""``dnslb cluster``: parses the arguments, and dispatches to the subcommands."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from dnslb.cli.cluster import manage_hosts
from dnslb.cli.cluster.join import join
from dnslb.cli.framework.arguments import Arguments, parse_arguments
from dnslb.cli.framework.help_lookup import render, subcommands
from dnslb.cli.framework.help_pages import CLUSTER, CLUSTER_NEW_PAGE
from dnslb.cli.framework.options import (
    AGENTS,
    CLUSTER_DIRECTORY,
    INSTALL_DIRECTORY,
    LISTEN,
    SHARED_CONFIG,
)
from dnslb.config.syntax.errors import describe_value, typo_hint
from dnslb.errors import DnslbError


def run(argv: Sequence[str]) -> int:
    """Run a ``dnslb cluster`` subcommand, and return 0. Raises `DnslbError` on failure."""
    if not argv:
        print(render(CLUSTER))
        return 0
    action, pages = argv[0], subcommands(CLUSTER.name)
    if (page := pages.get(action)) is None:
        raise DnslbError(
            f"expected one of {', '.join(pages)}, "
            f"{describe_value(action)}{typo_hint(action, pages)}"
        )
    # For compatibility, renew accepts --agent and ignores it.
    options = CLUSTER_NEW_PAGE.options if action == "renew" else page.options
    _run_subcommand(
        action, parse_arguments(argv[1:], options, page.usage, of_daemon=False), page.usage
    )
    return 0


def _run_subcommand(action: str, args: Arguments, usage: str) -> None:
    settings, agents = args[SHARED_CONFIG], args[AGENTS]
    directory = args[CLUSTER_DIRECTORY]
    if action == "join":
        join(Path(args.single_positional("file", usage)), args[INSTALL_DIRECTORY], args[LISTEN])
    elif action == "renew":
        manage_hosts.renew(args.args, settings, directory)
    elif action == "move":
        manage_hosts.move(args.args, settings, directory)
    elif action == "remove":
        manage_hosts.remove(args.args, directory)
    elif action == "add":
        manage_hosts.add(args.args, agents, settings, directory)
    elif settings is None:
        raise DnslbError(
            f"--config FILE is required (the configuration that all members share)\nusage: {usage}"
        )
    else:
        manage_hosts.create_cluster(args.args, agents, settings, directory)
