"""Maintenance hides only a name's own downtime, and only until its end."""

from dataclasses import replace

import pytest

from dnslb.control.served_records import served_dns_message
from dnslb.daemon.notify.delivery import build_payload
from dnslb.incidents.incident_log import IncidentLog
from dnslb.model.balancers.loadbalancer import EndpointSpec, cname_endpoint
from dnslb.model.checks.monitor import Monitor
from dnslb.model.dns.records import Failure
from dnslb.model.state.decision_settings import GuardSettings
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint
from tests.incidents.notifying_controller import NotifyingController

pytestmark = pytest.mark.slow

SHOP, BLOG = "shop.example.org", "blog.example.org"
IPS = ("192.0.2.1", "192.0.2.2", "192.0.2.3")


def website(name: str, port: int, addresses=IPS, **policy):
    return make_balancer(name, *(f"tcp://{address}:{port}" for address in addresses), **policy)


def votes(port: int, vote: str, addresses=IPS) -> dict[str, str]:
    return {f"tcp://{address}:{port}": vote for address in addresses}


def start_maintenance(sim: ControllerSim, seconds: float, name: str = SHOP) -> None:
    assert sim.command("maintenance", name, expires_wall=sim.now.wall + seconds).ok


def urgent_kinds(sim: ControllerSim) -> set[str]:
    return {alert.kind for alert in sim.status.attention if alert.severity != "info"}


def firing(messages: list[str]) -> list[str]:
    return [message for message in messages if message.startswith("firing")]


@pytest.fixture
def rig() -> NotifyingController:
    return NotifyingController(website(SHOP, 81), website(BLOG, 82))


# ------------------------------------------------------------------------------------------- paging


def test_name_that_is_still_down_at_the_end_pages_within_a_minute(rig) -> None:
    start_maintenance(rig.sim, 300)
    end_wall = rig.sim.now.wall + 300
    rig.sim.vote_all(votes(81, "down"))
    assert rig.collect_incidents(299) == []
    assert urgent_kinds(rig.sim) == set()
    assert len(firing(rig.collect_incidents(60))) == 1
    (incident,) = rig.log.incidents
    assert (incident.severity, incident.since_wall) == ("critical", end_wall)


def test_other_name_on_the_same_servers_pages(rig) -> None:
    start_maintenance(rig.sim, 600)
    rig.sim.vote_all("down")
    assert len(firing(rig.collect_incidents(40))) == 1
    (incident,) = rig.log.incidents
    assert {alert.subject for alert in incident.problems} == {BLOG}


@pytest.mark.parametrize("duration_s", [15, 100, 400])
def test_open_page_of_the_same_servers_does_not_swallow_the_page_at_the_end(rig, duration_s):
    start_maintenance(rig.sim, 600)
    rig.sim.vote_all("down")
    rig.collect_incidents(duration_s)
    assert rig.sim.command("end-maintenance", SHOP).ok
    assert len(firing(rig.collect_incidents(60))) == 1


def test_open_page_closes_at_the_start_and_a_new_one_opens_at_the_end(rig) -> None:
    rig.sim.vote_all(votes(81, "down"))
    assert len(firing(rig.collect_incidents(40))) == 1
    (first,) = rig.log.incidents
    start_maintenance(rig.sim, 20)
    rig.sample(should_deliver=False)
    (resolution,) = rig.log.due_messages(rig.sim.now)
    payload = build_payload(resolution, "one", rig.sim.now.wall)
    assert (payload["state"], payload["in_maintenance"]) == ("resolved", True)
    assert "; not recovered, but in maintenance; " in payload["text"]
    assert len(firing(rig.collect_incidents(80))) == 1
    (second,) = rig.log.incidents
    assert second.id != first.id


def test_page_stays_open_for_its_other_names(rig) -> None:
    rig.sim.vote_all("down")
    rig.collect_incidents(40)
    start_maintenance(rig.sim, 300)
    assert rig.collect_incidents(299) == []
    (incident,) = rig.log.incidents
    assert {alert.subject for alert in incident.problems} == {BLOG}
    assert len(firing(rig.collect_incidents(60))) == 1


@pytest.mark.parametrize("has_new_leader", [False, True])
def test_name_that_joined_silently_pages_once_the_named_one_is_in_maintenance(
    rig, has_new_leader: bool
) -> None:
    rig.sim.vote_all(votes(81, "down"))
    assert any(rig.collect_incidents(1) for _ in range(60))
    rig.sim.vote_all(votes(82, "down"))
    assert rig.collect_incidents(60) == []
    if has_new_leader:
        rig.log = IncidentLog(rig.log.incidents, rig.sim.now)
    start_maintenance(rig.sim, 300)
    assert sorted(m.split()[0] for m in rig.collect_incidents(5)) == ["firing", "resolved"]
    (incident,) = rig.log.incidents
    assert incident.title == f"outage ({BLOG})"
    assert rig.collect_incidents(200) == []


def test_next_leader_closes_the_stored_page_of_a_name_in_maintenance(rig) -> None:
    rig.sim.vote_all(votes(81, "down"))
    rig.collect_incidents(40)
    start_maintenance(rig.sim, 300)
    rig.log = IncidentLog(rig.log.incidents, rig.sim.now)
    assert [message.split()[0] for message in rig.collect_incidents(2)] == ["resolved"]


def test_failures_in_a_window_do_not_raise_unstable_afterwards(rig) -> None:
    start_maintenance(rig.sim, 300)
    for _ in range(7):
        for vote in ("down", "up"):
            rig.sim.vote_all(votes(81, vote))
            assert rig.collect_incidents(15) == []
    assert rig.collect_incidents(200) == []
    view = rig.sim.status.loadbalancers[SHOP]
    assert (view.maintenance, view.repeated_outages, view.repeated_failures) == (None, None, ())


def test_blocked_failover_still_pages(rig) -> None:
    start_maintenance(rig.sim, 600)
    rig.sim.refuse_writes(Failure("refused", "permission denied"))
    rig.sim.vote_all(votes(81, "down", IPS[:1]))
    assert firing(rig.collect_incidents(60))
    assert {"failover-blocked", "zone-error"} <= urgent_kinds(rig.sim)


def restart(rig: NotifyingController) -> None:
    """Replace the process with one that has no votes yet."""
    old = rig.sim
    rig.sim = ControllerSim(old.settings, records=old.records, state=old.state, now=old.now).start()
    rig.log = IncidentLog(rig.log.incidents, rig.sim.now)
    rig.sim.vote_all("unknown")


def restart_during_downtime(ceiling: str, addresses=IPS, *, failed=IPS) -> NotifyingController:
    alerts = "warning" if ceiling == "warning" else "critical"
    rig = NotifyingController(replace(website(SHOP, 81, addresses), alerts=alerts))
    if ceiling == "info":
        start_maintenance(rig.sim, 900)
    for address in failed:
        rig.sim.vote_all({address: "down"})
        rig.collect_incidents(3)
    rig.collect_incidents(100)
    restart(rig)
    return rig


@pytest.mark.parametrize("ceiling", ["info", "warning"])
@pytest.mark.parametrize("addresses", [IPS, (*IPS, "[2001:db8::1]")])
def test_capped_name_that_is_down_does_not_page_before_its_first_check(ceiling, addresses):
    rig = restart_during_downtime(ceiling, addresses)
    assert rig.collect_incidents(55) == []
    assert "failover-blocked" not in rig.sim.alert_kinds()
    rig.sim.vote_all("up")
    rig.sim.vote_all(votes(81, "down"))
    rig.collect_incidents(100)
    assert "critical" not in {incident.severity for incident in rig.log.incidents}


@pytest.mark.parametrize("ceiling", ["info", "warning"])
def test_capped_name_that_is_never_checked_again_pages(ceiling):
    rig = restart_during_downtime(ceiling)
    assert f"firing failover blocked ({SHOP})" in rig.collect_incidents(75)


def test_blocked_failover_keeps_its_deadline_through_a_restart(rig) -> None:
    start_maintenance(rig.sim, 600)
    rig.sim.holds_writes = True
    rig.sim.vote_all(votes(81, "down", IPS[:1]))
    rig.collect_incidents(20)
    restart(rig)
    rig.sim.holds_writes = True
    assert f"firing failover blocked ({SHOP})" in rig.collect_incidents(45)


def test_cname_that_depends_on_the_name_still_pages() -> None:
    target = f"{SHOP}."
    endpoint = cname_endpoint(BLOG, EndpointSpec(Monitor("tcp", target, 80), target), target)
    rig = NotifyingController(website(SHOP, 81), make_balancer(BLOG, endpoint, record="CNAME"))
    start_maintenance(rig.sim, 600)
    rig.sim.vote_all("down")
    assert len(firing(rig.collect_incidents(60))) == 1
    assert {alert.subject for alert in rig.log.incidents[0].problems} == {BLOG}


def test_lost_ipv4_pages_only_after_the_end() -> None:
    rig = NotifyingController(make_balancer(SHOP, IPS[0], "2001:db8::1"))
    start_maintenance(rig.sim, 200)
    rig.sim.vote_all({IPS[0]: "down"})
    assert rig.collect_incidents(199) == []
    assert len(firing(rig.collect_incidents(60))) == 1


def test_impact_mentions_planned_downtime_separately(rig) -> None:
    start_maintenance(rig.sim, 600)
    rig.sim.vote_all(votes(81, "down"))
    rig.sim.wait(5)
    message = served_dns_message(rig.sim.status)
    assert message["dead_in_dns"]["names"] == 0
    assert message["impact"] == {
        "level": "none",
        "sentence": f"none known, apart from planned downtime: {SHOP} is down for maintenance",
    }
    rig.sim.vote_all("down")
    rig.sim.wait(5)
    assert served_dns_message(rig.sim.status)["impact"] == {
        "level": "affected",
        "sentence": f"clients are affected: {BLOG} has no healthy server in DNS; "
        f"planned downtime: {SHOP} is down for maintenance",
    }


# ---------------------------------------------------------------------------------------------- DNS


def test_fallback_is_published_and_the_first_repaired_server_gets_the_clients() -> None:
    sorry = "198.51.100.9"
    sim = NotifyingController(website(SHOP, 81, when_all_down="fallback", fallback=(sorry,))).sim
    start_maintenance(sim, 600)
    sim.vote_all("down")
    sim.wait(5)
    assert sim.dns(SHOP) == (sorry,)
    sim.vote_all({IPS[1]: "up"})
    sim.wait(5)
    assert sim.dns(SHOP) == (IPS[1],)


def test_drained_site_is_no_last_resort_until_the_end() -> None:
    drained = replace(make_endpoint(f"tcp://{IPS[1]}:80"), site="fra")
    rig = NotifyingController(make_balancer(SHOP, IPS[0], drained))
    assert rig.sim.command("drain", "site:fra").ok
    start_maintenance(rig.sim, 200)
    rig.sim.vote_all({IPS[0]: "down"})
    assert rig.collect_incidents(199) == []
    assert rig.sim.dns(SHOP) == (IPS[0],)
    rig.sim.wait(5)
    assert IPS[1] in rig.sim.dns(SHOP)


def test_total_outage_republishes_the_same_addresses_as_without_maintenance() -> None:
    records = []
    for has_maintenance in (False, True):
        sim = NotifyingController(website(SHOP, 81)).sim
        if has_maintenance:
            start_maintenance(sim, 600)
        for address in IPS:
            sim.vote_all({address: "down"})
            sim.wait(3)
        records.append(sim.dns(SHOP))
    assert records == [IPS, IPS]


def test_withdrawals_do_not_use_up_the_limit_of_other_names() -> None:
    many = tuple(f"198.51.100.{n}" for n in range(1, 9))
    sim = NotifyingController(website(SHOP, 81, many), website(BLOG, 82)).sim
    start_maintenance(sim, 600)
    sim.vote_all(dict.fromkeys(many[1:], "down"))
    sim.wait(5)
    sim.vote_all({IPS[0]: "down"})
    sim.wait(5)
    assert (sim.dns(SHOP), sim.dns(BLOG), sim.held_ids()) == (many[:1], IPS[1:], [])


def start_with_held_withdrawal(**options) -> NotifyingController:
    rig = NotifyingController(website(SHOP, 81, max_withdraw=0.3), **options)
    rig.sim.vote_all(votes(81, "down", IPS[:2]))
    assert firing(rig.collect_incidents(40))
    assert rig.sim.held_ids()
    return rig


def test_held_withdrawal_proceeds_at_the_start() -> None:
    rig = start_with_held_withdrawal()
    start_maintenance(rig.sim, 600)
    assert (rig.sim.dns(SHOP), rig.sim.held_ids()) == (IPS[2:], [])
    assert firing(rig.collect_incidents(70)) == []
    assert rig.log.incidents == ()


def test_rejected_withdrawal_stays_rejected() -> None:
    sim = start_with_held_withdrawal().sim
    before = sim.dns(SHOP)
    assert sim.command("drop", *sim.held_ids()).ok
    start_maintenance(sim, 600)
    sim.wait(10)
    assert sim.dns(SHOP) == before


def test_limit_of_zero_still_holds_and_pages() -> None:
    guard = GuardSettings(max_withdraw_total=0.0, total_from=0)
    rig = NotifyingController(website(SHOP, 81), guard=guard)
    start_maintenance(rig.sim, 600)
    rig.sim.vote_all({IPS[0]: "down"})
    messages = rig.collect_incidents(120)
    assert (rig.sim.dns(SHOP), len(rig.sim.held_ids())) == (IPS, 1)
    assert firing(messages) == messages != []
