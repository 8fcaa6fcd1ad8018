"""Operator commands are validated against the current state, then refused or recorded."""

from __future__ import annotations

import shlex
from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import DeadlineReached, SettingsChanged
from tests.decide.world import World, balancer, endpoint, settings

WWW = "www.example.org"
A, B = "192.0.2.1", "192.0.2.2"
SHARED = "http://10.0.0.1:8080/ready"


def test_drain_affects_only_one_of_two_addresses_that_share_a_health_check() -> None:
    """An override applies to an endpoint, not to others that share its monitor."""
    world = World(settings(balancer(WWW, endpoint(SHARED, A), endpoint(SHARED, B)))).start()
    world.vote_all("up")
    world.wait(5)
    answer = world.command("drain", A)
    assert answer.ok
    assert answer.sentence == f"{A} in {WWW} is drained"
    assert world.dns(WWW) == (B,)
    assert not world.command("drain", B, insist=True).ok
    assert world.command("clear", A).ok
    assert world.command("drain", SHARED, insist=True).ok is False
    world.wait(5)
    assert world.dns(WWW) == (A, B)


def test_refused_drain_lists_the_load_balancers_where_it_would_succeed() -> None:
    names = ["www.example.org", "api.example.org"]
    lbs = [balancer(name, f"tcp://{A}:80", f"tcp://{B}:80") for name in names]
    world = World(settings(balancer("mail.example.org", f"tcp://{B}:25"), *lbs)).start()
    world.vote_all("up")
    world.wait(5)
    refused = world.command("drain", B).sentence
    assert refused.endswith(
        ". The drain is safe for api.example.org, www.example.org; pick one with --lb"
    )
    assert world.command("drain", B, lb=names[0]).ok
    assert world.dns(names[0]) == (A,)


def test_second_drain_extends_the_expiry_of_the_first() -> None:
    world = World(settings(balancer(WWW, A, B))).start()
    world.vote_all("up")
    world.wait(5)
    begun = world.now.wall
    assert world.command("drain", A, expires_wall=begun + 60).ok
    assert world.command("drain", f"tcp://{A}:80", lb=WWW, expires_wall=begun + 600).ok
    assert [order.expires_wall for order in world.state.operator.overrides.values()] == [
        begun + 600
    ]
    for later_s, addresses in ((100, (B,)), (600, (A, B))):
        world.wait(later_s)
        assert world.dns(WWW) == addresses


def test_drained_endpoint_is_not_counted_as_down() -> None:
    """Alert rules use this number to detect that a name has lost endpoints."""
    world = World(settings(balancer(WWW, A, B, "192.0.2.3"))).start()
    world.vote_all("up")
    world.wait(5)
    assert world.command("drain", A).ok
    world.vote_all({B: "down"})
    view = world.status.loadbalancers[WWW]
    assert (view.living, view.dead, view.total) == (1, 1, 3)


def test_rejected_change_stays_listed_and_is_marked_as_dropped() -> None:
    world = World(settings(balancer(WWW, A)))
    world.publish(WWW, "198.51.100.1")
    world.start().vote_all("up")
    world.wait(5)
    (held,) = world.held()
    assert [change.dropped for change in world.status.changes] == [False]
    assert world.command("drop", held).ok
    assert [change.dropped for change in world.status.changes] == [True]


@pytest.mark.parametrize("url", [f"tcp://{A}:80", f"{SHARED}?a=b"])
@pytest.mark.parametrize("leaves", ["endpoint", "load balancer"])
def test_override_of_an_endpoint_removed_from_the_config_can_be_cleared(
    url: str, leaves: str
) -> None:
    """Otherwise its alert would stay forever, and recommend a command that is refused."""
    both = balancer(WWW, endpoint(url, A), endpoint(f"tcp://{B}:80"))
    other = balancer("api.example.org", "192.0.2.9")
    world = World(settings(both, other, download_interval_s=86400.0)).start()
    world.vote_all("up")
    world.wait(5)
    assert world.command("drain", A).ok
    rest = [balancer(WWW, B)] if leaves == "endpoint" else []
    world.settings = settings(*rest, other, download_interval_s=86400.0)
    world.feed(SettingsChanged(world.settings))
    world.now = world.now.later(7 * 86400)
    world.feed(DeadlineReached())
    (row,) = [row for row in world.status.attention if row.kind == "endless-drain"]
    words = shlex.split(row.next)
    assert words[:4] == ["dnslbctl", "--lb", WWW, "clear"]
    assert world.command("clear", words[4], lb=words[2]).ok
    assert not world.state.operator.overrides


@pytest.mark.parametrize(
    "called",
    [
        "2001:DB8:0::1",
        " [2001:db8::1]",
        "HTTPS://[2001:DB8::1]",
        "[2001:DB8::1]:443",
        "https://[2001:DB8::1]:443=2001:db8:0::1",
    ],
)
def test_commands_accept_every_spelling_of_an_endpoint(called: str) -> None:
    world = World(settings(balancer(WWW, endpoint("https://[2001:db8::1]:443"), A))).start()
    world.vote_all("up")
    world.wait(5)
    answer = world.command("drain", called)
    assert answer.sentence == f"2001:db8::1 in {WWW} is drained"
    assert world.command("clear", called).ok


def test_repeated_clear_or_release_succeeds_but_an_unknown_name_fails() -> None:
    """A deployment can be repeated."""
    first = replace(endpoint(f"tcp://{A}:80"), site="fra")
    www, old = balancer(WWW, first, B), balancer("old.example.org", B)
    world = World(settings(www, old)).start()
    world.vote_all("up")
    world.wait(5)
    assert world.command("drain", A).ok
    answers = [world.command("clear", A) for _ in range(2)]
    assert [answer.ok for answer in answers] == [True, True]
    assert answers[1].sentence.startswith(f"no override to clear for {A}")
    for wrong in ("192.0.2.9", "site:ham", WWW):
        assert not world.command("clear", wrong).ok
    assert not world.command("clear", A, lb="api.example.org").ok
    assert not world.command("clear", A, lb=old.name).ok

    assert world.command("drain", "site:fra").ok
    assert "dnslbctl clear site:fra" in world.command("clear", A).sentence
    assert [world.command("clear", "site:fra").ok for _ in range(2)] == [True, True]

    assert world.command("resume").ok
    assert world.command("resume", WWW).ok
    assert not world.command("resume", "wwww.example.org").ok
    assert world.command("pause", "example.org").ok
    assert "dnslbctl resume example.org" in world.command("resume", WWW).sentence
    assert world.command("pause", WWW).ok
    answer = world.command("resume", WWW)
    assert answer.ok
    assert "dnslbctl resume example.org" in answer.sentence

    world.feed(SettingsChanged(settings(www)))
    assert [world.command("release", old.name).ok for _ in range(2)] == [True, True]
    assert not world.command("release", "odl.example.org").ok


def test_sync_reads_only_the_named_zones_and_rejects_unknown_names() -> None:
    world = World(settings(balancer(WWW, A), balancer("www.example.net", A)))
    world.zones = ("example.org", "example.net")
    world.start()
    world.vote_all("up")
    world.wait(5)
    world.hold_reads = True
    answer = world.command("sync", "example.com")
    assert not answer.ok
    assert answer.sentence == "example.com is not a load balancer or zone that dnslb manages"
    answer = world.command("sync", WWW)
    assert (answer.ok, answer.sentence) == (
        True,
        f"requested a sync of {WWW}",
    )
    assert [read.zone for read in world.reads_held] == ["example.org"]
    assert world.command("sync").ok
    assert sorted(read.zone for read in world.reads_held) == ["example.net", "example.org"]


def test_drain_reports_that_it_removes_the_expiry_of_an_earlier_drain() -> None:
    world = World(settings(balancer(WWW, endpoint(SHARED, A), endpoint(SHARED, B)))).start()
    world.vote_all("up")
    world.wait(5)
    assert "replaces" not in world.command("drain", A, expires_wall=4e9).sentence
    assert "which would have expired at 2096-10-02" in world.command("drain", A).sentence
    assert "replaces" not in world.command("drain", A).sentence


def test_second_pause_reports_the_pause_that_it_replaces() -> None:
    world = World(settings(balancer(WWW, endpoint(SHARED, A)))).start()
    assert world.command("pause", reason="audit").sentence == "DNS updates paused"
    assert world.command("pause", reason="move").sentence == (
        'DNS updates were already paused by kim (reason "audit"); replaced that pause'
    )


def test_command_with_a_partial_name_suggests_the_full_name() -> None:
    world = World(settings(balancer(WWW, endpoint(SHARED, A)))).start()
    assert world.command("learn", "www").sentence.endswith(f"full name; did you mean {WWW}?")
