"""An override of a named server follows the machine through renumbering and retirement."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import EndpointsDiscovered
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.loadbalancer import ANY_ADDRESS, EndpointSource, LoadBalancer
from dnslb.model.balancers.merge_discovered_endpoints import Target
from tests.decide.controller_sim import make_endpoint
from tests.decide.overrides.harness import (
    API,
    WWW,
    reload,
    restart,
    restart_from_copies,
    settle,
    start,
)
from tests.decide.overrides.named_servers import BOTH, NEW, WEB1, WEB2, named, published


@pytest.fixture
def drained():
    sim = start(BOTH)
    assert sim.command("drain", "web1").addresses == WEB1
    assert published(sim) == {*WEB2}
    return sim


def test_drain_is_refused_as_a_whole():
    sim = start(BOTH, named(API, web1=WEB1, web2=WEB2))
    assert sim.command("drain", "web2", lb=API).ok
    overrides = dict(sim.state.operator.overrides)
    assert not sim.command("drain", "web1", is_confirmed=True).ok
    assert sim.state.operator.overrides == overrides


def test_drain_of_an_address_leaves_the_servers_other_address():
    sim = start(BOTH)
    assert sim.command("drain", WEB1[1]).ok
    assert published(sim) == {WEB1[0], *WEB2}


@pytest.mark.slow
@pytest.mark.parametrize("apply", [reload, restart])
def test_drain_covers_later_addresses_and_names(drained, apply):
    sim = apply(drained, *(named(name, web1=NEW, web2=WEB2) for name in (WWW, API)))
    assert published(sim) == published(sim, API) == {*WEB2}
    assert sim.command("clear", "web1").ok
    assert published(settle(sim), API) == {*NEW, *WEB2}
    assert not sim.state.operator.overrides


def test_new_address_of_a_drained_server_is_a_last_resort(drained):
    reload(drained, named(WWW, web1=NEW, web2=WEB2))
    assert published(settle(drained, *WEB2)) == {*NEW}


def test_retired_server_is_cleared_by_its_former_name(drained):
    assert reload(drained, named(WWW, web2=WEB2)).command("clear", "web1").ok
    assert not drained.state.operator.overrides


def test_drains_by_address_survive_the_conversion_and_are_cleared_by_name():
    sim = start(replace(BOTH, server_names=()))
    assert all(sim.command("drain", address).ok for address in WEB1)
    assert published(reload(sim, BOTH)) == {*WEB2}
    assert sim.command("clear", "web1").ok
    assert not sim.state.operator.overrides


@pytest.mark.parametrize("apply", [restart, restart_from_copies])
def test_leader_without_the_names_keeps_the_drain_and_points_to_its_file(drained, apply):
    sim = apply(drained, replace(BOTH, server_names=()))
    assert published(sim) == {*WEB2}
    assert "configuration has no [servers] table" in sim.command("drain", "web2").sentence


def test_drain_outlasts_a_start_with_an_invalid_group(drained):
    sim = restart(drained, LoadBalancer(WWW, (), fault="configuration error"))
    assert published(reload(sim, named(WWW, web1=NEW, web2=WEB2))) == {*WEB2}


def test_drain_covers_a_discovered_address(drained):
    source = EndpointSource("pool.example.net", (make_endpoint(f"tcp://{ANY_ADDRESS}:80"),))
    reload(drained, BOTH, replace(BOTH, name=API, endpoints=(), sources=(source,)))
    drained.feed(
        EndpointsDiscovered(Discovered(endpoints={source.place: tuple(map(Target, WEB1 + WEB2))}))
    )
    assert published(settle(drained), API) == {*WEB2}


RENAMED = named(WWW, app1=WEB1, web2=WEB2)


@pytest.mark.parametrize(("apply", "cleared_name"), [(reload, "web1"), (restart, "app1")])
def test_renamed_server_keeps_its_drain_under_both_names(drained, apply, cleared_name):
    sim = apply(drained, RENAMED)
    assert sim.status.current_selector("web1.") == "app1."
    sim = apply(sim, *(named(name, app1=NEW, web2=WEB2) for name in (WWW, API)))
    assert published(sim) == published(sim, API) == {*WEB2}
    assert sim.command("clear", cleared_name).ok
    assert not sim.state.operator.overrides


def test_drain_is_renewed_and_cleared_under_the_former_name(drained):
    assert reload(drained, RENAMED).command("drain", "web1").addresses == WEB1
    assert drained.command("clear", "web1").ok
    assert not drained.state.operator.overrides


def test_drain_in_one_name_follows_a_rename():
    sim = start(BOTH)
    assert sim.command("drain", "web1", lb=WWW).ok
    reload(sim, RENAMED)
    assert published(reload(sim, named(WWW, app1=NEW, web2=WEB2))) == {*WEB2}


def test_new_machine_with_the_former_name_is_independent(drained):
    reload(drained, RENAMED)
    reload(drained, named(WWW, app1=WEB1, web2=WEB2, web1=NEW))
    assert drained.command("clear", "web1").ok
    assert published(settle(drained)) == {*WEB2, *NEW}


def test_server_that_takes_over_drained_addresses_keeps_its_own_in_dns(drained):
    assert published(reload(drained, named(WWW, web2=WEB1 + WEB2, web3=NEW))) == {*WEB2, *NEW}


@pytest.mark.slow
@pytest.mark.parametrize("web1", [(), NEW], ids=["retired", "renumbered"])
def test_clear_keeps_the_drain_of_the_server_that_reuses_the_addresses(drained, web1):
    reload(drained, named(WWW, web1=web1, web2=WEB2))
    reload(drained, named(WWW, web1=web1, web2=WEB2, web3=WEB1))
    assert drained.command("drain", "web3", reason="provisioning", keep_others=True).ok
    reply = drained.command("clear", "web1")
    assert "stays drained" in reply.sentence
    assert reply.addresses == web1
    assert published(settle(drained)) == {*WEB2, *web1}
    assert drained.command("clear", "web3", reason="provisioning", keep_others=True).ok
    assert not drained.state.operator.overrides
