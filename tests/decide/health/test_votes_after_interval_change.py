"""The leader's own reload keeps the votes on checks that differ only in their interval."""

from dataclasses import replace

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.decide.health.votes import AgentTracker
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.monitor import Monitor
from dnslb.model.state.decision_settings import Settings
from dnslb.model.votes.health import DOWN, PRESUMED_DOWN, UP, Report
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW = "www.example.org"
IP_A, IP_B = "192.0.2.1", "192.0.2.2"


def settings_at(interval_s: float) -> Settings:
    endpoints = (
        EndpointSpec(Monitor("tcp", ip, 80, interval_s=interval_s), ip) for ip in (IP_A, IP_B)
    )
    return settings(make_balancer(WWW, *endpoints))


def test_votes_from_before_the_reload_count_towards_a_failover():
    sim = ControllerSim(settings_at(10)).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.vote("a1", {IP_A: "down"})
    sim.feed(SettingsChanged(settings_at(20)))
    sim.vote("a2", {IP_A: "down"})
    assert sim.dns(WWW) == (IP_B,)


def test_presumed_failure_stays_a_presumption():
    old_settings = replace(settings_at(10), agents=("a1",))
    now = ControllerSim(old_settings).now
    tracker = AgentTracker()
    tracker.configure(old_settings)
    report = Report("a1", old_settings.monitors, bytes([DOWN, UP]), now.mono, now.wall)
    tracker.add_report(replace(report, reasons={0: PRESUMED_DOWN}))
    tracker.configure(replace(settings_at(20), agents=("a1",)))
    tally = tracker.tally_votes(tracker.refresh(now, lambda *_: None))
    assert (tally.states, tally.details.down_reason(0)) == (report.votes, PRESUMED_DOWN)
    assert tally.without_presumptions is not None
    assert tally.without_presumptions.states == bytes([UP, UP])
