"""Discovered endpoints take effect only after they are stored."""

from dataclasses import replace

import pytest

from dnslb.control.why import why_message
from dnslb.decide.events_and_actions import (
    LeaseChanged,
    SettingsChanged,
    StateLoaded,
)
from dnslb.model.balancers.loadbalancer import (
    ANY_ADDRESS,
    EndpointSource,
    EndpointSpec,
    LoadBalancer,
    Policy,
)
from dnslb.model.balancers.merge_discovered_endpoints import Target, with_discovered_endpoints
from dnslb.model.checks.monitor import Monitor
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings
from tests.decide.state.discovery_setup import (
    IP_A,
    IP_B,
    IP_C,
    IP_D,
    SOURCE_HOST,
    WWW,
    discover_addresses,
    discovering_balancer,
)


def published_sim(*addresses: str, **policy: object) -> ControllerSim:
    sim = ControllerSim(settings(discovering_balancer(**policy))).start()
    discover_addresses(sim, *addresses)
    sim.vote_all("up")
    sim.wait(5)
    assert sim.dns(WWW) == addresses
    return sim


def test_old_addresses_stay_published_until_discovered_ones_pass_their_checks() -> None:
    sim = published_sim(IP_A, IP_B)
    discover_addresses(sim, IP_A, IP_C)
    assert sim.status.monitors.monitors[1] == Monitor("tcp", IP_C, 80)
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_B)
    sim.vote_all({IP_C: "up"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_C)


def test_discovered_data_cannot_choose_the_command_to_execute() -> None:
    """Safety rule 4.13."""
    malicious_target = Target(IP_A, 25, "exec", "/bin/evil {host}")
    exec_monitor = Monitor.from_url(f"exec://{ANY_ADDRESS}:1/bin/check {{host}}", allow_exec=True)
    for template_monitor, url in (
        (Monitor("tcp", ANY_ADDRESS, 1), f"tcp://{IP_A}:25"),
        (exec_monitor, f"exec://{IP_A}:25/bin/check {{host}}"),
    ):
        source = EndpointSource(SOURCE_HOST, (EndpointSpec(template_monitor, ANY_ADDRESS),))
        (lb,) = with_discovered_endpoints(
            (LoadBalancer(WWW, (), sources=(source,)),), {SOURCE_HOST: (malicious_target,)}
        )
        assert [lb_endpoint.label for lb_endpoint in lb.endpoints] == [url]


def test_dns_is_unchanged_until_an_endpoint_is_discovered() -> None:
    """Rule 3.11 of `votes.md`."""
    sim = ControllerSim(settings(discovering_balancer(when_all_down="fallback", fallback=(IP_D,))))
    sim.publish(WWW, IP_A)
    sim.start()
    sim.wait(100)
    assert sim.dns(WWW) == (IP_A,)
    assert not sim.applied_plans
    assert f"discovered yet from {SOURCE_HOST}" in sim.status.loadbalancers[WWW].sentence
    assert "all-down" not in sim.alert_kinds()
    lb_view = sim.status.loadbalancers[WWW]
    assert why_message(sim.status, lb_view, sim.now)["sources"] == [SOURCE_HOST]


def test_unstored_discovery_result_is_unused_and_failover_continues() -> None:
    """Rule 3.11 of `votes.md`."""
    sim = published_sim(IP_A, IP_B)
    sim.commit_errors.append("a member of an older release does not know this")
    discover_addresses(sim, IP_A, IP_B, IP_C)
    assert len(sim.status.monitors) == 2
    assert "state-store" not in sim.alert_kinds()
    sim.vote_all({IP_B: "down"})
    sim.wait(6)
    assert sim.dns(WWW) == (IP_A,)
    discover_addresses(sim, IP_A, IP_B, IP_C)
    assert len(sim.status.monitors) == 3


def test_new_leader_continues_with_the_stored_discovered_endpoints() -> None:
    old_sim = published_sim(IP_A, IP_B)
    sim = ControllerSim(
        old_sim.settings, records=old_sim.records, state=old_sim.state, now=old_sim.now
    )
    sim.start(with_lease=False)
    assert len(sim.status.monitors) == 2
    discover_addresses(sim, IP_C)
    assert len(sim.status.monitors) == 2, "only the lease holder says what is found"
    sim.feed(LeaseChanged(sim.make_lease(term=1)))
    sim.vote_all("up")
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert not sim.applied_plans


def test_switch_from_static_addresses_to_discovery_never_publishes_the_standby() -> None:
    standby = make_endpoint(f"tcp://{IP_D}:80", priority=1)
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B, standby))).start()
    sim.vote_all("up")
    sim.wait(5)
    plan_count = len(sim.applied_plans)
    discovering_lb = discovering_balancer()
    sim.feed(SettingsChanged(settings(replace(discovering_lb, endpoints=(standby,)))))
    sim.vote_all("up")
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_B)
    discover_addresses(sim, IP_A, IP_B)
    sim.vote_all("up")
    sim.wait(5)
    assert (sim.dns(WWW), len(sim.applied_plans)) == ((IP_A, IP_B), plan_count)


def test_rediscovered_endpoint_keeps_its_health_state_and_age() -> None:
    sim = published_sim(IP_A, IP_B)
    sim.wait(50)
    sim.log.clear()
    discover_addresses(sim, IP_A, IP_B, IP_C)
    assert not [text for kind, text in sim.log if kind == "verdict"]
    ages_s = [sim.now.wall - e.since_wall for e in sim.status.loadbalancers[WWW].endpoints]
    assert [age_s > 50 for age_s in ages_s] == [True, True, False]


def test_a_follower_uses_what_the_leader_stores() -> None:
    leader = published_sim(IP_A)
    follower = ControllerSim(leader.settings).start(with_lease=False)
    assert not follower.status.monitors.monitors
    follower.feed(StateLoaded(leader.state, 0.0))
    assert [monitor.host for monitor in follower.status.monitors.monitors] == [IP_A]


def test_short_discovery_result_withdraws_at_most_half_at_once() -> None:
    """Rule 4.4 of `guard.md`."""
    sim = published_sim(*(f"192.0.2.{i}" for i in range(1, 9)))
    discover_addresses(sim, IP_A)
    sim.wait(100)
    assert len(sim.dns(WWW)) == 4
    (held_id,) = sim.held_ids()
    assert sim.command("approve", held_id).ok
    assert sim.dns(WWW) == (IP_A,)
    discover_addresses(sim, IP_A, IP_B, IP_C)
    sim.vote_all("up")
    sim.wait(5)
    discover_addresses(sim, IP_B, IP_C)
    sim.wait(5)
    assert sim.dns(WWW) == (IP_B, IP_C), "an ordinary change"


def test_a_list_that_shrinks_is_held_like_a_mass_failure() -> None:
    """Rule 4.4 of `guard.md`."""
    addresses = tuple(f"192.0.2.{i}" for i in range(10, 30))
    sim = published_sim(*addresses)
    discover_addresses(sim, addresses[0])
    sim.wait(100)
    assert len(sim.dns(WWW)) == 10
    assert "held-withdrawal" in sim.alert_kinds()


def test_replacing_the_only_ipv6_address_is_not_a_list_that_shrinks() -> None:
    """Rule 4.4 of `guard.md`."""
    ipv6_address = "2001:db8::4"
    sim = ControllerSim(settings(discovering_balancer())).start()
    discover_addresses(sim, IP_A, IP_B, ipv6_address)
    sim.vote_all("up")
    sim.wait(5)
    sim.vote_all({IP_A: "down", IP_B: "down"})
    discover_addresses(sim, IP_A, IP_B, IP_C)
    sim.vote_all({IP_C: "up"})
    sim.wait(5)
    assert (sim.dns(WWW), sim.dns(WWW, "AAAA"), sim.held_ids()) == ((IP_C,), (), [])


def test_failed_addresses_that_are_still_listed_do_not_count_as_dropped() -> None:
    """Rule 4.4 of `guard.md`."""
    sim = published_sim(IP_A, IP_B, IP_C, IP_D)
    assert sim.command("pause").ok
    sim.vote_all({IP_A: "down", IP_B: "down"})
    discover_addresses(sim, IP_A, IP_B, IP_C)
    assert sim.command("resume").ok
    sim.wait(5)
    assert (sim.dns(WWW), sim.held_ids()) == ((IP_C,), [])


def test_dropping_the_last_address_after_a_failure_is_held() -> None:
    """Rule 4.4 of `guard.md`."""
    sim = published_sim(IP_A, IP_B, when_all_down="none")
    sim.vote_all({IP_B: "down"})
    discover_addresses(sim, IP_B)
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A,)
    assert "held-withdrawal" in sim.alert_kinds()


def test_address_that_another_tool_added_is_not_a_list_that_shrinks() -> None:
    """Rule 4.4 of `guard.md`."""
    sim = published_sim(IP_A, IP_B)
    sim.publish(WWW, IP_A, IP_B, *(f"203.0.113.{number}" for number in range(4)))
    assert sim.command("sync").ok
    assert (sim.dns(WWW), sim.held_ids()) == ((IP_A, IP_B), [])


def test_discovery_result_is_not_held_as_a_configuration_change() -> None:
    """Rule 3.11 of `votes.md`."""
    sim_settings = settings(discovering_balancer(IP_A), digest="same")
    old_sim = ControllerSim(sim_settings).start()
    old_sim.vote_all("up")
    old_sim.wait(5)
    discover_addresses(old_sim, IP_B)
    sim = ControllerSim(
        sim_settings, records=old_sim.records, state=old_sim.state, now=old_sim.now
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_B)
    discover_addresses(sim, IP_B, IP_C)
    sim.vote_all("up")
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_B, IP_C)
    assert "held-configuration" not in sim.alert_kinds()


def test_discovery_source_removed_from_the_config_is_forgotten() -> None:
    sim = published_sim(IP_A, IP_B)
    sim.feed(SettingsChanged(settings(discovering_balancer(IP_C, source="other.example"))))
    assert not sim.state.discovered_endpoints
    discover_addresses(sim, IP_D)
    assert not sim.state.discovered_endpoints, "an answer that comes late"


def test_static_endpoint_takes_precedence_over_its_discovered_duplicate() -> None:
    sim = ControllerSim(settings(discovering_balancer(IP_A, IP_B))).start()
    discover_addresses(sim, IP_B, IP_C)
    assert [monitor.host for monitor in sim.status.monitors.monitors] == [IP_A, IP_B, IP_C]


@pytest.mark.slow
def test_rediscovered_failed_endpoint_still_needs_failback_approval() -> None:
    """Rule 4.12 of `votes.md`."""
    sim = published_sim(IP_A, IP_B, failback="manual")
    sim.vote_all({IP_A: "down"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_B,)
    discover_addresses(sim, IP_B)
    sim.wait(60)
    discover_addresses(sim, IP_A, IP_B)
    sim.vote_all("up")
    sim.wait(10)
    assert sim.dns(WWW) == (IP_B,)
    (held_id,) = sim.held_ids()
    assert sim.command("approve", held_id).ok
    assert sim.dns(WWW) == (IP_A, IP_B)


def test_failback_holds_are_forgotten_when_the_last_source_is_removed() -> None:
    """Rule 4.12 of `votes.md`."""
    sim = published_sim(IP_A, IP_B, failback="manual")
    sim.vote_all({IP_A: "down"})
    sim.wait(5)
    discover_addresses(sim, IP_B)
    sim.wait(5)
    assert sim.state.guard.kept_out
    sim.settings = settings(make_balancer(WWW, IP_B, failback="manual"))
    sim.feed(SettingsChanged(sim.settings))
    sim.wait(5)
    assert not sim.state.guard.kept_out


@pytest.mark.slow
def test_hostname_fallback_is_published_only_once_it_is_resolved() -> None:
    policy = Policy(when_all_down="fallback", fallback=(IP_C,), fallback_names=("sorry.example",))
    unresolved_policy = replace(policy, fallback=())
    for case_policy, ips_before, ips_after in (
        (policy, (IP_C,), (IP_C, IP_D)),
        (unresolved_policy, (IP_A, IP_B), (IP_D,)),
    ):
        sim = ControllerSim(
            settings(replace(make_balancer(WWW, IP_A, IP_B), policy=case_policy))
        ).start()
        sim.vote_all("up")
        sim.wait(5)
        sim.vote_all("down")
        sim.wait(5)
        assert sim.dns(WWW) == ips_before
        discover_addresses(sim, IP_D, source="sorry.example")
        sim.wait(5)
        assert sim.dns(WWW) == ips_after
