"""Reassembles arrow-key escape sequences that a slow link splits across reads.

If the remaining bytes arrive late, Textual treats the first byte as the escape key, which would
close a form.
"""

import threading
from collections.abc import Callable

from textual.events import Key
from textual.message import Message

SEQUENCE_TIMEOUT_S = 0.3
"""Seconds to wait for the rest of a sequence, on top of Textual's 0.1 s. This also delays `esc`."""
_KEY_NAMES_BY_SUFFIX = {"A": "up", "B": "down", "C": "right", "D": "left", "H": "home", "F": "end"}
_SEQUENCE_PREFIXES = ("\x1b", "\x1b[", "\x1bO")


class EscapeSequenceBuffer:
    """Buffers keys that may start an escape sequence until it completes or times out.

    All messages are passed to `send` in order, possibly from a timer thread.
    """

    def __init__(self, send: Callable[[Message], None]) -> None:
        self._send = send
        self._buffered_keys: list[Key] = []
        self._lock = threading.Lock()
        self._timer: threading.Timer | None = None

    def feed(self, message: Message) -> None:
        with self._lock:
            if isinstance(message, Key) and message.character:
                text = "".join([str(key.character) for key in (*self._buffered_keys, message)])
                if text[:-1] in _SEQUENCE_PREFIXES[1:] and text[-1] in _KEY_NAMES_BY_SUFFIX:
                    self._buffered_keys.clear()
                    message = Key(_KEY_NAMES_BY_SUFFIX[text[-1]], None)
                elif text in _SEQUENCE_PREFIXES or message.character == _SEQUENCE_PREFIXES[0]:
                    if text not in _SEQUENCE_PREFIXES:
                        # The buffered key was a real escape key, so forward it. The new key may
                        # start another sequence.
                        self._flush()
                    self._buffered_keys.append(message)
                    self._start_timer()
                    return
            self._flush()
            self._send(message)

    def _start_timer(self) -> None:
        if self._timer is None:
            self._timer = threading.Timer(SEQUENCE_TIMEOUT_S, self._on_timeout)
            self._timer.daemon = True
            self._timer.start()

    def _on_timeout(self) -> None:
        with self._lock:
            self._flush()

    def _flush(self) -> None:
        """Forward the buffered keys unchanged, because they did not form an arrow key."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        keys, self._buffered_keys = self._buffered_keys, []
        for key in keys:
            self._send(key)
