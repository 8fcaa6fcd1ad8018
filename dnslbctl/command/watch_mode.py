"""The --watch option: refreshes a command's output until Ctrl-C, even across daemon restarts.

On a terminal the page is redrawn in place. Otherwise it is printed again under a timestamp whenever
something other than an age changes; with --json, as one line of JSON.
"""

import os
import select
import signal
import sys
import termios
import time
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any, NoReturn, Self

from dnslb.api.codec import encode
from dnslbctl.client import Deadline, Failed
from dnslbctl.command.read_commands import CommandOutput
from dnslbctl.connection.session import CommandSession
from dnslbctl.text import streams
from dnslbctl.text.output import Terminal, clock, paragraph, sanitize

type FetchView = Callable[[CommandSession], CommandOutput]

REFRESH_S_MIN = 1.0
REFRESH_S_MAX = 10.0
DELAY_FACTOR = 10
"""The pause between refreshes, as a multiple of the last response time.

This limits the load on a daemon with thousands of endpoints, which has more urgent work.
"""
_VOLATILE_FIELDS = frozenset(
    {"at", "revision", "seen_at", "last_read_at", "available", "match_index", "lag"}
)
"""JSON keys whose values change continuously and, like durations, do not count as changes."""
_ENTER_SCREEN = "\x1b[?1049h\x1b[?7l\x1b[?25l"
_LEAVE_SCREEN = "\x1b[?25h\x1b[?7h\x1b[?1049l"
"""xterm sequences that enter and leave the alternate screen, without wrapping or cursor."""


class RefreshResult:
    """The result of one refresh: the latest view and any warnings about it.

    `missing_note` describes what the response lacks, and `stale_reason` why it may be out of date.
    Both are "" if there is nothing to report.
    """

    __slots__ = ("missing_note", "stale_reason", "view")

    def __init__(self, view: CommandOutput, missing_note: str, failure: str) -> None:
        self.view = view
        self.missing_note = missing_note
        self.stale_reason = failure

    def render_lines(self, terminal: Terminal, height: int | None = None) -> list[str]:
        """Render the watched page, with any warning above it.

        If `height` is given, lines beyond that many may be left as empty placeholders.
        """
        page_lines = [*(self.view.render_page() if height is None else self.view.top_lines(height))]
        if self.missing_note and page_lines:
            return [*paragraph(self.missing_note, terminal), "", *page_lines]
        return page_lines


def watch(session: CommandSession, fetch: FetchView) -> int:
    """Show a command's view until interrupted.

    Raises `Failed` if the first request fails; later failures are retried.
    """
    is_terminal = sys.stdout.isatty() and os.environ.get("TERM", "dumb") not in ("", "dumb")
    watch_loop = redraw_loop if is_terminal and not session.json else print_on_change
    watch_loop(session, fetch, _refresh(session, fetch))
    return 0


def _refresh(session: CommandSession, fetch: FetchView) -> RefreshResult:
    output = fetch(session)
    return RefreshResult(output, session.missing_data_warning, session.stale_data_warning)


def poll_output(
    session: CommandSession, fetch: FetchView, first: RefreshResult, pause: Callable[[float], bool]
) -> Iterator[RefreshResult]:
    """Yield the result of each refresh, until `pause` returns False."""
    result = first
    pause_s = REFRESH_S_MIN
    yield result
    while pause(pause_s):
        stopwatch = Deadline(0.0)
        try:
            result = _refresh(session, fetch)
            pause_s = min(max(REFRESH_S_MIN, DELAY_FACTOR * -stopwatch.left_s), REFRESH_S_MAX)
        except Failed as error:
            # Locate the daemon again: the leader may have changed, or a restart moved the socket.
            session = session.new_session()
            pause_s = REFRESH_S_MIN
            result = RefreshResult(result.view, result.missing_note, str(error).partition("\n")[0])
        yield result


# ------------------------------------------------------------------------------ pipes and files


def print_on_change(session: CommandSession, fetch: FetchView, first_result: RefreshResult) -> None:
    """Print the view to a pipe or file whenever it changes, and errors to standard error."""

    def pause(seconds: float) -> bool:
        time.sleep(seconds)
        return True

    last_value: object = None
    failure = ""
    for result in poll_output(session, fetch, first_result, pause):
        if result.stale_reason != failure:
            failure = result.stale_reason
            text = f"{sanitize(failure)}; retrying" if failure else "the daemon is responding again"
            sys.stderr.write(f"dnslbctl: {text}\n")
        if (stable_value := without_volatile_fields(result.view.value)) != last_value:
            last_value = stable_value
            if session.json:
                streams.write_bytes(encode(result.view.value) + b"\n")
            else:
                heading = f"--- {clock(result.view.at)}"
                streams.print_lines([heading, *result.render_lines(session.terminal)])


def without_volatile_fields(value: Any) -> Any:
    """Return `value` without its continuously changing fields, for detecting real changes."""
    if isinstance(value, dict):
        return {
            key: without_volatile_fields(item)
            for key, item in value.items()
            if key not in _VOLATILE_FIELDS
            and not key.endswith("_seconds")
            # Ignore an endpoint's `history` (a string), which shifts every minute. Keep a load
            # balancer's `history`, which is a list of decisions.
            and not (key == "history" and isinstance(item, str))
        }
    return [without_volatile_fields(item) for item in value] if isinstance(value, list) else value


# ------------------------------------------------------------------------------------- terminals


def redraw_loop(session: CommandSession, fetch: FetchView, first_result: RefreshResult) -> None:
    """Redraw the view in place on a terminal, until the user presses `q` or Ctrl-C."""
    previous_lines: list[str] = []
    last_size = (0, 0)
    with AlternateScreen() as screen:
        for result in poll_output(session, fetch, first_result, screen.wait_for_refresh):
            now = screen.size()
            lines = render(result, session, *now)
            is_resized = now != last_size
            lines += [""] * (0 if is_resized else len(previous_lines) - len(lines))
            # Redraw only the lines that changed, so that a text selection survives.
            # Erase each one first, because erasing after a full line takes its last character.
            updates = "".join(
                f"\x1b[{line_number}H\x1b[K{line}"
                for line_number, line in enumerate(lines, start=1)
                if is_resized or previous_lines[line_number - 1 : line_number] != [line]
            )
            streams.write_text("\x1b[2J" * is_resized + updates)
            previous_lines = lines
            last_size = now


def render(result: RefreshResult, session: CommandSession, width: int, height: int) -> list[str]:
    """Return at most `height` lines: a heading, the page, and a count of hidden lines."""
    terminal: Terminal = session.terminal
    time_text = clock(result.view.at)
    if result.stale_reason:
        text = f"{terminal.symbol('bad')} last updated {time_text}: {sanitize(result.stale_reason)}"
        heading = terminal.paint(text[:width], "bad")
    else:
        cmd = sanitize(" ".join([session.call.command, *session.call.arguments]))
        heading = terminal.paint(f"dnslbctl {cmd}  {time_text}  Ctrl-C to quit"[:width], "dim")
    page_lines = result.render_lines(terminal, height)
    if (overflow_count := len(page_lines) - (height - 1)) > 0:
        footer = f"{overflow_count + 1:,} more lines do not fit in the window"
        page_lines = [*page_lines[: max(height - 2, 0)], terminal.paint(footer, "dim")]
    return [heading, *page_lines]


class AlternateScreen:
    """A context manager that takes over the terminal and restores it, even after SIGTERM."""

    def __init__(self) -> None:
        self._stdin_fd = sys.stdin.fileno() if sys.stdin.isatty() else None

    def __enter__(self) -> Self:
        signal.signal(signal.SIGTERM, _exit_on_signal)
        if self._stdin_fd is not None:
            self._settings = termios.tcgetattr(self._stdin_fd)
            attributes = termios.tcgetattr(self._stdin_fd)
            attributes[3] &= ~(termios.ECHO | termios.ICANON)
            # Disable Ctrl-Z, which would leave the shell on the alternate screen.
            attributes[6][termios.VSUSP] = b"\0"
            termios.tcsetattr(self._stdin_fd, termios.TCSADRAIN, attributes)
        streams.write_text(_ENTER_SCREEN)
        return self

    def __exit__(self, *exc_info: object) -> None:
        streams.write_text(_LEAVE_SCREEN)
        if self._stdin_fd is not None:
            termios.tcsetattr(self._stdin_fd, termios.TCSADRAIN, self._settings)

    def size(self) -> tuple[int, int]:
        """Return the terminal's size as (columns, lines)."""
        width, height = os.get_terminal_size(sys.stdout.fileno())
        return width or 80, height or 24

    def wait_for_refresh(self, seconds: float) -> bool:
        """Wait until the next refresh; return False if the user pressed `q`."""
        if self._stdin_fd is None:
            time.sleep(seconds)
            return True
        ready_fds, _, _ = select.select([self._stdin_fd], [], [], seconds)
        return not ready_fds or os.read(self._stdin_fd, 64)[:1] not in (b"q", b"Q", b"")


def _exit_on_signal(signum: int, stack_frame: FrameType | None) -> NoReturn:
    sys.exit(128 + signum)
