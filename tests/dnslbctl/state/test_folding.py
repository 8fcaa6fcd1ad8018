"""What one server caused in many names is folded, and nothing else is."""

from __future__ import annotations

import pytest

from dnslb.api.codec import to_time
from dnslb.control.serializers import change_message
from dnslb.decide.status import change_history
from dnslb.model.dns.records import RRsetKey
from dnslbctl.pages.events import fold_message
from dnslbctl.state import folding
from dnslbctl.state.folding import fold_changes, fold_events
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


def test_each_failure_of_a_flapping_server_has_its_own_line():
    events = [*failures(4), *failures(4, 5, "192.0.2.2: up"), *failures(4, 10)]
    assert [*map(fold_message, fold_events(events))] == [
        "192.0.2.2: down, in 4 names",
        "192.0.2.2: up, in 4 names",
        "192.0.2.2: down, in 4 names",
    ]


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
