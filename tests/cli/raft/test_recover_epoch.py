"""``dnslb raft recover`` chooses an epoch above those in the zones' ownership markers."""

from pathlib import Path

import pytest
import trio

from dnslb.daemon import factory
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.election.raft.consensus.log import RaftLog
from dnslb.election.raft.storage.sqlite_store import SqliteStore
from dnslb.errors import ProviderError, ProviderTemporary
from dnslb.model.election.lease import FencingToken, Takeover
from tests.cli.raft.harness import BOTH_DEAD_FLAGS, RaftCli, bare_environment, raft_cli, raft_dir
from tests.doubles.memory_provider import MemoryProvider

__all__ = ["bare_environment", "raft_cli", "raft_dir"]
pytestmark = pytest.mark.usefixtures("bare_environment")
FUTURE_EPOCH = 4_102_444_800


class FakeMarkerStore:
    """A provider with two zones, whose markers can be read."""

    def __init__(
        self, markers_by_zone: dict[str, FencingToken], error: ProviderError | None
    ) -> None:
        self.provider = MemoryProvider({"example.org": (), "example.net": ()})
        self.markers_by_zone, self.error = markers_by_zone, error
        self.zones_read: list[str] = []

    def make_bundle(self, *_: object, **__: object) -> ProviderBundle:
        return ProviderBundle(self.provider, self)

    async def read(self, zone: str) -> FencingToken | None:
        await trio.lowlevel.checkpoint()
        self.zones_read.append(zone)
        if zone == "example.net" and self.error is not None:
            raise self.error
        return self.markers_by_zone.get(zone)

    async def take(
        self, zone: str, token: FencingToken, how: Takeover = Takeover()
    ) -> tuple[str, ...]:
        raise AssertionError("a recovery writes nothing there")

    async def reset(self, zone: str, *, only: FencingToken | None = None) -> None:
        raise AssertionError("a recovery writes nothing there")


@pytest.mark.parametrize("error", [None, ProviderTemporary("the server is away")])
def test_the_epoch_is_above_every_marker_that_can_be_read(
    raft_cli: RaftCli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, error: ProviderError | None
) -> None:
    """The wall clock may be behind the one with which the old cluster was bootstrapped."""
    lb_tables = "".join(
        f'[lb."{name}"]\nendpoints = [{{ monitor = "http://127.0.0.1:80" }}]\n'
        for name in ("www.example.org", "api.example.org", "www.example.net", "www.example.com")
    )
    (tmp_path / "c.toml").write_text(f'provider = "file"\nfile-dir = "{tmp_path}"\n{lb_tables}')
    markers_by_zone = {
        "example.org": FencingToken("a", FUTURE_EPOCH, 3, "n1"),
        "example.net": FencingToken("them", FUTURE_EPOCH + 7, 3, "n1"),
    }
    marker_store = FakeMarkerStore(markers_by_zone, error)
    monkeypatch.setattr(factory, "make_provider_bundle", marker_store.make_bundle)
    config_flags = ("-cfg", str(tmp_path / "c.toml"), "-owner-id", "a", "-file-shared")
    assert raft_cli.run("-dry-run", *config_flags) == 0
    assert ("markers cannot be read: the server is away" in raft_cli.out) is (error is not None)
    assert ("restart dnslb with --raft-new-epoch" in raft_cli.out) is (error is not None)
    assert marker_store.zones_read == ["example.org", "example.net"]
    assert raft_cli.run(*BOTH_DEAD_FLAGS, *config_flags) == 0
    log = RaftLog(SqliteStore(raft_cli.raft_dir / "a"))
    assert log.configuration.epoch == FUTURE_EPOCH + 1
    log.close()


def test_marker_of_a_discover_tables_zone_is_read(
    raft_cli: RaftCli, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    table = '[discover."apps.example.org"]\nfrom = "/names.json"\n'
    (tmp_path / "c.toml").write_text(f'provider = "file"\nfile-dir = "{tmp_path}"\n{table}')
    marker_store = FakeMarkerStore({}, None)
    monkeypatch.setattr(factory, "make_provider_bundle", marker_store.make_bundle)
    config_flags = ("-cfg", str(tmp_path / "c.toml"), "-owner-id", "a", "-file-shared")
    assert raft_cli.run("-dry-run", *config_flags) == 0
    assert marker_store.zones_read == ["example.org"]
