"""A name that moves between IPv4 and IPv6 is never empty."""

from __future__ import annotations

from tests.decide.world import World, balancer, settings

WWW, V4, V6 = "www.example.org", "192.0.2.1", "2001:db8::2"


def test_deletion_does_not_rely_on_an_rrset_that_a_write_in_flight_deletes() -> None:
    world = World(settings(balancer(WWW, V4, V6))).start()
    world.vote_all("up")
    world.wait(10)
    world.slow = True
    world.vote_all({V6: "down"})
    world.vote_all({V6: "up", V4: "down"})
    world.wait(2)
    for _ in range(3):
        world.finish_writes()
        assert world.dns(WWW) or world.dns(WWW, "AAAA")
        assert "would-empty" not in world.kinds()
        world.wait(2)
    assert (world.dns(WWW), world.dns(WWW, "AAAA")) == ((), (V6,))
