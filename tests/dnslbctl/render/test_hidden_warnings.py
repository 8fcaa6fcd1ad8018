"""A warning whose cause is only a notice."""

from dnslbctl.render.alerts import root_cause_alerts
from dnslbctl.render.headline import headline
from tests.dnslbctl.render.messages import status
from tests.dnslbctl.sample_data import DAEMON_SAMPLES


def test_warning_is_listed_until_its_cause_is_more_than_a_notice() -> None:
    status_json = status(DAEMON_SAMPLES["well"].status)
    cause_alert = {"severity": "info", "kind": "no-quorum-of-agents", "subject": "agents"}
    dependent_alert = {
        "severity": "warning",
        "kind": "agent-silent",
        "subject": "waw",
        "part_of": "agents",
    }
    status_json["attention"] = [
        dependent_alert,
        cause_alert,
        {**dependent_alert, "severity": "info", "subject": "ams"},
    ]
    assert [alert["subject"] for alert in root_cause_alerts(status_json)] == ["waw", "agents"]
    assert headline(status_json).detail == "1 warning; see below."
    cause_alert["severity"] = "critical"
    assert [alert["subject"] for alert in root_cause_alerts(status_json)] == ["agents"]
