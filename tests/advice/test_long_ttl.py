"""The advice about a long TTL never recommends less than the DNS service accepts."""

from __future__ import annotations

import pytest

from dnslb.advice.long_ttl import long_ttl
from dnslb.model.balancers.loadbalancer import Policy


@pytest.mark.parametrize(
    ("ttl_min", "advised_ttl", "mentions_a_minimum"),
    [(1, 60, True), (30, 60, False), (300, 300, False)],
    ids=["unknown", "low", "high"],
)
def test_advice_respects_the_minimum(ttl_min, advised_ttl, mentions_a_minimum):
    _, _, next_step = long_ttl("www.example.org", Policy(keeps_ttl=True), 3600, ttl_min)
    assert f"set ttl = {advised_ttl} in" in next_step
    assert ("has a higher minimum" in next_step) == mentions_a_minimum
