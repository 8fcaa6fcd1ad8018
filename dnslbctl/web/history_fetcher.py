"""Keeps the days of the uptime bars current, with few and small reports.

The first report covers all days, and later ones only the unfinished day. They are rare unless
health changes or an outage lasts, because a quiet day's bar stays the same.
"""

import math
from concurrent.futures import Future
from threading import Thread
from typing import NamedTuple

from dnslb.api.codec import to_time
from dnslbctl.client import Client, Failed, query
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.web.days import DAY_S, History, extend_history, first_day_at
from dnslbctl.web.history_lag import mark_outdated
from dnslbctl.web.view import HistoryState

AFTER_CHANGE_S = 15.0
"""How long the journal can take to record a change of health."""
SETTLED_S = 90.0
"""How long the report can take to tell a clean failover from a name that is partly down."""
INTERVAL_WHILE_OUTDATED_S = 15.0
"""Limits the daemon's cost while the history keeps contradicting the state of some name."""
INTERVAL_DURING_OUTAGE_S = 60.0
INTERVAL_S = 600.0
INCOMPLETE_KEPT_S = 3600.0
"""How long finished days are kept if their report lacked some data, such as a member's."""


class _Fetched(NamedTuple):
    history: History
    missing: str
    is_whole: bool
    """Whether the report covered all days."""


class HistoryFetcher:
    """Requests reports in the background, so that a slow one delays no news of an outage."""

    def __init__(self) -> None:
        self.state = HistoryState()
        self._pending: Future[_Fetched] | None = None
        self._requested_s: float | None = None
        self._health: object = None
        self._due_after_change_s = math.inf
        self._settled_s = 0.0
        self._is_outdated = False
        self._incomplete_since_s: float | None = None
        """When the first report arrived that lacked some of the data in `state`."""

    def advance(self, client: Client, model: ViewModel) -> None:
        """Take up a report that has arrived, and request the next one if it is due."""
        now_s = model.now_s()
        health = model.status["loadbalancers"], model.status["dead_in_dns"]["addresses"]
        if health != self._health:
            self._health = health
            self._due_after_change_s = min(self._due_after_change_s, now_s + AFTER_CHANGE_S)
            self._settled_s = now_s + SETTLED_S
        if self._pending is not None and self._pending.done():
            self._accept(self._pending, now_s)
            self._pending = None
        if self._pending is None and self._is_due(model, now_s):
            if self._requested_s is None or now_s >= self._due_after_change_s:
                self._due_after_change_s = math.inf
            self._requested_s = now_s
            self._pending = self._request(client, now_s)

    def compare_with(self, model: ViewModel) -> HistoryState:
        """Return `state` with the outdated names marked. Any such name hastens the next report."""
        if self.state.history is None:
            return self.state
        history = mark_outdated(self.state.history, model)
        self._is_outdated = history is not self.state.history
        return self.state._replace(history=history)

    def _is_due(self, model: ViewModel, now_s: float) -> bool:
        if self._requested_s is None or now_s // DAY_S != self._requested_s // DAY_S:
            return True
        if now_s >= self._due_after_change_s or self._requested_s < self._settled_s <= now_s:
            return True
        has_outage = model.status["loadbalancers"]["down"] or model.status["dead_in_dns"]["names"]
        interval_s = INTERVAL_DURING_OUTAGE_S if has_outage or self.state.problem else INTERVAL_S
        if self._is_outdated:
            interval_s = INTERVAL_WHILE_OUTDATED_S
        return not 0 <= now_s - self._requested_s < interval_s

    def _request(self, client: Client, now_s: float) -> Future[_Fetched]:
        earlier = self.state.history
        since_s = self._incomplete_since_s
        has_expired = since_s is not None and now_s - since_s >= INCOMPLETE_KEPT_S
        if earlier is not None and (has_expired or now_s < earlier.unfinished_since_s):
            earlier = None
        future: Future[_Fetched] = Future()

        def fetch() -> None:
            try:
                future.set_result(_fetch(client, earlier, now_s))
            except Exception as error:  # noqa: BLE001 - `_accept` raises it again
                future.set_exception(error)

        # Unlike an executor's thread, a daemon thread does not delay the exit.
        Thread(target=fetch, name="report", daemon=True).start()
        return future

    def _accept(self, future: Future[_Fetched], now_s: float) -> None:
        try:
            fetched = future.result()
        except Failed as error:
            self.state = HistoryState(self.state.history, str(error))
            return
        if fetched.is_whole:
            self._incomplete_since_s = None
        if fetched.missing and self._incomplete_since_s is None:
            self._incomplete_since_s = now_s
        self.state = HistoryState(fetched.history, fetched.missing)


def _fetch(client: Client, earlier: History | None, now_s: float) -> _Fetched:
    since_s = float(first_day_at(now_s) * DAY_S)
    if earlier is not None:
        since_s = max(since_s, earlier.unfinished_since_s)
    reply = client.get("/report" + query(since=to_time(since_s)))
    return _Fetched(extend_history(earlier, reply.value), reply.missing, earlier is None)
