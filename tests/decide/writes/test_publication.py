"""An applied change counts as published only when the name servers return the expected records."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import (
    DeadlineReached,
    LeaderChanged,
    LeaseChanged,
    PublicationChecked,
    SettingsChanged,
    VerifyPropagation,
    ZoneResultBatch,
)
from dnslb.decide.status import explanations
from dnslb.model.dns.records import (
    ConfirmedRRset,
    ExpectedRRset,
    RRset,
    RRsetKey,
    ServerLag,
    VerificationReport,
)
from dnslb.model.state.decision_settings import GuardSettings
from dnslb.model.views.status import ChangeView
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

ZONE, WWW, API = "example.org", "www.example.org", "api.example.org"
A, B = "192.0.2.1", "192.0.2.2"
WWW_KEY = RRsetKey(WWW, "A")


def applied_sim(**options: object) -> ControllerSim:
    """Return a simulation with two addresses applied at ``www``, but not yet verified."""
    all_options = {"unverified": None, **options}
    sim = ControllerSim(
        settings(make_balancer(WWW, A, B), make_balancer(API, A, B), **all_options)
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    assert sim.dns(WWW) == (A, B)
    return sim


def latest_change(sim: ControllerSim, name: str = WWW) -> ChangeView:
    return next(change for change in sim.status.changes if change.key.name == name)


def confirm_rrsets(sim: ControllerSim, *keys: RRsetKey, **fields: object) -> None:
    """The verifier has seen what is expected at these keys, 0.25 s after it was applied."""
    seen = tuple(ConfirmedRRset(sim.expected_rrsets_by_zone[ZONE][key], 0.25) for key in keys)
    sim.feed(PublicationChecked(VerificationReport(ZONE, seen, **fields)))  # type: ignore[arg-type]


def make_server_lag(
    server: str = "ns2", is_overdue: bool = True, is_unreachable: bool = False
) -> ServerLag:
    message = "does not answer" if is_unreachable else "answers 192.0.2.9 for it"
    return ServerLag(
        server, is_unreachable, message, (str(WWW_KEY),), 1, 1_700_000_000.0, is_overdue
    )


# ------------------------------------------------------------------------ applied and published


def test_applied_change_is_queued_for_verification_on_the_name_servers() -> None:
    sim = applied_sim()
    expectation = sim.expected_rrsets_by_zone[ZONE][WWW_KEY]
    assert expectation.rrset == RRset(WWW_KEY, 60, (A, B))
    assert (latest_change(sim).state, latest_change(sim).published_wall) == ("applied", None)
    assert (latest_change(sim).plan_id, latest_change(sim).applied_wall) == (
        expectation.plan_id,
        expectation.applied_wall,
    )


def test_change_is_marked_published_once_all_name_servers_return_it() -> None:
    sim = applied_sim()
    sim.wait(1)
    confirm_rrsets(sim, WWW_KEY)
    assert (latest_change(sim).state, latest_change(sim).published_wall) == (
        "published",
        sim.now.wall,
    )
    assert latest_change(sim, API).state == "applied"
    assert ("published", f"{WWW_KEY}: verified on all queried name servers after 0.25 s") in sim.log


def test_verification_of_an_earlier_change_does_not_publish_a_later_one() -> None:
    """The same set can be applied twice: only the second time counts, when it is wanted."""
    sim = applied_sim()
    old_confirmation = ConfirmedRRset(sim.expected_rrsets_by_zone[ZONE][WWW_KEY], 0.5)
    sim.vote_all({B: "down"})
    assert sim.expected_rrsets_by_zone[ZONE][WWW_KEY].rrset == RRset(WWW_KEY, 60, (A,))
    sim.feed(PublicationChecked(VerificationReport(ZONE, (old_confirmation,))))
    assert {v.state for v in sim.status.changes if v.key == WWW_KEY} == {"applied"}
    confirm_rrsets(sim, WWW_KEY)
    states = [v.state for v in sim.status.changes if v.key == WWW_KEY]
    assert states == ["published", "applied"]


def test_a_removed_rrset_is_expected_to_be_absent() -> None:
    sim = applied_sim()
    sim.settings = replace(sim.settings, loadbalancers=sim.settings.loadbalancers[:1])
    sim.feed(SettingsChanged(sim.settings))
    sim.command("release", API, delete=True)
    expectation = sim.expected_rrsets_by_zone[ZONE][RRsetKey(API, "A")]
    assert expectation.rrset is None
    confirm_rrsets(sim, RRsetKey(API, "A"))
    assert latest_change(sim, API).state == "published"


@pytest.mark.slow
def test_verification_changes_nothing_that_is_written() -> None:
    sim = applied_sim()
    write_count = len(sim.applied_plans)
    sim.feed(
        PublicationChecked(
            VerificationReport(
                ZONE, lagging=(make_server_lag(), make_server_lag("ns3", is_unreachable=True))
            )
        )
    )
    sim.wait(600)
    assert len(sim.applied_plans) == write_count
    assert sim.dns(WWW) == (A, B)


def test_alert_mentions_views_only_for_a_server_that_may_serve_another_view() -> None:
    sim = applied_sim()
    lags = replace(make_server_lag(), other_view=True), make_server_lag("ns3")
    sim.feed(PublicationChecked(VerificationReport(ZONE, lagging=lags)))
    alerts_by_subject = {r.subject: r for r in sim.status.attention if r.kind == "not-published"}
    view_alert, lag_alert = alerts_by_subject[f"{ZONE} at ns2"], alerts_by_subject[f"{ZONE} at ns3"]
    assert "view" in view_alert.sentence
    assert "view" in view_alert.next
    assert "view" not in lag_alert.sentence + lag_alert.next


# -------------------------------------------------------------------- what is expected no longer


def test_externally_changed_record_is_not_verified() -> None:
    sim = applied_sim(drift="report")
    sim.publish(WWW, "192.0.2.99")
    sim.command("sync")
    assert sim.expected_rrsets_by_zone[ZONE].keys() == {RRsetKey(API, "A")}


def test_names_removed_from_the_config_are_no_longer_verified() -> None:
    sim = applied_sim()
    sim.settings = replace(sim.settings, loadbalancers=sim.settings.loadbalancers[:1])
    sim.feed(SettingsChanged(sim.settings))
    assert sim.expected_rrsets_by_zone[ZONE].keys() == {WWW_KEY}


def test_verification_and_its_alerts_stop_when_another_instance_leads() -> None:
    sim = applied_sim()
    sim.feed(
        PublicationChecked(
            VerificationReport(ZONE, lagging=(make_server_lag(),), unverified="why not")
        )
    )
    assert sim.alert_kinds() == ["not-published", "not-verified"]
    sim.feed(LeaseChanged(None))
    sim.feed(LeaderChanged(2))
    assert sim.expected_rrsets_by_zone[ZONE] == {}
    assert sim.alert_kinds() == []
    sim.feed(PublicationChecked(VerificationReport(ZONE, lagging=(make_server_lag(),))))
    assert sim.alert_kinds() == []


# ------------------------------------------------------------------------ what a lease begins with


def restart(sim: ControllerSim, **options: object) -> ControllerSim:
    """Start another process on the stored state and the same DNS."""
    all_options = {"unverified": None, **options}
    new_settings = settings(*sim.settings.loadbalancers, **all_options)
    return ControllerSim(new_settings, records=sim.records, now=sim.now, state=sim.state).start()


@pytest.mark.slow
def test_unchanged_owned_records_are_verified_when_a_lease_begins() -> None:
    """A server that lagged before a restart still lags after it, and that must be reported."""
    sim = restart(applied_sim())
    assert sim.expected_rrsets_by_zone[ZONE].keys() == {WWW_KEY, RRsetKey(API, "A")}
    expectation = sim.expected_rrsets_by_zone[ZONE][WWW_KEY]
    assert (expectation.rrset, expectation.plan_id) == (RRset(WWW_KEY, 60, (A, B)), None)
    sim.feed(PublicationChecked(VerificationReport(ZONE, lagging=(make_server_lag(),))))
    assert "not-published" in sim.alert_kinds()
    confirmations = tuple(
        ConfirmedRRset(rrset, 1.0) for rrset in sim.expected_rrsets_by_zone.pop(ZONE).values()
    )
    sim.feed(PublicationChecked(VerificationReport(ZONE, confirmations)))
    assert "not-published" not in sim.alert_kinds()
    assert "published" not in [kind for kind, _ in sim.log]
    assert sim.status.counters.get("published") is None
    sim.command("sync")
    sim.wait(1000)
    assert sim.expected_rrsets_by_zone == {}


def test_records_already_correct_at_first_start_are_verified() -> None:
    """Nothing is written then, but the name servers may still return something else."""
    old_sim = applied_sim()
    sim = restart(ControllerSim(old_sim.settings, records=old_sim.records))
    assert WWW_KEY in sim.expected_rrsets_by_zone[ZONE]
    sim.vote_all("up")
    sim.wait(5)
    assert not sim.applied_plans
    assert not sim.status.zones[ZONE].is_confirmed
    sim.feed(PublicationChecked(VerificationReport(ZONE, lagging=(make_server_lag(),))))
    assert "not-published" in sim.alert_kinds()


def test_status_names_the_records_that_are_still_propagating() -> None:
    sim = applied_sim()
    assert sim.status.zones[ZONE].propagating_names == {WWW_KEY.name, f"api.{ZONE}"}
    seen = tuple(ConfirmedRRset(rrset, 1.0) for rrset in sim.expected_rrsets_by_zone[ZONE].values())
    sim.feed(PublicationChecked(VerificationReport(ZONE, seen)))
    assert sim.status.zones[ZONE].propagating_names == frozenset()


def test_instance_stays_the_writer_through_a_brief_lapse_of_the_lease() -> None:
    sim = applied_sim()
    sim.feed(LeaseChanged(None))
    sim.wait(19)
    assert sim.status.is_writer
    sim.wait(2)
    assert not sim.status.is_writer
    assert sim.status.zones[ZONE].propagating_names is None


def test_each_lease_restarts_verification_and_a_change_replaces_the_expectation() -> None:
    sim = restart(applied_sim())
    old_expectation = sim.expected_rrsets_by_zone[ZONE][WWW_KEY]
    sim.feed(LeaseChanged(None))
    sim.wait(5)
    sim.feed(LeaseChanged(sim.make_lease(nonce="n2")))
    assert sim.expected_rrsets_by_zone[ZONE][WWW_KEY].applied_mono > old_expectation.applied_mono
    sim.vote_all("up")
    sim.wait(5)
    sim.vote_all({B: "down"})
    sim.wait(5)
    expectation = sim.expected_rrsets_by_zone[ZONE][WWW_KEY]
    assert expectation.plan_id is not None
    assert expectation.rrset == RRset(WWW_KEY, 60, (A,))


def test_nothing_is_verified_at_startup_for_drifted_records_or_when_disabled() -> None:
    sim = applied_sim()
    sim.publish(WWW, "192.0.2.99")
    assert restart(sim, drift="report").expected_rrsets_by_zone[ZONE].keys() == {RRsetKey(API, "A")}
    unverified_sim = restart(applied_sim(), unverified="-verify-servers is off")
    assert unverified_sim.expected_rrsets_by_zone == {}


# ---------------------------------------------------------------------- what the operator sees


def test_overdue_name_server_raises_an_alert_until_it_catches_up() -> None:
    sim = applied_sim()
    sim.feed(
        PublicationChecked(VerificationReport(ZONE, lagging=(make_server_lag(is_overdue=False),)))
    )
    assert sim.status.zones[ZONE].lagging == (make_server_lag(is_overdue=False),)
    assert sim.alert_kinds() == []
    sim.feed(PublicationChecked(VerificationReport(ZONE, lagging=(make_server_lag(),))))
    (alert,) = sim.status.attention
    assert (alert.severity, alert.kind, alert.subject) == (
        "warning",
        "not-published",
        f"{ZONE} at ns2",
    )
    assert alert.sentence == (
        "name server ns2 has served outdated records for example.org since 2023-11-14T22:13:20Z. "
        "It answers 192.0.2.9 for it"
    )
    confirm_rrsets(sim, WWW_KEY)
    assert sim.alert_kinds() == []
    logged_kinds = [kind for kind, _ in sim.log if kind in ("not-published", "caught-up")]
    assert logged_kinds == ["not-published", "caught-up"]


def test_name_server_that_still_lags_is_not_logged_as_caught_up() -> None:
    """After another change it is not overdue for a moment."""
    sim = applied_sim()
    for is_overdue in (True, False, True):
        sim.feed(
            PublicationChecked(
                VerificationReport(ZONE, lagging=(make_server_lag(is_overdue=is_overdue),))
            )
        )
    assert [kind for kind, _ in sim.log].count("not-published") == 1
    sim.feed(PublicationChecked(VerificationReport(ZONE)))
    assert [kind for kind, _ in sim.log][-1] == "caught-up"


def test_log_distinguishes_a_server_that_caught_up_from_one_no_longer_queried() -> None:
    sim = applied_sim()
    for queried_servers in (("ns1", "ns2"), ("ns1",)):
        sim.feed(PublicationChecked(VerificationReport(ZONE, lagging=(make_server_lag(),))))
        sim.feed(PublicationChecked(VerificationReport(ZONE, queried_servers=queried_servers)))
    assert [text for kind, text in sim.log if kind == "caught-up"] == [
        "name server ns2 has caught up with the changes to example.org",
        "name server ns2 is no longer queried for example.org",
    ]


def test_server_has_not_caught_up_when_the_name_servers_become_unknown() -> None:
    sim = applied_sim()
    sim.feed(PublicationChecked(VerificationReport(ZONE, lagging=(make_server_lag(),))))
    sim.feed(PublicationChecked(VerificationReport(ZONE, unverified="the NS lookup failed")))
    assert [text for kind, text in sim.log if kind == "caught-up"] == [
        "name server ns2 is no longer queried for example.org"
    ]


def test_unresponsive_name_server_is_not_reported_as_returning_wrong_data() -> None:
    sim = applied_sim()
    sim.feed(
        PublicationChecked(
            VerificationReport(ZONE, lagging=(make_server_lag(is_unreachable=True),))
        )
    )
    (alert,) = sim.status.attention
    assert alert.sentence == (
        "name server ns2 does not answer, so changes to example.org cannot be verified there"
    )


def test_advice_for_a_local_server_that_refuses_the_zone_omits_ns_records() -> None:
    refusal_lag = replace(make_server_lag(is_unreachable=True), rcode="REFUSED")
    remote_advice = explanations.lag_next_step(refusal_lag, "file")
    local_advice = explanations.lag_next_step(replace(refusal_lag, is_here=True), "file")
    assert ("NS records" in remote_advice, "NS records" in local_advice) == (True, False)


def test_unverifiable_change_stays_applied_and_an_alert_gives_the_reason() -> None:
    sim = applied_sim()
    sim.feed(
        PublicationChecked(VerificationReport(ZONE, unverified="ns9.example.org has no address"))
    )
    (alert,) = sim.status.attention
    assert (alert.severity, alert.kind) == ("info", "not-verified")
    assert "ns9.example.org has no address" in alert.sentence
    assert sim.status.zones[ZONE].unverified == "ns9.example.org has no address"
    assert latest_change(sim).state == "applied"


def test_disabled_verification_is_shown_in_the_zone_status_without_an_alert() -> None:
    sim = applied_sim(unverified="-verify-servers is off")
    assert sim.expected_rrsets_by_zone == {}
    assert sim.status.zones[ZONE].unverified == "-verify-servers is off"
    assert latest_change(sim).state == "applied"
    assert sim.alert_kinds() == []


# -------------------------------------------------------------------------------------- values


def test_response_may_differ_from_the_expected_only_by_order_or_a_lower_ttl() -> None:
    expectation = ExpectedRRset(WWW_KEY, RRset(WWW_KEY, 60, (A, B)), "p", 0.0, 0.0)
    assert expectation.is_met_by((B, A), 60)
    assert expectation.is_met_by((A, B), 5)
    assert not expectation.is_met_by((A, B), 61)
    assert not expectation.is_met_by((A,), 60)
    assert not expectation.is_met_by((A, B, "192.0.2.3"), 60)
    assert not expectation.is_met_by((), 0)
    expected_absence = expectation._replace(rrset=None)
    assert expected_absence.is_met_by((), 0)
    assert not expected_absence.is_met_by((A,), 60)


# ------------------------------------------------------------------------------ many at once


def many_zones_sim(zone_count: int = 40) -> ControllerSim:
    """Return a simulation in which an address of this many zones has failed, and no write has
    finished.
    """
    zones = tuple(f"z{i}.example" for i in range(zone_count))
    lbs = [make_balancer(f"www.{zone}", f"10.0.0.{i + 1}", B) for i, zone in enumerate(zones)]
    guard = GuardSettings(max_withdraw_total=1.0)
    config = settings(*lbs, guard=guard, unverified=None)
    sim = ControllerSim(config, zones=zones).start()
    sim.vote_all("up")
    sim.wait(5)
    for zone in zones:
        confirmations = tuple(
            ConfirmedRRset(rrset, 0.1) for rrset in sim.expected_rrsets_by_zone[zone].values()
        )
        sim.feed(PublicationChecked(VerificationReport(zone, confirmations)))
    sim.expected_rrsets_by_zone.clear()
    sim.holds_writes = True
    sim.vote_all({B: "down"})
    assert len(sim.queued_plans) == zone_count
    return sim


def finish_writes(sim: ControllerSim, count: int) -> None:
    remaining_plans = sim.queued_plans[count:]
    del sim.queued_plans[count:]
    sim.finish_writes()
    sim.queued_plans += remaining_plans


@pytest.mark.slow
def test_verification_and_rereads_wait_for_the_writes_of_a_large_change() -> None:
    sim = many_zones_sim(101)
    sim.holds_reads = True
    finish_writes(sim, 100)
    sim.wait(1.5)
    assert sim.expected_rrsets_by_zone == {}
    finish_writes(sim, 1)
    sim.wait(0.2)
    assert len(sim.expected_rrsets_by_zone) == 101
    assert sim.pending_reads == []


@pytest.mark.slow
def test_verification_of_many_zones_starts_in_batches() -> None:
    """Each begins tasks in the event loop."""
    sim = many_zones_sim(120)
    write_results = ZoneResultBatch(tuple(sim._write(plan) for plan in sim.queued_plans))
    actions = sim.controller.step(write_results, sim.now)
    for _ in range(5):
        assert sum(isinstance(action, VerifyPropagation) for action in actions) <= 50
        for action in actions:
            sim._execute(action)
        actions = sim.controller.step(DeadlineReached(), sim.now)
    assert len(sim.expected_rrsets_by_zone) == 120


@pytest.mark.slow
def test_running_verification_is_updated_immediately_on_reload() -> None:
    sim = many_zones_sim()
    finish_writes(sim, 10)
    sim.wait(5.5)
    (zone, *_) = sim.expected_rrsets_by_zone
    sim.settings = replace(
        sim.settings,
        loadbalancers=tuple(lb for lb in sim.settings.loadbalancers if lb.name != f"www.{zone}"),
    )
    sim.feed(SettingsChanged(sim.settings))
    assert sim.expected_rrsets_by_zone[zone] == {}


def test_published_loopback_address_raises_a_warning() -> None:
    lb = make_balancer(
        "www.example.org",
        make_endpoint("http://127.0.0.1:80"),
        make_endpoint("http://127.0.0.1:81", "192.0.2.1"),
    )
    sim = ControllerSim(settings(lb)).start()
    sim.vote_all("up")
    sim.wait(5)
    [alert] = [alert for alert in sim.status.attention if alert.kind == "loopback-published"]
    assert alert.severity == "warning"
    assert "127.0.0.1" in alert.sentence
    assert "address = " in alert.next


def test_outage_does_not_claim_a_withdrawal_while_a_name_server_returns_the_address() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, A, B), unverified=None)).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.vote_all({B: "down"})
    sim.wait(5)

    def outage_text(*served_ips: str) -> str:
        responses = ((WWW_KEY, served_ips),) if served_ips else ()
        sim.feed(PublicationChecked(VerificationReport(ZONE, served_ips=responses)))
        return next(alert.sentence for alert in sim.status.attention if alert.kind == "outage")

    assert outage_text(A, B) == (
        f"{B} in {WWW} failed but is still in DNS, because a name server returns outdated records; "
        "1 of 2 endpoints healthy"
    )
    assert "failed and was withdrawn from DNS" in outage_text()
    assert "failed and was withdrawn from DNS" in outage_text(A, "192.0.2.9")
