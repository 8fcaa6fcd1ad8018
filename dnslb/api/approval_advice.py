"""Words the commands that approve held changes."""

from collections.abc import Collection, Iterable

SUGGESTED_ARGUMENTS_MAX = 5
"""The most ids or addresses that a suggested command lists."""
IDS_PER_COMMAND_MAX = 100
"""The most ids that one request can approve or drop, and that an alert lists in ``about``."""


def approve_withdrawals_command(servers: Collection[str] = ()) -> str:
    """Return the command for the withdrawals of ``servers``; for all if those are too many."""
    arguments = ["all"]
    if 0 < len(servers) <= SUGGESTED_ARGUMENTS_MAX:
        arguments = sorted(server.removesuffix(".") for server in servers)
    return f"dnslbctl approve --withdrawals {' '.join(arguments)}"


def approve_step(ids: Iterable[str], alternative: str = "") -> str:
    """Return an alert's advice to run ``dnslbctl approve`` for the held changes ``ids``."""
    command = "dnslbctl approve " + " ".join(ids)
    return f"{command}, {alternative}" if alternative else command
