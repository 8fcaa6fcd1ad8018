"""Follows the daemon's watch stream, and decides when the page is rendered again."""

import sys
import time
from collections.abc import Iterator

from dnslbctl.client import PROBE_S, Broken, Client, Failed, Unreached
from dnslbctl.connection.session import CommandSession
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import sanitize
from dnslbctl.web.history_fetcher import HistoryFetcher
from dnslbctl.web.view import View

RENDER_INTERVAL_S = 5.0
RECONNECT_DELAY_S = 1.0


class Feed:
    """The copy of the daemon's state, which outlasts restarts of the daemon."""

    def __init__(self, session: CommandSession) -> None:
        self._session = session
        self._model = ViewModel()
        self._history = HistoryFetcher()
        self._updated_s: float | None = None
        self._offline = ""
        self._is_first_attempt = True
        self._tried_paths: set[str] = set()
        """The daemon that sent the last event, and those that were tried since."""

    def view(self, offline: str = "") -> View:
        """Return the current state. Its model changes when `follow` is resumed."""
        return View(self._model, self._history.compare_with(self._model), self._updated_s, offline)

    def follow(self) -> Iterator[View]:
        """Yield a view every `RENDER_INTERVAL_S`, and at once when the connection changes.

        An unreachable daemon is tried forever. Any other error of the first attempt, such as an
        unreadable certificate, raises `Failed`.
        """
        while True:
            try:
                yield from self._follow_daemon(self._next_client())
            except Failed as error:
                if self._is_first_attempt and not isinstance(error, Unreached):
                    raise
                if not self._offline:
                    _log(f"{error}\nthe page shows STALE until the daemon responds")
                if str(error) != self._offline:
                    self._offline = str(error)
                    yield self.view(self._offline)
            self._is_first_attempt = False
            self._session = self._session.new_session()
            time.sleep(RECONNECT_DELAY_S)

    def _next_client(self) -> Client:
        """Locate the daemon again. Members take turns, because a hung one accepts connections."""
        clients = self._session.console_clients()
        if all(client.path in self._tried_paths for client in clients):
            self._tried_paths.clear()
        client = next(client for client in clients if client.path not in self._tried_paths)
        self._tried_paths.add(client.path)
        return client

    def _follow_daemon(self, client: Client) -> Iterator[View]:
        due_mono = 0.0
        for event in client.watch(min(client.timeout_s, PROBE_S)):
            try:
                self._model.apply_event(event)
            except (LookupError, TypeError, ValueError, AttributeError) as error:
                raise Broken(client.path, "sent a malformed event") from error
            self._updated_s = time.time()
            self._tried_paths = {client.path}
            if self._offline:
                self._offline = ""
                _log(f"connected to the daemon at {client.path}")
            had_history = self._history.state.history is not None
            self._history.advance(client, self._model)
            is_first_history = self._history.state.history is not None and not had_history
            if is_first_history or time.monotonic() >= due_mono:
                yield self.view()
                due_mono = time.monotonic() + RENDER_INTERVAL_S


def _log(message: str) -> None:
    sys.stderr.write("".join(f"dnslbctl: {sanitize(line)}\n" for line in message.split("\n")))
