"""A reload from a count of 1 to a share of 100% takes effect, although 1 == 1.0."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

NAME = "www.example.org"
A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"


def fail_a_server_after_a_reload(old_settings, new_settings):
    sim = ControllerSim(old_settings).start()
    sim.vote_all("up")
    sim.wait(10)
    sim.settings = new_settings
    sim.feed(SettingsChanged(new_settings))
    sim.vote_all({C: "down"})
    sim.wait(70)
    return sim


@pytest.mark.slow
def test_min_published_changes_from_one_to_all():
    one, everything = (settings(make_balancer(NAME, A, B, C, min_published=n)) for n in (1, 1.0))
    assert fail_a_server_after_a_reload(everything, one).dns(NAME) == (A, B)
    assert fail_a_server_after_a_reload(one, everything).dns(NAME) == (A, B, C)


def test_warn_below_changes_from_one_to_all():
    one, everything = (
        replace(settings(make_balancer(NAME, A, B, C)), warn_below=n) for n in (1, 1.0)
    )

    def has_warning(sim):
        return ("degraded", "warning") in {(a.kind, a.severity) for a in sim.status.attention}

    assert not has_warning(fail_a_server_after_a_reload(everything, one))
    assert has_warning(fail_a_server_after_a_reload(one, everything))
