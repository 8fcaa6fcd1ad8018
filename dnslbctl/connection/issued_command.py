"""Sends a command so that it cannot undo a later one, and is applied only once despite retries."""

from __future__ import annotations

import os

from dnslbctl.client import Client, Deadline, Refused, Reply, query


class IssuedCommand:
    """One command of the operator, who issued it ``age_s`` ago.

    A daemon of an older release ignores what this class adds to the request.
    """

    def __init__(self, age_s: float = 0.0) -> None:
        self._id = os.urandom(8).hex()
        self._age_timer = Deadline(-age_s)
        self.stamp: str | None = None
        """The leader's stamp. Without one, the daemon may not recognize a retry."""

    def post(self, client: Client, request: object, wait_s: float) -> Reply:
        """Send the command, or send it again; see `Client.post`."""
        self.stamp = self.stamp or _fetch_stamp(client)
        age_ms = int(-self._age_timer.left_s * 1000)
        query_string = query(id=self._id, stamp=self.stamp, age_ms=str(age_ms))
        return client.post(f"/commands{query_string}", request, wait_s)


def _fetch_stamp(client: Client) -> str | None:
    try:
        body = client.get("/stamp").value
    except Refused:  # An older release. Any other reason refuses the command too, which reports it.
        return None
    stamp = body.get("stamp") if isinstance(body, dict) else None
    return stamp if isinstance(stamp, str) else None
