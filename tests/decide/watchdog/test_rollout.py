"""Checks that only the leader has page if it sees a failure in DNS, or sees nothing."""

from collections.abc import Collection, Mapping

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.model.state.decision_settings import Settings
from dnslb.model.votes.health import LACKS_CHECK
from tests.decide.auto_check_servers import auto_checked_balancer
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.dual_stack import (
    NAME,
    OTHER_V4,
    PRIMARY,
    PRIMARY_V4,
    PRIMARY_V6,
    STANDBY_V4,
    critical_kinds,
    published,
    settings_of,
    with_interval,
)

LEADER = "a1"


class RolloutSim(ControllerSim):
    """A leader whose peers lack the checks of ``new_hosts``."""

    new_hosts: Collection[str] = ()

    def vote(self, agent: str, votes: Mapping[str, str] | str, **report_fields: object) -> None:
        if agent != LEADER and self.new_hosts:
            monitors = self.status.monitors.monitors
            if isinstance(votes, str):
                votes = {monitor.host: votes for monitor in monitors}
            votes = {**votes, **dict.fromkeys(self.new_hosts, "unknown")}
            reasons = {i: LACKS_CHECK for i, m in enumerate(monitors) if m.host in self.new_hosts}
            report_fields = {"reasons": reasons, "complete": False}
        super().vote(agent, votes, **report_fields)


def during_rollout(config: Settings) -> RolloutSim:
    """Return a leader with a published name, which its peers have just removed."""
    sim = RolloutSim(config)
    sim.start().vote_all("up")
    sim.wait(5)
    sim.new_hosts = config.by_name[NAME].addresses
    sim.vote_all("up")
    return sim


def assert_pages_after_a_minute(sim: ControllerSim) -> str:
    sim.wait(59)
    assert critical_kinds(sim) == set()
    sim.wait(2)
    (alert,) = (alert for alert in sim.status.attention if alert.kind == "failover-blocked")
    return alert.sentence


@pytest.mark.parametrize("votes", [{}, {PRIMARY_V6: "unknown"}, {STANDBY_V4: "down"}])
def test_name_whose_records_work_only_warns(votes: dict[str, str]):
    sim = during_rollout(settings_of(PRIMARY, [STANDBY_V4]))
    sim.vote(LEADER, votes)
    sim.wait(120)
    assert critical_kinds(sim) == set()
    (alert,) = (alert for alert in sim.status.attention if alert.kind == "unknown")
    assert "the configurations of a2 and a3 do not have the check tcp://" in alert.sentence


@pytest.mark.slow
@pytest.mark.parametrize(
    ("addresses", "votes"),
    [
        ((PRIMARY_V4, OTHER_V4), {PRIMARY_V4: "down"}),
        ((PRIMARY_V4, OTHER_V4), {PRIMARY_V4: "unknown"}),
        (PRIMARY, {PRIMARY_V6: "down"}),
        ((PRIMARY_V6,), {PRIMARY_V6: "unknown"}),
    ],
)
def test_published_address_without_an_up_vote_pages_and_stays(
    addresses: tuple[str, ...], votes: dict[str, str]
):
    sim = during_rollout(settings_of(addresses))
    sim.wait(30)
    sim.vote(LEADER, votes)
    assert "the configurations of a2 and a3 do not have" in assert_pages_after_a_minute(sim)
    assert published(sim) == addresses


@pytest.mark.parametrize("failed_address", PRIMARY)
def test_down_vote_does_not_wait_for_three_checks(failed_address: str):
    sim = during_rollout(with_interval(settings_of(PRIMARY), 100))
    sim.wait(30)
    sim.vote(LEADER, {failed_address: "down"})
    assert_pages_after_a_minute(sim)
    sim.new_hosts = ()
    sim.vote_all("unknown")
    assert critical_kinds(sim) == {"failover-blocked"}
    sim.vote_all("up")
    assert critical_kinds(sim) == set()


@pytest.mark.slow
def test_down_vote_waits_for_three_checks_of_peers_that_have_the_check():
    sim = during_rollout(with_interval(settings_of(PRIMARY), 100))
    sim.new_hosts = ()
    sim.vote_all("unknown")
    sim.vote(LEADER, "down")
    sim.wait(240)
    assert_pages_after_a_minute(sim)


def test_timer_starts_when_the_peers_have_the_check_but_no_result():
    sim = during_rollout(settings_of(PRIMARY))
    sim.wait(30)
    sim.new_hosts = ()
    sim.vote_all({})
    assert "configuration" not in assert_pages_after_a_minute(sim)


def test_new_endpoint_is_no_excuse_for_the_unknown_health_of_another():
    sim = RolloutSim(settings_of([PRIMARY_V4]))
    sim.start().vote_all("up")
    sim.wait(5)
    sim.feed(SettingsChanged(settings_of([PRIMARY_V4, OTHER_V4])))
    sim.new_hosts = [OTHER_V4]
    sim.vote_all("unknown")
    sim.vote(LEADER, "up")
    assert_pages_after_a_minute(sim)


@pytest.mark.parametrize("has_records", [False, True])
def test_failing_detection_checks_of_a_new_name_are_no_failure(has_records: bool):
    sim = RolloutSim(settings(auto_checked_balancer(PRIMARY_V4, name=NAME)))
    sim.new_hosts = [PRIMARY_V4]
    if has_records:
        sim.publish(NAME, PRIMARY_V4)
    sim.start().vote_all("down")
    sim.wait(120)
    assert "possibly-down" not in sim.alert_kinds()
    assert critical_kinds(sim) == set()


def test_failure_pages_while_a_name_is_changed_to_auto_detection():
    sim = during_rollout(settings_of([PRIMARY_V4]))
    sim.feed(SettingsChanged(settings(auto_checked_balancer(PRIMARY_V4, name=NAME))))
    sim.vote_all("up")
    sim.wait(30)
    sim.vote(LEADER, "down")
    assert_pages_after_a_minute(sim)


def test_leader_that_starts_with_a_new_name_updates_only_the_other_names():
    new_lb = make_balancer("new.example.org", OTHER_V4)
    sim = RolloutSim(settings(make_balancer(NAME, PRIMARY_V4), new_lb))
    sim.new_hosts = [OTHER_V4]
    sim.start().vote_all("up")
    sim.wait(120)
    assert (sim.dns(NAME), sim.dns(new_lb.name)) == ((PRIMARY_V4,), ())
    assert critical_kinds(sim) == set()
