"""Fixtures of the console's tests."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from dnslbctl import client as control_api
from tests.dnslbctl.console.fake_cluster import Cluster
from tests.dnslbctl.console.sample_data import (
    BUSY_STATUS,
    CLUSTER_VIEWS,
    LOG_ENTRIES,
    instance_info,
    round_trip_s,
)
from tests.dnslbctl.daemon import Daemon, running_daemon


@pytest.fixture(autouse=True)
def long_client_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    """Extend the client's timeout: the daemon's clock is frozen, so it sends no heartbeats."""
    monkeypatch.setattr(control_api, "QUIET_S", 3600.0)


@pytest.fixture
def election_mode() -> str:
    """The daemon's election mode, which a test may parametrize."""
    return "raft"


@pytest.fixture
def daemon(tmp_path: Path, election_mode: str) -> Iterator[Daemon]:
    """The real control server, serving the load balancers of `sample_data`."""
    path = tmp_path / "s"
    options = {
        "entries": LOG_ENTRIES,
        "members": CLUSTER_VIEWS[election_mode],
        "info": instance_info(election_mode),
        "round_trip_s": round_trip_s,
    }
    with running_daemon(path, BUSY_STATUS, **options) as fake:
        if election_mode == "raft":
            fake.fake_ops.execute = Cluster(fake.fake_ops).execute  # type: ignore[method-assign]
        yield fake
