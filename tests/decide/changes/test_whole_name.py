"""A declaration gets a whole name or none of it (`guard.md` 3.3)."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import EndpointsDiscovered
from dnslb.decide.guard.withdrawal_guard import held_change_id
from dnslb.decide.selection.ipv6_loss import LAST_IPV6_WAIT_S
from dnslb.model.balancers.loadbalancer import Policy
from dnslb.model.dns.records import Failure, RRsetKey
from dnslb.model.operator_commands import Approval
from dnslb.model.state.stored_state import State
from tests.decide.controller_sim import ControllerSim, settings
from tests.doubles.name_tables import (
    DOMAIN,
    FRA_SOURCE,
    make_declaration,
    make_name_table,
    stored_declarations,
)

WEB = f"web.{DOMAIN}"
IP_A, IP_B, IPV6 = "192.0.2.1", "192.0.2.2", "2001:db8::1"
FOREIGN_IP = "198.51.100.7"
FOREIGN_IPV6 = tuple(f"2001:db8:7::{i}" for i in range(1, 6))


def declare_beside(addresses, ipv4=(), ipv6=(), **options):
    sim = ControllerSim(settings(name_tables=(make_name_table(),), **options))
    sim.publish(WEB, *ipv4)
    sim.publish(WEB, *ipv6, rtype="AAAA")
    sim.start()
    sim.feed(
        EndpointsDiscovered(stored_declarations(WEB, make_declaration(FRA_SOURCE, *addresses)))
    )
    sim.vote_all("up")
    sim.wait(4)
    return sim


def records(sim):
    return sim.dns(WEB) + sim.dns(WEB, "AAAA")


@pytest.mark.parametrize(
    ("addresses", "ipv4", "ipv6"),
    [
        ((IP_A,), (), FOREIGN_IPV6),
        ((IP_A, IPV6), (FOREIGN_IP,), ()),
        ((IP_A, IPV6), (FOREIGN_IP,), FOREIGN_IPV6),
    ],
)
def test_foreign_record_of_either_family_holds_the_whole_name(addresses, ipv4, ipv6):
    sim = declare_beside(addresses, ipv4, ipv6)
    assert (records(sim), sim.alert_kinds()) == (ipv4 + ipv6, ["held-first-contact"])
    assert sim.command("approve", *sim.held_ids()).ok
    sim.wait(2)
    assert (records(sim), sim.held_ids(), sim.state.operator.approvals) == (addresses, [], {})


def test_held_change_lists_both_families():
    sim = declare_beside([IP_A], ipv6=FOREIGN_IPV6[:1])
    assert sim.status.attention[0].sentence == (
        f"{WEB} has existing records (2001:db8:7::1) that dnslb does not manage yet; approval "
        f"would replace them with {IP_A}"
    )


def test_rejection_whose_id_has_the_ttl_of_the_records_still_applies():
    def held_id(rtype, parts):
        return held_change_id("first-contact", "example.org", RRsetKey(WEB, rtype), parts, 0)

    a_id = held_id("A", [f"+ {IP_A}", "ttl 60"])
    change_id = held_id("", [a_id, held_id("AAAA", [f"- {FOREIGN_IPV6[0]}", "ttl 3600"])])
    state = State(rejections={change_id: Approval(change_id, "kim", 0.0, WEB, "first-contact")})
    table = make_name_table()
    templates = tuple(replace(lb, policy=Policy(keeps_ttl=True)) for lb in table.templates)
    sim = ControllerSim(settings(name_tables=(replace(table, templates=templates),)), state=state)
    sim.publish(WEB, FOREIGN_IPV6[0], rtype="AAAA", ttl=3600)
    sim.start().feed(
        EndpointsDiscovered(stored_declarations(WEB, make_declaration(FRA_SOURCE, IP_A)))
    )
    sim.vote_all("up")
    sim.wait(30)
    assert (sim.held_ids(), sim.alert_kinds()) == ([change_id], ["dropped"])


def test_rejected_name_stays_unchanged():
    sim = declare_beside([IP_A], ipv6=FOREIGN_IPV6)
    assert sim.command("drop", *sim.held_ids()).ok
    sim.wait(30)
    assert (records(sim), sim.alert_kinds()) == (FOREIGN_IPV6, ["dropped"])


def test_total_outage_republishes_nothing_beside_a_foreign_record():
    sim = declare_beside([IP_A, IPV6])
    sim.vote_all({IPV6: "down"})
    sim.wait(LAST_IPV6_WAIT_S)
    sim.feed(EndpointsDiscovered(stored_declarations(WEB)))
    sim.publish(WEB, FOREIGN_IP)
    sim.command("sync")
    sim.feed(
        EndpointsDiscovered(stored_declarations(WEB, make_declaration(FRA_SOURCE, IP_A, IPV6)))
    )
    sim.vote_all("down")
    assert records(sim) == (FOREIGN_IP,)


def test_adopt_existing_takes_the_whole_name():
    sim = declare_beside([IP_A], ipv6=FOREIGN_IPV6[:1], adopt_existing=True)
    assert records(sim) == (IP_A,)


def test_adopted_record_fails_over_beside_a_foreign_one():
    sim = declare_beside([IP_A, IP_B], (IP_A, IP_B), FOREIGN_IPV6)
    sim.vote_all({IP_A: "down"})
    assert records(sim) == (IP_B, *FOREIGN_IPV6)


def test_record_that_appears_during_a_creation_holds_the_whole_name():
    sim = ControllerSim(settings(name_tables=(make_name_table(),))).start()
    sim.refuse_writes(Failure("unknown", "timed out"))
    declaration = make_declaration(FRA_SOURCE, IP_A, IPV6)
    sim.feed(EndpointsDiscovered(stored_declarations(WEB, declaration)))
    sim.vote_all("up")
    sim.wait(5)
    assert sim.refused_write_count
    sim.refuse_writes(None)
    sim.publish(WEB, FOREIGN_IP)
    sim.wait(60)
    assert records(sim) == (FOREIGN_IP,)
    assert sim.command("approve", *sim.held_ids()).ok
    sim.wait(5)
    assert records(sim) == (IP_A, IPV6)


@pytest.mark.slow
def test_failed_write_does_not_hold_the_restoration_of_an_emptied_record():
    table = make_name_table(policy=Policy(returns_at_once=True, when_all_down="none"))
    sim = ControllerSim(settings(name_tables=(table,)))
    sim.publish(WEB, IP_A, ttl=3600)
    sim.publish(WEB, FOREIGN_IPV6[0], rtype="AAAA")
    sim.start()
    sim.feed(EndpointsDiscovered(stored_declarations(WEB, make_declaration(FRA_SOURCE, IP_A))))
    sim.vote_all("up")
    sim.wait(10)
    sim.vote_all("down")
    sim.wait(30)
    assert sim.dns(WEB) == ()
    sim.refuse_writes(Failure("temporary", "503"))
    sim.vote_all("up")
    sim.wait(3)
    assert sim.refused_write_count
    sim.refuse_writes(None)
    sim.wait(60)
    assert sim.dns(WEB) == (IP_A,)
