"""The network and web servers of a cluster that follows the systemd guide."""

from collections.abc import Iterator

import pytest

from tests.deploy.virtual_network import VirtualSwitch
from tests.repository import ROOT
from tests.system.harness import Endpoint

GUIDE_PATH = ROOT / "docs/deploy/systemd/by-hand.md"
ADDRESSES_BY_MEMBER = {"fra-1": "10.0.0.1", "fra-2": "10.0.0.2", "fra-3": "10.0.0.3"}
NAME_SERVER_IP, WEB_IPS = "10.0.0.53", ("10.0.0.81", "10.0.0.82")


@pytest.fixture
def cluster_switch() -> Iterator[VirtualSwitch]:
    switch = VirtualSwitch(NAME_SERVER_IP, *WEB_IPS)
    yield switch
    switch.close()


@pytest.fixture
def web_endpoints(cluster_switch: VirtualSwitch) -> Iterator[list[Endpoint]]:
    endpoints = [Endpoint(cluster_switch.netns_at(address)) for address in WEB_IPS]
    for endpoint in endpoints:
        endpoint.down()
        endpoint.port = 80
        endpoint.up()
    yield endpoints
    for endpoint in endpoints:
        endpoint.down()
