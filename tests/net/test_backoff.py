"""Retry backoff: growth, limits and jitter."""

import pytest
from hypothesis import given, strategies as st

from dnslb.net.backoff import Backoff


def test_doubles_up_to_the_maximum() -> None:
    backoff = Backoff(initial_s=1, max_s=10, factor=2, jitter=0)
    assert [backoff.delay_s(n, 0.3) for n in range(1, 7)] == [1, 2, 4, 8, 10, 10]


def test_random_value_spreads_delay_within_jitter() -> None:
    backoff = Backoff(initial_s=8, max_s=60, jitter=0.25)
    assert backoff.delay_s(1, 0.0) == 6
    assert backoff.delay_s(1, 0.5) == 7
    assert backoff.delay_s(1, 1.0) == 8


@given(attempt=st.integers(1, 10**9), rng=st.floats(0, 1))
def test_never_leaves_its_bounds(attempt: int, rng: float) -> None:
    backoff = Backoff(initial_s=0.5, max_s=60, jitter=0.5)
    assert 0.25 <= backoff.delay_s(attempt, rng) <= 60


@pytest.mark.parametrize(
    "invalid_bounds",
    [
        {"initial_s": 0},
        {"initial_s": 5, "max_s": 4},
        {"factor": 0.5},
        {"jitter": -0.1},
        {"jitter": 1.1},
    ],
)
def test_invalid_bounds_are_rejected(invalid_bounds: dict[str, float]) -> None:
    with pytest.raises(ValueError, match="must be"):
        Backoff(**invalid_bounds)


@pytest.mark.parametrize(("attempt", "random_value"), [(0, 0.5), (1, -0.1), (1, 1.5)])
def test_invalid_attempt_or_random_value_is_rejected(attempt: int, random_value: float) -> None:
    with pytest.raises(ValueError, match=r"must be at least 1|between 0 and 1"):
        Backoff().delay_s(attempt, random_value)
