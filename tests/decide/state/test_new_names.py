"""A declared name that has never been in service raises a warning at most; any other one pages."""

import pytest
from msgspec import structs

from dnslb.control.client_impact import client_impact
from dnslb.decide.events_and_actions import EndpointsDiscovered
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.loadbalancer import Policy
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
IP_A, IP_B = "192.0.2.1", "192.0.2.2"


def make_sim(when_all_down="keep", **options):
    table = make_name_table(FRA_SOURCE, policy=Policy(when_all_down=when_all_down))
    return ControllerSim(settings(name_tables=(table,), **options))


def declare(sim, vote, names=(WEB,), address=IP_A, namespace="shop"):
    declaration = make_declaration(FRA_SOURCE, address, namespace=namespace)
    sim.feed(EndpointsDiscovered(Discovered(declarations=dict.fromkeys(names, (declaration,)))))
    check(sim, vote, 3)
    return sim


def check(sim, vote, duration_s):
    sim.vote_all(vote)
    sim.wait(duration_s)


def restart(old_sim, *, state=None, with_lease=True):
    now = Now(50.0, 50.0, old_sim.now.wall + 5)
    state = state or old_sim.state
    sim = ControllerSim(old_sim.settings, records=old_sim.records, state=state, now=now)
    return sim.start(with_lease)


def urgent_alerts(sim):
    return {(a.severity, a.kind) for a in sim.status.attention if a.severity != "info"}


def is_paging(sim):
    return ("critical", "all-down") in urgent_alerts(sim)


def test_failing_new_name_has_no_alert_at_first_and_then_a_warning():
    sim = declare(make_sim().start(), "down")
    assert sim.alert_kinds() == []
    sim.wait(30)
    (alert,) = sim.status.attention
    assert (alert.severity, alert.kind, alert.facts.namespace) == ("warning", "all-down", "shop")
    assert alert.sentence.startswith(f"{WEB} is not in service yet: ")


@pytest.mark.parametrize("with_lease", [True, False])
def test_name_that_was_published_without_passing_stays_new_after_a_restart(with_lease):
    sim = declare(make_sim("all").start(), "down")
    assert sim.dns(WEB) == (IP_A,)
    sim = restart(sim, with_lease=with_lease)
    check(sim, "down", 70)
    assert urgent_alerts(sim) == {("warning", "all-down")}


@pytest.mark.parametrize(("when_all_down", "level"), [("keep", "none"), ("all", "possible")])
def test_new_name_is_not_said_to_affect_clients(when_all_down, level):
    sim = declare(make_sim(when_all_down).start(), "down")
    assert client_impact(sim.status, {"names": 0, "of": []})["level"] == level


def test_unknown_health_of_a_new_name_does_not_page():
    sim = declare(make_sim().start(), "unknown")
    sim.wait(70)
    assert urgent_alerts(sim) == {("warning", "unknown"), ("warning", "agent-suspect")}


@pytest.mark.slow
@pytest.mark.parametrize("when_all_down", ["keep", "none"])
@pytest.mark.parametrize("with_lease", [True, False])
def test_name_that_has_worked_pages_also_after_a_restart(when_all_down, with_lease):
    sim = declare(make_sim(when_all_down).start(), "down")
    check(sim, "up", 15)
    assert not sim.state.new_names
    check(sim, "down", 5)
    assert is_paging(sim)
    sim = restart(sim, with_lease=with_lease)
    check(sim, "down", 5)
    assert is_paging(sim)


@pytest.mark.parametrize("when_all_down", ["keep", "none"])
def test_name_that_has_worked_pages_after_its_object_is_recreated(when_all_down):
    sim = declare(make_sim(when_all_down).start(), "up")
    check(sim, "down", 5)
    sim.feed(EndpointsDiscovered(stored_declarations(WEB)))
    assert is_paging(declare(sim, "down"))


@pytest.mark.slow
@pytest.mark.parametrize("is_written", [True, False])
@pytest.mark.parametrize("restarts", [True, False])
def test_name_published_without_passing_stays_new_when_recreated(is_written, restarts):
    sim = make_sim("all").start()
    if not is_written:
        sim.lose_responses(is_applied=False, count=100)
    declare(sim, "down")
    assert bool(sim.dns(WEB)) == is_written
    sim.feed(EndpointsDiscovered(stored_declarations(WEB)))
    if restarts:
        sim = restart(sim)
    declare(sim, "down")
    sim.wait(30)
    assert ("warning", "all-down") in urgent_alerts(sim)
    assert not is_paging(sim)
    check(sim, "up", 15)
    check(sim, "down", 5)
    assert is_paging(sim)


def test_mark_of_a_released_name_is_removed_with_the_next_discovery_result():
    sim = declare(make_sim("all").start(), "down")
    sim.feed(EndpointsDiscovered(stored_declarations(WEB)))
    assert list(sim.state.new_names) == [WEB]
    assert sim.command("release", WEB).ok
    declare(sim, "down", [f"blog.{DOMAIN}"])
    assert list(sim.state.new_names) == [f"blog.{DOMAIN}"]


def test_name_that_had_records_before_pages():
    sim = make_sim()
    sim.publish(WEB, IP_A)
    declare(sim.start(), "down")
    assert is_paging(sim)
    assert not sim.state.new_names


def test_name_without_a_stored_mark_pages():
    sim = declare(make_sim().start(), "down")
    sim = restart(sim, state=structs.replace(sim.state, new_names={}))
    check(sim, "down", 5)
    assert is_paging(sim)


@pytest.mark.parametrize("vote", ["up", "down"])
def test_new_name_with_a_foreign_cname_is_a_warning(vote):
    sim = make_sim()
    sim.cnames[WEB] = "other.example.net"
    declare(sim.start(), vote)
    sim.wait(40)
    assert ("warning", "cname") in urgent_alerts(sim)
    assert {severity for severity, _ in urgent_alerts(sim)} == {"warning"}


def test_mark_is_removed_with_the_declaration():
    sim = declare(make_sim().start(), "down")
    assert list(sim.state.new_names) == [WEB]
    sim.feed(EndpointsDiscovered(stored_declarations(WEB)))
    assert not sim.state.new_names


def test_dry_run_knows_new_names_too():
    sim = declare(make_sim(dry_run=True).start(with_lease=False), "down")
    sim.wait(30)
    assert urgent_alerts(sim) == {("warning", "all-down")}
    check(sim, "up", 5)
    check(sim, "down", 5)
    assert is_paging(sim)


def test_outage_has_a_namespace_only_while_all_its_names_share_it():
    sim = declare(make_sim().start(), "up")
    declare(sim, "up", [f"blog.{DOMAIN}"], IP_B, namespace="blog")
    check(sim, {IP_A: "down"}, 3)
    assert [a.facts.namespace for a in sim.status.attention if a.kind == "outage"] == ["shop"]
    check(sim, "down", 3)
    assert [a.facts.namespace for a in sim.status.attention if a.kind == "outage"] == [""]


@pytest.mark.slow
def test_many_new_names_do_not_hide_a_critical_alert():
    sim = make_sim().start()
    declare(sim, "down", [f"draft{number}.{DOMAIN}" for number in range(105)], IP_B)
    sim.wait(30)
    declare(sim, {IP_A: "up", IP_B: "down"})
    check(sim, "down", 3)
    critical_alerts = [a for a in sim.status.attention if a.severity == "critical"]
    assert {(a.kind, a.subject) for a in critical_alerts} == {("all-down", WEB), ("outage", IP_A)}
