"""Runs background tasks that are cancelled together with the widget that started them."""

from collections.abc import Awaitable, Callable
from typing import Any

from textual.dom import DOMNode


def spawn(node: DOMNode, work: Callable[[], Awaitable[None]], group: str = "") -> None:
    """Run `work` in a Textual worker, cancelling the previous worker of the same named `group`.

    `work` is a callable rather than a coroutine, because a coroutine that is cancelled before it
    starts causes a "never awaited" warning.
    """
    untyped_work: Any = work
    node.run_worker(untyped_work, group=group or "default", exclusive=bool(group))
