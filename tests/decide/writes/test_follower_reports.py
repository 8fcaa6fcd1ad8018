"""A follower reports what the leader did, and not what it intended."""

from __future__ import annotations

import pytest

from dnslb.decide.events_and_actions import LeaseChanged, StateLoaded
from dnslb.model.dns.records import Failure
from tests.decide.world import World, balancer, settings

WWW, A, B, V6 = "www.example.org", "192.0.2.1", "192.0.2.2", "2001:db8::1"


def leader_and_follower(*more: str) -> tuple[World, World]:
    leader = World(settings(*(balancer(name, A, B, V6) for name in (WWW, *more)))).start()
    leader.vote_all("up")
    leader.wait(5)
    follower = World(settings(balancer(WWW, A, B, V6)), state=leader.state).start(lease=False)
    follower.vote_all("up")
    return leader, follower


def reported(leader: World, follower: World) -> list[str]:
    follower.feed(StateLoaded(leader.state, 0.0))
    return [text for kind, text in follower.log if kind == "elsewhere"]


@pytest.mark.parametrize("address", [B, V6])
def test_follower_logs_a_withdrawal_only_once_the_provider_has_accepted_it(address: str) -> None:
    leader, follower = leader_and_follower()
    leader.refuse_writes(Failure("refused", "the zone is frozen"))
    leader.vote_all({address: "down"})
    leader.wait(5)
    assert leader.refused
    assert reported(leader, follower) == []
    leader.refuse_writes(None)
    leader.command("sync")
    leader.wait(5)
    (text,) = reported(leader, follower)
    assert f"withdraws {address}" in text


def test_only_the_leader_calls_a_name_released() -> None:
    _, follower = leader_and_follower("api.example.org")
    assert "released" not in follower.kinds()
    follower.feed(LeaseChanged(follower.lease(term=1)))
    assert "released" in follower.kinds()
