"""A single instance holds an unlimited lease, and locks its state directory."""

import errno
import os
import shutil
from contextlib import closing
from pathlib import Path

import pytest
import trio

from dnslb.election.raft.storage.sqlite_store import SqliteStore
from dnslb.election.singleton import NONCES_MAX, SingletonElector, SlotFile, StateFileStore
from dnslb.election.state_directory import StateDirectory
from dnslb.errors import LocalError, StoreError
from dnslb.model.election.lease import Lease, is_earlier_run
from tests.election.stored.record import extract, release_dir
from tests.fake_clock import FakeClock
from tests.journal.file_waits import wait_for
from tests.providers.alert_recorder import AlertRecorder


class PublishedLeases(list[Lease | None]):
    """The leases that the elector published, in order."""

    def __init__(self) -> None:
        super().__init__()
        self.first = trio.Event()

    def publish(self, lease: Lease | None) -> None:
        self.append(lease)
        self.first.set()


@pytest.mark.skipif(os.geteuid() != 0, reason="cannot change a file's owner: run as root")
async def test_a_start_as_root_leaves_no_file_that_the_service_cannot_open(tmp_path: Path) -> None:
    home_dir = tmp_path / "dnslb"
    home_dir.mkdir()
    try:
        os.chown(home_dir, 65534, 65534)
    except OSError:
        pytest.skip("cannot chown to UID 65534: run as root outside a user namespace")
    with StateDirectory(home_dir / "members" / "one") as state_directory:
        SlotFile(state_directory.path / "state").write(b"value")
        SqliteStore(state_directory.path).close()
    uid_by_path = {path.relative_to(home_dir): path.stat().st_uid for path in home_dir.rglob("*")}
    assert len(uid_by_path) >= 4
    assert {*uid_by_path.values()} == {65534}, uid_by_path


async def test_the_lease_is_held_from_the_start_until_resigned(tmp_path: Path) -> None:
    store = StateFileStore(tmp_path / "state.json", FakeClock())
    elector = SingletonElector(store, AlertRecorder(), instance_id="i1", owner_id="ours")
    leases = PublishedLeases()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(elector.run, leases.publish)
        await leases.first.wait()
        await elector.resign("stopping")
        nursery.cancel_scope.cancel()
    lease = leases[0]
    assert lease is not None
    assert (lease.holder, lease.token.owner_id, lease.term) == ("i1", "ours", 0)
    assert lease.is_valid_at(1e12)
    assert leases[1:] == [None]


@pytest.mark.parametrize("blocked_name", ["state.json.before-format-4", "state.json.new"])
async def test_start_that_cannot_be_stored_pages_and_is_retried(
    tmp_path: Path, blocked_name: str
) -> None:
    path = extract(release_dir("0.2.0"), "state.json", tmp_path)
    old_value = SlotFile(path).read()
    (tmp_path / blocked_name).mkdir()
    store = StateFileStore(path, FakeClock())
    alerts, leases = AlertRecorder(), PublishedLeases()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(SingletonElector(store, alerts, instance_id="i1").run, leases.publish)
        await wait_for(lambda: alerts.alerts_by_key)
        severity, text = alerts.alerts_by_key["state-directory", "startup"]
        assert severity == "critical"
        assert "cannot be written: Is a directory" in text
        assert leases == []
        assert SlotFile(path).read() == old_value

        (tmp_path / blocked_name).rmdir()
        await leases.first.wait()
        nursery.cancel_scope.cancel()
    assert leases[0] is not None
    assert alerts.alerts_by_key == {}
    assert SlotFile(tmp_path / "state.json.before-format-4").read() == old_value
    assert (await StateFileStore(path, FakeClock()).read()).overrides


async def test_corrupt_state_is_not_retried(tmp_path: Path) -> None:
    (tmp_path / "state.json").write_text("{")
    store = StateFileStore(tmp_path / "state.json", FakeClock())
    with pytest.raises(StoreError, match="The state file"):
        await SingletonElector(store, AlertRecorder(), instance_id="i1").run(lambda lease: None)


async def test_each_process_has_a_nonce_of_its_own(tmp_path: Path) -> None:
    nonces = set()
    for _ in range(3):
        store = StateFileStore(tmp_path / "state.json", FakeClock())
        leases = PublishedLeases()
        async with trio.open_nursery() as nursery:
            elector = SingletonElector(store, AlertRecorder(), instance_id="i1")
            nursery.start_soon(elector.run, leases.publish)
            await leases.first.wait()
            nursery.cancel_scope.cancel()
        assert leases[0] is not None
        nonces.add(leases[0].token.nonce)
    assert len(nonces) == 3


@pytest.mark.slow
async def test_copied_state_knows_only_the_runs_from_before_the_copy(tmp_path: Path) -> None:
    async def acquire_lease(path: Path) -> Lease:
        leases = PublishedLeases()
        async with trio.open_nursery() as nursery:
            store = StateFileStore(path, FakeClock())
            elector = SingletonElector(store, AlertRecorder(), instance_id="i1")
            nursery.start_soon(elector.run, leases.publish)
            await leases.first.wait()
            nursery.cancel_scope.cancel()
        assert leases[0] is not None
        return leases[0]

    first_lease = await acquire_lease(tmp_path / "state.json")
    shutil.copy(tmp_path / "state.json", tmp_path / "copy.json")
    second_lease, copy_lease = (
        await acquire_lease(tmp_path / "state.json"),
        await acquire_lease(tmp_path / "copy.json"),
    )
    assert second_lease.runs == {first_lease.token.nonce, second_lease.token.nonce}
    assert copy_lease.runs == {first_lease.token.nonce, copy_lease.token.nonce}
    assert second_lease.token[:3] == copy_lease.token[:3]
    for _ in range(NONCES_MAX):
        last_lease = await acquire_lease(tmp_path / "state.json")
    assert last_lease.runs is not None
    assert len(last_lease.runs) == NONCES_MAX
    assert is_earlier_run(first_lease.token.nonce, last_lease.runs)
    assert not is_earlier_run(copy_lease.token.nonce, second_lease.runs)


def test_a_state_directory_has_one_holder(tmp_path: Path) -> None:
    locked_directory = StateDirectory(tmp_path / "state")
    with pytest.raises(LocalError, match="in use by process"):
        StateDirectory(tmp_path / "state")
    locked_directory.close()
    StateDirectory(tmp_path / "state").close()


def test_state_directory_that_cannot_be_created_raises_an_error(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(LocalError, match="cannot be used"):
        StateDirectory(tmp_path / "file" / "state")


def test_directory_is_locked_although_the_disk_has_no_space_for_the_process_id(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(descriptor: int, data: bytes, offset: int) -> int:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "pwrite", refuse)
    with closing(StateDirectory(tmp_path)), pytest.raises(LocalError, match="another process"):
        StateDirectory(tmp_path)
