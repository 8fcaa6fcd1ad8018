"""An instance that keeps waiting for a full round of checks raises a critical alert."""

import pytest

from dnslb.decide.events_and_actions import LoopStalled
from dnslb.incidents.root_causes import link_to_root_causes
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW = "www.example.org"
IP_A, IP_B = "192.0.2.1", "192.0.2.2"


def report_partial_rounds(sim: ControllerSim, seconds: int) -> None:
    for _ in range(seconds // 5):
        sim.vote("a1", "up")
        sim.vote("a2", "up", complete=False)
        sim.vote("a3", "up", complete=False)
        sim.wait(5, keep_fresh=False)


@pytest.mark.parametrize(
    ("is_after_stall", "expected_text"), [(False, "DNS updates wait"), (True, "withdrawals wait")]
)
def test_agents_that_never_finish_a_round_raise_a_critical_alert(
    is_after_stall: bool, expected_text: str
) -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B))).start()
    if is_after_stall:
        sim.vote_all("up")
        sim.wait(100)
        sim.now = sim.now.advanced_by(5.0)
        sim.feed(LoopStalled(5.0, sim.now.mono))
    report_partial_rounds(sim, 25)
    assert "gate-closed" not in sim.alert_kinds()
    report_partial_rounds(sim, 10)
    alert = sim.status.attention[0]
    assert (alert.kind, alert.severity) == ("gate-closed", "critical")
    assert expected_text in alert.sentence
    assert "a2" in alert.next
    assert "a1" not in alert.next
    sim.vote("a2", "up")
    assert "gate-closed" not in sim.alert_kinds()


def test_missing_agents_raise_only_the_quorum_alert() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B))).start()
    sim.vote("a1", "up")
    sim.wait(120)
    alerts = link_to_root_causes(sim.status.attention, sim.status.zones)
    parent_by_critical_kind = {
        alert.kind: alert.part_of for alert in alerts if alert.severity == "critical"
    }
    assert parent_by_critical_kind == {"no-quorum-of-agents": None, "failover-blocked": "agents"}
