"""What the control API needs in order to serve ``POST /v1/reload``."""

from collections.abc import Mapping
from typing import NamedTuple, Protocol

from dnslb.model.operator_commands import CommandReply

ROLLOUT_PATH = "rollout"
"""The query with which a member has another take a step of ``reload --all``."""


class ReloadOptions(NamedTuple):
    """The options of a reload request."""

    is_cluster_wide: bool = False
    is_check: bool = False
    """Whether to report what a reload would do, and change nothing."""
    skips_unreachable: bool = False
    """Whether to continue without the members that do not respond."""


class Reloads(Protocol):
    """Reloads the configuration of this instance, or of all members."""

    async def reload(self, options: ReloadOptions) -> CommandReply:
        """Return the result for the operator. Raises `CommandRefused`."""

    async def handle_member_query(self, parameters: Mapping[str, str]) -> bytes:
        """Serve a query for `ROLLOUT_PATH`. Raises `CommandRefused`."""
