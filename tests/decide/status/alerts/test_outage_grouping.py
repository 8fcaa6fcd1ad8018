"""Endpoints that fail together are reported as one outage, in one alert."""

import re
from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.decide.selection.ipv6_loss import LAST_IPV6_WAIT_S
from dnslb.decide.status.alerts.outage import OUTAGE_GAP_S, OUTAGE_SPAN_S_MAX
from dnslb.incidents.labels import label_of, with_shown_subject
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.dns.records import Failure
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.status.alerts.outage_setup import (
    API,
    WWW,
    fail_endpoints,
    healthy_sim,
    outage_alerts,
    outage_texts,
    sim_with_many_lbs,
)

LAST_RESORT_TEXT = "their addresses stay in DNS as a last resort"
WITHDRAWN_TEXT = "the failed addresses were withdrawn from DNS"
LISTED_NAMES = "lb0.example.org, lb1.example.org, lb2.example.org"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("policy", "down_count", "message"),
    [
        (
            {},
            1,
            f"192.0.2.1 in {WWW} failed and was withdrawn from DNS; 3 of 4 endpoints healthy",
        ),
        (
            {},
            3,
            (
                f"3 of 4 endpoints in {WWW} failed and were withdrawn from DNS; "
                "1 of 4 endpoints healthy"
            ),
        ),
        (
            {},
            4,
            (
                f"{WWW} is down: all 4 endpoints failed; {LAST_RESORT_TEXT}"
                ". Last check of 192.0.2.1: connection refused"
            ),
        ),
        (
            {"min_published": 2},
            3,
            (
                f"3 of 4 endpoints in {WWW} failed; 2 were withdrawn from DNS and 1 is kept in "
                "DNS to satisfy min-published; 1 of 4 endpoints healthy"
            ),
        ),
    ],
)
def test_outage_alert_states_what_failed_and_the_effect_on_dns(
    policy: dict[str, object], down_count: int, message: str
) -> None:
    sim = healthy_sim(make_balancer(WWW, *[f"192.0.2.{i}" for i in range(1, 5)], **policy))
    fail_endpoints(sim, *[f"192.0.2.{i}" for i in range(1, down_count + 1)])
    assert outage_details(sim) == [message]
    assert outage_alerts(sim)[0].next == f"dnslbctl why {WWW}"
    sim.vote_all("up")
    sim.wait(60)
    assert sim.status.attention == ()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("warn_below", "severities"),
    [
        (0, ["info", "info"]),
        (2, ["info", "info"]),
        (3, ["info", "warning"]),
        (1.0, ["warning", "warning"]),
        (0.51, ["info", "warning"]),
    ],
)
def test_warn_below_sets_when_an_outage_becomes_a_warning(
    warn_below: float, severities: list[str]
) -> None:
    sim = healthy_sim(make_balancer(WWW, *[f"192.0.2.{i}" for i in range(1, 5)]))
    sim.command("drain", "192.0.2.4")  # is not down
    fail_endpoints(sim, "192.0.2.1")
    sim.feed(SettingsChanged(replace(sim.settings, warn_below=warn_below, is_warn_below_set=True)))
    initial_severities = [outage_alerts(sim)[0].severity]
    fail_endpoints(sim, "192.0.2.2")
    assert [*initial_severities, outage_alerts(sim)[0].severity] == severities


def details(sentence: str) -> str:
    """Return an outage's text without its list of servers, which test_outage_servers.py checks."""
    return re.sub(r"^.*? (is|are) failing.*?(\.|, so) ", "", sentence)


def outage_details(sim: ControllerSim) -> list[str]:
    return [*map(details, outage_texts(sim))]


def test_outage_alert_names_an_address_family_with_no_healthy_address() -> None:
    sim = healthy_sim(make_balancer(WWW, "192.0.2.1", "2001:db8::1", "2001:db8::2"))
    fail_endpoints(sim, "2001:db8::1", "2001:db8::2")
    sim.wait(LAST_IPV6_WAIT_S)
    (message,) = outage_details(sim)
    assert message == (
        "2 of 3 endpoints in www.example.org failed and were withdrawn from DNS; "
        "1 of 3 endpoints healthy; no healthy IPv6 address for www.example.org. For "
        "www.example.org, resolvers may remember the record's absence for the zone's negative TTL"
    )
    assert outage_alerts(sim)[0].severity == "warning"


def test_outage_alert_names_the_published_fallback_address() -> None:
    options = {"when_all_down": "fallback", "fallback": ("203.0.113.9",)}
    sim = healthy_sim(make_balancer(WWW, "192.0.2.1", "192.0.2.2", **options))
    fail_endpoints(sim, "192.0.2.1", "192.0.2.2")
    (message,) = outage_details(sim)
    assert message == (
        "www.example.org is down: both endpoints failed and were withdrawn from DNS; "
        "DNS now has 203.0.113.9"
        ". Last check of 192.0.2.1: connection refused"
    )


@pytest.mark.slow
def test_title_of_a_hold_names_only_held_names_and_no_outage() -> None:
    sim = sim_with_many_lbs()
    fail_endpoints(sim, *[f"192.0.{i}.{j}" for i in range(7) for j in range(3)])
    (outage_alert,) = outage_alerts(sim)
    assert (
        label_of(with_shown_subject(outage_alert, sim.status))
        == "withdrawal held (lb6.example.org)"
    )
    fail_endpoints(sim, "192.0.0.3")
    (outage_alert,) = outage_alerts(sim)
    assert label_of(with_shown_subject(outage_alert, sim.status)) == "outage (lb0.example.org)"


@pytest.mark.slow
def test_mass_failure_raises_one_alert_with_one_approve_command() -> None:
    sim = sim_with_many_lbs()
    fail_endpoints(sim, *[f"192.0.{i}.{j}" for i in range(10) for j in range(3)][:26])
    (outage_alert,) = outage_alerts(sim)
    held_ids = sim.held_ids()
    assert outage_alert.severity == "critical"
    assert details(outage_alert.sentence) == (
        f"This affects {LISTED_NAMES} and 6 other names; withdrawals in lb6.example.org, "
        "lb7.example.org and lb8.example.org are held for approval (withdrawal limit exceeded)"
        ". Last check of 192.0.6.2: connection refused"
    )
    assert f" run dnslbctl approve {' '.join(held_ids)}, " in outage_alert.next
    assert [alert for alert in sim.status.attention if alert.part_of is None] == [outage_alert]
    assert {alert.part_of for alert in sim.status.attention} == {None, outage_alert.subject}
    assert sim.command("approve", *held_ids).ok
    assert outage_details(sim) == [
        (
            f"This affects {LISTED_NAMES} and 6 other names; {WITHDRAWN_TEXT}"
            ". Last check of 192.0.0.0: connection refused"
        )
    ]
    assert outage_alerts(sim)[0].severity == "warning"  # More than half are still down.


@pytest.mark.slow
def test_outage_alert_lists_names_with_no_healthy_endpoint() -> None:
    sim = sim_with_many_lbs()
    fail_endpoints(sim, *[f"192.0.{i}.{j}" for i in range(3) for j in range(4)])
    (message,) = outage_details(sim)
    assert message == (
        "lb0.example.org, lb1.example.org and lb2.example.org are down: "
        f"all 12 endpoints failed; {LAST_RESORT_TEXT}"
        ". Last check of 192.0.0.0: connection refused"
    )
    fail_endpoints(sim, *[f"192.0.3.{j}" for j in range(4)])
    assert ", lb2.example.org and 1 other name are down; the failed " in outage_details(sim)[0]


@pytest.mark.slow
def test_outage_alert_mentions_a_single_down_name_in_its_first_clause() -> None:
    sim = sim_with_many_lbs()
    fail_endpoints(sim, *[f"192.0.0.{j}" for j in range(4)], "192.0.1.1")
    (message,) = outage_details(sim)
    assert message == (
        f"lb0.example.org is down: all 4 endpoints failed; {LAST_RESORT_TEXT}. "
        "lb1.example.org is degraded (192.0.1.1 was withdrawn)"
        ". Last check of 192.0.0.0: connection refused"
    )
    fail_endpoints(sim, "192.0.2.1", "192.0.3.1")
    assert outage_details(sim) == [
        (
            "lb0.example.org is down; the failed addresses are still in DNS as a last resort. "
            "This also affects lb1.example.org, lb2.example.org and lb3.example.org, where "
            f"{WITHDRAWN_TEXT}. Last check of 192.0.0.0: connection refused"
        )
    ]


@pytest.mark.slow
def test_outage_of_a_few_names_has_one_sentence_for_each() -> None:
    sim = sim_with_many_lbs()
    fail_endpoints(sim, "192.0.0.1", "192.0.1.1", "192.0.1.2")
    assert outage_details(sim) == [
        (
            "In lb0.example.org, 192.0.0.1 failed and was withdrawn from DNS. "
            "In lb1.example.org, 2 of 4 endpoints failed and were withdrawn from DNS"
        )
    ]


def test_outage_of_a_few_names_starts_with_the_one_that_needs_approval() -> None:
    www_lb = make_balancer(WWW, *[f"192.0.2.{i}" for i in range(1, 5)], max_withdraw=0.5)
    sim = healthy_sim(make_balancer(API, "192.0.3.1", "192.0.3.2"), www_lb)
    fail_endpoints(sim, "192.0.3.1", "192.0.2.1", "192.0.2.2", "192.0.2.3")
    (message,) = outage_details(sim)
    assert message.startswith(f"In {WWW}, 3 of 4 endpoints failed; 1 withdrawal is held")


@pytest.mark.slow
def test_outage_of_one_address_in_many_names_lists_only_three() -> None:
    sim = healthy_sim(
        *(make_balancer(f"lb{i}.example.org", "192.0.2.1", "192.0.2.2") for i in range(10))
    )
    fail_endpoints(sim, "192.0.2.1")
    assert outage_details(sim) == [
        (
            f"This affects {LISTED_NAMES} and 7 other names; "
            "the failed address was withdrawn from DNS"
            ". Last check of 192.0.2.1: connection refused"
        )
    ]


def test_outage_alert_names_a_pause_only_while_it_delays_the_withdrawal() -> None:
    sim = healthy_sim(make_balancer(WWW, "192.0.2.1", "192.0.2.2"))
    assert sim.command("pause").ok
    fail_endpoints(sim, "192.0.2.1")
    failure_text, health_suffix = (
        f"192.0.2.1 in {WWW} failed but is still in DNS",
        "; 1 of 2 endpoints healthy",
    )
    assert outage_details(sim) == [f"{failure_text}, because DNS updates are paused{health_suffix}"]
    sim.holds_writes = True
    assert sim.command("resume").ok
    assert outage_details(sim) == [failure_text + health_suffix]


def test_pause_is_not_blamed_for_an_address_that_would_stay_anyway() -> None:
    sim = healthy_sim(make_balancer(WWW, "192.0.2.1", "192.0.2.2"))
    assert sim.command("pause").ok
    sim.vote_all({"192.0.2.1": "down", "192.0.2.2": "unknown"})
    (message,) = outage_details(sim)
    assert "still in DNS;" in message


def test_outage_alert_names_a_failing_zone_that_delays_the_withdrawal() -> None:
    sim = healthy_sim(make_balancer(WWW, "192.0.2.1", "192.0.2.2"))
    sim.refuse_writes(Failure("temporary", "connection refused"))
    fail_endpoints(sim, "192.0.2.1")
    (message,) = outage_details(sim)
    assert "still in DNS, because dnslb cannot update the zone;" in message


def test_outage_of_one_address_lists_the_names_for_each_dns_status() -> None:
    sim = healthy_sim(make_balancer(WWW, "192.0.2.1"), make_balancer(API, "192.0.2.1", "192.0.2.2"))
    fail_endpoints(sim, "192.0.2.1")
    (alert,) = outage_alerts(sim)
    assert details(alert.sentence) == (
        f"{WWW} is down: 192.0.2.1 failed but is still in DNS as a last resort. "
        f"{API} is degraded (192.0.2.1 was withdrawn)"
        ". Last check of 192.0.2.1: connection refused"
    )
    assert alert.facts.names == (WWW, API)


@pytest.mark.slow
def test_outage_that_takes_a_name_down_includes_its_earlier_failures() -> None:
    sim = healthy_sim(
        make_balancer(WWW, "192.0.2.1", "192.0.2.2"), make_balancer(API, "192.0.2.1", "192.0.2.3")
    )
    fail_endpoints(sim, "192.0.2.2")
    sim.wait(OUTAGE_GAP_S + 5)
    fail_endpoints(sim, "192.0.2.1")
    later_alert, earlier_alert = outage_alerts(sim)
    assert details(later_alert.sentence) == (
        f"{WWW} is down: both endpoints failed; {LAST_RESORT_TEXT}. "
        f"{API} is degraded (192.0.2.1 was withdrawn)"
        ". Last check of 192.0.2.1: connection refused"
    )
    assert details(earlier_alert.sentence).startswith(
        f"192.0.2.2 in {WWW} failed but is still in DNS"
    )
    assert [alert for alert in sim.status.attention if alert.part_of is None] == [later_alert]
    sim.vote_all({"192.0.2.1": "up"})
    sim.wait(60)
    assert [(alert.subject, alert.part_of) for alert in outage_alerts(sim)] == [("192.0.2.2", None)]


def test_earlier_outage_stays_separate_if_it_affects_another_name() -> None:
    sim = healthy_sim(
        make_balancer(WWW, "192.0.2.1", "192.0.2.2"), make_balancer(API, "192.0.2.2", "192.0.2.3")
    )
    fail_endpoints(sim, "192.0.2.2")
    sim.wait(OUTAGE_GAP_S + 5)
    fail_endpoints(sim, "192.0.2.1")
    later_alert, earlier_alert = outage_alerts(sim)
    assert (
        details(later_alert.sentence) == f"{WWW} is down: both endpoints failed; {LAST_RESORT_TEXT}"
        ". Last check of 192.0.2.1: connection refused"
    )
    assert earlier_alert.part_of is None
    assert "down" not in earlier_alert.sentence


@pytest.mark.slow
def test_outage_alert_keeps_its_subject_as_endpoints_fail_and_recover() -> None:
    sim = sim_with_many_lbs()
    for i in range(5):
        fail_endpoints(sim, f"192.0.{i}.1")
        sim.wait(OUTAGE_GAP_S / 2)
    (alert,) = outage_alerts(sim)
    assert alert.sentence.startswith("5 of 40 servers are failing")
    sim.vote_all({"192.0.0.1": "up"})
    sim.wait(10)
    (later_alert,) = outage_alerts(sim)
    assert later_alert.sentence.startswith("4 of 40 servers are failing")
    assert later_alert[:4] == alert[:4]


@pytest.mark.slow
def test_outage_of_one_name_states_how_long_the_failures_took() -> None:
    sim = sim_with_many_lbs(endpoints_per_name=10)
    for i in range(5):
        fail_endpoints(sim, f"192.0.0.{i}")
        sim.wait(OUTAGE_GAP_S / 2)
    assert outage_details(sim)[0].startswith(
        "5 of 10 endpoints in lb0.example.org failed within 20 s and"
    )


@pytest.mark.slow
def test_failure_after_the_grouping_window_is_a_separate_outage() -> None:
    sim = sim_with_many_lbs()
    fail_endpoints(sim, "192.0.0.1")
    sim.wait(OUTAGE_GAP_S + 1)
    fail_endpoints(sim, "192.0.1.1", "192.0.2.1")
    assert [alert.subject for alert in outage_alerts(sim)] == ["192.0.0.1", "192.0.1.1"]
    parent_by_subject = {
        alert.subject: alert.part_of for alert in sim.status.attention if alert.part_of
    }
    assert parent_by_subject == {
        "lb0.example.org": "192.0.0.1",
        "lb1.example.org": "192.0.1.1",
        "lb2.example.org": "192.0.1.1",
    }


@pytest.mark.slow
def test_continuous_failures_start_a_new_outage_after_the_maximum_duration() -> None:
    sim = sim_with_many_lbs()
    for i in range(20):
        fail_endpoints(sim, f"192.0.{i // 2}.{i % 2}")
        sim.wait(OUTAGE_SPAN_S_MAX / 10)
    assert len(outage_alerts(sim)) == 2


@pytest.mark.slow
def test_outages_are_unchanged_after_agents_briefly_stop_reporting() -> None:
    sim = sim_with_many_lbs()
    fail_endpoints(sim, "192.0.1.1")
    sim.wait(100)
    fail_endpoints(sim, "192.0.2.1")
    sim.wait(60, keep_fresh=False)
    assert outage_alerts(sim) == []
    sim.vote_all({})
    assert sorted(outage_details(sim)) == [
        "192.0.1.1 in lb1.example.org failed and is not in DNS; 3 of 4 endpoints healthy",
        "192.0.2.1 in lb2.example.org failed and is not in DNS; 3 of 4 endpoints healthy",
    ]


def test_endpoints_down_at_startup_are_not_reported_as_failing_together() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, "192.0.2.1", "192.0.2.2", "192.0.2.3"))).start()
    sim.vote_all({"192.0.2.1": "up", "192.0.2.2": "down", "192.0.2.3": "down"})
    sim.wait(10)
    (message,) = outage_details(sim)
    assert message == (
        "2 of 3 endpoints in www.example.org have been down since checks began and are not "
        "in DNS; 1 of 3 endpoints healthy"
    )


def test_outage_alert_names_the_shared_server_or_site() -> None:
    def lb_with_sites(name: str) -> LoadBalancer:
        lb = make_balancer(name, "192.0.2.1", "192.0.2.2", "192.0.2.3")
        sites = ("fra", "fra", "ber")
        return replace(
            lb,
            endpoints=tuple(
                replace(endpoint, site=site)
                for endpoint, site in zip(lb.endpoints, sites, strict=True)
            ),
        )

    sim = healthy_sim(lb_with_sites(WWW), lb_with_sites(API))
    fail_endpoints(sim, "192.0.2.1")
    cause = "Last check of 192.0.2.1: connection refused"
    assert outage_details(sim) == [
        f"192.0.2.1 in {API} and {WWW} failed and was withdrawn from DNS. {cause}"
    ]
    fail_endpoints(sim, "192.0.2.2")
    failure_text = f"4 of 6 endpoints in {API} and {WWW} (all at site fra) failed"
    loss = "Too few working servers remain for api.example.org and www.example.org"
    assert outage_details(sim) == [f"{failure_text} and were withdrawn from DNS. {loss}. {cause}"]
    assert {alert.kind for alert in sim.status.attention if alert.part_of} == {
        "degraded",
        "site-down",
    }


@pytest.mark.slow
def test_two_outages_started_by_one_address_have_distinct_subjects() -> None:
    """The address recovers in one name, but not in the other."""
    sim = healthy_sim(
        make_balancer(WWW, "http://192.0.2.1:80/", "192.0.2.2"),
        make_balancer(API, "192.0.2.1", "192.0.2.2"),
    )
    fail_endpoints(sim, "192.0.2.1")
    assert sim.command("force-up", "192.0.2.1", lb=WWW).ok
    sim.wait(100)
    assert sim.command("clear", "192.0.2.1", lb=WWW).ok
    assert len({alert.subject for alert in outage_alerts(sim)}) == len(outage_alerts(sim)) == 2
