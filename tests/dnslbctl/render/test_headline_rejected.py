"""The headline after an operator has rejected a held change."""

from dnslbctl.render.headline import headline
from tests.dnslbctl.render.messages import status
from tests.dnslbctl.sample_data import DAEMON_SAMPLES


def test_headline_is_not_healthy_while_a_rejected_change_keeps_dns_different() -> None:
    status_json = status(DAEMON_SAMPLES["well"].status)
    assert headline(status_json).label == "HEALTHY"
    status_json["attention"].append({"severity": "info", "kind": "dropped", "subject": "7319dbb7"})
    degraded_headline = headline(status_json)
    assert degraded_headline.label == "DEGRADED"
    assert "rejected" in degraded_headline.detail
