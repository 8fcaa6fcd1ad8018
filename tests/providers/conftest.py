"""Fixtures of the provider tests."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

from tests.doubles.autodns.server import FakeAutoDns
from tests.doubles.autodns.zones import record
from tests.providers.autodns.harness import (
    TOKEN,
    ZONE,
    AutoDnsHarness,
    foreign_records,
    marker_record,
    run_on_mock_clock,
)
from tests.system.providers.octodns_workers import fast_worker_startup
from tests.system.servers.named import start_named

__all__ = [
    "autodns_harness",
    "fast_worker_startup",
    "mock_time",
    "start_named",
    "world_readable_dir",
]


@pytest.fixture
def world_readable_dir() -> Iterator[Path]:
    """A directory that every user reaches, unlike `tmp_path`."""
    with tempfile.TemporaryDirectory() as name:
        Path(name).chmod(0o711)
        yield Path(name)


@pytest.fixture
def mock_time(request: pytest.FixtureRequest) -> None:
    """Runs the test by a mock clock; this mark precedes the one of the trio mode."""
    request.node.add_marker(pytest.mark.trio(run=run_on_mock_clock), append=False)


@pytest.fixture
async def autodns_harness(mock_time: None, nursery: trio.Nursery) -> AutoDnsHarness:
    """AutoDNS with example.org in it: www has two addresses, the marker is ours."""
    api = FakeAutoDns()
    await nursery.start(api.serve)
    records = [
        *foreign_records(5),
        record("www", "A", "192.0.2.1", ttl=60),
        record("www", "A", "192.0.2.2", ttl=60),
        record("api", "A", "192.0.2.9", ttl=300),
        marker_record(TOKEN),
    ]
    api.zones.add(ZONE, records)
    return AutoDnsHarness(api)
