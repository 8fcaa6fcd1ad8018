"""Before the first write in format 4, a state file of an earlier release is kept beside it."""

from pathlib import Path

import pytest

from dnslb.election.singleton import SlotFile, StateFileStore
from dnslb.errors import StoreError
from tests.election.stored.record import extract, release_dir
from tests.fake_clock import FakeClock


@pytest.fixture(params=["0.2.0", "0.13.0"])
def path(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    return extract(release_dir(request.param), "state.json", tmp_path)


def copy_of(path: Path) -> Path:
    return path.with_name("state.json.before-format-4")


async def test_copy_has_the_old_bytes_and_outlasts_later_writes(path: Path) -> None:
    old_value = SlotFile(path).read()
    for _ in range(2):
        store = StateFileStore(path, FakeClock())
        await store.begin_run()
        await store.record_clean_stop()
    assert SlotFile(copy_of(path)).read() == old_value != SlotFile(path).read()
    assert copy_of(path).stat().st_mode & 0o777 == 0o600


async def test_reading_makes_no_copy(path: Path) -> None:
    assert (await StateFileStore(path, FakeClock()).read()).overrides
    assert not copy_of(path).exists()


async def test_first_start_makes_no_copy(tmp_path: Path) -> None:
    path = tmp_path / "state.json"
    await StateFileStore(path, FakeClock()).begin_run()
    assert not copy_of(path).exists()


async def test_copy_of_an_earlier_upgrade_is_replaced(path: Path) -> None:
    old_value = SlotFile(path).read()
    copy_of(path).write_bytes(b"outdated")
    await StateFileStore(path, FakeClock()).begin_run()
    assert copy_of(path).read_bytes() == old_value


async def test_state_is_not_converted_if_the_copy_cannot_be_written(path: Path) -> None:
    old_value = SlotFile(path).read()
    copy_of(path).mkdir()
    with pytest.raises(StoreError, match="cannot be kept for a rollback"):
        await StateFileStore(path, FakeClock()).begin_run()
    assert SlotFile(path).read() == old_value
