"""Which changes the planner allows, given ownership, the guard, pauses and the startup gate."""

from __future__ import annotations

import pytest

from dnslb.decide.changes.zone_plan import ZoneDraft
from dnslb.model.dns.records import Change, RRset, RRsetKey
from tests.decide.world import World, balancer, endpoint, settings

WWW = "www.example.org"
A, B, C, D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"


def test_held_withdrawal_of_a_healthy_standby_keeps_one_change_id() -> None:
    """A primary comes up for the first time, and the guard holds the standby's withdrawal."""
    spares = [endpoint(f"tcp://{a}:80", priority=1) for a in (B, C)]
    world = World(settings(balancer(WWW, endpoint(f"tcp://{A}:80"), *spares, max_withdraw=0.5)))
    world.start()
    world.vote_all({A: "down", B: "up", C: "up"})
    world.wait(5)
    assert world.dns(WWW) == (B, C)
    world.wait(61)
    world.vote_all({A: "up"})
    world.wait(5)
    assert world.dns(WWW) == (A, C)
    (held,) = world.held()
    world.wait(600)
    assert world.held() == [held]
    assert world.command("approve", held).ok
    assert world.dns(WWW) == (A,)


def test_a_record_is_not_withdrawn_while_the_aaaa_record_is_unmanaged() -> None:
    """A would be withdrawn because AAAA is healthy, but the AAAA record is unmanaged and held."""
    six = "2001:db8::1"
    world = World(settings(balancer(WWW, A, six)))
    world.publish(WWW, A)
    world.publish(WWW, "2001:db8::bad", rtype="AAAA")
    world.start()
    world.vote_all("up")
    world.wait(5)
    world.vote_all({A: "down"})
    world.wait(1)
    assert world.dns(WWW) == (A,)
    assert world.dns(WWW, "AAAA") == ("2001:db8::bad",)
    assert set(world.kinds()) >= {"held-first-contact", "would-empty"}
    assert world.command("approve", *world.held()).ok
    assert not world.dns(WWW)
    assert world.dns(WWW, "AAAA") == (six,)


def test_new_reason_for_an_in_flight_change_causes_no_second_write() -> None:
    """Health elsewhere changes while the write is in flight, and the write is sent only once."""
    spare = endpoint(f"tcp://{C}:80", priority=1)
    lb = balancer(WWW, endpoint(f"tcp://{A}:80"), endpoint(f"tcp://{B}:80"), spare)
    world = World(settings(lb)).start()
    world.vote_all("up")
    world.wait(5)
    world.slow = True
    world.vote_all({A: "down"})
    world.vote_all({C: "down"})
    assert len(world.waiting) == 1
    world.finish_writes()
    assert world.dns(WWW) == (B,)
    assert "zone-error" not in world.kinds()


def test_approval_stays_valid_when_one_held_address_is_forced_down() -> None:
    """The ID covers only what is held, not addresses that are withdrawn anyway."""
    world = World(settings(balancer(WWW, A, B, C, D, max_withdraw=0.25))).start()
    world.vote_all("up")
    world.wait(5)
    world.vote_all({A: "down", B: "down", C: "down"})
    world.slow = True
    assert world.command("force-down", B).ok
    assert world.dns(WWW) == (B, C, D)
    assert world.command("approve", *world.held()).ok
    after = world.waiting[-1].changes[0].after
    assert after is not None
    assert after.values == (D,)


def test_a_plan_with_a_name_that_is_not_ours_is_never_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    """The plan validates itself, whatever bug produced it."""
    world = World(settings(balancer("www.example.org", "192.0.2.1", "192.0.2.2"))).start()
    world.vote_all("up")
    world.wait(5)
    world.publish("mail.example.org", "198.51.100.25")
    before = dict(world.records)

    def astray(*_: object) -> Change:
        key = RRsetKey("mail.example.org", "A")
        old = RRset(key, 60, ("198.51.100.25",))
        return Change(key, old, RRset(key, 60, ("192.0.2.1",)), "a defect", "health")

    monkeypatch.setattr(ZoneDraft, "to_change", astray)
    world.vote_all({"192.0.2.1": "down"})
    world.wait(60)
    assert world.records == before
    assert "plan-refused" in world.kinds()


def test_a_dry_run_sends_nothing_even_with_a_lease() -> None:
    world = World(settings(balancer(WWW, A, B), dry_run=True)).start()
    world.vote_all("up")
    world.wait(60)
    assert (world.applied, world.records) == ([], {})
    assert [change.after for change in world.status.changes] == [(A, B)]
