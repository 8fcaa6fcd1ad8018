"""Steps for tests that interrupt a simulated controller, and check what it remembers."""

from dnslb.decide.events_and_actions import SettingsChanged
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW = "www.example.org"
A, B = "192.0.2.1", "192.0.2.2"


def healthy_sim(*lbs, **options) -> ControllerSim:
    sim = ControllerSim(settings(*(lbs or [make_balancer(WWW, A, B)]), **options)).start()
    sim.vote_all("up")
    sim.wait(70)
    return sim


def successor_of(sim: ControllerSim) -> ControllerSim:
    return ControllerSim(sim.settings, records=sim.records, state=sim.state, now=sim.now)


def remove_and_restore(sim: ControllerSim, *remaining_lbs, absent_s: float = 5.0) -> None:
    sim.feed(SettingsChanged(settings(*remaining_lbs)))
    sim.wait(absent_s)
    sim.feed(SettingsChanged(sim.settings))


def blocked_sentences(sim: ControllerSim) -> list[str]:
    return [alert.sentence for alert in sim.status.attention if alert.kind == "failover-blocked"]


def dispute(sim: ControllerSim) -> None:
    """Let one agent vote A down, one up, and one not at all."""
    for agent, vote in (("a3", "unknown"), ("a1", "down"), ("a2", "up")):
        sim.vote(agent, {A: vote, B: "up"})
