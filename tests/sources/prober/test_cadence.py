"""The check cadence: checks are spread out, never drift, and never catch up in a burst."""

import pytest
from hypothesis import given, strategies as st

from dnslb.sources.prober.scheduling.cadence import Cadence, nth_phase


@pytest.mark.parametrize("count", [2, 3, 7, 10, 100, 1000, 5000])
def test_phases_are_evenly_spread_for_any_count(count: int) -> None:
    phases = sorted(nth_phase(index) for index in range(count))
    gaps = [b - a for a, b in zip(phases, [*phases[1:], phases[0] + 1], strict=True)]
    assert max(gaps) < 2.7 / count
    assert all(0 <= phase < 1 for phase in phases)


def test_scheduled_times_do_not_drift() -> None:
    cadence = Cadence(0.7, 0.1)
    for i in range(100_000):
        assert cadence.next_slot_at == 0.7 + i * 0.1
        cadence.advance(cadence.next_slot_at)


def test_late_start_does_not_delay_later_runs() -> None:
    cadence = Cadence(10.0, 1.0)
    assert cadence.advance(10.9) == 0
    assert cadence.next_slot_at == 11.0


def test_missed_runs_are_skipped_and_counted() -> None:
    cadence = Cadence(10.0, 1.0)
    assert cadence.advance(13.5) == 3
    assert cadence.next_slot_at == 14.0


def test_early_call_does_not_consume_next_run() -> None:
    cadence = Cadence(10.0, 1.0)
    assert cadence.advance(9.999) == 0
    assert cadence.next_slot_at == 10.0


@given(
    origin=st.floats(0, 1e6),
    interval=st.floats(0.1, 3600),
    waits=st.lists(st.floats(0, 10_000), max_size=20),
)
def test_next_run_is_always_in_the_future_and_within_one_interval(
    origin: float, interval: float, waits: list[float]
) -> None:
    cadence, now = Cadence(origin, interval), origin
    slots_used = 0
    for wait_s in waits:
        now += wait_s
        due_at = cadence.next_slot_at
        skipped_count = cadence.advance(now)
        slots_used += skipped_count + (due_at <= now)
        assert now < cadence.next_slot_at <= now + interval * (1 + 1e-9) or due_at > now
        assert cadence.next_slot_at == origin + slots_used * interval
