"""Reads what a server sends first, so that ``dnslb init`` and ``dnslb check`` can recognize it."""

from __future__ import annotations

import contextlib
import math

import trio

from dnslb.sources.prober.checks import tcp
from dnslb.sources.prober.checks.connection import Connection
from dnslb.sources.prober.result import CheckFailed

CONNECT_S_MAX = 3.0


async def read_greeting(host: str, port: int, wait_s: float) -> bytes | None:
    """Connect to a server, and return the first data that it sends.

    Returns empty bytes if nothing arrives within ``wait_s``, and None if the connection fails.
    """
    try:
        with trio.fail_after(CONNECT_S_MAX):
            connection = Connection(await tcp.connect(host, port))
    except (CheckFailed, trio.TooSlowError):
        return None
    with connection.sock:
        with contextlib.suppress(CheckFailed), trio.move_on_after(wait_s):
            await connection.receive_more()
        greeting = bytes(connection.buffer)
        await connection.close_politely(b"", math.inf)
    return greeting
