"""The per-minute history of the agents' votes."""

from __future__ import annotations

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from dnslb.model.votes.recent_votes import MINUTES, RecentVotes

HOUR = 1_767_225_600.0  # a full one
FIRST, SECOND, THIRD = (Monitor.from_url(f"tcp://192.0.2.{i}:80") for i in (1, 2, 3))
MONITORS = MonitorList((FIRST, SECOND))


def told(*minutes: dict[str, bytes], start: float = HOUR) -> RecentVotes:
    """Report one set of votes at the start of each minute."""
    recent = RecentVotes()
    for number, votes in enumerate(minutes):
        recent = recent.with_votes(votes, MONITORS, start + 60 * number)
    return recent


def test_each_minute_has_the_share_of_agents_that_voted_up() -> None:
    both, one, none = bytes([UP, UP]), bytes([UP, DOWN]), bytes([DOWN, DOWN])
    recent = told(
        {"a": both, "b": both, "c": b""},
        {"a": both, "b": one, "c": b""},
        {"a": both, "b": one, "c": none},
    )
    # The second agent changed its vote at the start of its minute, which so has both votes.
    assert recent.levels(0).together == "?" * 12 + "996"
    assert recent.levels(1).together == "?" * 12 + "973"
    assert recent.levels(1).by_agent["b"] == "?" * 12 + "950"
    assert recent.levels(0).by_agent["c"] == "?" * 14 + "0"
    assert recent.levels(None).together == "?" * MINUTES == RecentVotes().levels(0).together


def test_votes_hold_until_they_change() -> None:
    recent = told({"a": bytes([UP, UNKNOWN])}).with_votes(
        {"a": bytes([DOWN, UP])}, MONITORS, HOUR + 605
    )
    assert recent.levels(0).together == "????" + "9999999999" + "5"
    assert recent.at(HOUR + 665).levels(0).together == "???" + "9999999999" + "50"
    assert recent.at(HOUR + 86_400).levels(0).together == "0" * MINUTES
    assert recent.levels(1).together == "?" * 14 + "9"
    minute = int(HOUR // 60)
    assert recent.levels(0).run == (minute, "9999999999" + "50")
    assert recent.levels(1).run == (minute + 10, "9")
    assert recent.at(HOUR + 86_400).levels(0).run == (minute + 1440 - 14, "0")


def test_unchanged_votes_return_same_object() -> None:
    recent = told({"a": bytes([UP, UP])})
    assert recent.with_votes({"a": bytes([UP, UP])}, MONITORS, HOUR + 59) is recent


def test_a_clock_that_is_set_back_loses_no_minute() -> None:
    recent = told({"a": bytes([UP, UP])}, {"a": bytes([UP, DOWN])}).at(HOUR - 7200)
    assert recent.levels(1).together == "?" * 13 + "95"
    assert recent.at(HOUR - 7140).levels(1).together == "?" * 12 + "950"


def test_reload_keeps_history_of_monitors_in_both_lists() -> None:
    recent = told({"a": bytes([UP, DOWN]), "gone": bytes([UP, UP])})
    other = MonitorList((THIRD, SECOND))
    recent = recent.with_votes({"a": bytes([UP, DOWN]), "new": b""}, other, HOUR + 60)
    assert recent.levels(0).together == "?" * 14 + "9"
    assert recent.levels(1).together == "?" * 13 + "00"
    assert recent.levels(1).by_agent["new"] == "?" * MINUTES
