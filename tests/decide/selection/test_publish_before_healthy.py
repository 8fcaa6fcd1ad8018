"""``publish-before-healthy`` gives a new name the record that its check depends on."""

import pytest

from dnslb.decide.events_and_actions import EndpointsDiscovered
from dnslb.model.balancers.loadbalancer import Policy
from dnslb.model.state.decision_settings import GuardSettings
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.doubles.name_tables import (
    AMS_SOURCE,
    DOMAIN,
    FRA_SOURCE,
    make_declaration,
    make_name_table,
    stored_declarations,
)

WEB, WWW = f"web.{DOMAIN}", "www.example.org"
IP_A, IP_B, IP_C, STANDBY_IP = (f"192.0.2.{i}" for i in (1, 2, 3, 9))
STANDBY_URL = f"{AMS_SOURCE}&priority=1"
(STANDBY_SOURCE,) = make_name_table(STANDBY_URL).sources


def declare(sim, *addresses):
    standby = make_declaration(STANDBY_SOURCE, STANDBY_IP)
    found = stored_declarations(WEB, make_declaration(FRA_SOURCE, *addresses), standby)
    sim.feed(EndpointsDiscovered(found))


def new_sim(*lbs, is_enabled=True, when_all_down="keep", **options):
    policy = Policy(publishes_before_healthy=is_enabled, when_all_down=when_all_down)
    table = make_name_table(FRA_SOURCE, STANDBY_URL, policy=policy)
    return ControllerSim(settings(*lbs, name_tables=(table,), **options))


def failing_sim(sim):
    declare(sim.start(), IP_A, IP_B)
    sim.vote_all("down")
    return sim


def test_new_ingress_is_published_by_default():
    table = make_name_table(FRA_SOURCE, STANDBY_URL, policy=Policy(publishes_objects_early=True))
    assert failing_sim(ControllerSim(settings(name_tables=(table,)))).dns(WEB) == (IP_A, IP_B)


def test_it_can_be_turned_off():
    assert failing_sim(new_sim(is_enabled=False)).dns(WEB) == ()


@pytest.mark.slow
@pytest.mark.parametrize("when_all_down", ["keep", "none", "all"])
def test_preferred_addresses_are_published_without_a_page(when_all_down):
    sim = failing_sim(new_sim(when_all_down=when_all_down))
    sim.wait(90)
    assert sim.dns(WEB) == (IP_A, IP_B)
    assert {alert.severity for alert in sim.status.attention} == {"warning"}
    assert "(publish-before-healthy)" in sim.status.loadbalancers[WEB].sentence


def test_name_follows_its_declaration_after_a_restart():
    old_sim = failing_sim(new_sim())
    sim = ControllerSim(old_sim.settings, records=old_sim.records, state=old_sim.state).start()
    declare(sim, IP_C)
    sim.vote_all("down")
    assert sim.dns(WEB) == (IP_C,)


def test_failed_address_is_never_published_if_another_one_passes():
    sim = new_sim().start()
    declare(sim, IP_A, IP_B)
    sim.vote_all({IP_A: "down"})
    sim.wait(2)
    sim.vote_all({IP_B: "up", STANDBY_IP: "down"})
    sim.wait(4)
    assert [c.after.values for plan in sim.applied_plans for c in plan.changes] == [(IP_B,)]


def test_inconclusive_checks_delay_it_by_ten_seconds():
    sim = new_sim(make_balancer(WWW, IP_C)).start()
    sim.vote_all("up")
    declare(sim, IP_A, IP_B)
    sim.vote_all({IP_A: "down"})
    sim.wait(9)
    assert sim.dns(WEB) == ()
    sim.wait(2)
    assert sim.dns(WEB) == (IP_A, IP_B)


@pytest.mark.slow
def test_it_ends_for_good_once_an_address_has_passed():
    sim = failing_sim(new_sim(when_all_down="none"))
    sim.vote_all({IP_B: "up"})
    sim.wait(20)
    assert sim.dns(WEB) == (IP_B,)
    sim.vote_all("down")
    sim.wait(5)
    sim = ControllerSim(sim.settings, records=sim.records, state=sim.state).start()
    sim.vote_all("down")
    sim.wait(20)
    assert sim.dns(WEB) == ()


def test_drained_addresses_stay_out():
    sim = new_sim(make_balancer(WWW, IP_A, IP_C)).start()
    sim.vote_all("up")
    sim.wait(4)
    assert sim.command("drain", IP_A).ok
    declare(sim, IP_A, IP_B)
    sim.vote_all({IP_B: "down", STANDBY_IP: "down", IP_A: "down"})
    assert sim.dns(WEB) == (IP_B,)


@pytest.mark.parametrize("adopt_existing", [False, True])
def test_name_with_records_is_not_new(adopt_existing):
    sim = new_sim(adopt_existing=adopt_existing)
    sim.publish(WEB, "2001:db8::7", rtype="AAAA")
    failing_sim(sim).wait(20)
    assert sim.applied_plans == []


@pytest.mark.slow
def test_addresses_that_never_passed_spend_no_shared_budget():
    other_ips = ("198.51.100.1", "198.51.100.2")
    sim = new_sim(make_balancer(WWW, *other_ips), guard=GuardSettings(0.25, total_from=1)).start()
    declare(sim, IP_A, IP_B)
    sim.vote_all(dict.fromkeys(other_ips, "up") | dict.fromkeys((IP_A, IP_B, STANDBY_IP), "down"))
    sim.wait(4)
    sim.vote_all({IP_B: "up"})
    sim.wait(20)
    sim.vote_all({other_ips[0]: "down"})
    assert (sim.dns(WEB), sim.dns(WWW)) == ((IP_B,), other_ips[1:])
