"""Delays the requests that need every load balancer until the status has them all."""

import trio

from dnslb.api.text import plural
from dnslb.errors import InstanceStarting
from dnslb.model.views.status import ControllerStatus
from dnslb.ports import Observable

QUERY_WAIT_S_MAX = 8.0
"""How long a query waits. The error must reach a client that has the default timeout of 10 s."""
FORWARDED_WAIT_S_MAX = 1.0
"""How long a query waits on the leader. The member that forwarded it gives up after 3 s."""


async def wait_for_all_names(
    status: Observable[ControllerStatus], timeout_s: float | None = None
) -> ControllerStatus:
    """Return a status that has every name.

    Raises `InstanceStarting` after ``timeout_s``, which defaults to the limit for a query.
    """
    with trio.move_on_after(QUERY_WAIT_S_MAX if timeout_s is None else timeout_s):
        while not status.value.has_all_names:
            await status.wait_changed(status.revision)
    if not status.value.has_all_names:
        names_text = plural(status.value.unevaluated_count, "name")
        raise InstanceStarting(
            f"dnslb is still starting, and has yet to evaluate {names_text}; try again"
        )
    return status.value
