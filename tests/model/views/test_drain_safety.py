"""A drain never leaves a name empty, and goes below min-published only when forced."""

from __future__ import annotations

import pytest

from dnslb.model.views.drain_safety import classify_drain_remainder


@pytest.mark.parametrize(
    (
        "healthy_addresses",
        "drained_addresses",
        "desired_addresses",
        "min_published",
        "expected_remainder",
    ),
    [
        ("ab", "a", "ab", 1, "enough"),
        ("ab", "a", "ab", 2, "few"),
        ("a", "a", "a", 1, "nothing"),
        ("a", "a", "a", 0, "nothing"),
        ("ab", "ab", "ab", 0, "nothing"),
        ("ab", "c", "ab", 3, "enough"),
        ("", "c", "c", 1, "nothing"),
        ("", "c", "cd", 1, "enough"),
        ("", "c", "", 1, "enough"),
    ],
)
def test_addresses_remaining_after_drain_are_checked_against_minimum(
    healthy_addresses: str,
    drained_addresses: str,
    desired_addresses: str,
    min_published: int,
    expected_remainder: str,
) -> None:
    assert (
        classify_drain_remainder(
            {*healthy_addresses}, {*drained_addresses}, desired_addresses, min_published
        )
        == expected_remainder
    )
