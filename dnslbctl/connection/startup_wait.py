"""Waits for a daemon that has not evaluated or checked all of its names yet."""

import time
from collections.abc import Callable

from dnslbctl.client import Client, Deadline, Reply, Starting
lazy from dnslb.api import messages

POLL_INTERVAL_S = 0.5


def lacks_names(status: messages.Status) -> bool:
    return bool(status.get("names_awaiting_evaluation"))


def poll_status(
    client: Client, deadline: Deadline, is_pending: Callable[[messages.Status], bool] = lacks_names
) -> Reply:
    """Return the first status that is not pending, or else the last one before the deadline."""
    while True:
        reply = client.get("/status")
        if not is_pending(reply.value) or deadline.left_s <= POLL_INTERVAL_S:
            return reply
        time.sleep(POLL_INTERVAL_S)


def query_when_started(client: Client, send: Callable[[], Reply], deadline: Deadline) -> Reply:
    """Send a query, and send it again if the daemon finishes starting before the deadline.

    The daemon itself delays such a query by only a few seconds. Raises `Starting` at the deadline.
    """
    try:
        return send()
    except Starting:
        if lacks_names(poll_status(client, deadline).value):
            raise
    return send()
