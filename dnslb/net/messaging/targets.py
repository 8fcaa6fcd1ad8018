"""Keeps a retry from repeating a message at the targets that have it. Runs in the worker.

A URL may have several targets, such as mail addresses or chats. If one of them is wrong, every
attempt fails, and the others would get a page again every 15 s.
"""

import logging
from collections.abc import Iterable
from hashlib import sha256
from typing import Any

_REFUSED_COPY_WARNING = "SMTP recipient %s was refused"
"""Starts Apprise's warning about a mail that was sent, but not to all of To, Cc and Bcc."""


class ReachedTargets(logging.Handler):
    """The targets that have accepted a message, as digests, because they are part of the URL."""

    def __init__(self, earlier_digests: Iterable[str]) -> None:
        super().__init__()
        self._earlier_digests = frozenset(earlier_digests)
        self._current_target: object = None
        self.digests = set(self._earlier_digests)

    def watch(self, plugin: Any) -> None:
        """Replace the hooks that a plugin calls for each target, for Apprise's own retries."""
        plugin.is_delivered = self._is_delivered
        plugin.mark_delivered = self._mark_delivered
        plugin.logger.addHandler(self)

    def emit(self, record: logging.LogRecord) -> None:
        if str(record.msg).startswith(_REFUSED_COPY_WARNING):
            self._mark_delivered(self._current_target)

    def _is_delivered(self, key: object, *_args: object, **_options: object) -> bool:
        self._current_target = key
        return _digest(key) in self._earlier_digests

    def _mark_delivered(self, key: object, *_args: object, **_options: object) -> None:
        self.digests.add(_digest(key))


def _digest(target: object) -> str:
    return sha256(repr(target).encode()).hexdigest()
