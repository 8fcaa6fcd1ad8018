"""What a terminal shows while the console is loaded, which takes several times as long as asking
the daemon: the page of ``dnslbctl status``, as much as fits."""

from __future__ import annotations

import os
import shutil
import signal
import sys
import threading

from dnslbctl.client import Client, Failed
from dnslbctl.output import Terminal
from dnslbctl.pages.status import status_page

_ENTER, _LEAVE = "\x1b[?1049h\x1b[H\x1b[2J\x1b[?25l", "\x1b[?25h\x1b[?1049l"
"""The terminal's second screen, empty and without a cursor; and back."""


class Opening:
    """Asks in a thread, so that a daemon which does not answer holds up nobody. Call `end` before
    anything else is printed."""

    def __init__(self, client: Client, terminal: Terminal) -> None:
        self._client = client
        self._terminal = terminal
        self._lock = threading.RLock()  # a signal comes at any moment
        self._has_ended = False
        self._is_painted = False
        for number in (signal.SIGTERM, signal.SIGHUP):  # until the console has handlers of its own
            signal.signal(number, lambda *_: self._leave())
        threading.Thread(target=self._paint, daemon=True).start()

    def _paint(self) -> None:
        try:
            status = self._client.get("/status").value
        except Failed:
            return  # the console says why
        size = shutil.get_terminal_size()
        terminal = Terminal(
            width=size.columns, colour=self._terminal.colour, unicode=self._terminal.unicode
        )
        lines = status_page(status, terminal)[: size.lines - 1]
        with self._lock:
            if not self._has_ended:
                self._is_painted = True
                sys.stdout.write(_ENTER + "\r\n".join(lines))
                sys.stdout.flush()

    def _leave(self) -> None:
        self.undo()
        os._exit(0)

    def end(self) -> None:
        """The console follows, and restores the terminal when it ends."""
        with self._lock:
            self._has_ended = True

    def undo(self) -> None:
        """Nothing follows."""
        self.end()
        if self._is_painted:
            sys.stdout.write(_LEAVE)
            sys.stdout.flush()
