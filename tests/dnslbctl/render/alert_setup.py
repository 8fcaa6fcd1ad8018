"""Simulated controllers and status messages for the tests of related alerts."""

from dataclasses import replace

from dnslb.incidents.root_causes import link_to_root_causes
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW, A, B = "www.example.org", "192.0.2.1", "192.0.2.2"


def status_with_linked_alerts(sim):
    alerts = link_to_root_causes(sim.status.attention, sim.status.zones)
    return replace(sim.status, attention=tuple(alerts))


def start_unmanaged_sim(lb_count):
    names = [f"n{i:04}.example.org" for i in range(lb_count)]
    sim = ControllerSim(settings(*(make_balancer(name, A) for name in names)))
    for name in names:
        sim.publish(name, B)
    sim.start().vote_all("up")
    sim.wait(5)
    return sim


def start_healthy_sim(**options):
    sim = ControllerSim(settings(make_balancer(WWW, A, B), **options)).start()
    sim.vote_all("up")
    sim.wait(20)
    return sim
