"""Runs a controller through reloads and restarts, for the tests of the override records."""

from dataclasses import replace

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.model.balancers.loadbalancer import LoadBalancer
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings
from tests.decide.migrated_overrides import copies_of, with_migrated

WWW = "www.example.org"
API = "api.example.org"
IP_1, IP_2, IP_3 = (f"192.0.2.{octet}" for octet in (1, 2, 3))


def with_sites(name: str, site_by_address: dict[str, str]) -> LoadBalancer:
    endpoints = (
        replace(make_endpoint(f"tcp://{address}:80"), site=site)
        for address, site in site_by_address.items()
    )
    return make_balancer(name, *endpoints)


def settle(sim: ControllerSim, *down_addresses: str) -> ControllerSim:
    sim.vote_all("up")
    sim.vote_all(dict.fromkeys(down_addresses, "down"))
    sim.wait(10)
    return sim


def start(*lbs: LoadBalancer) -> ControllerSim:
    return settle(ControllerSim(settings(*lbs)).start())


def reload(sim: ControllerSim, *lbs: LoadBalancer) -> ControllerSim:
    sim.settings = settings(*lbs)
    sim.feed(SettingsChanged(sim.settings))
    return settle(sim)


def restart(sim: ControllerSim, *lbs: LoadBalancer) -> ControllerSim:
    state = from_bytes(to_bytes(SavedState(sim.state)), "the file").state
    successor = ControllerSim(settings(*lbs), records=sim.records, state=state, now=sim.now)
    return settle(successor.start())


def restart_from_copies(sim: ControllerSim, *lbs: LoadBalancer) -> ControllerSim:
    """Restart from the migrated state of a release that stored only copies of the records."""
    sim.state = with_migrated(sim.state, copies_of(sim.state))
    return restart(sim, *lbs)
