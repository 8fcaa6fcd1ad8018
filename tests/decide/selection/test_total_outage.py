"""What is published while all endpoints fail and then recover (`votes.md` 4.9)."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged
from dnslb.decide.selection.ipv6_loss import LAST_IPV6_WAIT_S
from dnslb.model.operator_commands import CommandKind
from dnslb.model.views.status import ControllerStatus
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

WWW, API = "www.example.org", "api.example.org"
IP_A, IP_B, IP_C, IP_D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"
IPV6_A, IPV6_B = "2001:db8::6", "2001:db8::7"


def healthy_sim(*addresses: str, **policy: object) -> ControllerSim:
    sim = ControllerSim(settings(make_balancer(WWW, *addresses, **policy))).start()
    sim.vote_all("up")
    sim.wait(5)
    assert published_ips(sim) == addresses
    return sim


def published_ips(sim: ControllerSim, name: str = WWW) -> tuple[str, ...]:
    return sim.dns(name) + sim.dns(name, "AAAA")


def fail_in_turn(sim: ControllerSim, *addresses: str, gap_s: float = 1.0) -> None:
    for address in addresses:
        sim.vote_all({address: "down"})
        sim.wait(gap_s)


def restart_controller(
    old_sim: ControllerSim, *, downtime_s: float = 1.0, **options: object
) -> ControllerSim:
    """Another process that takes over what was stored."""
    new_sim = ControllerSim(
        replace(old_sim.settings, **options),  # type: ignore[arg-type]
        records=old_sim.records,
        state=old_sim.state,
        now=old_sim.now.advanced_by(downtime_s),
    )
    return new_sim.start(guard_age_s=downtime_s)


@pytest.mark.slow
@pytest.mark.parametrize(
    "addresses", [(IP_A, IP_B, IP_C), (IP_A, IP_B, IPV6_A), (IPV6_A, IPV6_B), (IP_A, IPV6_A)]
)
def test_all_addresses_are_republished_when_the_last_one_fails(addresses: tuple[str, ...]) -> None:
    sim = healthy_sim(*addresses)
    fail_in_turn(sim, *addresses)
    assert published_ips(sim) == addresses
    for address in addresses:
        sim.vote_all({address: "up"})
        sim.wait(0.5)
        assert published_ips(sim) == addresses, "the set is whole throughout the recovery"
    sim.wait(60)
    assert published_ips(sim) == addresses


@pytest.mark.slow
def test_address_withdrawn_over_ten_minutes_ago_is_not_republished() -> None:
    """Rule 4.9 of `votes.md`."""
    sim = healthy_sim(IP_A, IP_B, IP_C)
    fail_in_turn(sim, IP_A, gap_s=595)
    fail_in_turn(sim, IP_B, gap_s=15)
    fail_in_turn(sim, IP_C)
    assert published_ips(sim) == (IP_B, IP_C)


@pytest.mark.parametrize("command_kind", ["drain", "force-down"])
def test_address_withdrawn_by_an_override_is_not_republished(command_kind: CommandKind) -> None:
    """Rule 4.9 of `votes.md`."""
    sim = healthy_sim(IP_A, IP_B, IP_C)
    fail_in_turn(sim, IP_A)
    assert sim.command(command_kind, IP_A).ok
    fail_in_turn(sim, IP_B, IP_C)
    assert published_ips(sim) == (IP_B, IP_C)


@pytest.mark.slow
def test_addresses_still_down_after_the_recovery_grace_period_are_withdrawn() -> None:
    sim = healthy_sim(IP_A, IP_B, IP_C)
    fail_in_turn(sim, IP_A, IP_B, IP_C)
    sim.vote_all({IP_B: "up"})
    sim.wait(12.9)
    assert published_ips(sim) == (IP_A, IP_B, IP_C)
    sim.wait(0.2)
    assert published_ips(sim) == (IP_B,)


@pytest.mark.slow
def test_an_endpoint_that_flaps_during_the_recovery_does_not_shrink_the_set() -> None:
    sim = healthy_sim(IP_A, IP_B, IP_C)
    fail_in_turn(sim, IP_A, IP_B, IP_C)
    for _ in range(3):
        sim.vote_all({IP_B: "up"})
        sim.wait(2)
        sim.vote_all({IP_B: "down"})
        assert published_ips(sim) == (IP_A, IP_B, IP_C)
        sim.vote_all({IP_C: "up"})
        sim.wait(1)
    assert published_ips(sim) == (IP_A, IP_B, IP_C)
    sim.wait(20)
    assert published_ips(sim) == (IP_C,)


@pytest.mark.slow
def test_total_outage_does_not_republish_a_long_withdrawn_address() -> None:
    sim = healthy_sim(IP_A, IP_B, IP_C)
    fail_in_turn(sim, IP_A, gap_s=601)
    fail_in_turn(sim, IP_B, IP_C)
    assert published_ips(sim) == (IP_B, IP_C)


@pytest.mark.slow
def test_ten_minute_republish_window_keeps_running_across_a_restart() -> None:
    for downtime_s, expected_ips in ((300, (IP_A, IP_B, IP_C)), (700, (IP_B, IP_C))):
        sim = healthy_sim(IP_A, IP_B, IP_C)
        fail_in_turn(sim, IP_A, gap_s=100)
        sim = restart_controller(sim, downtime_s=downtime_s)
        sim.vote_all({IP_A: "down", IP_B: "up", IP_C: "up"})
        sim.wait(5)
        fail_in_turn(sim, IP_B, IP_C)
        assert published_ips(sim) == expected_ips


@pytest.mark.slow
@pytest.mark.parametrize("is_simultaneous", [True, False])
def test_total_outage_state_survives_a_restart(is_simultaneous: bool) -> None:
    """If all failed at one instant, DNS never changed, so the outage itself must be stored."""
    sim = healthy_sim(IP_A, IP_B, IPV6_A)
    if is_simultaneous:
        sim.vote_all("down")
    else:
        fail_in_turn(sim, IP_A, IP_B, IPV6_A)
    sim = restart_controller(sim)
    sim.vote_all({IP_A: "down", IP_B: "up", IPV6_A: "down"})
    assert published_ips(sim) == (IP_A, IP_B, IPV6_A)
    sim.wait(5)
    assert published_ips(sim) == (IP_A, IP_B, IPV6_A)
    sim.vote_all({IPV6_A: "up"})
    sim.wait(60)
    assert published_ips(sim) == (IP_B, IPV6_A)


def test_single_failure_during_a_restart_is_not_a_total_outage() -> None:
    sim = restart_controller(healthy_sim(IP_A, IP_B, IP_C))
    sim.vote_all({IP_A: "down", IP_B: "up", IP_C: "up"})
    assert published_ips(sim) == (IP_B, IP_C)


@pytest.mark.slow
def test_new_leader_continues_the_recovery_grace_period() -> None:
    sim = healthy_sim(IP_A, IP_B, IP_C)
    fail_in_turn(sim, IP_A, IP_B, IP_C)
    sim.vote_all({IP_A: "up"})
    sim.wait(5)
    new_sim = ControllerSim(sim.settings, records=sim.records, state=sim.state, now=sim.now)
    new_sim.start(with_lease=False)
    new_sim.vote_all({IP_A: "up", IP_B: "down", IP_C: "down"})
    new_sim.wait(1)
    new_sim.feed(LeaseChanged(new_sim.make_lease()))
    new_sim.vote_all({})
    new_sim.wait(5)
    assert published_ips(new_sim) == (IP_A, IP_B, IP_C)
    new_sim.wait(10)
    assert published_ips(new_sim) == (IP_A,)


@pytest.mark.slow
def test_names_that_share_an_endpoint_are_evaluated_independently() -> None:
    sim = ControllerSim(
        settings(make_balancer(WWW, IP_A, IP_B), make_balancer(API, IP_B, IP_C))
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    fail_in_turn(sim, IP_A, IP_B)
    assert published_ips(sim) == (IP_A, IP_B), "all of it is dead"
    assert published_ips(sim, API) == (IP_C,), "one of it lives"
    fail_in_turn(sim, IP_C)
    assert published_ips(sim, API) == (IP_B, IP_C)
    sim.vote_all({IP_B: "up"})
    sim.wait(20)
    assert published_ips(sim) == (IP_B,)
    assert published_ips(sim, API) == (IP_B,)


def test_a_reload_during_the_outage_changes_nothing() -> None:
    """This also holds if it changes every check, so that health is unknown for a while."""
    sim = healthy_sim(IP_A, IP_B, IP_C)
    fail_in_turn(sim, IP_A, IP_B, IP_C)
    changed_lb = make_balancer(WWW, *(make_endpoint(f"http://{a}:80") for a in (IP_A, IP_B, IP_C)))
    sim.settings = replace(sim.settings, loadbalancers=(changed_lb,))
    sim._votes_by_agent.clear()
    sim.feed(SettingsChanged(sim.settings))
    assert published_ips(sim) == (IP_A, IP_B, IP_C)
    sim.vote_all({IP_A: "down", IP_B: "up", IP_C: "down"})
    sim.wait(5)
    assert published_ips(sim) == (IP_A, IP_B, IP_C)


@pytest.mark.slow
def test_republished_addresses_are_withdrawn_after_the_outage_without_approval() -> None:
    """The first withdrawal was within the limit, so counting it again must not hold it now."""
    sim = healthy_sim(IP_A, IP_B, IP_C, IP_D, max_withdraw=0.25)
    fail_in_turn(sim, IP_A, gap_s=61)
    fail_in_turn(sim, IP_B, gap_s=61)
    fail_in_turn(sim, IP_C, gap_s=61)
    fail_in_turn(sim, IP_D, gap_s=61)
    assert published_ips(sim) == (IP_A, IP_B, IP_C, IP_D)
    sim.vote_all({IP_D: "up"})
    sim.wait(20)
    assert published_ips(sim) == (IP_D,)
    assert not sim.held_ids()


@pytest.mark.slow
def test_what_the_guard_held_is_held_after_the_outage_too() -> None:
    sim = healthy_sim(IP_A, IP_B, IP_C, IP_D, max_withdraw=0.5)
    sim.vote_all({IP_A: "down", IP_B: "down", IP_C: "down"})
    assert published_ips(sim) == (IP_C, IP_D)
    (held_id,) = sim.held_ids()
    sim.vote_all({IP_D: "down"})
    assert published_ips(sim) == (IP_A, IP_B, IP_C, IP_D)
    sim.vote_all({IP_D: "up"})
    sim.wait(20)
    assert published_ips(sim) == (IP_C, IP_D)
    assert sim.held_ids() == [held_id]


@pytest.mark.slow
def test_withdrawing_republished_addresses_counts_against_the_limit() -> None:
    """Otherwise an outage would double the withdrawals allowed in a window."""
    addresses = tuple(f"192.0.2.{i}" for i in range(1, 21))
    sim = healthy_sim(*sorted(addresses))
    fail_in_turn(sim, *addresses[:10], gap_s=0.1)
    fail_in_turn(sim, *addresses[10:], gap_s=0.1)
    assert len(published_ips(sim)) == 20
    sim.vote_all(dict.fromkeys(addresses[10:], "up"))
    sim.wait(30)
    assert len(published_ips(sim)) == 10
    sim.vote_all(dict.fromkeys(addresses[10:19], "down"))
    assert len(published_ips(sim)) == 10


@pytest.mark.slow
def test_address_withdrawn_with_approval_is_not_republished() -> None:
    """Neither an approved withdrawal nor a drain counts as a withdrawal for health alone."""
    sim = healthy_sim(IP_A, IP_B, IP_C, IP_D, max_withdraw=0.25)
    sim.vote_all({IP_A: "down", IP_B: "down"})
    assert sim.command("approve", *sim.held_ids()).ok
    assert published_ips(sim) == (IP_C, IP_D)
    fail_in_turn(sim, IP_C, IP_D, gap_s=61)
    assert published_ips(sim) == (IP_A, IP_C, IP_D)


def test_manually_removed_address_is_not_republished() -> None:
    sim = healthy_sim(IP_A, IP_B, IP_C)
    sim.vote_all("down")
    sim.publish(WWW, IP_B, IP_C)
    assert sim.command("sync").ok
    sim.wait(5)
    assert published_ips(sim) == (IP_B, IP_C)


def test_a_first_start_into_an_outage_publishes_nothing() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B))).start()
    sim.vote_all("down")
    sim.wait(30)
    assert published_ips(sim) == ()
    sim.vote_all({IP_A: "up", IP_B: "up"})
    sim.wait(4)
    assert published_ips(sim) == (IP_A, IP_B)
    sim.vote_all({IP_A: "down"})
    assert published_ips(sim) == (IP_B,), (
        "it was never published before: nothing waits for its return"
    )


@pytest.mark.slow
def test_when_all_down_all_keeps_every_address_during_the_recovery_grace_period() -> None:
    sim = healthy_sim(IP_A, IP_B, IP_C, when_all_down="all")
    fail_in_turn(sim, IP_A, IP_B, IP_C)
    sim.vote_all({IP_C: "up"})
    sim.wait(5)
    assert published_ips(sim) == (IP_A, IP_B, IP_C)
    sim.wait(10)
    assert published_ips(sim) == (IP_C,)


def alert_texts(status: ControllerStatus, kind: str) -> list[str]:
    return [alert.sentence for alert in status.attention if alert.kind == kind]


def alert_severities_and_texts(sim: ControllerSim, kind: str) -> list[tuple[str, str]]:
    return [
        (alert.severity, alert.sentence) for alert in sim.status.attention if alert.kind == kind
    ]


def test_losing_all_ipv6_addresses_raises_a_warning() -> None:
    """The name is served and the status would be green, but clients without IPv4 get no address."""
    sim = healthy_sim(IP_A, IPV6_A, IPV6_B)
    assert alert_severities_and_texts(sim, "family-down") == []
    sim.vote_all({IPV6_A: "down", IPV6_B: "down"})
    sim.wait(LAST_IPV6_WAIT_S)
    assert published_ips(sim) == (IP_A,)
    ((severity, message),) = alert_severities_and_texts(sim, "family-down")
    assert severity == "warning"
    assert message.startswith(f"{WWW}: all IPv6 addresses are down, so it has no IPv6 record in")
    sim.vote_all({IPV6_A: "up"})
    sim.wait(20)
    assert alert_severities_and_texts(sim, "family-down") == []


def test_removed_unhealthy_address_is_withdrawn_before_its_replacement_is_up() -> None:
    """Rule 4.10 of `votes.md`."""
    sim = healthy_sim(IP_A, IP_B, min_published=2)
    fail_in_turn(sim, IP_A)
    assert published_ips(sim) == (IP_A, IP_B)
    lb = make_balancer(WWW, IP_B, IP_C, min_published=2)
    sim.settings = replace(sim.settings, loadbalancers=(lb,))
    sim.feed(SettingsChanged(sim.settings))
    sim.vote_all({IP_B: "up"})
    assert published_ips(sim) == (IP_B,)


def test_replacement_with_unknown_health_raises_a_warning_after_a_minute() -> None:
    sim = healthy_sim(IP_A, IP_B)
    sim.settings = replace(sim.settings, loadbalancers=(make_balancer(WWW, IP_A, IP_C),))
    sim.feed(SettingsChanged(sim.settings))
    sim.vote_all({IP_A: "up"})
    sim.wait(50)
    assert alert_severities_and_texts(sim, "awaited") == []
    sim.wait(20)
    ((severity, message),) = alert_severities_and_texts(sim, "awaited")
    assert severity == "warning"
    assert message.startswith(f"{WWW}: waiting for health check results for {IP_C}; until then")
    assert message.endswith("addresses that were removed from the configuration stay in DNS")
    assert published_ips(sim) == (IP_A, IP_B)
    sim.vote_all({IP_C: "up"})
    sim.wait(5)
    assert alert_severities_and_texts(sim, "awaited") == []
    assert published_ips(sim) == (IP_A, IP_C)


def test_losing_an_address_family_of_a_standby_priority_raises_an_alert() -> None:
    """Its addresses were published as the standby for a failed address of the other family."""
    primary_ipv6, standby_ipv6, standby_ipv4 = "2001:db8::1", "2001:db8::2", "192.0.2.2"
    standbys = [
        make_endpoint(f"tcp://[{standby_ipv6}]:80", priority=1),
        make_endpoint(f"tcp://{standby_ipv4}:80", priority=1),
    ]
    lb = make_balancer(WWW, make_endpoint(f"tcp://[{primary_ipv6}]:80"), *standbys)
    sim = ControllerSim(settings(lb)).start()
    sim.vote_all({primary_ipv6: "down", standby_ipv6: "up", standby_ipv4: "up"})
    sim.wait(5)
    assert sim.dns(WWW) == (standby_ipv4,)
    assert alert_severities_and_texts(sim, "family-down") == []
    sim.vote_all({standby_ipv4: "down"})
    sim.wait(5)
    assert sim.dns(WWW) == (standby_ipv4,)
    assert len(alert_severities_and_texts(sim, "family-down")) == 1
