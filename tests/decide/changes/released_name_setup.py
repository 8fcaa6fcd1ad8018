"""A simulated controller with a name that was removed from the configuration."""

from dnslb.decide.events_and_actions import SettingsChanged
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW, OLD_NAME = "www.example.org", "old.example.org"
KEPT_LB, REMOVED_LB = (
    make_balancer(WWW, "192.0.2.1"),
    make_balancer(OLD_NAME, "192.0.2.2", "2001:db8::2"),
)


def reload_with_names(sim: ControllerSim, *names: str) -> None:
    sim.settings = settings(*[lb for lb in (KEPT_LB, REMOVED_LB) if lb.name in names])
    sim.feed(SettingsChanged(sim.settings))


def sim_with_released_name() -> ControllerSim:
    sim = ControllerSim(settings(KEPT_LB, REMOVED_LB)).start()
    sim.vote_all("up")
    sim.wait(5)
    reload_with_names(sim, WWW)
    return sim
