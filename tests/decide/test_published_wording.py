"""How alerts describe what is in DNS at a name."""

from dataclasses import replace

from dnslb.decide.alerts.wording import published_suffix
from tests.decide.test_deaths import WWW, die, farm, living
from tests.decide.world import balancer


def test_unread_records_are_not_reported_as_missing() -> None:
    view = living(balancer(WWW, "192.0.2.1")).status.loadbalancers[WWW]
    assert published_suffix(replace(view, published=None)) == ""
    assert "no record of its own" in published_suffix(replace(view, published=()))


def test_restore_is_reported_as_partial_while_a_foreign_address_awaits_approval() -> None:
    world = farm()
    die(world, *[f"192.0.{i}.{j}" for i in range(1, 10) for j in range(3)])
    world.publish("lb0.example.org", "198.51.100.1")
    world.command("sync")
    assert "198.51.100.1" in world.dns("lb0.example.org")
    (row,) = [row for row in world.status.attention if row.kind == "drift-restored"]
    assert "partly restored" in row.sentence
    assert row.sentence.endswith("does not remove 198.51.100.1 without approval")
