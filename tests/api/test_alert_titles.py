"""An alert's subject is shown only where it adds something."""

import pytest

from dnslb.api.alert_titles import alert_label, display_subject, outage_subject


@pytest.mark.parametrize(
    ("kind", "subject", "label"),
    [
        ("raft-silent", "c", "member unreachable (c)"),
        ("raft-no-leader", "a", "upgrade incomplete"),
        ("paused", "everything", "DNS updates paused"),
        ("notify-failed", "notify-failed", "notification failed"),
        ("held-wildcard", "d6f673a4", "wildcard conflict (change d6f673a4)"),
        ("held-return", "site:fra", "failback needs approval (site:fra)"),
        ("held-withdrawal", "more", "withdrawal held (further alerts)"),
        ("reload-failed", "file-reload-command (lan)", "zone reload failed (provider lan)"),
        ("not-loaded", "example.org (lan)", "zone file not loaded (example.org at lan)"),
        ("not-ready", "example.org (more)", "cannot fail over (other names in example.org)"),
        ("kind-of-a-newer-release", "x", "kind-of-a-newer-release (x)"),
    ],
)
def test_label_has_the_title_and_a_useful_subject(kind: str, subject: str, label: str) -> None:
    assert alert_label(kind, "warning", display_subject(kind, subject)) == label


@pytest.mark.parametrize(
    ("severity", "names", "label"),
    [
        ("critical", ["www", "api"], "outage (www and api)"),
        ("critical", ["www", "api", "shop"], "outage (www and other names)"),
        ("warning", ["www"], "endpoint failure (192.0.2.1 in www)"),
        ("info", [], "endpoint failure (192.0.2.1)"),
    ],
)
def test_only_a_critical_failure_is_an_outage(severity: str, names: list[str], label: str) -> None:
    subject = outage_subject("192.0.2.1 of www (2)", severity, names)
    assert alert_label("outage", severity, subject) == label
