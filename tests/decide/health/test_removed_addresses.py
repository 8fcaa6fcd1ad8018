"""An address that is no longer listed waits for its replacement, but only while it is healthy."""

from dataclasses import replace

import pytest
from msgspec import structs

from dnslb.decide.events_and_actions import SettingsChanged, StateLoaded
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.dns.records import Failure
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

EMPTY_SOURCE = "empty.example"


def with_empty_source(lb: LoadBalancer) -> LoadBalancer:
    return replace(lb, sources=(*lb.sources, *discovering_balancer(source=EMPTY_SOURCE).sources))


def serving_sim(lb: LoadBalancer, *addresses: str) -> ControllerSim:
    sim = ControllerSim(settings(lb)).start()
    if addresses:
        discover_addresses(sim, *addresses)
    sim.vote_all("up")
    sim.wait(15)
    return sim


def reload(sim: ControllerSim, lb: LoadBalancer) -> None:
    sim.settings = settings(lb)
    sim.feed(SettingsChanged(sim.settings))


def checked_hosts(sim: ControllerSim) -> set[str]:
    return {monitor.host for monitor in sim.checked_monitors.monitors}


def test_empty_source_does_not_keep_an_address_that_another_source_dropped() -> None:
    """Rule 4.10 of `votes.md`."""
    sim = serving_sim(with_empty_source(discovering_balancer()), IP_A, IP_B)
    discover_addresses(sim, IP_B)
    assert sim.dns(WWW) == (IP_B,)


def test_empty_source_does_not_keep_an_address_that_a_reload_removed() -> None:
    """Rule 4.10 of `votes.md`."""
    sim = serving_sim(discovering_balancer(IP_A, IP_B))
    reload(sim, discovering_balancer(IP_B))
    assert sim.dns(WWW) == (IP_B,)


def test_empty_source_does_not_keep_an_address_that_was_dropped_before_the_first_read() -> None:
    """Rule 3.11 of `votes.md`."""
    sim = ControllerSim(settings(with_empty_source(discovering_balancer()), adopt_existing=True))
    sim.publish(WWW, IP_A)
    sim.holds_reads = True
    sim.start()
    discover_addresses(sim, IP_A)
    discover_addresses(sim, IP_B)
    sim.vote_all("up")
    sim.wait(15)
    sim.holds_reads = False
    sim.refuse_writes(Failure("refused", "not allowed"))
    sim.finish_read()
    sim.wait(15)
    assert sim.dns(WWW) == (IP_A,)
    sim.refuse_writes(None)
    sim.wait(60)
    assert sim.dns(WWW) == (IP_B,)


def test_new_source_keeps_the_addresses_of_the_source_that_it_replaces() -> None:
    """Rule 4.10 of `votes.md`."""
    sim = serving_sim(discovering_balancer(IP_C), IP_A, IP_B)
    reload(sim, discovering_balancer(IP_C, source=EMPTY_SOURCE))
    sim.wait(100)
    assert sim.dns(WWW) == (IP_A, IP_B, IP_C)


def test_empty_source_does_not_delay_the_all_down_policy() -> None:
    sim = serving_sim(
        with_empty_source(discovering_balancer(when_all_down="fallback", fallback=(IP_D,))),
        IP_A,
        IP_B,
    )
    sim.vote_all({IP_A: "down", IP_B: "down"})
    sim.wait(3)  # After a refusal, the fallback's port is checked once more.
    assert sim.dns(WWW) == (IP_D,)


@pytest.mark.parametrize(
    "new_lb",
    [make_balancer(WWW, IP_B, IP_C, down_after_s=5), discovering_balancer(IP_B, down_after_s=5)],
)
def test_removed_address_is_checked_until_it_leaves_dns(new_lb: LoadBalancer) -> None:
    """Rule 4.10 of `votes.md`."""
    sim = serving_sim(make_balancer(WWW, IP_A, IP_B))
    reload(sim, new_lb)
    sim.wait(30)
    assert IP_A in checked_hosts(sim)
    sim.vote_all({IP_A: "down"})
    sim.wait(4)
    assert sim.dns(WWW) == (IP_A, IP_B)
    sim.wait(1)
    assert sim.dns(WWW) == (IP_B,)
    assert IP_A not in checked_hosts(sim)


@pytest.mark.parametrize("subject", [IP_A, "site:fra"])
def test_address_that_was_drained_at_its_removal_does_not_wait_for_a_replacement(
    subject: str,
) -> None:
    """Rule 4.10 of `votes.md`. The pause keeps the drained address in DNS until it is removed."""
    sim = serving_sim(
        make_balancer(WWW, replace(make_endpoint(f"tcp://{IP_A}:80"), site="fra"), IP_B)
    )
    assert sim.command("pause").ok
    assert sim.command("drain", subject).ok
    reload(sim, make_balancer(WWW, IP_B, IP_C))
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert sim.command("resume").ok
    assert sim.dns(WWW) == (IP_B,)


def test_removed_address_keeps_its_own_check() -> None:
    sim = serving_sim(make_balancer(WWW, f"http://{IP_A}:8080/old", IP_B))
    reload(sim, make_balancer(WWW, IP_B, IP_C))
    assert f"http://{IP_A}:8080/old" in [monitor.url for monitor in sim.checked_monitors.monitors]


@pytest.mark.slow
def test_failed_removed_address_leaves_if_only_another_removed_one_is_healthy() -> None:
    sim = serving_sim(make_balancer(WWW, IP_A, IP_B))
    reload(sim, discovering_balancer())
    sim.vote_all({IP_A: "down"})
    assert sim.dns(WWW) == (IP_B,)
    sim.vote_all({IP_B: "down"})
    sim.wait(100)
    assert sim.dns(WWW) == (IP_B,)


def test_failed_removed_primary_fails_over_to_the_standby() -> None:
    standby = make_endpoint(f"tcp://{IP_D}:80", priority=1)
    sim = serving_sim(make_balancer(WWW, IP_A, standby))
    reload(sim, replace(discovering_balancer(), endpoints=(standby,)))
    sim.wait(30)
    assert sim.dns(WWW) == (IP_A,)
    sim.vote_all({IP_A: "down"})
    assert sim.dns(WWW) == (IP_D,)


def test_after_a_restart_a_removed_address_borrows_the_check_of_another_endpoint() -> None:
    old_sim = serving_sim(make_balancer(WWW, IP_A, IP_B))
    sim = ControllerSim(
        settings(discovering_balancer(IP_B)), records=old_sim.records, state=old_sim.state
    ).start()
    sim.vote_all({IP_A: "down", IP_B: "up"})
    sim.wait(9)
    assert sim.dns(WWW) == (IP_A, IP_B)
    sim.wait(1)
    assert sim.dns(WWW) == (IP_B,)


@pytest.mark.slow
@pytest.mark.parametrize("has_restarted", [False, True])
def test_removed_address_that_an_unconfirmed_write_may_have_added_is_checked(
    has_restarted: bool,
) -> None:
    """Rule 4.10 of `votes.md`."""
    sim = serving_sim(make_balancer(WWW, IP_B))
    sim.holds_reads = True
    sim.lose_responses(is_applied=True)
    reload(sim, make_balancer(WWW, IP_A, IP_B))
    sim.vote_all("up")
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_B)
    reload(sim, make_balancer(WWW, IP_B))
    if has_restarted:
        sim = ControllerSim(sim.settings, records=sim.records, state=sim.state)
        sim.holds_reads = True
        sim.start()
    assert checked_hosts(sim) == {IP_A, IP_B}
    sim.vote_all({IP_A: "down", IP_B: "up"})
    sim.wait(31)
    assert "failover-blocked" in sim.alert_kinds()
    sim.holds_reads = False
    sim.finish_read()
    sim.wait(15)
    assert sim.dns(WWW) == (IP_B,)
    assert checked_hosts(sim) == {IP_B}


def test_removed_address_never_borrows_the_check_of_a_standby() -> None:
    standby = make_endpoint(f"tcp://{IP_D}:8080", priority=1)
    old_sim = serving_sim(make_balancer(WWW, IP_A, standby))
    new_settings = settings(replace(discovering_balancer(), endpoints=(standby,)))
    assert checked_hosts(
        ControllerSim(new_settings, records=old_sim.records, state=old_sim.state).start()
    ) == {IP_D}


def test_follower_checks_a_removed_address_while_the_leader_publishes_it() -> None:
    leader = serving_sim(discovering_balancer(), IP_A, IP_B)
    follower = ControllerSim(leader.settings, state=leader.state).start(with_lease=False)
    discover_addresses(leader, IP_B, IP_C, source=SOURCE_HOST)
    follower.feed(StateLoaded(leader.state, 0.0))
    assert checked_hosts(follower) == {IP_A, IP_B, IP_C}
    leader.vote_all({IP_A: "down"})
    leader.wait(5)
    follower.feed(StateLoaded(leader.state, 0.0))
    assert checked_hosts(follower) == {IP_B, IP_C}


def restart_controller(old_sim: ControllerSim, lb: LoadBalancer) -> ControllerSim:
    sim = ControllerSim(settings(lb), records=old_sim.records, state=old_sim.state).start()
    sim.vote_all("up")
    sim.wait(15)
    return sim


def test_empty_source_does_not_keep_a_removed_address_after_a_restart() -> None:
    """Rule 4.10 of `votes.md`."""
    sim = serving_sim(discovering_balancer(IP_A, IP_B))
    reload(sim, discovering_balancer(IP_B, IP_C))
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert restart_controller(sim, discovering_balancer(IP_B, IP_C)).dns(WWW) == (IP_B, IP_C)


@pytest.mark.slow
def test_source_that_was_added_later_is_stored_without_a_dns_change() -> None:
    """Rule 4.10 of `votes.md`."""
    sim = serving_sim(make_balancer(WWW, IP_A, IP_B))
    reload(sim, discovering_balancer(IP_A, IP_B))
    assert restart_controller(sim, discovering_balancer(IP_B)).dns(WWW) == (IP_B,)


def test_new_source_still_keeps_the_replaced_addresses_after_restarts() -> None:
    """Rule 4.10 of `votes.md`."""
    sim, new_lb = (
        serving_sim(discovering_balancer(IP_A, IP_B)),
        discovering_balancer(IP_B, source=EMPTY_SOURCE),
    )
    sim = restart_controller(restart_controller(sim, new_lb), new_lb)
    assert sim.dns(WWW) == (IP_A, IP_B)
    message = sim.status.loadbalancers[WWW].sentence
    assert f"stays in DNS until {EMPTY_SOURCE} provides endpoints" in message


def test_source_keeps_its_own_addresses_if_its_stored_targets_are_lost() -> None:
    sim = serving_sim(discovering_balancer(IP_C))
    discover_addresses(sim, IP_A, IP_B)
    sim.vote_all("up")
    sim.wait(15)
    sim.state = structs.replace(sim.state, discovered_endpoints={})
    assert restart_controller(sim, discovering_balancer(IP_C)).dns(WWW) == (IP_A, IP_B, IP_C)


@pytest.mark.slow
@pytest.mark.parametrize("votes", [{IP_A: "unknown", IP_B: "up"}, {IP_A: "down", IP_B: "down"}])
def test_restart_keeps_a_removed_address_beside_a_republished_one(votes: dict[str, str]) -> None:
    old_sim = serving_sim(make_balancer(WWW, IP_A, IP_B))
    old_sim.vote_all({IP_A: "down"})
    old_sim.wait(30)
    reload(old_sim, make_balancer(WWW, IP_A))
    old_sim.wait(30)
    assert old_sim.dns(WWW) == (IP_A, IP_B)
    sim = ControllerSim(old_sim.settings, records=old_sim.records, state=old_sim.state).start()
    sim.vote_all(votes)
    sim.wait(60)
    assert sim.dns(WWW) == (IP_A, IP_B)
    sim.vote_all({IP_A: "up"})
    sim.wait(60)
    assert sim.dns(WWW) == (IP_A,)
