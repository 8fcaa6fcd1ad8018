"""A reload leaves no equal copies behind that later passes would compare in depth."""

from dataclasses import replace
from unittest import mock

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.state.decision_settings import Settings
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

NAME = "www.example.org"
A, B = "192.0.2.1", "192.0.2.2"


def load_settings() -> Settings:
    return settings(make_balancer(NAME, A, B), make_balancer("api.example.org", A))


def test_failover_after_an_unchanged_reload_compares_no_load_balancers() -> None:
    sim = ControllerSim(load_settings()).start()
    sim.vote_all("up")
    sim.wait(30)
    sim.feed(SettingsChanged(load_settings()))
    spy = mock.patch.object(LoadBalancer, "__eq__", autospec=True, side_effect=LoadBalancer.__eq__)
    with spy as compare:
        sim.vote_all({B: "down"})
        sim.wait(30)
    assert sim.dns(NAME) == (A,)
    assert compare.call_count == 0


def test_reload_that_changes_no_check_keeps_the_monitor_list_of_the_reports() -> None:
    sim = ControllerSim(load_settings()).start()
    monitors = sim.controller.status.monitors
    sim.feed(SettingsChanged(replace(load_settings(), drift="report")))
    assert sim.controller.status.monitors is monitors
