"""What the status says about checks that Go healthagents cannot run."""

import json
from pathlib import Path

import pytest

from dnslb.decide.events_and_actions import ReportArrived
from dnslb.model.votes.health import Report
from dnslb.sources.receiver.codec import WireMonitors
from tests.config.loading import ConfigLoader
from tests.decide.controller_sim import ControllerSim, settings

WWW = "www.example.org"
PATH_CHECKS = ["http://192.0.2.1:80/ready", "http://192.0.2.2:80/ready"]


def start_sim(tmp_path: Path, endpoints: list[str]) -> ControllerSim:
    config = ConfigLoader(tmp_path).load(f'[lb]\n"{WWW}" = {json.dumps(endpoints)}')
    return ControllerSim(settings(*config.loadbalancers)).start()


def run_go_agents(sim: ControllerSim, *agents: str) -> None:
    """Let the agents report every check of the legacy list as healthy, for 80 s."""
    for _ in range(8):
        monitors = sim.status.monitors
        checks = [monitor for monitor in monitors.monitors if monitor.is_go_compatible]
        body = json.dumps([{"IP": m.host, "Port": m.port, "Healthy": True} for m in checks])
        match = WireMonitors(monitors).match(body.encode(), is_rich=False)
        for agent in agents:
            now = sim.now
            report = Report(agent, monitors, match.votes, now.mono, now.wall, match.reasons)
            sim.feed(ReportArrived(report))
        sim.wait(10, keep_fresh=False)


def alert_sentences(sim: ControllerSim, kind: str) -> list[str]:
    return [alert.sentence for alert in sim.status.attention if alert.kind == kind]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("endpoints", "check_text"),
    [
        (PATH_CHECKS, "the check http://192.0.2.1:80/ready, nor a check of 1 other address"),
        (["192.0.2.1"], "the auto-detected check of 192.0.2.1"),
    ],
    ids=["path", "bare address"],
)
def test_alerts_name_the_agents_and_the_check_that_they_cannot_run(
    tmp_path: Path, endpoints: list[str], check_text: str
) -> None:
    sim = start_sim(tmp_path, endpoints)
    sim.publish(WWW, "192.0.2.1")
    run_go_agents(sim, "a1", "a2", "a3")
    cause = "agents a1, a2, a3 (Go healthagent) cannot run"
    (sentence,) = alert_sentences(sim, "unknown")
    assert sentence.endswith(f"is unknown, so DNS is unchanged; {cause} {check_text}")
    (critical_sentence,) = alert_sentences(sim, "failover-blocked")
    assert cause in critical_sentence
    endpoint_view = sim.status.loadbalancers[WWW].endpoints[0]
    assert endpoint_view.reason == f"health is unknown, because {cause} this check"


def test_unsupported_check_is_named_beside_healthy_addresses(tmp_path: Path) -> None:
    sim = start_sim(tmp_path, ["tcp://192.0.2.1:80", "tcp://[2001:db8::1]:80"])
    run_go_agents(sim, "a1", "a2")
    assert sim.status.loadbalancers[WWW].sentence.endswith(
        "agents a1, a2 (Go healthagent) cannot run the check tcp://[2001:db8::1]:80"
    )


@pytest.mark.slow
def test_minority_of_go_agents_is_not_given_as_the_cause_of_unknown_health(tmp_path: Path) -> None:
    sim = start_sim(tmp_path, PATH_CHECKS)
    run_go_agents(sim, "a1")
    assert "Go healthagent" not in sim.status.loadbalancers[WWW].sentence
    assert alert_sentences(sim, "agent-suspect") == [
        "agent a1 has no vote, because the Go healthagent cannot run its checks"
    ]
