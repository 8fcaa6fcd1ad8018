"""A long TTL is reported only if dnslb cannot lower it."""

import pytest

from dnslb.advice.long_ttl import long_ttl
from dnslb.model.balancers.loadbalancer import Policy


@pytest.mark.parametrize(
    ("configured_ttl", "ttl", "ttl_min", "is_reported"),
    [(60, 600, 600, True), (60, 3600, 600, False), (60, 300, 300, False), (600, 600, 600, False)],
    ids=["imposed", "about to be lowered", "short", "configured"],
)
def test_only_an_imposed_ttl_is_reported(configured_ttl, ttl, ttl_min, is_reported):
    warning = long_ttl("www.example.org", Policy(ttl=configured_ttl), ttl, ttl_min)
    assert (warning is not None) == is_reported
