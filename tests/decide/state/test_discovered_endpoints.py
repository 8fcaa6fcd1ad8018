"""Discovered endpoints take effect only after they are stored."""

from __future__ import annotations

from dataclasses import replace

from dnslb.control.why import why_message
from dnslb.decide.events_and_actions import (
    EndpointsDiscovered,
    LeaseChanged,
    SettingsChanged,
    StateLoaded,
)
from dnslb.model.balancers.loadbalancer import (
    ANY_ADDRESS,
    Endpoint,
    EndpointSource,
    LoadBalancer,
    Policy,
)
from dnslb.model.balancers.merge_discovered_endpoints import Target, with_discovered_endpoints
from dnslb.model.checks.monitor import Monitor
from tests.decide.world import World, balancer, endpoint, settings

WWW, PLACE = "www.example.org", "lb.provider.example"
A, B, C, D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"


def following(*listed: str, place: str = PLACE, **policy: object) -> LoadBalancer:
    """Endpoints behind a host name, beside those that are listed."""
    pattern = endpoint(f"tcp://{ANY_ADDRESS}:80")
    plain = balancer(WWW, *listed).endpoints if listed else ()
    sources = (EndpointSource(place, (pattern,)),)
    return LoadBalancer(WWW, plain, Policy(**policy), sources)  # type: ignore[arg-type]


def find(world: World, *addresses: str, place: str = PLACE) -> None:
    world.feed(EndpointsDiscovered({place: tuple(Target(address) for address in addresses)}))


def publishing(*addresses: str, **policy: object) -> World:
    world = World(settings(following(**policy))).start()
    find(world, *addresses)
    world.vote_all("up")
    world.wait(5)
    assert world.dns(WWW) == addresses
    return world


def test_old_addresses_stay_published_until_discovered_ones_pass_their_checks() -> None:
    world = publishing(A, B)
    find(world, A, C)
    assert world.status.monitors.monitors[1] == Monitor("tcp", C, 80)
    world.wait(5)
    assert world.dns(WWW) == (A, B)
    world.vote_all({C: "up"})
    world.wait(5)
    assert world.dns(WWW) == (A, C)


def test_discovered_data_cannot_choose_the_command_to_execute() -> None:
    """Safety rule 4.13."""
    evil = Target(A, 25, "exec", "/bin/evil {host}")
    command = Monitor.from_url(f"exec://{ANY_ADDRESS}:1/bin/check {{host}}", may_run=True)
    for pattern, url in (
        (Monitor("tcp", ANY_ADDRESS, 1), f"tcp://{A}:25"),
        (command, f"exec://{A}:25/bin/check {{host}}"),
    ):
        source = EndpointSource(PLACE, (Endpoint(pattern, ANY_ADDRESS),))
        (lb,) = with_discovered_endpoints(
            (LoadBalancer(WWW, (), sources=(source,)),), {PLACE: (evil,)}
        )
        assert [one.label for one in lb.endpoints] == [url]


def test_dns_is_unchanged_until_an_endpoint_is_discovered() -> None:
    """Rule 3.11 of `safety.md`."""
    world = World(settings(following(when_all_down="fallback", fallback=(D,))))
    world.publish(WWW, A)
    world.start()
    world.wait(100)
    assert world.dns(WWW) == (A,)
    assert not world.applied
    assert f"discovered yet from {PLACE}" in world.status.loadbalancers[WWW].sentence
    assert "all-down" not in world.kinds()
    view = world.status.loadbalancers[WWW]
    assert why_message(world.status, view, world.now)["sources"] == [PLACE]


def test_unstored_discovery_result_is_unused_and_failover_continues() -> None:
    """Rule 3.11 of `safety.md`."""
    world = publishing(A, B)
    world.fail_commit.append("a member of an older release does not know this")
    find(world, A, B, C)
    assert len(world.status.monitors) == 2
    assert "state-store" not in world.kinds()
    world.vote_all({B: "down"})
    world.wait(6)
    assert world.dns(WWW) == (A,)
    find(world, A, B, C)
    assert len(world.status.monitors) == 3


def test_new_leader_continues_with_the_stored_discovered_endpoints() -> None:
    before = publishing(A, B)
    world = World(before.settings, records=before.records, state=before.state, now=before.now)
    world.start(lease=False)
    assert len(world.status.monitors) == 2
    find(world, C)
    assert len(world.status.monitors) == 2, "only the lease holder says what is found"
    world.feed(LeaseChanged(world.lease(term=1)))
    world.vote_all("up")
    world.wait(5)
    assert world.dns(WWW) == (A, B)
    assert not world.applied


def test_switch_from_static_addresses_to_discovery_never_publishes_the_standby() -> None:
    spare = endpoint(f"tcp://{D}:80", priority=1)
    world = World(settings(balancer(WWW, A, B, spare))).start()
    world.vote_all("up")
    world.wait(5)
    plans = len(world.applied)
    named = following()
    world.feed(SettingsChanged(settings(replace(named, endpoints=(spare,)))))
    world.vote_all("up")
    world.wait(5)
    assert world.dns(WWW) == (A, B)
    find(world, A, B)
    world.vote_all("up")
    world.wait(5)
    assert (world.dns(WWW), len(world.applied)) == ((A, B), plans)


def test_rediscovered_endpoint_keeps_its_health_state_and_age() -> None:
    world = publishing(A, B)
    world.wait(50)
    world.log.clear()
    find(world, A, B, C)
    assert not [text for kind, text in world.log if kind == "verdict"]
    ages = [world.now.wall - e.since_wall for e in world.status.loadbalancers[WWW].endpoints]
    assert [age > 50 for age in ages] == [True, True, False]


def test_a_follower_uses_what_the_leader_stores() -> None:
    leader = publishing(A)
    follower = World(leader.settings).start(lease=False)
    assert not follower.status.monitors.monitors
    follower.feed(StateLoaded(leader.state, 0.0))
    assert [monitor.host for monitor in follower.status.monitors.monitors] == [A]


def test_short_discovery_result_withdraws_at_most_half_at_once() -> None:
    """Rule 4.4 of `safety.md`."""
    world = publishing(*(f"192.0.2.{i}" for i in range(1, 9)))
    find(world, A)
    world.wait(100)
    assert len(world.dns(WWW)) == 4
    (held,) = world.held()
    assert world.command("approve", held).ok
    assert world.dns(WWW) == (A,)
    find(world, A, B, C)
    world.vote_all("up")
    world.wait(5)
    find(world, B, C)
    world.wait(5)
    assert world.dns(WWW) == (B, C), "an ordinary change"


def test_a_list_that_shrinks_is_held_like_a_mass_failure() -> None:
    """Rule 4.4 of `safety.md`."""
    many = tuple(f"192.0.2.{i}" for i in range(10, 30))
    world = publishing(*many)
    find(world, many[0])
    world.wait(100)
    assert len(world.dns(WWW)) == 10
    assert "held-withdrawal" in world.kinds()


def test_replacing_the_only_ipv6_address_is_not_a_list_that_shrinks() -> None:
    """Rule 4.4 of `safety.md`."""
    v6 = "2001:db8::4"
    world = World(settings(following())).start()
    find(world, A, B, v6)
    world.vote_all("up")
    world.wait(5)
    world.vote_all({A: "down", B: "down"})
    find(world, A, B, C)
    world.vote_all({C: "up"})
    world.wait(5)
    assert (world.dns(WWW), world.dns(WWW, "AAAA"), world.held()) == ((C,), (), [])


def test_address_that_another_tool_added_is_not_a_list_that_shrinks() -> None:
    """Rule 4.4 of `safety.md`."""
    world = publishing(A, B)
    world.publish(WWW, A, B, *(f"203.0.113.{number}" for number in range(4)))
    assert world.command("sync").ok
    assert (world.dns(WWW), world.held()) == ((A, B), [])


def test_discovery_result_is_not_held_as_a_configuration_change() -> None:
    """Rule 3.11 of `safety.md`."""
    made = settings(following(A), digest="same")
    before = World(made).start()
    before.vote_all("up")
    before.wait(5)
    find(before, B)
    world = World(made, records=before.records, state=before.state, now=before.now).start()
    world.vote_all("up")
    world.wait(5)
    assert world.dns(WWW) == (A, B)
    find(world, B, C)
    world.vote_all("up")
    world.wait(5)
    assert world.dns(WWW) == (A, B, C)
    assert "held-configuration" not in world.kinds()


def test_discovery_source_removed_from_the_config_is_forgotten() -> None:
    world = publishing(A, B)
    world.feed(SettingsChanged(settings(following(C, place="other.example"))))
    assert not world.state.checkpoint.found
    find(world, D)
    assert not world.state.checkpoint.found, "an answer that comes late"


def test_static_endpoint_takes_precedence_over_its_discovered_duplicate() -> None:
    world = World(settings(following(A, B))).start()
    find(world, B, C)
    assert [monitor.host for monitor in world.status.monitors.monitors] == [A, B, C]


def test_rediscovered_failed_endpoint_still_needs_failback_approval() -> None:
    """Rule 4.12 of `safety.md`."""
    world = publishing(A, B, failback="manual")
    world.vote_all({A: "down"})
    world.wait(5)
    assert world.dns(WWW) == (B,)
    find(world, B)
    world.wait(60)
    find(world, A, B)
    world.vote_all("up")
    world.wait(10)
    assert world.dns(WWW) == (B,)
    (held,) = world.held()
    assert world.command("approve", held).ok
    assert world.dns(WWW) == (A, B)


def test_failback_holds_are_forgotten_when_the_last_source_is_removed() -> None:
    """Rule 4.12 of `safety.md`."""
    world = publishing(A, B, failback="manual")
    world.vote_all({A: "down"})
    world.wait(5)
    find(world, B)
    world.wait(5)
    assert world.state.checkpoint.guard.kept_out
    world.settings = settings(balancer(WWW, B, failback="manual"))
    world.feed(SettingsChanged(world.settings))
    world.wait(5)
    assert not world.state.checkpoint.guard.kept_out


def test_hostname_fallback_is_published_only_once_it_is_resolved() -> None:
    policy = Policy(when_all_down="fallback", fallback=(C,), fallback_names=("sorry.example",))
    unknown = replace(policy, fallback=())
    for one, before, after in ((policy, (C,), (C, D)), (unknown, (A, B), (D,))):
        world = World(settings(replace(balancer(WWW, A, B), policy=one))).start()
        world.vote_all("up")
        world.wait(5)
        world.vote_all("down")
        world.wait(5)
        assert world.dns(WWW) == before
        find(world, D, place="sorry.example")
        world.wait(5)
        assert world.dns(WWW) == after
