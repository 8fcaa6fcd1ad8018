"""An event that stands for many names lists them, so that the filter for a name is exact."""

import pytest

from dnslb.control.history.events import event_filter
from dnslb.control.serializers import EVENT_NAMES_MAX, event_message, to_json
from dnslb.decide.status.pass_log import PassLog
from dnslb.model.views.status import LogEntry
from dnslbctl.client import LINE_BYTES_MAX
from tests.decide.controller_sim import make_balancer
from tests.decide.overrides.harness import API, IP_1, IP_2, WWW, settle, start

NAMES = [f"n{index:02}.example.org" for index in range(30)]


@pytest.fixture
def entries(monkeypatch):
    """Collect what the controller logs, with the fields."""
    logged = []

    def log(_, kind, message, now, **fields):
        logged.append(LogEntry(now.wall, kind, message, fields))

    monkeypatch.setattr(PassLog, "log", log)
    return logged


def events_of(subject, kind, entries, sim):
    return [
        entry for entry in filter(event_filter(subject, sim.status), entries) if entry.kind == kind
    ]


@pytest.mark.slow
def test_failure_matches_only_the_names_in_which_the_server_failed(entries):
    bystander = start(make_balancer(WWW, IP_2))
    sim = start(*(make_balancer(name, IP_1, IP_2) for name in NAMES))
    entries.clear()
    settle(sim, IP_2)
    for name in NAMES:
        assert len(events_of(name, "verdict", entries, sim)) == 1
    assert not events_of(WWW, "verdict", entries, bystander)


@pytest.mark.slow
def test_failures_of_separate_servers_are_found_for_every_name(entries):
    addresses = [f"198.51.100.{index + 1}" for index in range(len(NAMES))]
    sim = start(*map(make_balancer, NAMES, addresses, strict=False))
    entries.clear()
    settle(sim, *addresses)
    (summary,) = events_of(NAMES[-1], "verdict", entries, sim)
    assert summary.message == "10 more endpoints changed state"


def test_drain_in_one_name_is_not_an_event_of_another(entries):
    sim = start(make_balancer(WWW, IP_1, IP_2), make_balancer(API, IP_1, IP_2))
    sim.command("drain", IP_1, lb=API)
    assert events_of(API, "command", entries, sim)
    assert not events_of(WWW, "command", entries, sim)


def test_summary_of_an_older_release_matches_by_server():
    entry = LogEntry(0, "verdict", f"{IP_1}: down, in 9 more names", {"more_names": 9})
    assert events_of(WWW, "verdict", [entry], start(make_balancer(WWW, IP_1)))


@pytest.mark.parametrize("count", [EVENT_NAMES_MAX, 10_000])
def test_event_with_many_long_names_fits_the_line_limit_of_clients(count):
    entry = LogEntry(0, "verdict", "down", {"names": ["x" * 253] * count})
    assert len(to_json(event_message(1, entry))) < LINE_BYTES_MAX
