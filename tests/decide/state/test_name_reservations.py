"""A name keeps its namespace for ten minutes after it was last declared (`votes.md` 3.19)."""

import pytest

from dnslb.decide.events_and_actions import (
    DeadlineReached,
    EndpointsDiscovered,
    UseContestedAddresses,
    UseEndpoints,
)
from dnslb.decide.state import name_reservations
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.current_time import Now
from tests.decide.controller_sim import ControllerSim, settings
from tests.doubles.name_tables import (
    DOMAIN,
    FRA_SOURCE,
    make_declaration,
    make_name_table,
    stored_declarations,
)

WEB = f"web.{DOMAIN}"
IP_A = "192.0.2.1"


def declare(sim, name=WEB, namespace="shop"):
    declarations = (
        [] if namespace is None else [make_declaration(FRA_SOURCE, IP_A, namespace=namespace)]
    )
    return sim.feed(EndpointsDiscovered(stored_declarations(name, *declarations), (FRA_SOURCE,)))


def new_sim(**limits):
    return ControllerSim(settings(name_tables=(make_name_table(FRA_SOURCE, **limits),))).start()


def reserved_sim(*, is_published=True):
    sim = new_sim()
    declare(sim)
    if is_published:
        sim.vote_all("up")
        sim.wait(4)
    declare(sim, namespace=None)
    assert reserved(sim) == {WEB: "shop"}
    return sim


def reserved(sim):
    return {name: row.namespace for name, row in sim.state.reservations.items()}


def test_admission_learns_of_the_removal_and_the_reservation_together():
    sim = new_sim()
    declare(sim)
    (action,) = [a for a in declare(sim, namespace=None) if isinstance(a, UseEndpoints)]
    assert (action.found, [*action.reservations]) == (Discovered(), [WEB])


def test_reservation_expires_after_ten_minutes_and_admission_is_told():
    sim = reserved_sim(is_published=False)
    sim.wait(598)
    assert reserved(sim)
    sim.now = sim.now.advanced_by(4)
    actions = sim.feed(DeadlineReached())
    assert [a.reservations for a in actions if isinstance(a, UseEndpoints)] == [{}]


@pytest.mark.parametrize(("downtime_s", "left_s"), [(100, 500), (10_000, 60)])
def test_restart_neither_ends_nor_renews_it(downtime_s, left_s):
    old_sim = reserved_sim()
    now = Now(50.0, 50.0, old_sim.now.wall + downtime_s)
    sim = ControllerSim(old_sim.settings, records=old_sim.records, state=old_sim.state, now=now)
    sim.start().feed(EndpointsDiscovered(readable=(FRA_SOURCE,)))
    sim.wait(left_s - 2)
    assert reserved(sim)
    sim.wait(4)
    assert not reserved(sim)


def test_step_of_the_wall_clock_does_not_end_it():
    sim = reserved_sim()
    sim.now = Now(sim.now.mono, sim.now.boot, sim.now.wall + 3600)
    sim.wait(590)
    assert reserved(sim)


def test_it_lasts_while_a_source_cannot_be_read():
    sim = reserved_sim()
    sim.feed(EndpointsDiscovered(readable=()))
    sim.wait(700)
    assert reserved(sim)
    sim.feed(EndpointsDiscovered(readable=(FRA_SOURCE,)))
    assert not reserved(sim)


def test_new_declaration_ends_it():
    sim = reserved_sim()
    declare(sim)
    assert not reserved(sim)


@pytest.mark.parametrize("is_published", [False, True])
@pytest.mark.parametrize("delete", [False, True])
def test_release_ends_it(is_published, delete):
    sim = reserved_sim(is_published=is_published)
    response = sim.command("release", WEB, delete=delete)
    assert response.sentence.endswith("no longer reserved for the namespace shop")
    assert (reserved(sim), bool(sim.dns(WEB))) == ({}, is_published and not delete)


def test_name_that_a_file_keeps_declared_is_reserved_too():
    sim = new_sim()
    declare(sim)
    declare(sim, namespace="")
    assert reserved(sim) == {WEB: "shop"}
    assert not sim.command("release", WEB, delete=True).ok
    assert sim.command("release", WEB).ok
    assert not reserved(sim)


def test_team_that_churns_names_loses_only_its_own_reservations(monkeypatch):
    monkeypatch.setattr(name_reservations, "TABLE_NAMES_MAX", 3)
    sim = new_sim(names_max=3)
    names = [WEB, *(f"n{i}.{DOMAIN}" for i in range(4))]
    for name in names:
        declare(sim, name, "shop" if name == WEB else "blog")
        declare(sim, name, None)
        sim.wait(2)
    assert sorted(reserved(sim)) == sorted([WEB, *names[-2:]])


def test_contested_name_is_read_and_left_unchanged():
    sim = new_sim()
    sim.publish(WEB, IP_A)
    actions = sim.feed(EndpointsDiscovered(contested=(WEB,)))
    reports = [a.addresses_by_name for a in actions if isinstance(a, UseContestedAddresses)]
    assert (reports, sim.applied_plans) == ([{WEB: {IP_A}}], [])
