"""The comparison of API responses finds what an upgrade loses, and allows what it may change."""

import pytest

from tests.system.upgrades.api_answers import Answers, find_differences

HELD_CHANGE = {"id": "a7", "state": "held"}
DRAIN = {"kind": "drain", "created_at": "2027-01-09T15:11:35Z"}
INCIDENT = {"id": "aa", "since": "2027-01-09T15:11:13Z", "ended_at": None}
OLD_ANSWERS: Answers = {
    "status": {"version": "0.13.0"},
    "changes": [{**HELD_CHANGE, "rejected": True}],
    "overrides": [DRAIN],
    "incidents": [INCIDENT],
}


def test_new_version_and_new_keys_are_allowed() -> None:
    new_answers = {**OLD_ANSWERS, "status": {"version": "0.14.0", "windows": []}}
    assert find_differences(OLD_ANSWERS, new_answers) == []


@pytest.mark.parametrize(
    ("changed_answers", "path"),
    [
        ({"changes": [HELD_CHANGE]}, "changes[0].rejected"),
        ({"overrides": []}, "overrides"),
        ({"overrides": [{**DRAIN, "created_at": "later"}]}, "overrides[0].created_at"),
        ({"incidents": [{**INCIDENT, "id": "bb"}]}, "incidents"),
        ({"incidents": [{**INCIDENT, "since": "later"}]}, "incidents[0].since"),
    ],
)
def test_lost_or_changed_value_is_found(changed_answers: Answers, path: str) -> None:
    (difference,) = find_differences(OLD_ANSWERS, OLD_ANSWERS | changed_answers)
    assert difference.startswith(f"{path}: ")
