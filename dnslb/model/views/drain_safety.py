"""Checks whether a drain leaves a load balancer enough addresses (docs/internals/safety.md 4.3)."""

from __future__ import annotations

from collections.abc import Collection, Set as AbstractSet
from typing import Literal

DrainRemainder = Literal["enough", "few", "nothing"]


def classify_drain_remainder(
    up_ips: AbstractSet[str], drain_ips: AbstractSet[str], selection: Collection[str], minimum: int
) -> DrainRemainder:
    """Classify what remains of the healthy addresses (``up_ips``) after draining ``drain_ips``.

    - ``enough``: the drain is safe.
    - ``few``: fewer than ``minimum`` healthy addresses remain. The operator may confirm the drain.
    - ``nothing``: clients would get no usable address. Such a drain is always rejected.

    ``selection`` holds the addresses that should currently be in DNS.
    """
    if not up_ips & drain_ips:
        # A healthy standby takes over, even if it is not desired yet.
        return "nothing" if selection and drain_ips >= {*selection} and not up_ips else "enough"
    if not (remaining_count := len(up_ips - drain_ips)):
        # Draining the last healthy address is rejected even if the configured minimum is 0.
        return "nothing"
    return "few" if remaining_count < minimum else "enough"
