"""Waits for what a recorder writes in the background."""

import trio

from tests.patience import WAIT_TIMEOUT_S


async def wait_for(condition) -> None:
    with trio.fail_after(WAIT_TIMEOUT_S):
        while not condition():  # noqa: ASYNC110 - files change without an event
            await trio.sleep(0.01)
