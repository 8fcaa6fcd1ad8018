"""Keeps the parsing of large DNS responses from stalling the event loop.

trio runs all ready tasks before it polls for I/O again, so a checkpoint is not enough when twenty
tasks each have several milliseconds of work.
"""

import trio

INLINE_RECORDS_MAX = 100
"""Up to this many records can be processed in less than a millisecond."""
_PARSE_LOCK = trio.lowlevel.RunVar[trio.Lock]("line")


async def wait_for_parse_turn(record_count: int) -> None:
    """Wait for a turn to process ``record_count`` DNS records.

    For large counts, only one caller proceeds per event loop iteration. For small counts, this
    returns immediately and is not a checkpoint.
    """
    if record_count <= INLINE_RECORDS_MAX:
        return
    lock = _PARSE_LOCK.get(trio.Lock())
    _PARSE_LOCK.set(lock)
    async with lock:
        pass  # Passing through the lock admits one caller per event loop iteration.
