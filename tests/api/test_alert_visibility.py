"""An alert is hidden only below a listed one that is at least as severe."""

import pytest

from dnslb.api.alert_visibility import AlertLink, visibility


@pytest.mark.parametrize(
    ("alerts", "expected"),
    [
        ([("critical", "a", None), ("critical", "b", "a")], [True, False]),
        ([("warning", "a", None), ("critical", "b", "a")], [True, True]),
        ([("critical", "b", "gone"), ("warning", "c", "b")], [True, False]),
        (
            [("critical", "a", None), ("info", "b", "a"), ("warning", "c", "b")],
            [True, False, False],
        ),
        ([("info", "a", None), ("warning", "a", None), ("warning", "b", "a")], [True, True, False]),
        ([("info", "a", None), ("warning", "a", "a")], [True, True]),
        ([("warning", "a", "b"), ("warning", "b", "a")], [True, True]),
    ],
    ids=["equal", "milder", "missing", "chain", "ambiguous", "same subject", "cycle"],
)
def test_cause_hides_only_what_it_stands_for(alerts, expected):
    assert visibility([AlertLink(*alert) for alert in alerts]) == expected
