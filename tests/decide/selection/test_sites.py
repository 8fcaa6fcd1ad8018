"""An override on a site applies to all its endpoints, and never leaves a name without service."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import DeadlineReached, SettingsChanged
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.state.decision_settings import GuardSettings
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

WWW, API, SHOP_NAME = "www.example.org", "api.example.org", "shop.example.org"
FRA_IP_1, FRA_IP_2, AMS_IP_1, AMS_IP_2 = "192.0.2.1", "192.0.2.2", "198.51.100.1", "198.51.100.2"


def site_endpoint(site: str, address: str, priority: int = 0) -> EndpointSpec:
    return replace(make_endpoint(f"tcp://{address}:80", priority=priority), site=site)


def start_sim(*loadbalancers: LoadBalancer) -> ControllerSim:
    sim = ControllerSim(settings(*loadbalancers)).start()
    sim.vote_all("up")
    sim.wait(5)
    return sim


def test_drained_site_is_withdrawn_from_all_names_including_later_ones() -> None:
    www_lb = make_balancer(WWW, site_endpoint("fra", FRA_IP_1), site_endpoint("ams", AMS_IP_1))
    sim = start_sim(
        www_lb, make_balancer(API, site_endpoint("fra", FRA_IP_2), site_endpoint("ams", AMS_IP_2))
    )
    response = sim.command("drain", "site:FRA")
    assert response.sentence == "site fra (2 endpoints in 2 load balancers) is drained"
    assert (sim.dns(WWW), sim.dns(API)) == ((AMS_IP_1,), (AMS_IP_2,))

    new_lb = make_balancer(
        SHOP_NAME, site_endpoint("fra", "192.0.2.3"), site_endpoint("ams", "198.51.100.3")
    )
    sim.settings = settings(*sim.settings.loadbalancers, new_lb)
    sim.feed(SettingsChanged(sim.settings))
    sim.vote_all("up")
    sim.wait(5)
    assert sim.dns(SHOP_NAME) == ("198.51.100.3",)

    assert sim.command("clear", "site:fra").ok
    sim.wait(5)
    assert sim.dns(WWW) == (FRA_IP_1, AMS_IP_1)


def test_drained_site_still_serves_names_with_no_other_healthy_address() -> None:
    www_lb = make_balancer(WWW, site_endpoint("fra", FRA_IP_1), site_endpoint("ams", AMS_IP_1))
    sim = start_sim(www_lb, make_balancer(API, site_endpoint("fra", FRA_IP_2)))
    assert sim.command("drain", "site:fra").ok
    assert (sim.dns(WWW), sim.dns(API)) == ((AMS_IP_1,), (FRA_IP_2,))

    sim.vote_all({AMS_IP_1: "down"})
    sim.wait(5)
    assert sim.dns(WWW) == (FRA_IP_1,)
    assert "because no other address is available" in sim.status.loadbalancers[WWW].sentence
    sim.vote_all({AMS_IP_1: "up"})
    sim.wait(5)
    assert sim.dns(WWW) == (AMS_IP_1,)


def test_drained_site_stays_published_while_the_health_of_the_others_is_unknown() -> None:
    """Unknown is not down, but an address of unknown health cannot be relied on alone either."""
    sim = start_sim(
        make_balancer(WWW, site_endpoint("fra", FRA_IP_1), site_endpoint("ams", AMS_IP_1))
    )
    sim.vote_all({AMS_IP_1: "unknown"})
    assert sim.command("drain", "site:fra").ok
    sim.wait(5)
    assert sim.dns(WWW) == (FRA_IP_1, AMS_IP_1)
    sim.vote_all({AMS_IP_1: "up"})
    sim.wait(5)
    assert sim.dns(WWW) == (AMS_IP_1,)
    sim.vote_all({AMS_IP_1: "unknown"})
    sim.wait(5)
    assert sim.dns(WWW) == (AMS_IP_1,)


def test_endpoint_override_takes_precedence_over_its_site_override() -> None:
    sim = start_sim(
        make_balancer(
            WWW,
            site_endpoint("fra", FRA_IP_1),
            site_endpoint("fra", FRA_IP_2),
            site_endpoint("ams", AMS_IP_1),
        )
    )
    assert sim.command("force-up", FRA_IP_1).ok
    assert sim.command("drain", "site:fra").ok
    assert sim.dns(WWW) == (FRA_IP_1, AMS_IP_1)
    assert sim.command("clear", FRA_IP_1).ok
    assert sim.dns(WWW) == (AMS_IP_1,)


def test_a_site_can_be_drained_in_one_name_alone() -> None:
    www_lb = make_balancer(WWW, site_endpoint("fra", FRA_IP_1), site_endpoint("ams", AMS_IP_1))
    sim = start_sim(
        www_lb, make_balancer(API, site_endpoint("fra", FRA_IP_2), site_endpoint("ams", AMS_IP_2))
    )
    assert sim.command("drain", "site:fra", lb=WWW).ok
    assert (sim.dns(WWW), sim.dns(API)) == ((AMS_IP_1,), (FRA_IP_2, AMS_IP_2))
    assert sim.command("clear", "site:fra", lb=API).ok
    assert sim.state.operator.overrides, "nothing overrides it there, and www is not meant"
    assert sim.command("clear", "site:fra").ok
    sim.wait(5)
    assert sim.dns(WWW) == (FRA_IP_1, AMS_IP_1)


def test_site_drain_below_min_published_is_refused_unless_the_operator_insists() -> None:
    endpoints = (site_endpoint("fra", FRA_IP_1), site_endpoint("ams", AMS_IP_1))
    sim = start_sim(make_balancer(WWW, *endpoints, min_published=2))
    response = sim.command("drain", "site:fra")
    assert not response.ok
    assert response.sentence.startswith(f"{WWW} would have fewer healthy addresses")
    assert sim.command("drain", "site:fra", is_confirmed=True).ok
    assert sim.dns(WWW) == (AMS_IP_1,)


def test_site_that_is_down_can_be_drained_despite_min_published() -> None:
    sim = start_sim(
        make_balancer(
            WWW, site_endpoint("fra", FRA_IP_1), site_endpoint("ams", AMS_IP_1), min_published=2
        )
    )
    sim.vote_all({FRA_IP_1: "down"})
    sim.wait(5)
    assert sim.command("drain", "site:fra").ok


@pytest.mark.parametrize("subject", ["site:", "site:no where", "site:ber"])
def test_an_unknown_site_is_refused(subject: str) -> None:
    sim = start_sim(make_balancer(WWW, site_endpoint("fra", FRA_IP_1)))
    assert not sim.command("drain", subject).ok


def test_site_drain_without_expiry_raises_an_alert_with_the_clear_command() -> None:
    sim = start_sim(
        make_balancer(WWW, site_endpoint("fra", FRA_IP_1), site_endpoint("ams", AMS_IP_1))
    )
    assert sim.command("drain", "site:fra").ok
    sim.now = sim.now.advanced_by(7 * 86400)
    sim.feed(DeadlineReached())
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "endless-drain"]
    assert alert.next == "dnslbctl clear site:fra"


def site_endpoints(site: str, ip_prefix: str, count: int, priority: int = 0) -> list[EndpointSpec]:
    return [site_endpoint(site, f"{ip_prefix}.{i}", priority) for i in range(1, count + 1)]


FRA_ENDPOINTS, AMS_ENDPOINTS = (
    site_endpoints("fra", "192.0.2", 8),
    site_endpoints("ams", "198.51.100", 4),
)


def vote_down(sim: ControllerSim, endpoints: list[EndpointSpec]) -> None:
    sim.vote_all({e.address: "down" for e in endpoints})


def test_failure_of_one_whole_site_is_exempt_from_the_withdrawal_limit() -> None:
    """Without sites, the guard would not allow withdrawing 8 of 12 addresses."""
    sim = start_sim(make_balancer(WWW, *FRA_ENDPOINTS, *AMS_ENDPOINTS))
    vote_down(sim, FRA_ENDPOINTS)
    assert sorted(sim.dns(WWW)) == [e.address for e in AMS_ENDPOINTS]
    assert not sim.held_ids()


@pytest.mark.parametrize("pause_s", [0, 10])
def test_two_sites_that_fail_at_once_are_held(pause_s: float) -> None:
    sim = start_sim(make_balancer(WWW, *FRA_ENDPOINTS, *AMS_ENDPOINTS))
    if pause_s:
        vote_down(sim, FRA_ENDPOINTS)
        sim.wait(pause_s)
        vote_down(sim, AMS_ENDPOINTS[1:])
        assert sorted(sim.dns(WWW)) == [e.address for e in AMS_ENDPOINTS]
    else:
        vote_down(sim, FRA_ENDPOINTS + AMS_ENDPOINTS[1:])
        assert len(sim.dns(WWW)) == 6
    assert len(sim.held_ids()) == 1


def test_withdrawal_limit_applies_to_a_name_with_only_one_site() -> None:
    sim = start_sim(make_balancer(WWW, *FRA_ENDPOINTS, *site_endpoints("fra", "198.51.100", 4)))
    vote_down(sim, FRA_ENDPOINTS)
    assert len(sim.dns(WWW)) == 6
    assert len(sim.held_ids()) == 1


def test_failover_to_a_standby_site_and_back_in_one_window_needs_no_approval() -> None:
    standbys = site_endpoints("ams", "198.51.100", 8, priority=1)
    sim = start_sim(make_balancer(WWW, *FRA_ENDPOINTS, *standbys))
    vote_down(sim, FRA_ENDPOINTS)
    sim.wait(5)
    assert sorted(sim.dns(WWW)) == [e.address for e in standbys]
    sim.vote_all("up")
    sim.wait(10)
    assert sorted(sim.dns(WWW)) == [e.address for e in FRA_ENDPOINTS]
    assert not sim.held_ids()


def test_zero_max_withdraw_also_applies_to_a_whole_site() -> None:
    sim = start_sim(make_balancer(WWW, *FRA_ENDPOINTS, *AMS_ENDPOINTS, max_withdraw=0.0))
    vote_down(sim, FRA_ENDPOINTS)
    assert len(sim.dns(WWW)) == 12


def test_zero_total_limit_also_applies_to_a_whole_site() -> None:
    """Rule 4.4 of `guard.md`."""
    sim = ControllerSim(
        settings(make_balancer(WWW, *FRA_ENDPOINTS, *AMS_ENDPOINTS), guard=GuardSettings(0.0))
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    vote_down(sim, FRA_ENDPOINTS)
    assert len(sim.dns(WWW)) == 12


def test_status_counts_endpoints_per_site_and_a_down_site_raises_one_alert() -> None:
    lbs = [make_balancer(name, *FRA_ENDPOINTS[:2], *AMS_ENDPOINTS[:1]) for name in (WWW, API)]
    sim = start_sim(*lbs)
    assert [(s.name, s.names, *s.counts) for s in sim.status.sites] == [
        ("ams", 2, 2, 2, 0, 2),
        ("fra", 2, 4, 4, 0, 4),
    ]
    vote_down(sim, FRA_ENDPOINTS[:2])
    assert [(s.name, *s.counts) for s in sim.status.sites][1] == ("fra", 4, 0, 4, 0)
    outage_alert, *parts = [alert for alert in sim.status.attention if alert.severity == "warning"]
    assert {alert.key for alert in parts} == {
        ("site-down", "fra"),
        ("degraded", WWW),
        ("degraded", API),
    }
    assert {alert.part_of for alert in parts} == {outage_alert.subject}

    sim.settings = settings(lbs[0])
    sim.feed(SettingsChanged(sim.settings))
    assert [(s.name, s.names) for s in sim.status.sites] == [("ams", 1), ("fra", 1)]
    assert sim.command("drain", "site:fra").ok
    assert not [alert for alert in sim.status.attention if alert.kind == "site-down"]
    assert [s.override is not None for s in sim.status.sites] == [False, True]
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "site-overridden"]
    assert alert.next == "dnslbctl clear site:fra"
