"""The log calls a controller's alert resolved only if its failure is known to be over."""

from types import SimpleNamespace

import pytest

from dnslb.api.alert_kinds import Kind
from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.model.views.status import StatusAlert
from tests.daemon.alert_log.harness import AlertLogHarness
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.interruptions import WWW, A, B, healthy_sim
from tests.decide.overrides.harness import with_sites


def logged_endings(sim: ControllerSim, harness: AlertLogHarness, kind: str) -> list[str]:
    """Log the statuses of the next seconds, and return the lines that end an alert of a kind."""
    for _ in range(10):
        harness.log._log_changes(sim.status)
        harness.now_mono += 1
        sim.wait(1)
    lines = (line for line in harness.take_lines() if line["fields"].get("kind") == kind)
    return [line["msg"] for line in lines if line["fields"]["state"] == "resolved"]


@pytest.mark.parametrize(
    ("vote", "expected_line"),
    [
        ("up", "alert resolved: site down (ams)"),
        (
            "unknown",
            "alert closed: site down (ams); cannot be checked while the site's health is unknown",
        ),
    ],
)
def test_site_failure_resolves_only_with_a_recovery(vote: str, expected_line: str) -> None:
    sim, harness = healthy_sim(with_sites(WWW, {A: "fra", B: "ams"})), AlertLogHarness()
    sim.vote_all({B: "down"})
    assert logged_endings(sim, harness, "site-down") == []
    sim.vote_all({B: vote})
    assert logged_endings(sim, harness, "site-down") == [expected_line]


def test_removing_a_failed_address_that_stays_in_dns_does_not_resolve_its_failure() -> None:
    sim, harness = healthy_sim(), AlertLogHarness()
    sim.holds_writes = True
    sim.vote_all({B: "down"})
    assert logged_endings(sim, harness, "outage") == []
    sim.feed(SettingsChanged(settings(make_balancer(WWW, A))))
    (line,) = logged_endings(sim, harness, "outage")
    assert line.startswith("alert closed: ")
    assert line.endswith("; the failed address is not known to have left DNS")


@pytest.mark.parametrize(("state", "verb"), [("unverified", "closed"), ("verified", "resolved")])
def test_broken_steering_record_resolves_only_once_it_is_verified(state: str, verb: str) -> None:
    harness = AlertLogHarness(steered={WWW: SimpleNamespace(state=state, has_recovered=False)})
    harness.publish(StatusAlert.new("critical", Kind.STEERING, WWW, "wrong answer", "fix it"))
    (line,) = harness.publish()
    assert line["msg"].startswith(f"alert {verb}: broken steering record ({WWW})")


def test_held_withdrawal_is_not_resolved_by_the_failure_of_the_last_server() -> None:
    sim, harness = healthy_sim(make_balancer(WWW, A, B, max_withdraw=0.0)), AlertLogHarness()
    sim.vote_all({B: "down"})
    assert logged_endings(sim, harness, "held-withdrawal") == []
    sim.vote_all({A: "down"})
    (line,) = logged_endings(sim, harness, "held-withdrawal")
    assert line.startswith("alert closed: ")
    assert line.endswith(f"; {WWW} is down")


def test_possible_failure_is_not_resolved_by_the_loss_of_its_only_down_vote() -> None:
    sim, harness = healthy_sim(), AlertLogHarness()
    sim.vote("a3", {A: "unknown"})
    sim.vote("a1", {A: "down"})
    sim.wait(65)
    assert logged_endings(sim, harness, "possibly-down") == []
    sim.vote("a1", {A: "unknown"})
    (line,) = logged_endings(sim, harness, "possibly-down")
    assert line.endswith(f"; cannot be checked while the health of {A} is unknown")
