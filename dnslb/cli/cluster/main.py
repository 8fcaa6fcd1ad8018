"""``dnslb cluster``: parses the arguments, and dispatches to the subcommands."""

from collections.abc import Sequence
from pathlib import Path

from dnslb.cli.cluster import manage_hosts
from dnslb.cli.cluster.join import join
from dnslb.cli.cluster.split import split
from dnslb.cli.framework.arguments import Arguments, parse_arguments
from dnslb.cli.framework.help_lookup import render_help, subpages_of
from dnslb.cli.framework.help_pages import CLUSTER_PAGE
from dnslb.cli.framework.options import (
    AGENT_FLAG,
    CLUSTER_DIR_FLAG,
    INSTALL_DIR_FLAG,
    LISTEN_FLAG,
    SHARED_CONFIG_FLAG,
)
from dnslb.config.syntax.errors import describe_value
from dnslb.errors import DnslbError
from dnslb.model.typo_hints import typo_hint


def run(argv: Sequence[str]) -> int:
    """Run a ``dnslb cluster`` subcommand, and return 0. Raises `DnslbError` on failure."""
    if not argv:
        print(render_help(CLUSTER_PAGE))
        return 0
    subcommand = argv[0]
    pages_by_subcommand = subpages_of(CLUSTER_PAGE.name)
    if (page := pages_by_subcommand.get(subcommand)) is None:
        raise DnslbError(
            f"expected one of {', '.join(pages_by_subcommand)}, "
            f"{describe_value(subcommand)}{typo_hint(subcommand, pages_by_subcommand)}"
        )
    arguments = parse_arguments(argv[1:], page.options, page.usage, takes_daemon_flags=False)
    _run_subcommand(subcommand, arguments, page.usage)
    return 0


def _run_subcommand(subcommand: str, args: Arguments, usage: str) -> None:
    settings = args[SHARED_CONFIG_FLAG]
    agent_specs = args[AGENT_FLAG]
    directory = args[CLUSTER_DIR_FLAG]
    if subcommand == "join":
        join(Path(args.single_positional("file", usage)), args[INSTALL_DIR_FLAG], args[LISTEN_FLAG])
    elif subcommand == "split":
        split(Path(args.single_positional("file", usage)))
    elif subcommand == "renew":
        manage_hosts.renew_certificates(args.args, settings, directory)
    elif subcommand == "move":
        manage_hosts.move_hosts(args.args, settings, directory)
    elif subcommand == "remove":
        manage_hosts.remove_hosts(args.args, directory)
    elif subcommand == "add":
        manage_hosts.add_hosts(args.args, agent_specs, settings, directory)
    elif settings is None:
        raise DnslbError(
            f"--config FILE is required (the configuration that all members share)\nusage: {usage}"
        )
    else:
        manage_hosts.create_cluster(args.args, agent_specs, settings, directory)
