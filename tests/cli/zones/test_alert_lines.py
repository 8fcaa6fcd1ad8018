"""The plan that ``dnslb init`` runs shows an alert of many names once."""

from dnslb.cli.zones.alert_lines import alert_lines
from dnslb.model.views.status import StatusAlert

ALERTS = [
    StatusAlert("warning", "no-check", name, 0.0, f"cannot check {name}: {cause}", advice)
    for name, cause, advice in (
        ("a.example", "unknown CA", "set ca"),
        ("b.example", "status 500", "dnslbctl why b.example"),
        ("c.example", "unknown CA", "set ca"),
    )
]


def test_alerts_that_differ_only_in_their_name_are_folded() -> None:
    assert list(alert_lines(ALERTS, should_fold=True)) == [
        "warning: cannot check a.example: unknown CA",
        "  the same applies to c.example",
        "  next: set ca",
        "warning: cannot check b.example: status 500",
    ]


def test_each_alert_has_its_own_lines_without_folding() -> None:
    assert list(alert_lines(ALERTS, should_fold=False)) == [
        "warning: cannot check a.example: unknown CA",
        "  next: set ca",
        "warning: cannot check b.example: status 500",
        "warning: cannot check c.example: unknown CA",
        "  next: set ca",
    ]
