"""What one server caused in many names is folded, and nothing else is."""

import pytest

from dnslb.api.codec import to_time
from dnslb.control.serializers import change_message
from dnslb.decide.status import change_history
from dnslb.model.dns.records import RRsetKey
from dnslbctl.render.changes import summarize_failover_times
from dnslbctl.render.events import fold_message
from dnslbctl.state import folding
from dnslbctl.state.folding import fold_changes, fold_events
from dnslbctl.text.failover_times import describe_cached_failures, failover_times_s
from tests.doubles.operations import make_change


def failures(name_count, at_wall=0.0, message="192.0.2.2: down"):
    event = {"kind": "verdict", "at": to_time(at_wall), "message": message}
    return [{**event, "lb": f"n{index}"} for index in range(name_count)]


def changes(name_count, **fields):
    keys = (RRsetKey(f"n{index}", "A") for index in range(name_count))
    return [change_message(make_change(key.name, key=key, **fields)) for key in keys]


def sizes(folds):
    return [len(fold.items) for fold in folds]


def test_few_names_are_not_folded():
    assert sizes(fold_events(failures(3))) == [1, 1, 1]


def test_both_addresses_of_a_named_server_share_a_line():
    events = [
        {**event, "server_name": "web2", "address": address}
        for address in ("2001:db8::2", "192.0.2.2")
        for event in failures(4, message=f"web2 ({address}): down")
    ]
    (fold,) = fold_events(events)
    assert fold_message(fold) == "web2 (192.0.2.2, 2001:db8::2): down, in 4 names"


def test_each_failure_of_a_flapping_server_has_its_own_line():
    events = [*failures(4), *failures(4, 5, "192.0.2.2: up"), *failures(4, 10)]
    assert [*map(fold_message, fold_events(events))] == [
        "192.0.2.2: down, in 4 names",
        "192.0.2.2: up, in 4 names",
        "192.0.2.2: down, in 4 names",
    ]


def withdrawals(indexes, at_wall):
    event = {"kind": "applied", "at": to_time(at_wall), "id": "0000000a"}
    return [{**event, "message": f"n{index} A: withdraws 192.0.2.2: down"} for index in indexes]


def test_writes_after_a_pause_have_their_own_line():
    assert sizes(fold_events([*withdrawals(range(4), 0), *withdrawals(range(4, 9), 34)])) == [4, 5]


def test_writes_after_a_command_follow_it():
    approval = {"kind": "command", "at": to_time(1), "message": "approved"}
    events = [*withdrawals(range(4), 0), approval, *withdrawals(range(4, 9), 2)]
    assert sizes(fold_events(events)) == [4, 1, 5]


def test_slow_series_of_writes_shows_its_duration():
    (fold,) = fold_events(event for index in range(5) for event in withdrawals([index], 8 * index))
    assert fold_message(fold) == "withdrew 192.0.2.2 in 5 names, over 32s"


def summary(state, at_wall):
    message = f"192.0.2.2: {state}, in 9 more names"
    return {"kind": "verdict", "at": to_time(at_wall), "message": message, "more_names": 9}


def test_summaries_before_and_after_a_failure_are_not_added_up():
    states = ["up", "up", "down", "down", "up", "up"]
    assert sizes(fold_events(map(summary, states, range(6), strict=False))) == [2, 2, 2]


def test_name_that_a_summary_includes_is_not_counted_twice():
    names = [f"n{index}" for index in range(18)]
    first, second = ({**summary("down", 0), "names": part} for part in (names[:9], names[9:]))
    single = {"kind": "verdict", "at": to_time(0), "message": "192.0.2.2: down", "lb": "n3"}
    folds = fold_events([first, second, single, second])
    assert [fold.name_count for fold in folds] == [18, 10]


def test_simultaneous_results_of_different_checks_are_still_folded():
    events = [summary(state, at_wall) for at_wall in range(3) for state in ("up", "down")]
    assert sizes(fold_events(events)) == [3, 3]


@pytest.mark.parametrize(("count", "text"), [(199, "199"), (200, "at least 200")])
def test_cached_addresses_of_a_full_change_list_are_a_lower_bound(count, text):
    times = {"applied_at": to_time(0), "cached_until": to_time(60), "failover_seconds": 8.0}
    applied = [{**change, **times} for change in changes(count, state="published")]
    note = describe_cached_failures(applied, 1, is_cut=folding.history_cut_at(applied) is not None)
    assert f"return {text} withdrawn addresses" in note
    assert summarize_failover_times(failover_times_s(applied)).endswith("of the last 15")


def test_fold_at_the_start_of_a_cut_log_gives_a_lower_bound():
    folds = fold_events([*failures(4), *failures(4, 100)], cut_at=to_time(0))
    assert [fold.count_text("name") for fold in folds] == ["4+ names", "4 names"]


def test_fold_of_more_changes_than_the_daemon_keeps_gives_a_lower_bound():
    assert folding.FINISHED_CHANGES_MAX == change_history.FINISHED_CHANGES_MAX
    (fold,) = fold_changes(changes(200, state="published"))
    assert fold.count_text("name") == "200+ names"
    (fold,) = fold_changes(changes(200, state="held"))
    assert fold.count_text("name") == "200 names"


@pytest.mark.parametrize(
    "fields",
    [{"hold": "adoption"}, {"dropped": True}, {"before": ("192.0.2.2",), "after": ()}],
)
def test_adoptions_rejections_and_deletions_never_join_held_withdrawals(fields):
    held = {"state": "held", "hold": "withdrawal"}
    other = changes(5, **{**held, **fields})[-1]
    assert sizes(fold_changes([*changes(4, **held), other])) == [4, 1]
