"""Drives the console in a test: sends keys, and returns the screen as lines of text.

Textual runs on asyncio, so tests are plain functions that call `run_console`. The clock is frozen
unless a test advances it.
"""

import asyncio
import re
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from unittest.mock import patch

import rich.console
from textual.events import Key
from textual.message import Message
from textual.message_pump import MessagePump
from textual.pilot import Pilot
from textual.screen import Screen
from textual.widgets import Input

from dnslbctl.client import Client
from dnslbctl.console import app
from dnslbctl.console.app import Console
from dnslbctl.console.connection import DaemonConnection
from dnslbctl.console.screens.form import FormScreen
from dnslbctl.console.widgets import rowlist
from dnslbctl.text.output import Terminal
from tests.patience import WAIT_TIMEOUT_S

SETTLE_ITERATIONS = 25
"""A number of event loop iterations; Textual needs fewer between two messages."""

DISABLED_TIMER_INTERVAL_S = 1e6


def screen_rows(console: Console) -> list[str]:
    """Return the screen as one string per line, without trailing blanks."""
    # Textual exports a picture, which takes many times as long as the text in it.
    with patch.object(
        rich.console.Console, "export_svg", lambda recorder, **_: recorder.export_text()
    ):
        text = console.export_screenshot()
    return [row.rstrip() for row in text.split("\n")[: console.size.height]]


class MessageCounter:
    """Counts the messages that Textual's widgets handle, to detect when the console is idle."""

    def __init__(self) -> None:
        self.started_count = 0
        self.finished_count = 0

    def count_messages(self) -> Any:
        """Return a context manager that counts the messages while it is active."""
        real_dispatch = MessagePump._dispatch_message

        async def dispatch(pump: MessagePump, message: Message) -> None:
            self.started_count += 1
            try:
                await real_dispatch(pump, message)
            finally:
                self.finished_count += 1

        return patch.object(MessagePump, "_dispatch_message", dispatch)


@dataclass
class ConsoleDriver:
    """A console that runs, its pilot, and the clock that it reads."""

    console: Console
    pilot: Pilot[None]
    message_counter: MessageCounter
    clock_s: list[float] = field(default_factory=lambda: [100.0])
    notifications: list[str] = field(default_factory=list)
    """Every notification so far; on a slow machine, one may disappear before a test sees it."""

    def __post_init__(self) -> None:
        real_notify = self.console.notify

        def record_notification(message: str, **kwargs: Any) -> None:
            self.notifications.append(message)
            real_notify(message, **kwargs)

        self.console.notify = record_notification  # type: ignore[method-assign]

    async def press(self, *keys: str) -> None:
        """Send each key once the previous one has been handled completely.

        The pilot's own ``press`` waits for an idle process, which may take a second on a busy
        machine.
        """
        for key in keys:
            self.console.post_message(Key(key, key if len(key) == 1 else None))
            await self.settle()

    async def press_at_once(self, *keys: str) -> None:
        """Send all keys at once, as after a network delay. The caller waits for their effects."""
        for key in keys:
            self.console.post_message(Key(key, key if len(key) == 1 else None))
        await self.settle()

    async def settle(self) -> None:
        """Wait until the console has handled all its input and finished its layout.

        Use `wait_until` to wait for what the daemon sends later.
        """
        deadline = time.monotonic() + WAIT_TIMEOUT_S
        while True:
            started_count, finished_count = (
                self.message_counter.started_count,
                self.message_counter.finished_count,
            )
            # By itself it lays out sixty times a second, and on a busy machine later.
            self.console.screen._on_timer_update()
            for _ in range(SETTLE_ITERATIONS):
                await asyncio.sleep(0)
            if self.message_counter.started_count == started_count == finished_count:
                return
            assert time.monotonic() < deadline, (
                f"it never comes to rest; on the screen:\n{self.text}"
            )

    async def write(self, text: str) -> None:
        """Paste text into the focused field, which is faster than sending keys."""
        field = self.console.focused
        assert isinstance(field, Input), field
        field.insert_text_at_cursor(text)
        await self.settle()

    def rows(self) -> list[str]:
        return screen_rows(self.console)

    @property
    def text(self) -> str:
        return "\n".join(self.rows())

    async def wait_until(self, condition: Callable[[], bool]) -> None:
        """Wait until the condition holds. The timeout only bounds a failing test."""
        deadline, pause_s = time.monotonic() + WAIT_TIMEOUT_S, 0.02
        while not condition():
            if time.monotonic() > deadline:
                raise AssertionError(f"it did not come about; on the screen:\n{self.text}")
            await asyncio.sleep(pause_s)
            # Drawing the screen takes CPU from the daemons that the test waits for.
            pause_s = min(1.3 * pause_s, 0.25)
        await self.settle()

    async def wait_text(self, *texts: str) -> None:
        def is_shown() -> bool:
            screen = self.text  # drawn once for all of them: that takes its time
            return all(text in screen for text in texts)

        await self.wait_until(is_shown)

    async def wait_wrapped(self, sentence: str) -> None:
        """Wait for a sentence whose line breaks vary, for example because it follows a path."""
        pattern = re.compile(r"\W+".join(map(re.escape, sentence.split())))
        await self.wait_until(lambda: pattern.search(self.text) is not None)

    @property
    def form(self) -> FormScreen:
        assert isinstance(self.console.screen, FormScreen), self.console.screen
        return self.console.screen

    def focused_field_value(self) -> str:
        """Return the value of the focused field."""
        field = self.console.focused
        assert isinstance(field, Input), field
        return field.value

    @property
    def form_count(self) -> int:
        return len(self.console.screen_stack) - 1


type Scenario = Callable[[ConsoleDriver], Awaitable[None]]


def run_console(
    path: Path,
    scenario: Scenario,
    *,
    size: tuple[int, int] = (80, 24),
    use_unicode: bool = True,
    use_colour: bool = True,
) -> None:
    """Run a console on the socket ``path`` until ``scenario`` is done; it must not have failed."""
    asyncio.run(
        run_console_async(path, scenario, size=size, use_unicode=use_unicode, use_colour=use_colour)
    )


async def run_console_async(
    target: Path | DaemonConnection,
    scenario: Scenario,
    *,
    size: tuple[int, int] = (80, 24),
    use_unicode: bool = True,
    use_colour: bool = True,
    should_await_connection: bool = True,
    row_freeze_s: float = 0.0,
    read_only: bool = False,
) -> None:
    """Like `run_console`, within the test's own event loop.

    ``row_freeze_s`` is how long a list keeps its sort order after a key, on the test's clock.
    """
    clock_s = [100.0]
    terminal = Terminal(width=None, colour=use_colour, unicode=use_unicode)
    connection = (
        DaemonConnection([Client(str(target), 10.0)]) if isinstance(target, Path) else target
    )
    console = Console(connection, terminal, clock=lambda: clock_s[0], read_only=read_only)
    # A terminal that nobody sees need not be drawn: a third of the time. `screen_rows` draws anew.
    message_counter = MessageCounter()
    with (
        message_counter.count_messages(),
        patch.object(Screen, "_compositor_refresh", lambda screen: None),
        # What is painted too late would be painted by them, and only a busy machine would show it.
        patch.multiple(
            app, AGE_REFRESH_S=DISABLED_TIMER_INTERVAL_S, VOTES_REFRESH_S=DISABLED_TIMER_INTERVAL_S
        ),
        patch.multiple(rowlist, ORDER_FREEZE_S=row_freeze_s, ROW_SHIFT_GUARD_S=row_freeze_s),
    ):
        async with console.run_test(size=size, notifications=True) as pilot:
            driver = ConsoleDriver(console, pilot, message_counter, clock_s)
            if should_await_connection:
                await driver.wait_until(lambda: console.model.has_data and not console.feed.offline)
                await driver.settle()
            await scenario(driver)
