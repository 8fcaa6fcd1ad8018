"""The standbys that a location's pool gets from the ``default`` pool."""

from dataclasses import replace

import pytest

from dnslb.cli.check.name_summary import describe_names
from dnslb.decide.changes.config_digests import load_balancer_digests
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.merge_discovered_endpoints import Target
from tests.config.loading import ConfigLoader
from tests.decide.controller_sim import settings

FRA, IAD = "fra.example.org", "iad.example.org"
A, C = "192.0.2.1", "192.0.2.3"
STEER = f"""
[steer."www.example.org"]
pools = [
  {{ name = "{FRA}", clients = ["country:DE"] }},
  {{ name = "{IAD}", clients = ["default"] }},
]
"""


@pytest.mark.parametrize("own", [f'["{A}"]', f'["http://{A}/"]', '["http://a.example.net/"]'])
@pytest.mark.parametrize(
    "default",
    [f'["{C}"]', f'["{C}"]\noptions-path = "/x"', f'["tcp://{C}:80"]', '["http://c.example.net/"]'],
)
def test_inherited_endpoints_change_no_digest(loader: ConfigLoader, own: str, default: str) -> None:
    text = f'[lb."{FRA}"]\nendpoints = {own}\n[lb."{IAD}"]\nendpoints = {default}\n{STEER}'
    lbs = loader.load(text).loadbalancers
    targets = {"a.example.net": (Target(A),), "c.example.net": (Target(C),)}
    found = Discovered(endpoints=targets)
    after = settings(*lbs).with_discovery(found, {}).by_name[FRA]
    earlier_lbs = (replace(lb, standby_pool="") for lb in lbs)
    before = settings(*earlier_lbs).with_discovery(found, {}).by_name[FRA]
    assert {(e.address, e.priority) for e in after.endpoints} == {(A, 0), (C, 1)}
    assert load_balancer_digests(after) == load_balancer_digests(before)


def test_check_shows_the_default_pool_as_the_standby(loader: ConfigLoader) -> None:
    text = f'[lb."{FRA}"]\nendpoints = ["{A}"]\n[lb."{IAD}"]\nendpoints = ["{C}"]\n{STEER}'
    fra, iad = describe_names(loader.load(text).loadbalancers, {})
    assert fra.endswith(f"; standby the endpoints of {IAD}")
    assert iad.endswith("; no standby")
