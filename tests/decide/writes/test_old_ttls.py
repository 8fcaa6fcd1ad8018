"""`drain --wait` outlasts a TTL that dnslb has lowered, whichever process lowered it."""

from __future__ import annotations

from dataclasses import replace

import msgspec
import pytest

from dnslb.daemon.commands.propagation_wait import effective_wall
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import Command
from dnslb.model.state.stored_state import OwnedRRset
from tests.decide.world import World, balancer, settings

WWW, A, B, C = "www.example.org", "192.0.2.1", "192.0.2.2", "192.0.2.3"
KEY = RRsetKey(WWW, "A")


def lowered(**options: object) -> World:
    """Return a world in which dnslb has just lowered the TTL from 3600 s to 2 s."""
    world = World(settings(balancer(WWW, A, B, C, ttl=2), **options))
    world.publish(WWW, A, B, C, ttl=3600)
    world.start().vote_all("up")
    assert world.records[KEY][0] == 2
    return world


def restarted(old: World) -> World:
    made = replace(old.settings, providers=settings().providers)
    world = World(made, records=old.records, state=old.state, now=old.now).start()
    world.vote_all("up")
    return world


def drain_s(world: World) -> float:
    """Drain an address, and return how long clients may still use it."""
    answer = world.command("drain", B)
    done_wall = effective_wall(world.status, Command("drain", (B,), "kim"), answer, world.now.wall)
    assert done_wall is not None
    return done_wall - world.now.wall


@pytest.mark.parametrize(("after_s", "left_s"), [(600, 3000), (3700, 2)])
def test_lowered_ttl_survives_other_changes_and_a_restart(after_s: float, left_s: float) -> None:
    """Rule 5.7 of `safety.md`."""
    world = lowered()
    world.wait(10)
    world.vote_all({C: "down"})
    world.wait(after_s - 10)
    assert drain_s(restarted(world)) == left_s


def test_old_ttl_does_not_run_out_before_the_name_servers_stop_serving_it() -> None:
    world = lowered(unverified=None)
    world.wait(600)
    assert drain_s(restarted(world)) == 3600


def test_old_ttl_is_stored_before_the_write_is_sent() -> None:
    world = World(settings(balancer(WWW, A, B, C, ttl=2)), slow=True)
    world.publish(WWW, A, B, C, ttl=3600)
    world.start().vote_all("up")
    world.publish(WWW, A, B, C, ttl=2)  # The write arrives, but its sender has been killed.
    assert drain_s(restarted(world)) == 3600


def test_old_ttl_is_dropped_with_the_first_change_after_it_has_run_out() -> None:
    world = lowered()
    world.wait(3700)
    world.vote_all({C: "down"})
    owned = replace(world.state.checkpoint.owned[KEY], withdrawn=msgspec.UNSET)
    assert owned == OwnedRRset("example.org", 2, (A, B))
    assert b"old_ttl" not in msgspec.json.encode(world.state.checkpoint.owned[KEY])
