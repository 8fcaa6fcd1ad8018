"""Fixtures of tests that start real processes and servers."""

import pytest

from tests.system import daemons
from tests.system.faults.network import network
from tests.system.faults.small_disk import small_disk
from tests.system.kubernetes.harness import make_fleet
from tests.system.provider_setups import dns_setup, unhurried
from tests.system.raft.harness import make_cluster
from tests.system.servers.etcd import etcd
from tests.system.servers.named import named

__all__ = [
    "dns_setup",
    "etcd",
    "make_cluster",
    "make_fleet",
    "named",
    "network",
    "small_disk",
    "unhurried",
]


@pytest.hookimpl
def pytest_collection_finish(session: pytest.Session) -> None:
    """Preload dnslb in each xdist worker, before a test can change the environment."""
    if hasattr(session.config, "workerinput"):
        daemons.preload()
