"""A vote stays with its monitor when the list of monitors changes."""

import random
from dataclasses import replace

import pytest

from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor

MONITORS = [Monitor("http", f"192.0.2.{number}", 80) for number in range(1, 7)]


def random_list(rng):
    monitors = [monitor for monitor in MONITORS if rng.random() < 0.7]
    if rng.random() < 0.3:
        rng.shuffle(monitors)
    # A reload or another process makes equal copies.
    return MonitorList(tuple(replace(m) if rng.random() < 0.1 else m for m in monitors))


@pytest.mark.slow
def test_each_monitor_is_found_in_the_other_list_or_points_past_its_end():
    rng = random.Random(1)
    for _ in range(1000):
        old, new = random_list(rng), random_list(rng)
        expected = [(*old.monitors, monitor).index(monitor) for monitor in new.monitors]
        assert new.indexes_in(old) == expected


def test_index_covers_shared_and_removed_endpoints_and_anchors():
    first, shared, removed, anchor = (
        EndpointSpec(monitor, monitor.host) for monitor in MONITORS[:4]
    )
    lbs = [
        LoadBalancer("a.example.org", (first, shared), removed=(removed,)),
        LoadBalancer("b.example.org", (shared,)),
    ]
    monitors = MonitorList.of(lbs, [anchor.monitor, first.monitor])
    assert monitors.index_of == {monitor: index for index, monitor in enumerate(MONITORS[:4])}
    assert monitors.slots == (0, 1, 1, 2, 3)
    assert monitors.names == (
        ("a.example.org",),
        ("a.example.org", "b.example.org"),
        ("a.example.org",),
        (),
    )


@pytest.mark.parametrize(
    ("old_intervals_s", "new_intervals_s", "expected"),
    [((10,), (20,), [0]), ((10,), (1, 10), [1, 0]), ((1, 10), (20, 40, 1), [1, 2, 0])],
)
def test_check_with_a_new_interval_succeeds_only_one_that_was_removed(
    old_intervals_s, new_intervals_s, expected
):
    old = MonitorList(tuple(replace(MONITORS[0], interval_s=s) for s in old_intervals_s))
    new = MonitorList(tuple(replace(MONITORS[0], interval_s=s) for s in new_intervals_s))
    assert new.indexes_in(old) == expected


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"interval_s": 20}, 0),
        ({"kind": "website"}, 0),
        ({"unverified": "any"}, 0),
        ({"usual_statuses": (403,)}, 0),
        ({"expect": (200, 499)}, None),
        ({"interval_s": 20, "generation": 1}, None),
    ],
)
def test_check_is_found_only_if_nothing_but_its_schedule_differs(changes, expected):
    changed = replace(MONITORS[0], **changes)
    assert MonitorList((changed,)).find_in(MonitorList(tuple(MONITORS)), changed) == expected
