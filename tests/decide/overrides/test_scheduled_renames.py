"""A scheduled drain follows its server through a rename, as an ordinary drain does."""

import pytest

from tests.decide.overrides.harness import WWW, reload, start
from tests.decide.overrides.named_servers import BOTH, NEW, WEB1, WEB2, named, published

pytestmark = pytest.mark.slow

RENAMED = named(WWW, app1=WEB1, web2=WEB2)
LEAD_S = 600


def scheduled(**options):
    sim = start(BOTH)
    start_wall = sim.now.wall + LEAD_S
    window = {"starts_wall": start_wall, "expires_wall": start_wall + 1800}
    assert sim.command("drain", "web1", keep_others=True, **window, **options).ok
    return sim, start_wall


@pytest.mark.parametrize("cleared_name", ["web1", "app1"])
@pytest.mark.parametrize("lb", [None, WWW])
def test_drain_starts_under_the_new_name_and_is_cleared_under_both(lb, cleared_name):
    sim, _ = scheduled(lb=lb)
    reload(sim, RENAMED)
    sim.wait(LEAD_S)
    assert published(sim) == {*WEB2}
    assert not sim.state.windows
    assert sim.command("clear", cleared_name).ok
    assert not sim.state.operator.overrides


@pytest.mark.parametrize("name", ["web1", "app1"])
def test_drain_is_cancelled_under_both_names(name):
    sim, start_wall = scheduled()
    reload(sim, RENAMED)
    assert sim.command("clear", name, starts_wall=start_wall).ok
    assert not sim.state.windows


@pytest.mark.parametrize("step", [RENAMED, named(WWW, web1=NEW, web2=WEB2)])
def test_drain_follows_a_rename_and_a_renumbering_in_either_order(step):
    sim, _ = scheduled()
    reload(sim, step)
    reload(sim, named(WWW, app1=NEW, web2=WEB2))
    sim.wait(LEAD_S)
    assert published(sim) == {*WEB2}


def test_new_machine_with_the_former_name_is_independent():
    sim, start_wall = scheduled()
    reload(sim, RENAMED)
    reload(sim, named(WWW, app1=WEB1, web2=WEB2, web1=NEW))
    assert not sim.command("clear", "web1", starts_wall=start_wall).ok
    sim.wait(LEAD_S)
    assert published(sim) == {*WEB2, *NEW}


def test_machine_that_reuses_the_addresses_of_a_retired_server_is_not_drained():
    sim, _ = scheduled()
    reload(sim, named(WWW, web2=WEB2))
    reload(sim, RENAMED)
    sim.wait(LEAD_S)
    assert published(sim) == {*WEB1, *WEB2}
    assert "drain-refused" in sim.alert_kinds()
