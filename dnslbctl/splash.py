"""Shows the status page while the console loads, which takes much longer than one request."""

import os
import shutil
import signal
import sys
import threading

from dnslbctl.client import Client, Failed
from dnslbctl.render.status import status_page
from dnslbctl.text.output import Terminal

_ENTER_ALTERNATE_SCREEN = "\x1b[?1049h\x1b[H\x1b[2J\x1b[?25l"
_LEAVE_SCREEN = "\x1b[?25h\x1b[?1049l"
"""Escape sequences that enter and leave the alternate screen, hiding the cursor meanwhile."""


class SplashScreen:
    """The splash screen, fetched and drawn in a thread so that a hung daemon blocks nothing.

    Call `stop_drawing` or `restore_terminal` before printing anything else.
    """

    def __init__(self, client: Client, terminal: Terminal) -> None:
        self._client = client
        self._terminal = terminal
        # The lock is reentrant, because signal handlers acquire it too.
        self._lock = threading.RLock()
        self._has_ended = False
        self._is_painted = False
        # Restore the terminal on these signals until the console installs its own handlers.
        for signum in (signal.SIGTERM, signal.SIGHUP):
            signal.signal(signum, lambda *_: self._restore_and_exit())
        threading.Thread(target=self._paint, daemon=True).start()

    def _paint(self) -> None:
        try:
            status = self._client.get("/status").value
        except Failed:
            return  # Show no splash screen; the console reports the error itself.
        size = shutil.get_terminal_size()
        terminal = Terminal(
            width=size.columns, colour=self._terminal.has_colour, unicode=self._terminal.unicode
        )
        lines = status_page(status, terminal)[: size.lines - 1]
        with self._lock:
            if not self._has_ended:
                self._is_painted = True
                sys.stdout.write(_ENTER_ALTERNATE_SCREEN + "\r\n".join(lines))
                sys.stdout.flush()

    def _restore_and_exit(self) -> None:
        self.restore_terminal()
        os._exit(0)

    def stop_drawing(self) -> None:
        """Stop drawing and hand the screen to the console, which restores it on exit."""
        with self._lock:
            self._has_ended = True

    def restore_terminal(self) -> None:
        """Restore the terminal when the console will not start."""
        self.stop_drawing()
        if self._is_painted:
            sys.stdout.write(_LEAVE_SCREEN)
            sys.stdout.flush()
