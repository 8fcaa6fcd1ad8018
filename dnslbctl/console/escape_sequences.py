"""Puts an arrow key together whose bytes arrive in two pieces, as over a slow line.

Textual takes the first byte for the escape key if the others come late, which would close a form.
"""

from __future__ import annotations

import threading
from collections.abc import Callable

from textual.events import Key
from textual.message import Message

LATE_S = 0.3
"""Added to the tenth of a second that Textual waits; so much later ``esc`` does its work."""
_KEYS = {"A": "up", "B": "down", "C": "right", "D": "left", "H": "home", "F": "end"}
_BEGINNINGS = ("\x1b", "\x1b[", "\x1bO")


class Pieces:
    """``send``: takes each message in its turn, from any thread."""

    def __init__(self, send: Callable[[Message], None]) -> None:
        self._send = send
        self._held: list[Key] = []
        self._lock = threading.Lock()
        self._timer: threading.Timer | None = None

    def take(self, message: Message) -> None:
        with self._lock:
            if isinstance(message, Key) and message.character:
                text = "".join([str(key.character) for key in (*self._held, message)])
                if text[:-1] in _BEGINNINGS[1:] and text[-1] in _KEYS:
                    self._held.clear()
                    message = Key(_KEYS[text[-1]], None)
                elif text in _BEGINNINGS or message.character == _BEGINNINGS[0]:
                    if text not in _BEGINNINGS:
                        self._release()  # it was esc, and this one may begin another key
                    self._held.append(message)
                    self._wait()
                    return
            self._release()
            self._send(message)

    def _wait(self) -> None:
        if self._timer is None:
            self._timer = threading.Timer(LATE_S, self._give_up)
            self._timer.daemon = True
            self._timer.start()

    def _give_up(self) -> None:
        with self._lock:
            self._release()

    def _release(self) -> None:
        """What was held is no arrow key."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        held, self._held = self._held, []
        for key in held:
            self._send(key)
