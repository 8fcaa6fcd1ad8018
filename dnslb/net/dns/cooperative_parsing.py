"""Keeps long answers of name servers from holding up the event loop.

trio runs all tasks that are ready before it looks for input again. So a checkpoint is not enough
where twenty tasks have some milliseconds of work each.
"""

from __future__ import annotations

import trio

RECORDS_FEW = 100
"""Work on so many records takes less than a millisecond."""
_LINE = trio.lowlevel.RunVar[trio.Lock]("line")


async def wait_turn(records: int) -> None:
    """Before work on so many records. If they are many, it returns for one caller in each turn of
    the event loop. Else it returns at once, and is no checkpoint."""
    if records <= RECORDS_FEW:
        return
    line = _LINE.get(trio.Lock())
    _LINE.set(line)
    async with line:
        pass  # the next one gets the lock now, and runs in the next turn
