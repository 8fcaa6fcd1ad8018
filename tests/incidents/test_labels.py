"""The words that refer to an alert in log lines and notifications."""

import pytest

from dnslb.incidents.labels import label_of
from dnslb.model.views.status import AlertFacts, StatusAlert

WWW = "www.example.org"


@pytest.mark.parametrize(
    ("kind", "subject", "expected_label"),
    [
        ("failover-blocked", WWW, f"({WWW})"),
        ("held-withdrawal", "1a2b", f"(change 1a2b for {WWW})"),
    ],
)
def test_label_of_a_held_change_has_its_name_once(
    kind: str, subject: str, expected_label: str
) -> None:
    facts = AlertFacts(held_ids=("1a2b",), shown_subject=WWW)
    assert label_of(StatusAlert("critical", kind, subject, 0.0, "", "", None, facts)).endswith(
        expected_label
    )
