"""Between two writes to one zone changes gather, for longer while they go on."""

from __future__ import annotations

import pytest

from dnslb.decide.zones.zone import Zone
from tests.decide.world import World, balancer, settings


def pauses(upload_s, shortest_s, *waits_s):
    """How long the zone rests after each write; each comes so long after the rest before it."""
    zone, now, found = Zone("example.org"), 1000.0, []
    for wait_s in (0.0, *waits_s):
        now = max(now, zone.may_write_at(upload_s)) + wait_s
        zone.note_write(shortest_s, now)
        found.append(round(zone.may_write_at(upload_s) - now, 6))
    return found


def test_the_pause_grows_while_changes_go_on():
    assert pauses(None, 0.05, *[0.0] * 6) == [0.05, 0.1, 0.2, 0.4, 0.8, 1.0, 1.0]


def test_after_a_calm_second_it_is_short_again():
    assert pauses(None, 0.05, 0.0, 0.0, 1.5, 0.9) == [0.05, 0.1, 0.2, 0.05, 0.1]


def test_a_provider_that_needs_a_second_gets_it_each_time():
    assert pauses(None, 1.0, 0.0, 5.0) == [1.0, 1.0, 1.0]


def test_where_a_limit_of_calls_sets_the_pace_there_is_none():
    assert pauses(None, 0.0, 0.0, 0.0, 5.0) == [0.0] * 4


@pytest.mark.parametrize("upload_s", [0.0, 60.0])
def test_what_is_set_does_not_grow(upload_s):
    assert pauses(upload_s, 0.05, 0.0, 0.0, 100.0) == [upload_s] * 4


def test_a_zone_is_called_blocked_only_while_something_waits():
    lb = balancer("www.example.org", "192.0.2.1", "192.0.2.2", up_after_s=0)
    world = World(settings(lb, upload_interval_s=60.0)).start()
    world.vote_all({"192.0.2.1": "up"})
    world.vote_all({"192.0.2.2": "up"})
    assert "zone-sync-interval-upload" in world.status.zones["example.org"].blocked
    world.wait(61)
    assert len(world.dns("www.example.org")) == 2
    assert world.status.zones["example.org"].blocked is None
