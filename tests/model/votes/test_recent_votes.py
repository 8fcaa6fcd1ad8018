"""The per-minute history of the agents' votes."""

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from dnslb.model.votes.recent_votes import MINUTES, RecentVotes

HOUR_START_WALL = 1_767_225_600.0  # a full one
MONITOR_1, MONITOR_2, MONITOR_3 = (Monitor.from_url(f"tcp://192.0.2.{i}:80") for i in (1, 2, 3))
MONITORS = MonitorList((MONITOR_1, MONITOR_2))


def record_minutes(
    *votes_per_minute: dict[str, bytes], start_wall: float = HOUR_START_WALL
) -> RecentVotes:
    """Report one set of votes at the start of each minute."""
    history = RecentVotes()
    for minute, votes_by_agent in enumerate(votes_per_minute):
        history = history.with_votes(votes_by_agent, MONITORS, start_wall + 60 * minute)
    return history


def test_each_minute_has_the_share_of_agents_that_voted_up() -> None:
    both_up, one_up, none_up = bytes([UP, UP]), bytes([UP, DOWN]), bytes([DOWN, DOWN])
    history = record_minutes(
        {"a": both_up, "b": both_up, "c": b""},
        {"a": both_up, "b": one_up, "c": b""},
        {"a": both_up, "b": one_up, "c": none_up},
    )
    # The second agent changed its vote at the start of its minute, which so has both votes.
    assert history.levels(0).combined_levels == "?" * 12 + "996"
    assert history.levels(1).combined_levels == "?" * 12 + "973"
    assert history.levels(1).by_agent["b"] == "?" * 12 + "950"
    assert history.levels(0).by_agent["c"] == "?" * 14 + "0"
    assert (
        history.levels(None).combined_levels
        == "?" * MINUTES
        == RecentVotes().levels(0).combined_levels
    )


def test_votes_hold_until_they_change() -> None:
    history = record_minutes({"a": bytes([UP, UNKNOWN])}).with_votes(
        {"a": bytes([DOWN, UP])}, MONITORS, HOUR_START_WALL + 605
    )
    assert history.levels(0).combined_levels == "????" + "9999999999" + "5"
    assert (
        history.advanced_to(HOUR_START_WALL + 665).levels(0).combined_levels
        == "???" + "9999999999" + "50"
    )
    assert history.advanced_to(HOUR_START_WALL + 86_400).levels(0).combined_levels == "0" * MINUTES
    assert history.levels(1).combined_levels == "?" * 14 + "9"
    minute = int(HOUR_START_WALL // 60)
    assert history.levels(0).run == (minute, "9999999999" + "50")
    assert history.levels(1).run == (minute + 10, "9")
    assert history.advanced_to(HOUR_START_WALL + 86_400).levels(0).run == (minute + 1440 - 14, "0")


def test_unchanged_votes_return_same_object() -> None:
    history = record_minutes({"a": bytes([UP, UP])})
    assert history.with_votes({"a": bytes([UP, UP])}, MONITORS, HOUR_START_WALL + 59) is history


def test_a_clock_that_is_set_back_loses_no_minute() -> None:
    history = record_minutes({"a": bytes([UP, UP])}, {"a": bytes([UP, DOWN])}).advanced_to(
        HOUR_START_WALL - 7200
    )
    assert history.levels(1).combined_levels == "?" * 13 + "95"
    assert history.advanced_to(HOUR_START_WALL - 7140).levels(1).combined_levels == "?" * 12 + "950"


def test_reload_keeps_history_of_monitors_in_both_lists() -> None:
    history = record_minutes({"a": bytes([UP, DOWN]), "gone": bytes([UP, UP])})
    new_monitors = MonitorList((MONITOR_3, MONITOR_2))
    history = history.with_votes(
        {"a": bytes([UP, DOWN]), "new": b""}, new_monitors, HOUR_START_WALL + 60
    )
    assert history.levels(0).combined_levels == "?" * 14 + "9"
    assert history.levels(1).combined_levels == "?" * 13 + "00"
    assert history.levels(1).by_agent["new"] == "?" * MINUTES
