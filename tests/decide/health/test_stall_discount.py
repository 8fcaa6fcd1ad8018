"""Stalls do not count towards `down-after`, whenever the clocks are read."""

import pytest
from hypothesis import given, strategies as st

from dnslb.decide.health.failure_clocks import FailureClock, FailureClocks
from dnslb.model.current_time import Now
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from tests.decide.controller_sim import make_balancer

ADDRESS = "192.0.2.1"
BALANCERS = [make_balancer(f"{label}.example.org", ADDRESS) for label in ("www", "api")]
START = Now(0.0, 0.0, 0.0)
STEPS = st.tuples(
    st.sampled_from([DOWN, DOWN, UNKNOWN, UP, "wait", "stall", "stall", "read", "reload"]),
    st.sampled_from(range(len(BALANCERS))),
    st.integers(1, 9),
)


@pytest.mark.slow
@given(st.lists(STEPS, min_size=30, max_size=60))
def test_clocks_equal_those_that_discount_each_stall_at_once(steps):
    clocks = FailureClocks()
    expected = {}
    now = START
    for step, index, seconds in [*steps, *(("read", index, 0) for index in range(len(BALANCERS)))]:
        lb = BALANCERS[index]
        if step == "wait":
            now = now.advanced_by(seconds)
        elif step == "stall":
            clocks.discount_stall(seconds, now)
            for clock in expected.values():
                if clock.counting_mono is not None:
                    clock.counting_mono = min(now.mono, clock.counting_mono + seconds)
                    clock.interruptions |= {"stall"}
        elif step == "read":
            assert clocks.of(lb.name).get(ADDRESS) == expected.get(lb.name)
        elif step == "reload":
            list(clocks.configure({lb.name: lb for lb in BALANCERS}, now))
        else:
            clocks.observe(lb, [step], [step], {}, now)
            apply_vote(expected, lb, step, now)


def apply_vote(clocks_by_name, lb, vote, now):
    name = lb.name
    if vote == DOWN:
        new_clock = FailureClock(now.mono, now.wall, confirmed_mono=now.mono)
        new_clock.failed_checks.add(lb.endpoints[0].monitor)
        clocks_by_name.setdefault(name, new_clock).resume(now)
    elif vote == UP:
        clocks_by_name.pop(name, None)
    elif name in clocks_by_name:
        clocks_by_name[name].pause("unknown", now)


def test_stall_does_not_visit_every_clock(monkeypatch):
    clocks = FailureClocks()
    lb = BALANCERS[0]
    clocks.observe(lb, [DOWN], [DOWN], {}, START)
    changed_fields = []
    with monkeypatch.context() as patch:
        patch.setattr(FailureClock, "__setattr__", lambda _, name, __: changed_fields.append(name))
        for seconds in range(1, 101):
            clocks.discount_stall(0.25, START.advanced_by(seconds))
    assert changed_fields == []
    assert clocks.of(lb.name)[ADDRESS].down_s(100) == 75
