"""The guard protects against broken monitoring, not against declared moves (`guard.md` 4.4)."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import EndpointsDiscovered, SettingsChanged
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.loadbalancer import Policy
from dnslb.model.state.decision_settings import GuardSettings
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings
from tests.doubles.name_tables import (
    AMS_SOURCE,
    DOMAIN,
    FRA_SOURCE,
    make_declaration,
    make_name_table,
    stored_declarations,
)

STANDBY_URL = f"{AMS_SOURCE}&priority=1"
(STANDBY_SOURCE,) = make_name_table(STANDBY_URL).sources
BIG_NAMES = [f"big{i}.{DOMAIN}" for i in range(10)]
SHOP = f"shop.{DOMAIN}"
BIG_IP, NEW_IP, SHOP_IP, STANDBY_IP = (f"192.0.2.{i}" for i in (1, 2, 3, 9))
NODES = tuple(f"198.51.100.{i}" for i in (1, 2, 3, 4))


def declare(sim, names, *addresses, standby=(STANDBY_IP,)):
    declarations = [make_declaration(FRA_SOURCE, *addresses)] if addresses else []
    declarations += [make_declaration(STANDBY_SOURCE, *standby)] if standby else []
    found = Discovered()
    for name in names:
        found |= stored_declarations(name, *declarations)
    sim.feed(EndpointsDiscovered(found))
    sim.vote_all({})


def restart(sim):
    new_sim = ControllerSim(sim.settings, records=sim.records, state=sim.state).start()
    new_sim.vote_all("up")
    new_sim.wait(4)
    return new_sim


def start_sim(addresses_by_names, policy=None, **options):
    tables = (make_name_table(FRA_SOURCE, STANDBY_URL, policy=policy),)
    sim = ControllerSim(settings(name_tables=tables, **options)).start()
    for names, addresses in addresses_by_names:
        declare(sim, names, *addresses)
    sim.vote_all("up")
    sim.wait(4)
    return sim


def two_teams(big_addresses=(BIG_IP,), **options):
    return start_sim([(BIG_NAMES, big_addresses), ([SHOP], [SHOP_IP])], **options)


def assert_shop_fails_over(sim):
    sim.vote_all({SHOP_IP: "down"})
    assert (sim.dns(SHOP), sim.held_ids()) == ((STANDBY_IP,), [])


@pytest.mark.slow
@pytest.mark.parametrize("should_restart", [False, True])
@pytest.mark.parametrize("standby", [(STANDBY_IP,), ()], ids=["one cluster", "all clusters"])
def test_failures_stop_counting_when_the_team_leaves(standby, should_restart):
    sim = two_teams()
    sim.vote_all({BIG_IP: "down"})
    declare(sim, BIG_NAMES, standby=standby)
    assert_shop_fails_over(restart(sim) if should_restart else sim)


@pytest.mark.slow
@pytest.mark.parametrize("should_restart", [False, True])
def test_replaced_addresses_spend_no_shared_budget(should_restart):
    sim = two_teams()
    declare(sim, BIG_NAMES, NEW_IP)
    sim.vote_all("up")
    sim.wait(4)
    assert {sim.dns(name) for name in BIG_NAMES} == {(NEW_IP,)}
    assert_shop_fails_over(restart(sim) if should_restart else sim)


@pytest.mark.slow
def test_standbys_that_leave_for_a_new_primary_spend_no_shared_budget():
    sim = two_teams(big_addresses=())
    declare(sim, BIG_NAMES, BIG_IP)
    sim.vote_all("up")
    sim.wait(4)
    assert {sim.dns(name) for name in BIG_NAMES} == {(BIG_IP,)}
    assert_shop_fails_over(sim)


@pytest.mark.slow
def test_failures_of_declared_addresses_still_count():
    sim = start_sim([])
    declare(sim, BIG_NAMES, *NODES, standby=())
    sim.vote_all("up")
    sim.wait(4)
    sim.vote_all(dict.fromkeys(NODES[1:], "down"))
    assert sum(len(sim.dns(name)) for name in BIG_NAMES) == 20


@pytest.mark.slow
def test_servers_that_fail_in_turn_within_one_window_are_not_held():
    sim = start_sim([])
    declare(sim, BIG_NAMES, *NODES[:2], standby=())
    for address in (*NODES[:2], NODES[0]):
        sim.vote_all("up")
        sim.wait(10)
        sim.vote_all({address: "down"})
    assert ({sim.dns(name) for name in BIG_NAMES}, sim.held_ids()) == ({(NODES[1],)}, [])


def test_dropped_addresses_are_held_only_while_they_pass():
    sim = start_sim([([SHOP], NODES)])
    declare(sim, [SHOP])
    assert (sim.dns(SHOP), len(sim.held_ids())) == ((STANDBY_IP, *NODES[2:]), 1)
    sim.vote_all({NODES[2]: "down"})
    assert (sim.dns(SHOP), len(sim.held_ids())) == ((STANDBY_IP, NODES[3]), 1)
    sim.vote_all({NODES[3]: "down"})
    assert (sim.dns(SHOP), sim.held_ids()) == ((STANDBY_IP,), [])


@pytest.mark.parametrize(("addresses", "held_count"), [(NODES, 0), ((), 1)])
def test_returning_name_keeps_its_hold_unless_it_declares_the_addresses(addresses, held_count):
    """The hold follows the declaration, without waiting for the first check results."""
    sim = start_sim([([SHOP], NODES)])
    declare(sim, [SHOP])
    declare(sim, [SHOP], standby=())
    sim.wait(60)
    declarations = [make_declaration(STANDBY_SOURCE, STANDBY_IP)]
    declarations += [make_declaration(FRA_SOURCE, *addresses)] if addresses else []
    sim.feed(EndpointsDiscovered(stored_declarations(SHOP, *declarations)))
    sim.wait(1)
    assert len(sim.held_ids()) == held_count


def test_limit_of_the_name_spans_successive_edits():
    sim = start_sim([([SHOP], NODES)], policy=Policy(max_withdraw=0.25))
    declare(sim, [SHOP], *NODES[1:])
    declare(sim, [SHOP], *NODES[2:])
    assert (sim.dns(SHOP), len(sim.held_ids())) == (NODES[1:], 1)


@pytest.mark.parametrize(
    "options", [{"policy": Policy(max_withdraw=0.0)}, {"guard": GuardSettings(0.0, total_from=1)}]
)
def test_limit_of_zero_holds_a_failed_address_that_is_no_longer_declared(options):
    sim = start_sim([([SHOP], [SHOP_IP])], **options)
    declare(sim, [SHOP])
    sim.vote_all({SHOP_IP: "down"})
    assert (sim.dns(SHOP), len(sim.held_ids())) == ((SHOP_IP, STANDBY_IP), 1)


def fail_and_remove_configured_addresses(failed_site):
    def endpoint(address, site, priority):
        return replace(make_endpoint(f"tcp://{address}:80", priority=priority), site=site)

    standby = endpoint(STANDBY_IP, "ams", 1)
    shop = make_balancer(SHOP, endpoint(SHOP_IP, "fra", 0), standby)
    big_lbs = [make_balancer(name, endpoint(BIG_IP, failed_site, 0), standby) for name in BIG_NAMES]
    sim = ControllerSim(settings(shop, *big_lbs)).start()
    sim.vote_all("up")
    sim.wait(4)
    sim.vote_all({BIG_IP: "down"})
    sim.settings = settings(shop, *(make_balancer(name, standby) for name in BIG_NAMES))
    sim.feed(SettingsChanged(sim.settings))
    return sim


@pytest.mark.slow
@pytest.mark.parametrize("should_restart", [False, True])
def test_failed_address_that_a_reload_removes_is_no_second_site(should_restart):
    sim = fail_and_remove_configured_addresses("fra")
    assert_shop_fails_over(restart(sim) if should_restart else sim)


@pytest.mark.slow
def test_failed_address_keeps_its_site_after_a_reload_removes_it():
    sim = fail_and_remove_configured_addresses("ber")
    assert sim.command("force-up", STANDBY_IP).ok
    sim.vote_all({STANDBY_IP: "down"})  # A passing standby would lift the limit.
    sim.vote_all({SHOP_IP: "down"})
    assert (sim.dns(SHOP), len(sim.held_ids())) == ((SHOP_IP, STANDBY_IP), 1)
