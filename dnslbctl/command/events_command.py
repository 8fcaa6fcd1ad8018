"""The `dnslbctl events` command, which prints past events and can follow new ones."""

from __future__ import annotations

import sys
import time
from collections import deque
from collections.abc import Iterable
from typing import Any

from dnslb.api.codec import from_time, to_time
from dnslbctl import cli
from dnslbctl.client import Failed, Refused, query
from dnslbctl.connection.session import CommandSession
from dnslbctl.pages.events import event_line
from dnslbctl.text import streams
from dnslbctl.text.output import sanitize

RECONNECT_DELAY_S = 1.0
SHUTDOWN_MESSAGE = "the daemon is shutting down and closed the stream"


def run_events(session: CommandSession) -> int:
    """Print events; follow the stream with -f, and also reconnect with --watch."""
    options = session.call.options
    count = options.get("-n")
    if count is not None and not (count.isascii() and count.isdecimal()):
        raise cli.UsageError(f"-n: invalid value {count[:40]!r}; expected a whole number", "events")
    should_watch = "--watch" in options
    follow = "1" if should_watch or "-f" in options else None
    params = query(follow=follow, since=options.get("--since"), last=count)
    printer = EventPrinter(session)
    last_error = ""

    def warn_missing_events(message: str) -> None:
        if not printer.resume_time:
            sys.stderr.write(f"{sanitize(message)}\n")

    while True:
        try:
            printer.print_events(session.client().lines(f"/events{params}", warn_missing_events))
            message = SHUTDOWN_MESSAGE
        except Failed as error:
            if not (should_watch and printer.resume_time) or isinstance(error, Refused):
                raise
            message = str(error).partition("\n")[0]
        if follow is None:
            return 0
        if not should_watch:
            raise Failed(message)
        if message != last_error:
            sys.stderr.write(f"dnslbctl: {sanitize(message)}; retrying\n")
            last_error = message
        time.sleep(RECONNECT_DELAY_S)
        session = session.new_session()
        params = query(follow=follow, since=printer.resume_time) if printer.resume_time else params


class EventPrinter:
    """An event printer that skips duplicates when a reconnected stream overlaps the last one."""

    def __init__(self, session: CommandSession) -> None:
        self._session = session
        self._printed_events: deque[dict[str, Any]] = deque(maxlen=1000)

    @property
    def resume_time(self) -> str:
        """The time from which to resume after reconnecting; "" until an event has been printed."""
        if not self._printed_events:
            return ""
        # Start a millisecond before the last printed event: timestamps are rounded, so other events
        # of the same millisecond may be slightly older.
        return to_time(from_time(self._printed_events[-1]["at"]) - 0.001)

    def print_events(self, events: Iterable[dict[str, Any]]) -> None:
        session = self._session
        earlier_events = [*self._printed_events]
        last_seq = None
        for event in events:
            seq = event.get("seq")
            if isinstance(seq, int):
                if last_seq is not None and seq > last_seq + 1 and not session.json:
                    gap_count = seq - last_seq - 1
                    streams.print_lines([f"({gap_count} events skipped: they arrived too fast)"])
                last_seq = seq
            fields = {key: value for key, value in event.items() if key != "seq"}
            if fields in earlier_events:
                continue
            self._printed_events.append(fields)
            line = event_line(event, str(event.get("at", "")), session.terminal)
            session.print_result(event, lambda line=line: [line])  # type: ignore[misc]
