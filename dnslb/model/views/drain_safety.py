"""Checks whether a drain leaves a load balancer enough addresses (docs/internals/safety.md 4.3)."""

from __future__ import annotations

from collections.abc import Collection, Set as AbstractSet
from typing import Literal

DrainRemainder = Literal["enough", "few", "nothing"]


def classify_remainder(
    living: AbstractSet[str], leaving: AbstractSet[str], desired: Collection[str], least: int
) -> DrainRemainder:
    """Classify what remains of the healthy addresses (``living``) after draining ``leaving``.

    - ``enough``: the drain is safe.
    - ``few``: fewer than ``least`` healthy addresses remain. The operator may confirm the drain.
    - ``nothing``: clients would get no usable address. Such a drain is always rejected.

    ``desired`` holds the addresses that should currently be in DNS.
    """
    if not living & leaving:
        # A healthy standby takes over, even if it is not desired yet.
        return "nothing" if desired and leaving >= {*desired} and not living else "enough"
    if not (remain := len(living - leaving)):
        # Draining the last healthy address is rejected even if the configured minimum is 0.
        return "nothing"
    return "few" if remain < least else "enough"
