"""The controller's real alerts give one incident per cause, and one message per failover."""

from dataclasses import replace

import pytest

from dnslb.api.alert_key import AlertKey
from dnslb.control.served_records import served_dns_message
from dnslb.daemon.alert_log.resolution import still_true_reason
from dnslb.daemon.notify.failovers import MESSAGE_INTERVAL_S_MIN
from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged, StateLoaded
from dnslb.incidents.incident_log import IncidentLog
from dnslb.incidents.problems import problem_inputs, problems_by_key
from dnslb.incidents.recovery import RESOLVE_S, STARTUP_GRACE_S
from dnslb.incidents.resolution import unresolved_reason
from dnslb.incidents.root_causes import link_to_root_causes
from dnslb.model.dns.records import Failure
from dnslb.model.state.decision_settings import GuardSettings
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings
from tests.incidents.notifying_controller import NotifyingController

pytestmark = pytest.mark.slow

WWW, API = "www.example.org", "api.example.org"
A, B, IP_C, IP_D = (f"192.0.2.{n}" for n in range(1, 5))


def site_endpoint(site, address):
    return replace(make_endpoint(f"tcp://{address}:80"), site=site)


def test_failures_of_other_servers_do_not_join_an_outage_by_timing():
    notifier = NotifyingController(
        make_balancer(WWW, A), make_balancer(API, B), make_balancer("shop.example.org", IP_C, IP_D)
    )
    for address in (A, IP_C):  # These chain the third failure to the first.
        notifier.sim.vote_all({address: "down"})
        messages = notifier.collect_incidents(7)
    assert messages == [f"firing outage ({WWW})"]
    notifier.sim.vote_all({B: "down"})
    assert notifier.collect_incidents(10) == [f"firing outage ({API})"]
    notifier.sim.vote_all({A: "up"})
    assert notifier.collect_incidents(RESOLVE_S + 10) == [
        f"firing endpoint failure ({IP_C} in shop.example.org)",
        f"resolved outage ({WWW})",
    ]


@pytest.mark.parametrize("vote", ["up", "down"])
def test_override_that_takes_a_name_down_pages_during_another_outage(vote):
    notifier = NotifyingController(make_balancer(API, A), make_balancer(WWW, A, B))
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(30) == [f"firing outage ({API})"]
    assert notifier.sim.command("force-down", B, is_confirmed=True).ok
    assert notifier.collect_incidents(2) == []
    notifier.sim.vote_all({B: vote})
    assert notifier.collect_incidents(10) == [f"firing outage ({WWW})"]


def test_failed_address_still_belongs_to_its_site_once_it_is_drained():
    notifier = NotifyingController(
        make_balancer(API, site_endpoint("fra", A)),
        make_balancer(WWW, site_endpoint("fra", A), site_endpoint("fra", B)),
    )
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(10) == [f"firing outage ({API})"]
    assert notifier.sim.command("drain", A, lb=WWW).ok
    notifier.sim.vote_all({B: "down"})
    assert notifier.collect_incidents(30) == []


@pytest.mark.parametrize("site", ["", "fra"])
def test_wider_failure_after_a_brief_recovery_pages_for_the_further_names(site):
    notifier = NotifyingController(
        make_balancer(API, site_endpoint(site, A)),
        make_balancer(WWW, site_endpoint(site, A), site_endpoint(site, B)),
    )
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(30) == [f"firing outage ({API})"]
    notifier.sim.vote_all({A: "up"})
    assert notifier.collect_incidents(30) == []
    notifier.sim.vote_all({A: "down", B: "down"})
    assert notifier.collect_incidents(12) == [f"firing outage ({WWW})"]


@pytest.mark.parametrize("site", ["", "fra"])
def test_failure_during_a_leader_change_does_not_join_a_stored_outage(site):
    # This name's warning joins the incident, and stays the same when more servers fail.
    shop_lb = make_balancer(
        "shop.example.org",
        site_endpoint(site, "[2001:db8::1]"),
        site_endpoint(site, B),
        IP_C,
    )
    www_lb = make_balancer(WWW, site_endpoint(site, B))
    notifier = NotifyingController(
        make_balancer(API, site_endpoint(site, "[2001:db8::1]")), www_lb, shop_lb
    )
    notifier.sim.vote_all({"2001:db8::1": "down"})
    assert notifier.collect_incidents(10) == [f"firing outage ({API})"]
    notifier.sim.vote_all({B: "down"})
    notifier.sim.wait(1)
    notifier.log = IncidentLog(notifier.log.incidents, notifier.sim.now)
    assert notifier.collect_incidents(12) == [f"firing outage ({WWW})"]


def test_delayed_page_names_an_outage_that_has_become_a_warning():
    notifier = NotifyingController(
        make_balancer(WWW, site_endpoint("fra", A), site_endpoint("ams", B))
    )
    notifier.sim.vote_all({A: "down", B: "down"})
    notifier.collect_incidents(20, should_deliver=False)
    notifier.sim.vote_all({B: "up"})
    notifier.collect_incidents(20, should_deliver=False)
    (notification,) = notifier.log.due_messages(notifier.sim.now)
    assert notification.alerts[0].severity == "critical"
    assert f" failing, so {WWW} is down" in notification.alerts[0].sentence


def test_site_that_fails_gradually_is_one_incident():
    addresses = (A, B, IP_C, IP_D)
    notifier = NotifyingController(
        *(
            make_balancer(f"n{i}.example.org", site_endpoint("fra", a))
            for i, a in enumerate(addresses)
        )
    )
    messages = []
    for address in addresses:
        notifier.sim.vote_all({address: "down"})
        messages += notifier.collect_incidents(7)
    messages += notifier.collect_incidents(70)
    notifier.sim.vote_all("up")
    title = "outage (n0.example.org and n1.example.org)"
    assert messages + notifier.collect_incidents(RESOLVE_S + 10) == [
        f"firing {title}",
        f"resolved {title}",
    ]


def test_page_does_not_wait_for_a_site_that_failed_earlier():
    notifier = NotifyingController(
        make_balancer(WWW, site_endpoint("fra", A), site_endpoint("ams", B)),
        make_balancer(API, site_endpoint("ams", IP_C)),
    )
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(70) == [f"firing endpoint failure (fra in {WWW})"]
    notifier.sim.vote_all({B: "down"})
    assert notifier.collect_incidents(70) == [f"firing outage ({WWW})"]
    notifier.sim.vote_all({B: "up"})
    assert notifier.collect_incidents(RESOLVE_S + 10) == [f"resolved outage ({WWW})"]


def test_new_outage_pages_while_more_names_are_down_than_are_listed():
    lbs = [make_balancer(f"n{i:03}.example.org", A if i < 120 else B) for i in range(150)]
    notifier = NotifyingController(*lbs, make_balancer(WWW, IP_C))
    notifier.sim.vote_all({A: "down", B: "down"})
    assert notifier.collect_incidents(30) == ["firing outage (n000.example.org and other names)"]
    notifier.sim.vote_all({IP_C: "down"})
    assert notifier.collect_incidents(10) == [f"firing outage ({WWW})"]
    notifier.sim.vote_all({IP_C: "up"})
    assert notifier.collect_incidents(RESOLVE_S + 10) == [f"resolved outage ({WWW})"]
    notifier.sim.vote_all({A: "up"})
    assert notifier.collect_incidents(RESOLVE_S + 10) == []


def test_alerts_that_the_status_only_counts_stay_in_their_incident_after_a_leader_change():
    lbs = [make_balancer(f"n{i:03}.example.org", A if i < 120 else B) for i in range(150)]
    notifier = NotifyingController(*lbs)
    notifier.sim.vote_all({A: "down", B: "down"})
    assert len(notifier.collect_incidents(12)) == 1
    assert len(notifier.log.incidents[0].problems) == len(lbs)
    notifier.log = IncidentLog(notifier.log.incidents, notifier.sim.now)
    notifier.sim.vote_all({A: "up"})
    assert notifier.collect_incidents(STARTUP_GRACE_S + 10) == []


@pytest.mark.parametrize("ending", ["recovery", "removal"])
def test_unknown_health_does_not_resolve_an_outage(ending):
    notifier = NotifyingController(make_balancer(WWW, A), make_balancer(API, B))
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(12) == [f"firing outage ({WWW})"]
    notifier.sim.vote_all({A: "unknown"})
    assert notifier.collect_incidents(2 * RESOLVE_S) == []
    if ending == "removal":
        notifier.sim.feed(SettingsChanged(settings(make_balancer(API, B))))
    notifier.sim.vote_all("up")
    assert f"resolved outage ({WWW})" not in notifier.collect_incidents(RESOLVE_S - 1)
    assert f"resolved outage ({WWW})" in notifier.collect_incidents(10)


@pytest.mark.parametrize(
    ("new_file", "old_file"),
    [({"has_replicas": True}, {"has_replicas": True}), ({"digest": "new"}, {"digest": "old"})],
    ids=["Lease", "Raft"],
)
def test_leader_that_lacks_a_name_keeps_its_outage_open_until_it_is_released(new_file, old_file):
    api_lb = make_balancer(API, B)
    follower = ControllerSim(settings(api_lb, **old_file)).start(with_lease=False)
    notifier = NotifyingController(make_balancer(WWW, A), api_lb, **new_file)
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(10) == [f"firing outage ({WWW})"]
    follower.records, follower.state = notifier.sim.records, notifier.sim.state
    follower.feed(StateLoaded(follower.state, 0.0))
    follower.vote_all("up")
    follower.feed(LeaseChanged(follower.make_lease(term=2)))
    notifier.sim, notifier.log = follower, IncidentLog(notifier.log.incidents, follower.now)
    assert f"resolved outage ({WWW})" not in notifier.collect_incidents(STARTUP_GRACE_S + 10)
    assert follower.command("release", WWW).ok
    assert f"resolved outage ({WWW})" in notifier.collect_incidents(RESOLVE_S + 10)


def test_unknown_health_of_another_name_pages_during_an_outage():
    shop = make_balancer("shop.example.org", IP_C, IP_D)
    notifier = NotifyingController(make_balancer(WWW, A), make_balancer(API, B), shop)
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(12) == [f"firing outage ({WWW})"]
    notifier.sim.vote_all({A: "unknown", B: "unknown"})
    assert notifier.collect_incidents(2 * RESOLVE_S) == [f"firing failover blocked ({API})"]


@pytest.mark.parametrize(("healthy_count", "outage"), [(0, ("all-down", WWW)), (1, None)])
def test_only_a_name_without_a_healthy_address_continues_its_outage(healthy_count, outage):
    notifier = NotifyingController(make_balancer(WWW, A))
    notifier.sim.vote_all({A: "unknown"})
    notifier.collect_incidents(70)
    status = notifier.sim.status
    # A CNAME whose target is unknown has that state even if another target is healthy.
    view = replace(status.loadbalancers[WWW], healthy_count=healthy_count)
    problems = problems_by_key(replace(status, loadbalancers={WWW: view}))
    assert problems["failover-blocked", WWW].continues == ((outage,) if outage else ())


def test_agents_that_are_lost_during_an_outage_page_once_under_their_own_title():
    notifier = NotifyingController(make_balancer(WWW, A))
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(12) == [f"firing outage ({WWW})"]
    messages = []
    for _ in range(90):
        notifier.sim.vote("a1", {A: "down"})
        for agent in ("a2", "a3"):
            notifier.sim.vote(agent, {}, is_cut_off=True)
        notifier.sim.wait(1, keep_fresh=False)
        messages += notifier.sample()
    assert messages == ["firing too few agents reporting"]


def test_unknown_health_of_a_failed_address_does_not_resolve_its_site():
    notifier = NotifyingController(make_balancer(WWW, site_endpoint("fra", A), B))
    notifier.sim.vote_all({A: "down"})
    (message,) = notifier.collect_incidents(65)
    notifier.sim.vote_all({A: "unknown"})
    assert message.replace("firing", "resolved") not in notifier.collect_incidents(2 * RESOLVE_S)
    notifier.sim.vote_all("up")
    assert message.replace("firing", "resolved") in notifier.collect_incidents(RESOLVE_S + 10)


def test_unknown_health_after_a_restart_does_not_resolve_a_warning():
    notifier = NotifyingController(make_balancer(WWW, A, B), warn_below=2)
    sim = notifier.sim
    sim.vote_all({A: "down"})
    (message,) = notifier.collect_incidents(65)
    notifier.sim = ControllerSim(sim.settings, records=sim.records, state=sim.state, now=sim.now)
    notifier.sim.start().vote_all({A: "unknown", B: "up"})
    notifier.log = IncidentLog(notifier.log.incidents, notifier.sim.now)
    resolution = message.replace("firing", "resolved")
    assert resolution not in notifier.collect_incidents(STARTUP_GRACE_S + 10)
    notifier.sim.vote_all("up")
    assert resolution in notifier.collect_incidents(RESOLVE_S + 10)


@pytest.mark.parametrize("other_vote", ["up", "down", "unknown"])
def test_possible_failure_resolves_only_with_a_majority_on_its_address(other_vote):
    notifier = NotifyingController(make_balancer(WWW, A, B, IP_C))
    sim = notifier.sim
    sim.vote_all({IP_C: other_vote})
    for agent, vote in (("a3", "unknown"), ("a1", "down")):
        sim.vote(agent, {A: vote})
    assert notifier.collect_incidents(130) == [f"firing endpoint may be down ({WWW})"]
    sim.vote("a1", {A: "unknown"})
    assert notifier.collect_incidents(RESOLVE_S + 10) == []
    sim.vote_all({A: "up"})
    assert notifier.collect_incidents(RESOLVE_S + 10) == [f"resolved endpoint may be down ({WWW})"]


@pytest.mark.parametrize("kind", ["degraded", "held-withdrawal"])
def test_restored_alert_does_not_wait_for_an_address_that_has_never_failed(kind):
    sim = NotifyingController(make_balancer(WWW, A, B)).sim
    sim.vote_all({A: "unknown"})
    assert not unresolved_reason(sim.status, AlertKey(kind, WWW), frozenset())


def test_unknown_health_continues_the_page_about_a_refused_withdrawal():
    notifier = NotifyingController(make_balancer(WWW, A, B))
    notifier.sim.refuse_writes(Failure("refused", "HTTP 403"))
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(15) == ["firing zone error (example.org)"]
    notifier.sim.vote_all({A: "unknown"})
    notifier.collect_incidents(40)
    (incident,) = notifier.log.incidents
    assert ("failover-blocked", WWW, "critical") in incident.problems


def test_page_about_a_failing_provider_outlasts_a_brief_recovery_of_the_server():
    notifier = NotifyingController(make_balancer(WWW, A, B), make_balancer(API, IP_C, IP_D))
    notifier.sim.refuse_writes(Failure("refused", "HTTP 403"))
    notifier.sim.vote_all({A: "down", IP_C: "down"})
    assert notifier.collect_incidents(70) == ["firing zone error (example.org)"]
    notifier.sim.vote_all({A: "up"})
    assert notifier.collect_incidents(2) == []
    notifier.sim.refuse_writes(Failure("temporary", "connection refused"))
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(90) == []
    (incident,) = notifier.log.incidents
    assert ("failover-blocked", WWW, "critical") in incident.problems
    assert not incident.ended_wall


def test_unknown_health_continues_an_outage_despite_a_failed_write():
    notifier = NotifyingController(make_balancer(WWW, A, B, when_all_down="none"))
    notifier.sim.refuse_writes(Failure("temporary", "HTTP 500"))
    notifier.sim.vote_all("down")
    assert notifier.collect_incidents(13) == [f"firing outage ({WWW})"]
    notifier.sim.vote_all("unknown")
    assert f"firing failover blocked ({WWW})" not in notifier.collect_incidents(90)
    assert "failover-blocked" in notifier.sim.alert_kinds()


def test_blocked_failover_of_a_removed_address_knows_when_it_failed():
    notifier = NotifyingController(make_balancer(WWW, A, B))
    sim = notifier.sim
    sim.refuse_writes(Failure("refused", "HTTP 403"))
    failed_wall = sim.now.wall
    sim.vote_all({A: "down"})
    removed = make_balancer(WWW, A).endpoints
    sim.feed(SettingsChanged(settings(replace(make_balancer(WWW, B), removed=removed))))
    notifier.collect_incidents(35)
    assert problems_by_key(sim.status)["failover-blocked", WWW].failed_wall == failed_wall
    assert served_dns_message(sim.status)["dead_in_dns"]["addresses"] == 1


def test_log_does_not_resolve_a_blocked_failover_that_is_left_to_the_leader():
    notifier = NotifyingController(make_balancer(WWW, A, B))
    sim = notifier.sim
    sim.refuse_writes(Failure("refused", "HTTP 403"))
    sim.vote_all({A: "down"})
    notifier.collect_incidents(35)
    (alert,) = (alert for alert in sim.status.attention if alert.kind == "failover-blocked")
    assert still_true_reason(alert, {}, sim.status)
    sim.vote_all({A: "up"})
    assert still_true_reason(alert, {}, sim.status) is None


def test_delayed_page_does_not_report_the_cause_of_another_incident():
    notifier = NotifyingController(make_balancer(WWW, A, B))
    sim = notifier.sim
    sim.vote_all("down")
    notifier.collect_incidents(20, should_deliver=False)
    for _ in range(130):
        sim.wait(1)
        notifier.sample(should_deliver=False)
    messages = notifier.log.due_messages(sim.now)
    kinds = [[alert.kind for alert in message.alerts] for message in messages]
    assert kinds[:2] == [["outage"], ["no-quorum-of-agents"]]


def test_page_about_unknown_health_has_ended_once_an_address_is_up():
    sim = NotifyingController(make_balancer(WWW, A, B)).sim
    sim.vote_all({A: "unknown"})
    assert not unresolved_reason(sim.status, AlertKey("failover-blocked", WWW), frozenset())


def test_site_whose_recovered_address_is_drained_is_known_not_to_be_down():
    sim = NotifyingController(make_balancer(WWW, site_endpoint("fra", A), B)).sim
    assert sim.command("drain", A).ok
    assert not unresolved_reason(sim.status, AlertKey("site-down", "fra"), frozenset())


def test_held_withdrawal_does_not_resolve_while_the_next_leader_cannot_read_the_zone():
    lb = make_balancer(WWW, A, B, IP_C, max_withdraw=0.0)
    notifier = NotifyingController(lb, guard=GuardSettings(1.0))
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(10) == [f"firing withdrawal held ({WWW})"]
    notifier.sim = ControllerSim(settings(lb, guard=GuardSettings(1.0)))
    notifier.sim.refuse_reads("the provider answered 503")
    notifier.sim.start().vote_all("up")
    notifier.log = IncidentLog(notifier.log.incidents, notifier.sim.now)
    assert notifier.collect_incidents(STARTUP_GRACE_S + 10) == ["firing zone error (example.org)"]


def test_zone_that_was_read_before_a_failure_counts_as_unread():
    sim = NotifyingController(make_balancer(WWW, A, B)).sim
    assert not unresolved_reason(sim.status, AlertKey("not-ready", WWW), frozenset())
    sim.refuse_reads("the provider answered 503")
    sim.command("sync")
    assert unresolved_reason(sim.status, AlertKey("not-ready", WWW), frozenset())
    assert not unresolved_reason(sim.status, AlertKey("failover-blocked", WWW), frozenset({A}))


def test_provider_error_is_sent_again_when_it_first_blocks_a_failover():
    notifier = NotifyingController(make_balancer(WWW, A, B))
    notifier.sim.refuse_reads("the provider answered 503")
    notifier.sim.refuse_writes(Failure("temporary", "the provider answered 503"))
    notifier.sim.command("sync")
    assert notifier.collect_incidents(30) == ["firing zone error (example.org)"]
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(60) == ["firing zone error (example.org)"]
    (incident,) = notifier.log.incidents
    assert incident.has_worsened


def test_title_of_an_outage_omits_a_name_that_only_has_a_held_withdrawal():
    held_lb = make_balancer(API, A, B, IP_C, max_withdraw=0.0)
    notifier = NotifyingController(held_lb, make_balancer(WWW, A), guard=GuardSettings(1.0))
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(70) == [f"firing outage ({WWW})"]


def test_title_omits_a_name_whose_withdrawal_is_not_held():
    held_lb = make_balancer(WWW, A, B, IP_C, max_withdraw=0.0)
    notifier = NotifyingController(
        held_lb, make_balancer(API, A, B, IP_C, IP_D), guard=GuardSettings(1.0)
    )
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(70) == [f"firing withdrawal held ({WWW})"]


@pytest.mark.parametrize("failure_kind", ["temporary", "refused"])
def test_provider_error_and_the_failovers_that_it_blocks_are_one_incident(failure_kind):
    notifier = NotifyingController(make_balancer(WWW, A, B), make_balancer(API, IP_C, IP_D))
    notifier.sim.refuse_writes(Failure(failure_kind, "the server is busy"))
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(70) == ["firing zone error (example.org)"]
    notifier.sim.vote_all({IP_C: "down"})
    assert notifier.collect_incidents(70) == []
    notifier.sim.refuse_writes(None)
    notifier.sim.command("sync")
    assert notifier.collect_incidents(RESOLVE_S + 10) == [
        "resolved zone error (example.org)",
        f"firing endpoint failure ({A} in {WWW})",
    ]


def test_broken_staging_zone_does_not_hide_a_later_failure_of_another_zone(monkeypatch):
    zones = ("example.org", "staging.test")
    notifier = NotifyingController(
        make_balancer(WWW, A, B), make_balancer("www.staging.test", IP_C), zones=zones
    )
    sim, original_read, broken_zones = notifier.sim, notifier.sim._read, {"staging.test"}

    def read_unless_broken(zone, names):
        return (
            Failure("temporary", f"get {zone} failed")
            if zone in broken_zones
            else original_read(zone, names)
        )

    monkeypatch.setattr(sim, "_read", read_unless_broken)
    sim.command("sync")
    assert notifier.collect_incidents(90) == ["firing zone error (staging.test)"]
    sim.command("sync")
    notifier.collect_incidents(5)
    broken_zones.add("example.org")
    sim.command("sync")
    assert notifier.collect_incidents(30) == ["firing zone error (example.org)"]
    broken_zones.remove("example.org")
    sim.command("sync")
    assert notifier.collect_incidents(RESOLVE_S + 10) == ["resolved zone error (example.org)"]


def test_failover_and_recovery_are_reported_but_not_drains_or_new_endpoints():
    notifier = NotifyingController(make_balancer(WWW, A, B, IP_C))
    assert notifier.watch(10) == []
    notifier.sim.vote_all({A: "down"})
    assert notifier.watch(MESSAGE_INTERVAL_S_MIN) == [f"failover of {WWW} A: withdrew {A}"]
    notifier.sim.vote_all({A: "up"})
    assert notifier.watch(MESSAGE_INTERVAL_S_MIN) == [f"recovery of {WWW} A: added {A}"]
    assert [
        (event["state"], event["severity"], event["title"]) for event in notifier.failover_payloads
    ] == [
        ("event", "info", f"failover ({WWW})"),
        ("event", "info", f"recovery ({WWW})"),
    ]
    assert notifier.sim.command("drain", A).ok
    notifier.sim.feed(SettingsChanged(settings(make_balancer(WWW, A, B, IP_C, IP_D))))
    notifier.sim.vote_all("up")
    assert notifier.watch(2 * MESSAGE_INTERVAL_S_MIN) == []
    assert notifier.sim.dns(WWW) == (B, IP_C, IP_D)


def test_many_failovers_share_one_message():
    notifier = NotifyingController(
        *(make_balancer(f"n{i:02}.example.org", A, B, IP_C) for i in range(30))
    )
    notifier.watch(1)
    notifier.sim.vote_all({A: "down"})
    (summary,) = notifier.watch(2 * MESSAGE_INTERVAL_S_MIN)
    _, change_line = notifier.failover_payloads[0]["text"].splitlines()
    assert summary == "failover (n00.example.org and other names): 30 DNS changes"
    assert change_line.endswith(f"n04.example.org A and 25 more: withdrew {A}")


def test_new_leader_reports_the_recovery_but_not_the_earlier_failover():
    notifier = NotifyingController(make_balancer(WWW, A, B))
    leader = notifier.sim
    follower = ControllerSim(leader.settings, state=leader.state, now=leader.now)
    notifier.sim = follower.start(with_lease=False)
    follower.vote_all("up")
    assert notifier.watch(1) == []
    for sim in (leader, follower):
        sim.vote_all({A: "down"})
    leader.wait(5)
    follower.records, follower.state = leader.records, leader.state
    follower.feed(StateLoaded(follower.state, 0.0))
    assert notifier.watch(10) == []
    follower.feed(LeaseChanged(follower.make_lease(term=2)))
    assert notifier.watch(15) == []
    follower.vote_all({A: "up"})
    assert notifier.watch(MESSAGE_INTERVAL_S_MIN) == [f"recovery of {WWW} A: added {A}"]


@pytest.mark.parametrize("disturbance", ["lease lapses", "clock steps back"])
def test_own_failover_is_reported_whatever_the_lease_and_the_clock_do(disturbance):
    notifier = NotifyingController(make_balancer(WWW, A, B))
    sim = notifier.sim
    notifier.watch(1)
    if disturbance == "clock steps back":
        sim.now = sim.now._replace(wall=sim.now.wall - 3600)
    sim.vote_all({A: "down"})
    sim.wait(2)
    if disturbance == "lease lapses":
        sim.feed(LeaseChanged(None))
    assert notifier.watch(10) == [f"failover of {WWW} A: withdrew {A}"]


def test_failover_before_its_messages_were_enabled_is_not_reported():
    notifier = NotifyingController(make_balancer(WWW, A, B))
    notifier.sim.vote_all({A: "down"})
    notifier.sim.wait(2)
    assert notifier.watch(10) == []


@pytest.mark.parametrize("should_restart", [False, True])
def test_removal_that_takes_a_name_down_pages_during_another_outage(should_restart):
    notifier = NotifyingController(make_balancer(API, A), make_balancer(WWW, A, B))
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(30) == [f"firing outage ({API})"]
    lbs_without_b = (make_balancer(API, A), make_balancer(WWW, A))
    if should_restart:
        stored_incidents, notifier = notifier.log.incidents, NotifyingController(*lbs_without_b)
        notifier.sim.vote_all({A: "down"})
        notifier.log = IncidentLog(stored_incidents, notifier.sim.now)
    else:
        notifier.sim.feed(SettingsChanged(settings(*lbs_without_b)))
        notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(15) == [f"firing outage ({WWW})"]


@pytest.mark.parametrize("api_addresses", [(IP_C, IP_D), (A, IP_D), (B,)])
def test_endpoint_failure_that_becomes_an_outage_keeps_its_id(api_addresses):
    lbs = (make_balancer(WWW, A, B), make_balancer(API, *api_addresses))
    notifier = NotifyingController(*lbs, warn_below=1.0)
    notifier.sim.vote_all({A: "down"})
    assert len(notifier.collect_incidents(70)) == 1
    (warning,) = notifier.log.incidents
    notifier.sim.vote_all({B: "down"})
    (message,) = notifier.collect_incidents(90)
    (page,) = notifier.log.incidents
    assert message.startswith("firing outage (")
    assert (page.id, page.severity, page.since_wall) == (warning.id, "critical", warning.since_wall)
    notifier.sim.vote_all({B: "up"})
    assert notifier.collect_incidents(70) == [message.replace("firing", "resolved")]


@pytest.mark.parametrize("is_site_shared", [False, True])
def test_warning_about_a_site_keeps_its_id_when_the_other_site_fails_later(is_site_shared):
    www_lb = make_balancer(WWW, site_endpoint("fra", A), site_endpoint("ams", B))
    api_lb = make_balancer(API, site_endpoint("fra", A), site_endpoint("ber", IP_C))
    notifier = NotifyingController(www_lb, *[api_lb] * is_site_shared, warn_below=1.0)
    notifier.sim.vote_all({A: "down"})
    assert len(notifier.collect_incidents(130)) == 1
    (warning,) = notifier.log.incidents
    notifier.sim.vote_all({B: "down"})
    assert notifier.collect_incidents(130) == [f"firing outage ({WWW})"]
    assert [(one.id, one.severity) for one in notifier.log.incidents] == [(warning.id, "critical")]
    notifier.sim.vote_all("up")
    assert notifier.collect_incidents(70) == [f"resolved outage ({WWW})"]


@pytest.mark.parametrize("site", ["", "fra"])
def test_outage_that_began_as_a_warning_resolves_once_the_name_recovers(site):
    www_lb = make_balancer(WWW, site_endpoint(site, A), B)
    api_lb = make_balancer(API, site_endpoint(site, A), IP_C)
    notifier = NotifyingController(www_lb, api_lb, warn_below=1.0)
    notifier.sim.vote_all({A: "down"})
    assert len(notifier.collect_incidents(70)) == 1
    (warning,) = notifier.log.incidents
    notifier.sim.vote_all({B: "down"})
    assert notifier.collect_incidents(30) == [f"firing outage ({WWW})"]
    notifier.sim.vote_all({B: "up"})
    assert notifier.collect_incidents(30) == []
    assert list(notifier.log.due_messages(notifier.sim.now, remind_s=1)) == []
    assert notifier.collect_incidents(40) == [f"resolved outage ({WWW})"]
    assert len(notifier.collect_incidents(60)) == 1
    (incident,) = notifier.log.incidents
    assert (incident.severity, incident.summary) == ("warning", warning.summary)
    assert incident.id != warning.id

    # The open incident must not absorb the next outage.
    notifier.sim.vote_all({B: "down"})
    assert notifier.collect_incidents(30) == [f"firing outage ({WWW})"]
    notifier.sim.vote_all("up")
    assert notifier.collect_incidents(3 * RESOLVE_S) == [f"resolved outage ({WWW})"]


def test_warning_about_further_servers_stays_apart_from_an_outage():
    lbs = (make_balancer(WWW, A, B), make_balancer(API, IP_C, IP_D))
    notifier = NotifyingController(*lbs, warn_below=1.0)
    notifier.sim.vote_all({A: "down", IP_C: "down"})
    assert len(notifier.collect_incidents(70)) == 1
    notifier.sim.vote_all({B: "down"})
    assert notifier.collect_incidents(70) == [f"firing outage ({WWW})"]
    assert [incident.severity for incident in notifier.log.incidents] == ["warning", "critical"]


def test_held_withdrawal_does_not_resolve_because_the_last_server_fails():
    lb = make_balancer(WWW, A, B, max_withdraw=0.0)
    notifier = NotifyingController(lb, guard=GuardSettings(1.0))
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(70) == [f"firing withdrawal held ({WWW})"]
    notifier.sim.vote_all({B: "down"})
    assert notifier.collect_incidents(90) == [f"firing outage ({WWW})"]
    notifier.sim.vote_all("up")
    assert notifier.collect_incidents(70) == [f"resolved outage ({WWW})"]


def test_provider_error_resolves_while_the_name_that_it_blocked_is_down():
    notifier = NotifyingController(make_balancer(WWW, A, B))
    notifier.sim.refuse_writes(Failure("temporary", "the server is busy"))
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(70) == ["firing zone error (example.org)"]
    notifier.sim.vote_all({B: "down"})
    notifier.sim.refuse_writes(None)
    notifier.sim.command("sync")
    messages = notifier.collect_incidents(70)
    assert messages == [f"firing outage ({WWW})", "resolved zone error (example.org)"]


@pytest.mark.parametrize("kind", ["degraded", "family-down", "possibly-down", "failover-blocked"])
def test_alert_about_failed_servers_has_not_ended_while_its_name_is_down(kind):
    sim = NotifyingController(make_balancer(WWW, A, B)).sim
    assert not unresolved_reason(sim.status, AlertKey(kind, WWW), frozenset({A}))
    sim.vote_all("down")
    assert unresolved_reason(sim.status, AlertKey(kind, WWW), frozenset({A}))


def test_suspect_agent_has_not_recovered_while_it_has_no_vote():
    sim = NotifyingController(make_balancer(WWW, A, B)).sim
    sim.vote("a2", {}, is_cut_off=True)
    assert unresolved_reason(sim.status, AlertKey("agent-suspect", "a2"), frozenset())
    assert not unresolved_reason(sim.status, AlertKey("agent-suspect", "a1"), frozenset())


@pytest.mark.parametrize(
    ("first_votes", "later_votes", "is_sent_again"),
    [
        ({}, {A: "down"}, True),
        ({A: "down"}, {B: "down"}, True),
        ({A: "down"}, {}, False),
        ({}, {IP_D: "down"}, False),
        ({}, "down", False),
    ],
    ids=["failure", "further failure", "known failure", "not in DNS", "agent is cut off"],
)
def test_page_without_a_majority_is_sent_again_when_the_remaining_agent_sees_a_failure(
    first_votes, later_votes, is_sent_again
):
    standby = make_endpoint(f"tcp://{IP_D}:80", priority=1)
    notifier = NotifyingController(make_balancer(WWW, A, B, IP_C, standby))
    sim = notifier.sim
    log = notifier.log
    last_inputs = None
    messages = []
    for second in range(80):
        sim.vote("a1", first_votes if second < 60 else later_votes)
        for agent in ("a2", "a3"):
            sim.vote(agent, {}, is_cut_off=True)
        sim.wait(1, keep_fresh=False)
        alerts = link_to_root_causes(sim.status.attention, sim.status.zones)
        status = replace(sim.status, attention=tuple(alerts))
        if problem_inputs(status) != last_inputs:
            last_inputs = problem_inputs(status)
            problems = problems_by_key(status)
        log.update(problems, sim.now)
        for message in list(log.due_messages(sim.now)):
            log.record_delivery(message, sim.now)
            messages.append((message.incident.kind, message.incident.has_worsened))
    first_page, second_page = (("no-quorum-of-agents", worsened) for worsened in (False, True))
    assert messages == ([first_page, second_page] if is_sent_again else [first_page])


def test_quorum_that_is_lost_again_continues_its_incident():
    """At first the agents may only be restarting, which is no evidence of a recovery."""
    notifier = NotifyingController(make_balancer(WWW, A), report_max_age_s=20.0)

    def collect_with_reports_from(agents, seconds):
        messages = []
        for _ in range(seconds):
            for agent in agents:
                notifier.sim.vote(agent, {})
            notifier.sim.wait(1, keep_fresh=False)
            messages += notifier.sample()
        return messages

    everyone = ["a1", "a2", "a3"]
    assert collect_with_reports_from(["a1"], 120) == ["firing too few agents reporting"]
    assert collect_with_reports_from(everyone, 20) == []
    assert collect_with_reports_from(["a1"], 150) == []
    assert collect_with_reports_from(everyone, 125) == ["resolved too few agents reporting"]


def test_page_resolves_while_the_name_stays_below_warn_below():
    notifier = NotifyingController(make_balancer(WWW, A, B), warn_below=2)
    notifier.sim.vote_all("down")
    assert notifier.collect_incidents(15) == [f"firing outage ({WWW})"]
    notifier.sim.vote_all({A: "up"})
    assert notifier.collect_incidents(RESOLVE_S + 5) == [f"resolved outage ({WWW})"]
    assert notifier.collect_incidents(60) == [f"firing endpoint failure ({B} in {WWW})"]


@pytest.mark.parametrize("durations_s", [(0, 0, 0, 0), (0, 0, 0, 30), (30, 0, 0, 0)])
def test_repeated_outages_are_one_incident_while_they_recur(durations_s):
    notifier = NotifyingController(make_balancer(WWW, A))
    messages = []
    for duration_s in durations_s:
        notifier.sim.vote_all("down")
        messages += notifier.collect_incidents(duration_s)
        notifier.sim.vote_all("up")
        messages += notifier.collect_incidents(20)
    messages += notifier.collect_incidents(550)
    title = f"outage ({WWW})" if durations_s[0] else f"repeated outages ({WWW})"
    assert messages == [f"firing {title}"]
    assert notifier.collect_incidents(100) == [f"resolved {title}"]


def test_overload_of_shared_servers_is_one_page_even_if_it_becomes_an_outage():
    notifier = NotifyingController(make_balancer(WWW, A, B), make_balancer(API, A, B))
    messages = []
    for address in (A, B) * 8:
        for vote in ("down", "up"):
            notifier.sim.vote_all({address: vote})
            messages += notifier.collect_incidents(4)
    assert len(messages) == 1
    notifier.sim.vote_all("down")
    notifier.collect_incidents(20)
    assert [incident.severity for incident in notifier.log.incidents] == ["critical"]


@pytest.mark.parametrize(
    ("name_count", "text"), [(2, "Too few working servers"), (12, "2 of 3 servers")]
)
def test_second_failed_server_of_three_is_one_warning_for_all_names(name_count, text):
    names = (f"n{i}.example.org" for i in range(name_count))
    notifier = NotifyingController(*(make_balancer(name, A, B, IP_C) for name in names))
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(20) == []
    notifier.sim.vote_all({B: "down"})
    assert len(notifier.collect_incidents(90)) == 1
    (incident,) = notifier.log.incidents
    assert (incident.severity, text in incident.summary) == ("warning", True)
    notifier.sim.vote_all({A: "up"})
    (message,) = notifier.collect_incidents(2 * RESOLVE_S + 10)
    assert message.startswith("resolved")


def test_failed_site_with_most_of_the_servers_is_one_warning():
    endpoints = site_endpoint("fra", A), site_endpoint("fra", B), site_endpoint("ams", IP_C)
    notifier = NotifyingController(make_balancer(WWW, *endpoints), make_balancer(API, *endpoints))
    notifier.sim.vote_all({A: "down", B: "down"})
    assert len(notifier.collect_incidents(90)) == 1


def test_new_process_keeps_repeated_outages_open_while_it_counts_again():
    sim = NotifyingController(make_balancer(WWW, A)).sim
    assert unresolved_reason(sim.status, AlertKey("unstable", WWW), frozenset())
    sim.wait(600)
    assert not unresolved_reason(sim.status, AlertKey("unstable", WWW), frozenset())


def guarded(name, *addresses):
    return make_balancer(name, *addresses, max_withdraw=0.3)


def held_deploy(*other_balancers):
    """Return an installation that has paged for a held withdrawal, with one server of WWW left."""
    notifier = NotifyingController(
        guarded(WWW, A, B, IP_C), *other_balancers, guard=GuardSettings(1.0)
    )
    notifier.sim.vote_all({A: "down"})
    assert notifier.collect_incidents(25) == []
    notifier.sim.vote_all({B: "down"})
    (message,) = notifier.collect_incidents(25)
    assert message.startswith("firing withdrawal held ")
    return notifier


@pytest.mark.parametrize("changes_leader", [False, True])
def test_bad_deploy_is_one_incident_that_is_sent_again_when_its_names_go_down(changes_leader):
    notifier = held_deploy(guarded(API, A, B, IP_C))
    (first,) = notifier.log.incidents
    if changes_leader:
        notifier.log = IncidentLog(notifier.log.incidents, notifier.sim.now)
    notifier.sim.vote_all({IP_C: "down"})
    assert notifier.collect_incidents(70) == [f"firing outage ({API} and {WWW})"]
    (second,) = notifier.log.incidents
    assert (second.id, first.has_worsened, second.has_worsened) == (first.id, False, True)
    assert second.summary != first.summary
    notifier.sim.vote_all("up")
    assert notifier.collect_incidents(RESOLVE_S + 10) == [f"resolved outage ({API} and {WWW})"]


@pytest.mark.parametrize(("server", "incident_count"), [(IP_C, 1), (IP_D, 2)])
def test_other_name_joins_a_bad_deploy_only_if_it_has_the_same_servers(server, incident_count):
    notifier = held_deploy(make_balancer(API, server))
    notifier.sim.vote_all({IP_C: "down", server: "down"})
    messages = notifier.collect_incidents(30)
    assert len(messages) == len(notifier.log.incidents) == incident_count
    assert API in messages[-1]


@pytest.mark.parametrize(
    ("last_server", "down_after_s", "incident_count"), [(IP_C, 0, 1), (IP_D, 0, 2), (IP_C, 15, 2)]
)
def test_name_that_failed_over_cleanly_joins_a_quick_bad_deploy_of_its_servers(
    last_server, incident_count, down_after_s
):
    shop = make_balancer("shop.example.org", A, B, last_server, down_after_s=down_after_s)
    notifier = NotifyingController(
        guarded(WWW, A, B, IP_C), make_balancer(API, A, B), shop, guard=GuardSettings(1.0)
    )
    notifier.sim.vote_all({A: "down", B: "down"})
    messages = notifier.collect_incidents(20)
    notifier.sim.vote_all({last_server: "down"})
    messages += notifier.collect_incidents(30)
    assert len(messages) == len(notifier.log.incidents) == incident_count


def test_standby_that_recovered_earlier_takes_over_without_a_recovery():
    standby = make_endpoint(f"tcp://{B}:80", priority=1)
    notifier = NotifyingController(make_balancer(WWW, A, standby))
    for votes in ({B: "down"}, {B: "up"}, {A: "down"}):
        notifier.sim.vote_all(votes)
        notifier.watch(10)
    (payload,) = notifier.failover_payloads
    assert payload["text"].startswith(f"failover: {A} failed")
    assert "recovery" not in payload["text"]


def test_brief_failure_of_the_last_server_does_not_page_again():
    notifier = held_deploy()
    notifier.sim.vote_all({IP_C: "down"})
    assert notifier.collect_incidents(3) == []
    notifier.sim.vote_all({IP_C: "up"})
    assert notifier.collect_incidents(20) == []


@pytest.mark.parametrize(("down_after_s", "incident_count"), [(20, 1), (30, 2)])
def test_name_that_goes_down_later_for_the_same_servers_is_sent(down_after_s, incident_count):
    notifier = held_deploy(make_balancer(API, B, down_after_s=down_after_s))
    assert notifier.collect_incidents(30) == [f"firing outage ({API})"]
    assert len(notifier.log.incidents) == incident_count


def test_page_is_sent_again_only_once_and_does_not_hide_other_names():
    shop = "shop.example.org"
    notifier = held_deploy(guarded(API, A, B, IP_D), make_balancer(shop, IP_D))
    notifier.sim.vote_all({IP_C: "down"})
    assert notifier.collect_incidents(12) == [f"firing outage ({WWW})"]
    notifier.sim.vote_all({IP_D: "down"})
    assert notifier.collect_incidents(30) == [f"firing outage ({shop})"]


def test_first_down_name_opens_a_page_if_the_incident_has_used_its_second_key():
    notifier = held_deploy()
    (first,) = notifier.log.incidents
    notifier.log = IncidentLog([replace(first, has_worsened=True)], notifier.sim.now)
    notifier.sim.vote_all({IP_C: "down"})
    assert notifier.collect_incidents(12) == [f"firing outage ({WWW})"]
    assert len(notifier.log.incidents) == 2


def test_override_of_the_last_server_is_not_part_of_a_bad_deploy():
    notifier = held_deploy()
    assert notifier.sim.command("force-down", IP_C, is_confirmed=True).ok
    assert notifier.collect_incidents(12) == [f"firing outage ({WWW})"]
    assert len(notifier.log.incidents) == 2


def test_bad_deploy_does_not_page_again_when_ipv6_recovers_before_ipv4():
    web1, web2, web3 = [(f"192.0.2.{n}", f"2001:db8::{n}") for n in (1, 2, 3)]
    notifier = NotifyingController(guarded(WWW, *web1, *web2), guarded(API, *web1, *web2, *web3))
    messages = []
    for addresses in (web1, web2, web3):
        notifier.sim.vote_all(dict.fromkeys(addresses, "down"))
        messages += notifier.collect_incidents(20)
    notifier.sim.vote_all({"2001:db8::1": "up"})
    messages += notifier.collect_incidents(RESOLVE_S + 20)
    assert "family-down" in notifier.sim.alert_kinds()
    assert messages == [f"firing outage ({WWW})"]
