"""Reports become the days of the bars, and finished days are requested only once."""

from concurrent.futures import wait
from types import SimpleNamespace
from urllib.parse import unquote

import pytest

from dnslb.api.codec import from_time, to_time
from dnslbctl.client import Refused
from dnslbctl.web import history_fetcher
from dnslbctl.web.days import DAY_COUNT, DAY_S, availability, extend_history
from dnslbctl.web.history_fetcher import HistoryFetcher
from tests.dnslbctl.web.views import make_report, outage, period
from tests.patience import WAIT_TIMEOUT_S

NAME = "www.example.org"
MIDNIGHT_S = from_time("2027-01-09T00:00:00Z")
NOON_S = MIDNIGHT_S + DAY_S / 2


def days_with(outages=(), no_data=(), **options):
    return extend_history(None, make_report([NAME], NOON_S, outages, no_data, **options)).days_of(
        NAME
    )


def kinds_of(days):
    return [day.kind for day in days]


def test_name_without_outages_is_up_on_each_day():
    days = days_with()
    assert kinds_of(days) == ["up"] * DAY_COUNT
    assert availability(days) == 1


def test_outage_across_midnight_is_split_between_its_days():
    *_, before, yesterday, today = days_with([outage(NAME, MIDNIGHT_S - 60, 200)])
    assert (before.down_s, yesterday.down_s, today.down_s) == (0, 60, 140)
    assert (yesterday.up_s, today.up_s) == (DAY_S - 60, DAY_S / 2 - 140)


def test_only_the_last_part_of_an_open_outage_is_ongoing():
    *_, yesterday, today = days_with([outage(NAME, MIDNIGHT_S - 60, None)])
    assert [day.outages[0].is_ongoing for day in (yesterday, today)] == [False, True]


def test_day_has_the_kind_of_its_worst_outage():
    planned = outage(NAME, MIDNIGHT_S, 7200, "planned")
    partly = outage(NAME, MIDNIGHT_S + 8000, 600, "partly-down")
    down = outage(NAME, MIDNIGHT_S + 9000, 1)
    todays = [days_with(outages)[-1] for outages in ([planned], [planned, partly], [partly, down])]
    assert kinds_of(todays) == ["planned", "partly-down", "down"]


def test_planned_time_and_missing_data_count_as_neither_up_nor_down():
    outages = [
        outage(NAME, MIDNIGHT_S, 3600, "planned"),
        outage(NAME, MIDNIGHT_S + 3600, 3600, "partly-down"),
        outage(NAME, MIDNIGHT_S + 7200, 7200),
    ]
    today = days_with(outages, [period(MIDNIGHT_S + 10_800, 7200)])[-1]
    assert (today.down_s, today.no_data_s) == (3600, 7200)
    assert availability([today]) == 0.888889


def test_shortest_outage_keeps_the_uptime_below_100_percent():
    assert availability(days_with([outage(NAME, MIDNIGHT_S, 1)])) < 1


def test_overlapping_gaps_count_once():
    report = make_report([NAME], NOON_S, no_data=[period(MIDNIGHT_S, 100)])
    report["uptime"][0]["no_data"] = [period(MIDNIGHT_S + 50, 100)]
    assert extend_history(None, report).days_of(NAME)[-1].no_data_s == 150


def test_day_that_mostly_lacks_data_is_not_up():
    days = days_with(no_data=[period(MIDNIGHT_S - 2 * DAY_S + 3600, DAY_S)])
    assert kinds_of(days[-4:]) == ["up", "no-data", "up", "up"]


def test_days_before_a_name_was_added_have_no_data():
    report = make_report([NAME], NOON_S)
    report["uptime"][0]["covers_since"] = to_time(NOON_S - 60)
    history = extend_history(None, report)
    assert kinds_of(history.days_of(NAME)) == ["no-data"] * (DAY_COUNT - 1) + ["up"]
    assert history.days_of(NAME)[-1].no_data_s == DAY_S / 2 - 60
    assert availability(history.days_of("other.example.org")) is None


@pytest.mark.parametrize("later_s", [60, DAY_S, 3 * DAY_S, 100 * DAY_S])
def test_extended_history_equals_a_whole_report(later_s):
    outages = [outage(NAME, MIDNIGHT_S - 10 * DAY_S, 60), outage(NAME, NOON_S - 30, 60)]
    earlier = extend_history(None, make_report([NAME], NOON_S - 40, outages[:1]))
    update = make_report([NAME], NOON_S + later_s, outages[1:], since_s=earlier.unfinished_since_s)
    whole = make_report([NAME], NOON_S + later_s, outages)
    assert extend_history(earlier, update) == extend_history(None, whole)


class Fetching:
    """A fetcher, with a daemon whose clock, health and response the test sets."""

    def __init__(self):
        self.fetcher = HistoryFetcher()
        self.now = NOON_S
        self.status = {"loadbalancers": {"down": 0}, "dead_in_dns": {"addresses": 0, "names": 0}}
        self.missing = self.error = ""
        self._starts_s = []

    def get(self, target):
        since_s = from_time(unquote(target.partition("since=")[2]))
        self._starts_s.append(since_s)
        if self.error:
            raise Refused(self.error)
        report = make_report([NAME], self.now, since_s=since_s)
        return SimpleNamespace(value=report, missing=self.missing)

    def run(self, seconds):
        """Let time pass, and return how many days each report has covered."""
        self._starts_s.clear()
        for _ in range(seconds // 5):
            self.now += 5
            self.fetcher.advance(self, SimpleNamespace(status=self.status, now_s=lambda: self.now))
            if self.fetcher._pending is not None:
                assert wait([self.fetcher._pending], WAIT_TIMEOUT_S).done
        return [int((self.now - since_s) // DAY_S) + 1 for since_s in self._starts_s]


def test_quiet_daemon_gets_one_whole_request_and_then_few_small_ones():
    fetching = Fetching()
    assert fetching.run(120) == [DAY_COUNT, 1]
    assert fetching.run(3600) == [1] * 6


def test_change_of_health_is_requested_once_recorded_and_once_settled():
    fetching = Fetching()
    fetching.run(300)
    fetching.status = {**fetching.status, "loadbalancers": {"down": 0, "degraded": 1}}
    assert [fetching.run(seconds) for seconds in (15, 5, 70, 5, 300)] == [[], [1], [], [1], []]


def test_yesterday_is_requested_until_it_has_settled():
    fetching = Fetching()
    fetching.now = MIDNIGHT_S - 300
    fetching.run(295)
    assert fetching.run(1300) == [2, 2, 1]


def test_incomplete_days_are_requested_again():
    fetching = Fetching()
    fetching.missing = "fra-2 did not respond"
    fetching.run(10)
    assert fetching.fetcher.state.problem == "fra-2 did not respond"
    fetching.missing = ""
    assert fetching.run(int(history_fetcher.INCOMPLETE_KEPT_S) * 3).count(DAY_COUNT) == 1
    assert fetching.fetcher.state.problem == ""


def test_failed_request_keeps_the_days_and_is_retried():
    fetching = Fetching()
    fetching.run(300)
    history = fetching.fetcher.state.history
    fetching.error = "busy"
    fetching.run(600)
    assert fetching.fetcher.state == (history, "busy")
    fetching.error = ""
    fetching.run(70)
    assert fetching.fetcher.state.history.until_s > history.until_s
    assert fetching.fetcher.state.problem == ""
