"""``delete-after`` deletes the records of undeclared names, late rather than early."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import (
    DeadlineReached,
    EndpointsDiscovered,
    LeaseChanged,
    SettingsChanged,
)
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.current_time import Now
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.doubles.name_tables import (
    AMS_SOURCE,
    DOMAIN,
    FRA_SOURCE,
    make_declaration,
    make_name_table,
    stored_declarations,
)

pytestmark = pytest.mark.slow

NAMES = WEB, API, SHOP, BLOG = [f"{label}.{DOMAIN}" for label in ("web", "api", "shop", "blog")]
IP_A, IP_B, IPV6 = "192.0.2.1", "192.0.2.2", "2001:db8::1"
NAME_TABLE = make_name_table(FRA_SOURCE, AMS_SOURCE, delete_after_s=600.0)


def report_discovery(sim, discovered=None, readable_sources=(FRA_SOURCE, AMS_SOURCE)):
    sim.feed(EndpointsDiscovered(discovered or Discovered(), readable_sources))
    sim.vote_all("up")
    sim.wait(3)


def undeclare(sim, *names):
    report_discovery(sim, Discovered(declarations=dict.fromkeys(names, ())))


def start_sim(table=NAME_TABLE, adopted_names=(), **options):
    sim = ControllerSim(settings(name_tables=(table,), **options))
    for name in adopted_names:
        sim.publish(name, IP_A)
    sim.start()
    for name in NAMES:
        report_discovery(sim, stored_declarations(name, make_declaration(FRA_SOURCE, IP_A, IPV6)))
    assert published_names(sim) == NAMES
    return sim


def restart_sim(
    old_sim, downtime_s=0.0, new_settings=None, readable_sources=(FRA_SOURCE, AMS_SOURCE)
):
    now = Now(50.0, 50.0, old_sim.now.wall + downtime_s)
    sim = ControllerSim(
        new_settings or old_sim.settings, records=old_sim.records, state=old_sim.state, now=now
    )
    report_discovery(sim.start(), readable_sources=readable_sources)
    return sim


def published_names(sim):
    return [name for name in NAMES if sim.dns(name) or sim.dns(name, "AAAA")]


def released_name_alert(sim, name=WEB):
    (alert,) = [alert for alert in sim.status.attention if alert[1:3] == ("released", name)]
    return alert.severity, alert.sentence


def test_records_are_deleted_after_the_time_and_nothing_is_left():
    sim = start_sim()
    undeclare(sim, WEB)
    assert released_name_alert(sim) == (
        "info",
        (
            f"{WEB} is no longer declared; its records stay in DNS without failover until dnslb "
            "deletes them at 2023-11-14T22:23:32Z (delete-after)"
        ),
    )
    sim.wait(596)
    assert published_names(sim) == NAMES
    sim.wait(5)
    assert (published_names(sim), sim.alert_kinds()) == (NAMES[1:], [])
    assert WEB not in {**sim.state.declarations, **sim.state.tombstones}
    assert not [key for key in sim.state.owned if key.name == WEB]


def test_name_stays_without_delete_after_and_if_that_is_set_later():
    sim = start_sim(make_name_table(FRA_SOURCE, AMS_SOURCE))
    undeclare(sim, WEB)
    assert "does not set delete-after" in released_name_alert(sim)[1]
    sim.feed(SettingsChanged(settings(name_tables=(NAME_TABLE,))))
    sim.wait(700)
    assert (published_names(sim), released_name_alert(sim)[0]) == (NAMES, "warning")


def test_name_with_an_adopted_rrset_is_kept_even_after_dnslb_restored_it():
    sim = start_sim(adopted_names=[WEB])
    sim.publish(WEB)
    sim.command("sync")
    assert sim.dns(WEB) == (IP_A,)
    undeclare(sim, WEB)
    sim.wait(700)
    assert (sim.dns(WEB), sim.dns(WEB, "AAAA")) == ((IP_A,), (IPV6,))
    assert released_name_alert(sim)[0] == "warning"
    assert "known to have created" in released_name_alert(sim)[1]


def test_origin_outlasts_a_failover_and_a_restart():
    sim = start_sim()
    report_discovery(sim, stored_declarations(WEB, make_declaration(FRA_SOURCE, IP_B)))
    sim = restart_sim(sim)
    undeclare(sim, WEB)
    sim.wait(601)
    assert published_names(sim) == NAMES[1:]


def wait_for_write_with_slow_commits(sim):
    """Stop directly after the next write. Slow commits make the controller batch later ones."""
    plan_count = len(sim.applied_plans)
    for _ in range(100):
        sim.holds_commits = True
        sim.wait(0.7)
        sim.finish_commits()
        if len(sim.applied_plans) > plan_count:
            return
    raise AssertionError("nothing was written")


def test_origin_outlasts_a_leader_change_directly_after_the_creation():
    sim = start_sim()
    name = f"new.{DOMAIN}"
    sim.feed(EndpointsDiscovered(stored_declarations(name, make_declaration(FRA_SOURCE, IP_A))))
    sim.holds_commits = True
    sim.vote_all("up")
    wait_for_write_with_slow_commits(sim)
    assert sim.dns(name) == (IP_A,)
    sim = restart_sim(sim)
    undeclare(sim, name)
    assert "until dnslb deletes them" in released_name_alert(sim, name)[1]


def test_deletion_is_completed_after_a_leader_change_directly_after_the_write():
    sim = start_sim(make_name_table(FRA_SOURCE, AMS_SOURCE, delete_after_s=20.0))
    undeclare(sim, WEB)
    wait_for_write_with_slow_commits(sim)
    assert published_names(sim) == NAMES[1:]
    sim = restart_sim(sim)
    sim.wait(120)
    assert sim.alert_kinds() == []
    assert WEB not in {**sim.state.declarations, **sim.state.tombstones}
    assert not [key for key in sim.state.owned if key.name == WEB]


def test_addresses_of_a_deleted_name_expire():
    table = make_name_table(FRA_SOURCE, AMS_SOURCE, delete_after_s=20.0)
    sim = start_sim(table, adopted_names=[WEB])
    undeclare(sim, WEB, API)
    sim.wait(30)
    assert list(sim.state.released_addresses) == [API]
    sim = restart_sim(sim, downtime_s=3600)
    report_discovery(sim, stored_declarations(BLOG, make_declaration(FRA_SOURCE, IP_B, IPV6)))
    assert sim.state.released_addresses == {}


def test_externally_edited_rrset_is_not_deleted():
    sim = start_sim()
    undeclare(sim, WEB)
    sim.publish(WEB, IP_B)
    sim.wait(700)
    assert (sim.dns(WEB), sim.dns(WEB, "AAAA"), sim.alert_kinds()) == ((IP_B,), (IPV6,), [])
    assert any("no longer owns its records" in message for _, message in sim.log)


@pytest.mark.parametrize("scope", [(), ("example.org",)])
def test_deletion_waits_for_a_pause(scope):
    sim = start_sim()
    undeclare(sim, WEB)
    sim.command("pause", *scope)
    sim.wait(700)
    assert published_names(sim) == NAMES
    sim.command("resume", *scope)
    sim.wait(2)
    assert published_names(sim) == NAMES[1:]


def test_declaring_the_name_again_restarts_the_time():
    sim = start_sim()
    undeclare(sim, WEB)
    sim.wait(500)
    report_discovery(sim, stored_declarations(WEB, make_declaration(FRA_SOURCE, IP_A)))
    undeclare(sim, WEB)
    sim.wait(500)
    assert published_names(sim) == NAMES


def test_time_survives_a_restart():
    sim = start_sim()
    undeclare(sim, WEB)
    sim = restart_sim(sim, downtime_s=400)
    sim.wait(190)
    assert published_names(sim) == NAMES
    sim.wait(10)
    assert published_names(sim) == NAMES[1:]


def test_wall_clock_does_not_shorten_the_time():
    sim = start_sim()
    undeclare(sim, WEB)
    sim.now = Now(sim.now.mono, sim.now.boot, sim.now.wall + 86400)
    sim.feed(DeadlineReached())
    sim.wait(590)
    assert published_names(sim) == NAMES
    sim = restart_sim(sim)
    sim.wait(50)
    assert published_names(sim) == NAMES
    sim.wait(10)
    assert published_names(sim) == NAMES[1:]


def test_deletion_waits_for_every_source_which_may_declare_the_name_again():
    sim = start_sim()
    undeclare(sim, WEB)
    sim = restart_sim(sim, downtime_s=700, readable_sources=(FRA_SOURCE,))
    sim.wait(100)
    assert "until all sources of its table have been read" in released_name_alert(sim)[1]
    plan_count = len(sim.applied_plans)
    report_discovery(sim, stored_declarations(WEB, make_declaration(AMS_SOURCE, IP_A, IPV6)))
    assert (published_names(sim), sim.applied_plans[plan_count:]) == (NAMES, [])


def test_readings_of_an_earlier_lease_do_not_count():
    sim = start_sim()
    undeclare(sim, WEB)
    sim.feed(LeaseChanged(None))
    sim.wait(700)
    sim.feed(LeaseChanged(sim.make_lease(term=1)))
    sim.wait(30)
    assert published_names(sim) == NAMES
    report_discovery(sim)
    assert published_names(sim) == NAMES[1:]


FAULTY_TABLE = replace(NAME_TABLE, templates=(LoadBalancer(f"*.{DOMAIN}", (), fault="a typo"),))


@pytest.mark.parametrize(
    "changed_settings",
    [
        settings(make_balancer("www.example.org", IP_A), digest="ab"),
        settings(name_tables=(FAULTY_TABLE,), digest="ab"),
        settings(name_tables=(make_name_table(FRA_SOURCE, delete_after_s=600.0),), digest="cd"),
        settings(
            name_tables=(make_name_table(FRA_SOURCE, AMS_SOURCE, delete_after_s=60.0),), digest="cd"
        ),
        settings(name_tables=(replace(NAME_TABLE, domain="example.org"),), digest="ab"),
        settings(name_tables=(NAME_TABLE,), digest="ab", dry_run=True),
    ],
    ids=["removed", "faulty", "not active", "shorter", "another table", "dry run"],
)
def test_nothing_is_deleted_under_another_table(changed_settings):
    sim = start_sim(digest="ab")
    undeclare(sim, WEB)
    sim = restart_sim(sim, new_settings=changed_settings)
    sim.wait(700)
    assert published_names(sim) == NAMES


def test_name_that_was_configured_meanwhile_is_kept():
    sim = start_sim()
    undeclare(sim, WEB)
    sim.feed(
        SettingsChanged(
            settings(make_balancer(WEB, IP_A), make_balancer(API, IP_A), name_tables=(NAME_TABLE,))
        )
    )
    undeclare(sim, API)
    sim.feed(SettingsChanged(sim.settings))
    sim.wait(700)
    assert published_names(sim) == NAMES


def test_name_of_a_removed_source_is_kept():
    sim = start_sim()
    sim.feed(
        SettingsChanged(settings(name_tables=(make_name_table(AMS_SOURCE, delete_after_s=600.0),)))
    )
    undeclare(sim, WEB)
    sim.wait(700)
    assert (published_names(sim), sim.held_ids()) == (NAMES, [])


def test_half_of_the_names_need_no_approval_nor_do_later_ones():
    sim = start_sim()
    undeclare(sim, WEB, API)
    sim.wait(601)
    undeclare(sim, SHOP)
    sim.wait(601)
    assert published_names(sim) == [BLOG]


def test_deletion_of_more_than_half_stays_held_until_it_is_approved():
    sim = start_sim()
    for name in (WEB, API, SHOP):
        undeclare(sim, name)
        sim.wait(100)
    assert released_name_alert(sim)[0] == "warning"
    sim.wait(5000)
    sim = restart_sim(sim)
    sim.wait(70)
    held_ids_by_name = {
        change.key.name: change.id for change in sim.status.changes if change.state == "held"
    }
    assert (published_names(sim), held_ids_by_name.keys()) == (NAMES, {WEB, API, SHOP})
    assert sim.alert_kinds().count("held-deletion") == 3
    assert sim.command("approve", held_ids_by_name[WEB]).ok
    assert sim.command("drop", held_ids_by_name[API]).ok
    sim = restart_sim(sim)
    sim.wait(700)
    assert published_names(sim) == NAMES[1:]
    assert (sim.alert_kinds().count("held-deletion"), sim.alert_kinds().count("dropped")) == (1, 1)
    assert sim.command("release", API).ok
    assert sim.command("release", SHOP, delete=True).ok
    sim.wait(5)
    assert (published_names(sim), sim.alert_kinds()) == ([API, BLOG], [])
    assert not sim.state.operator.rejections


def test_held_deletion_ends_when_the_names_return():
    sim = start_sim()
    undeclare(sim, *NAMES)
    sim.wait(700)
    assert len(sim.held_ids()) == 4
    for name in NAMES:
        report_discovery(sim, stored_declarations(name, make_declaration(FRA_SOURCE, IP_A, IPV6)))
    assert (published_names(sim), sim.held_ids(), sim.alert_kinds()) == (NAMES, [], [])


@pytest.mark.parametrize("absent_s", [0, 700])
@pytest.mark.parametrize("scope", [None, WEB])
def test_drain_holds_when_the_name_is_declared_again(absent_s, scope):
    sim = start_sim()
    declarations = stored_declarations(WEB, make_declaration(FRA_SOURCE, IP_A, IP_B))
    report_discovery(sim, declarations)
    assert sim.command("drain", IP_B, lb=scope).ok
    undeclare(sim, WEB)
    sim.wait(absent_s)
    sim = restart_sim(sim)
    report_discovery(
        sim, stored_declarations(WEB, make_declaration(FRA_SOURCE, IP_A, IP_B, path="/ready"))
    )
    assert sim.dns(WEB) == (IP_A,)


def test_drain_covers_a_name_that_is_declared_later():
    sim, new_name = start_sim(), f"new.{DOMAIN}"
    report_discovery(sim, stored_declarations(WEB, make_declaration(FRA_SOURCE, IP_A, IP_B)))
    assert sim.command("drain", IP_B).ok
    report_discovery(sim, stored_declarations(new_name, make_declaration(FRA_SOURCE, IP_A, IP_B)))
    assert sim.dns(new_name) == (IP_A,)


def test_leader_with_another_delete_after_is_not_blamed_for_a_total_outage():
    other_table = make_name_table(FRA_SOURCE, AMS_SOURCE, delete_after_s=60.0)
    old_settings = settings(name_tables=(other_table,), digest="old")
    sim = restart_sim(start_sim(digest="new"), new_settings=old_settings)
    sim.wait(70)
    sim.vote_all("down")
    sim.wait(45)
    assert "all-down" in sim.alert_kinds()
    assert "failover-blocked" not in sim.alert_kinds()
