"""Fixtures of tests that start real processes and servers."""

import pytest

from tests.system import daemons
from tests.system.faults.network import make_network
from tests.system.faults.small_disk import make_small_disk
from tests.system.kubernetes.harness import make_fleet
from tests.system.provider_setups import dns_setup, no_rate_limit
from tests.system.raft.harness import make_cluster
from tests.system.servers.etcd import start_etcd
from tests.system.servers.named import start_named

__all__ = [
    "dns_setup",
    "make_cluster",
    "make_fleet",
    "make_network",
    "make_small_disk",
    "no_rate_limit",
    "start_etcd",
    "start_named",
]


@pytest.hookimpl
def pytest_collection_finish(session: pytest.Session) -> None:
    """Preload dnslb in each xdist worker, before a test can change the environment."""
    if hasattr(session.config, "workerinput"):
        daemons.preload()
