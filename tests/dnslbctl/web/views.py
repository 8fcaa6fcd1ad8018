"""Builds the input of the pages: the state of a real controller, and outage reports."""

import time
from collections.abc import Iterable, Sequence
from dataclasses import replace

from dnslb.api.codec import to_time
from dnslb.api.report import Outage, Period, Report, Uptime
from dnslb.control.serializers import status_message
from dnslb.control.watch import WatchState, snapshot_chunks
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.web.days import DAY_S, extend_history, first_day_at
from dnslbctl.web.view import HistoryState, View
from tests.decide.controller_sim import ControllerSim
from tests.dnslbctl.console.watch_events import parse_event_data
from tests.doubles.operations import INSTANCE_INFO, SINGLETON_CLUSTER


def view_of(sim: ControllerSim, report: Report | None = None, **instance: str) -> View:
    """Return the view of a controller, as if it had just arrived."""
    info = replace(INSTANCE_INFO, **instance)
    status = status_message(info, sim.status, SINGLETON_CLUSTER, sim.now)
    state = WatchState(sim.status, 0, SINGLETON_CLUSTER, (), 0, status, sim.now)
    model = ViewModel()
    model.apply_event(parse_event_data(b"".join(snapshot_chunks(1, state))))
    history = None if report is None else extend_history(None, report)
    return View(model, HistoryState(history), time.time())


def outage(
    name: str, since_s: float, seconds: float | None, kind: str = "down", cause: str = "HTTP 503"
) -> Outage:
    """Return an outage, which has not ended if ``seconds`` is None."""
    return {
        "name": name,
        "since": to_time(since_s),
        "ended_at": None if seconds is None else to_time(since_s + seconds),
        "seconds": seconds or 0.0,
        "kind": kind,
        "cause": cause,
    }


def period(since_s: float, seconds: float) -> Period:
    return {"since": to_time(since_s), "until": to_time(since_s + seconds)}


def make_report(
    names: Iterable[str],
    until_s: float,
    outages: Sequence[Outage] = (),
    no_data: Sequence[Period] = (),
    *,
    since_s: float | None = None,
) -> Report:
    """Return a report that covers all days of the bars by default. It lacks the totals."""
    since = to_time(first_day_at(until_s) * DAY_S if since_s is None else since_s)
    until = to_time(until_s)
    uptime: list[Uptime] = [
        {"name": name, "covers_since": since, "covers_until": until, "no_data": []}
        for name in names
    ]
    return {
        "since": since,
        "until": until,
        "by": "name",
        "outages": [*outages],
        "uptime": uptime,
        "no_data": [*no_data],
    }
