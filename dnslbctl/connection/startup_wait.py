"""Waits for a daemon that has not evaluated all of its names yet."""

from __future__ import annotations

import time
from collections.abc import Callable

from dnslbctl.client import Client, Deadline, Reply, Starting

POLL_INTERVAL_S = 0.5


def poll_status(client: Client, deadline: Deadline) -> Reply:
    """Return the first status that has every name, or else the last one before the deadline."""
    while True:
        reply = client.get("/status")
        if not reply.value.get("names_awaiting_evaluation") or deadline.left_s <= POLL_INTERVAL_S:
            return reply
        time.sleep(POLL_INTERVAL_S)


def query_when_started(client: Client, send: Callable[[], Reply], deadline: Deadline) -> Reply:
    """Send a query, and send it again if the daemon finishes starting before the deadline.

    The daemon itself delays such a query by only a few seconds. Raises `Starting` at the deadline.
    """
    try:
        return send()
    except Starting:
        if poll_status(client, deadline).value.get("names_awaiting_evaluation"):
            raise
    return send()
