"""A [discover] table stands for its names in the active configuration (`leadership.md` 3.5)."""

import pytest

from dnslb.decide.events_and_actions import EndpointsDiscovered
from dnslb.model.balancers.loadbalancer import Policy
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.doubles.name_tables import (
    DOMAIN,
    FRA_SOURCE,
    make_declaration,
    make_name_table,
    stored_declarations,
)

WEB_NAME, API, TABLE_NAME = f"web.{DOMAIN}", f"api.{DOMAIN}", f'discover."{DOMAIN}"'
IP_A, IP_B, IP_C = "192.0.2.1", "192.0.2.2", "192.0.2.3"


def declare_and_settle(sim, *names):
    for name in names:
        sim.feed(
            EndpointsDiscovered(stored_declarations(name, make_declaration(FRA_SOURCE, IP_A, IP_B)))
        )
    sim.vote_all("up")
    sim.wait(5)
    return sim


def make_name_tables(ttl=30):
    return (make_name_table(policy=Policy(ttl=ttl, returns_at_once=True)),)


def start_first_leader(*lbs, names=(WEB_NAME, API)):
    return declare_and_settle(
        ControllerSim(settings(*lbs, digest="old", name_tables=make_name_tables())).start(), *names
    )


def start_next_leader(old_sim, *lbs, tables=()):
    leader_settings = settings(*lbs, digest="new", name_tables=tables)
    return declare_and_settle(
        ControllerSim(
            leader_settings, records=old_sim.records, state=old_sim.state, now=old_sim.now
        ).start()
    )


def held_ids_by_name(sim):
    return {change.key.name: change.id for change in sim.status.changes if change.state == "held"}


@pytest.mark.parametrize("subject", [TABLE_NAME, TABLE_NAME.replace('"', "")])
def test_missing_table_is_critical_until_its_removal_is_confirmed(subject):
    sim = start_next_leader(start_first_leader())
    [alert] = sim.status.attention
    assert (alert.severity, alert.kind) == ("critical", "leader-lacks-name")
    assert alert.sentence.startswith(f"{TABLE_NAME} is in the cluster's active configuration")
    assert alert.next.endswith(f"dnslbctl release {TABLE_NAME}")
    assert not sim.command("release", subject, delete=True).ok
    assert sim.command("release", subject).ok
    sim.wait(5)
    assert set(sim.alert_kinds()) == {"released"}
    assert sim.dns(WEB_NAME) == sim.dns(API) == (IP_A, IP_B)


@pytest.mark.slow
def test_differing_table_fails_over_and_one_approval_covers_its_names():
    sim = start_next_leader(start_first_leader(), tables=make_name_tables(ttl=10))
    assert held_ids_by_name(sim).keys() == {WEB_NAME, API}
    assert all(
        f"any others that [{TABLE_NAME}] causes" in alert.next for alert in sim.status.attention
    )
    sim.vote_all({IP_A: "down"})
    sim.wait(1)
    assert sim.records[WEB_NAME, "A"] == (30, (IP_B,))
    reply = sim.command("approve", held_ids_by_name(sim)[WEB_NAME])
    assert reply.sentence == f"approved the configuration of {TABLE_NAME}"
    sim.wait(5)
    assert sim.records[WEB_NAME, "A"] == sim.records[API, "A"] == (10, (IP_B,))


@pytest.mark.slow
def test_declaration_does_not_replace_a_name_that_the_active_configuration_has():
    sim = start_next_leader(
        start_first_leader(make_balancer(WEB_NAME, IP_C), names=()), tables=make_name_tables()
    )
    declare_and_settle(sim, WEB_NAME)
    assert (sim.dns(WEB_NAME), sim.alert_kinds()) == ((IP_C,), ["held-configuration"])
    assert sim.command("approve", held_ids_by_name(sim)[WEB_NAME]).ok
    sim.wait(5)
    assert (sim.dns(WEB_NAME), sim.alert_kinds()) == ((IP_A, IP_B), [])


def test_release_of_a_declared_name_names_its_object():
    reply = start_first_leader().command("release", WEB_NAME)
    assert not reply.ok
    assert f"is still declared by Ingress shop/web in {FRA_SOURCE}" in reply.sentence
