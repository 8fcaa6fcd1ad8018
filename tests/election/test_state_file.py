"""The local state file: a change takes effect only once durable, and it is never silently reset."""

import errno
import math
import os
import random
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio
import trio.testing

from dnslb.election import singleton, state_codec
from dnslb.election.singleton import StartupState, StateFileStore
from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.errors import StoreError
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import Approval, Pause
from dnslb.model.state.decision_rows import ConfigDigests, GuardState, OwnedRRset
from dnslb.model.state.stored_state import State
from dnslb.model.state.table_rows import AddressOwner, HoldReason
from dnslb.model.state.tables import diff_tables
from tests.election.large_decision import mass_withdrawal
from tests.election.sample_data import RRSET_KEY, STATE_CHANGES
from tests.fake_clock import FakeClock
from tests.state_changes import approve


async def load_state(path: Path, clock: FakeClock) -> tuple[State, float]:
    """Return what a new process publishes at startup."""
    publications: list[tuple[State, float]] = []
    publish_event = trio.Event()

    def publish(state: State, age_s: float) -> None:
        publications.append((state, age_s))
        publish_event.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(StateFileStore(path, clock).run, publish)
        await publish_event.wait()
        nursery.cancel_scope.cancel()
    return publications[0]


async def test_state_survives_a_restart_and_the_guard_state_ages(tmp_path: Path) -> None:
    path, clock = tmp_path / "state.json", FakeClock()
    state = await StateFileStore(path, clock).propose(STATE_CHANGES)
    clock.jump_wall(100.0)
    reloaded_state, age_s = await load_state(path, clock)
    assert reloaded_state == state
    assert age_s == pytest.approx(100.0, abs=1.0)
    assert (await trio.Path(path).stat()).st_mode & 0o777 == 0o600


def test_equal_owned_records_are_decoded_once() -> None:
    owned = {
        RRsetKey(f"{label}.example.org", "A"): OwnedRRset("example.org", 60, (address,))
        for label, address in (("a", "192.0.2.1"), ("b", "192.0.2.2"), ("c", "192.0.2.1"))
    }
    decoded = from_bytes(to_bytes(SavedState(State(owned=owned))), "the file").state.owned
    assert decoded == owned
    first, _, third = decoded.values()
    assert first is third


@pytest.mark.slow
async def test_state_of_20000_flapping_endpoints_fits_in_the_file(tmp_path: Path) -> None:
    path, clock = tmp_path / "state.json", FakeClock()
    state = await StateFileStore(path, clock).propose((mass_withdrawal(20_000),))
    assert (await load_state(path, clock))[0] == state
    assert len(to_bytes(SavedState(state))) < singleton.VALUE_BYTES_MAX / 4


def test_changed_discovery_results_are_verified_before_they_are_stored() -> None:
    def state_with(found: dict[str, tuple[Target, ...]]) -> SavedState:
        return SavedState(State(discovered_endpoints=found))

    old_targets = {"a": (Target("192.0.2.1"),), "b": (Target("192.0.2.2"),)}
    to_bytes(state_with(old_targets))
    valid = state_with(old_targets | {"b": (Target("192.0.2.3"),)})
    assert from_bytes(to_bytes(valid), "the file") == valid
    with pytest.raises(StoreError):
        to_bytes(state_with(old_targets | {"b": (Target("192.0.2.3", "80"),)}))


@pytest.mark.parametrize(
    "state",
    [
        pytest.param(State(pauses={"": Pause("", "r", "kim", math.inf, None)}), id="infinity"),
        pytest.param(State(hold_reasons={"1": HoldReason(["192.0.2.1"])}), id="list for a tuple"),
        pytest.param(State(hold_reasons={1: HoldReason()}), id="key that is no string"),
        pytest.param(State(address_owners={"192.0.2.1": AddressOwner(None)}), id="wrong type"),
        pytest.param(State(address_owners={"192.0.2.1": object()}), id="no JSON form"),
        pytest.param(State(active_config=ConfigDigests("d", {"www": "AAAA"})), id="single value"),
        pytest.param(State(owned={RRSET_KEY: OwnedRRset("example.org", 60, [])}), id="RRset"),
        pytest.param(State(guard=GuardState(kept_out=[("www", "192.0.2.1")])), id="guard"),
    ],
)
async def test_value_that_does_not_survive_json_is_refused_and_the_file_is_unchanged(
    tmp_path: Path, state: State
) -> None:
    path, clock = tmp_path / "state.json", FakeClock()
    store = StateFileStore(path, clock)
    old_state = await store.propose(STATE_CHANGES)
    # A refused value must not count as verified at the next attempt.
    for _ in range(2):
        with pytest.raises(StoreError, match=r"cannot be written as JSON|error in encoding"):
            await store.propose((diff_tables(State(), state),))
    assert await store.read() == old_state
    assert (await load_state(path, clock))[0] == old_state


def test_only_changed_records_are_encoded_and_no_earlier_version_is_cached(monkeypatch) -> None:
    encode_row = Mock(wraps=state_codec._encode_row)
    monkeypatch.setattr(state_codec, "_encode_row", encode_row)
    monkeypatch.setattr(state_codec, "_row_encoder", state_codec._RowEncoder())
    for address in ("192.0.2.1", "192.0.2.2", "192.0.2.1"):
        owned = {
            RRsetKey("stable.example.org", "A"): OwnedRRset("example.org", 60, ("192.0.2.9",)),
            RRsetKey("www.example.org", "A"): OwnedRRset("example.org", 60, (address,)),
        }
        state = SavedState(State(owned=owned))
        assert from_bytes(to_bytes(state), "the file") == state
    labels = [call.args[0].name.partition(".")[0] for call in encode_row.call_args_list]
    assert labels == ["stable", "www", "www", "www"]


def test_records_keep_their_values_and_order_whatever_was_encoded_before() -> None:
    rng = random.Random(1)
    keys = [RRsetKey(f"n{index}.example.org", "A") for index in range(4)]
    rrsets = [OwnedRRset("example.org", 60, (f"192.0.2.{number}",)) for number in (1, 1, 2)]
    owned: dict[RRsetKey, OwnedRRset] = {}
    for _ in range(200):
        key = rng.choice(keys)
        if rng.random() < 0.6:
            owned.pop(key, None)
        if rng.random() < 0.7:
            owned[key] = rng.choice(rrsets)
        data = to_bytes(SavedState(State(owned=owned)))
        assert [*from_bytes(data, "the file").state.owned.items()] == [*owned.items()]


async def test_state_age_is_not_negative_after_the_clock_is_set_back(tmp_path: Path) -> None:
    path, clock = tmp_path / "state.json", FakeClock()
    await StateFileStore(path, clock).propose(STATE_CHANGES)
    clock.jump_wall(-100.0)
    assert (await load_state(path, clock))[1] == 0.0


async def test_a_missing_file_is_a_first_start(tmp_path: Path) -> None:
    assert await load_state(tmp_path / "state.json", FakeClock()) == (State(), 0.0)


def apply_corruption(data: bytes, corruption: str) -> bytes:
    match corruption:
        case "cut":
            return data[: len(data) // 2]
        case "turned":
            return data.replace(b"192.0.2.1", b"192.0.2.9")
        case "zeroed":
            return bytes(len(data))
        case "longer":
            return data + b"x"
    return b""


@pytest.mark.parametrize("corruption", ["cut", "turned", "zeroed", "longer", "empty"])
async def test_a_damaged_file_refuses_the_start(tmp_path: Path, corruption: str) -> None:
    path = trio.Path(tmp_path / "state.json")
    await StateFileStore(Path(path), FakeClock()).propose(STATE_CHANGES)
    corrupt_bytes = apply_corruption(await path.read_bytes(), corruption)
    await path.write_bytes(corrupt_bytes)
    with pytest.raises(StoreError, match="restore it from a backup") as exc_info:
        await StateFileStore(Path(path), FakeClock()).propose(())
    assert str(path) in str(exc_info.value)
    assert await path.read_bytes() == corrupt_bytes


async def test_legacy_file_without_slots_is_read(tmp_path: Path) -> None:
    path, clock = tmp_path / "state.json", FakeClock()
    old_state = State().apply(STATE_CHANGES[0])
    path.write_bytes(to_bytes(SavedState(old_state, epoch=7, clean_stop=True)))
    store = StateFileStore(path, clock)
    assert await store.begin_run() == StartupState(7, is_clean_start=True)
    new_state = await store.propose(STATE_CHANGES[1:])
    assert (await load_state(path, clock))[0] == new_state
    path.write_bytes(to_bytes(SavedState(old_state))[:-30])
    with pytest.raises(StoreError, match="damaged"):
        await StateFileStore(path, clock).propose(())


def raise_disk_full(*_: object) -> None:
    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


@pytest.mark.parametrize("failing_function", ["_write_synced", "rename", "sync_directory"])
async def test_a_full_disk_at_any_step_leaves_the_old_state(
    tmp_path: Path, failing_function: str
) -> None:
    path = tmp_path / "state.json"
    path.write_bytes(to_bytes(SavedState(State().apply(STATE_CHANGES[0]))))
    store = StateFileStore(path, FakeClock())
    old_state = (await load_state(path, FakeClock()))[0]
    module = os if failing_function == "rename" else singleton
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(module, failing_function, raise_disk_full)
        with pytest.raises(StoreError, match="No space left on device"):
            await store.propose(STATE_CHANGES[1:])
    assert (await load_state(path, FakeClock()))[0] == old_state
    assert os.listdir(tmp_path) == ["state.json"]
    new_state = await store.propose(STATE_CHANGES[1:])
    assert (await load_state(path, FakeClock()))[0] == new_state


@pytest.mark.parametrize("failing_function", ["pwrite", "fdatasync"])
async def test_failed_in_place_write_leaves_the_old_state(
    tmp_path: Path, failing_function: str
) -> None:
    path, clock = tmp_path / "state.json", FakeClock()
    store = StateFileStore(path, clock)
    old_state = await store.propose(STATE_CHANGES[:1])
    real_function, calls = getattr(os, failing_function), []

    def fail_once(*arguments: object) -> object:
        """Fail once, but not when the old value is restored."""
        calls.append(arguments)
        if len(calls) == 1:
            raise_disk_full()
        return real_function(*arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, failing_function, fail_once)
        with pytest.raises(StoreError, match="No space left on device"):
            await store.propose(STATE_CHANGES[1:2])
    assert (await load_state(path, clock))[0] == old_state
    new_state = await store.propose(STATE_CHANGES[1:])
    assert (await load_state(path, clock))[0] == new_state


async def test_second_slot_is_mirrored_in_the_background(
    tmp_path: Path, autojump_clock: trio.testing.MockClock
) -> None:
    path, clock = tmp_path / "state.json", FakeClock()
    store = StateFileStore(path, clock)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(store.run, lambda state, age_s: None)
        for change in STATE_CHANGES:
            state = await store.propose((change,))
        await trio.sleep(1)
        nursery.cancel_scope.cancel()
    file_bytes = path.read_bytes()
    middle = len(file_bytes) // 2
    for corrupt_bytes in (bytes(middle) + file_bytes[middle:], file_bytes[:middle] + bytes(middle)):
        path.write_bytes(corrupt_bytes)
        assert (await load_state(path, clock))[0] == state


async def test_concurrent_proposals_are_all_stored(tmp_path: Path) -> None:
    store = StateFileStore(tmp_path / "state.json", FakeClock())
    async with trio.open_nursery() as nursery:
        for i in range(10):
            approval = Approval(f"id{i}", "kim", 1.0)
            nursery.start_soon(store.propose, (approve(approval),))
    state, _ = await load_state(tmp_path / "state.json", FakeClock())
    assert set(state.operator.approvals) == {f"id{i}" for i in range(10)}


async def test_clean_stop_flag_applies_to_the_next_start_only(tmp_path: Path) -> None:
    path = tmp_path / "state.json"
    first_store = StateFileStore(path, FakeClock())
    first_start = await first_store.begin_run()
    assert not first_start.is_clean_start
    await first_store.record_clean_stop()
    second_start = await StateFileStore(path, FakeClock()).begin_run()
    assert second_start.is_clean_start
    assert second_start.epoch == first_start.epoch
    assert not (await StateFileStore(path, FakeClock()).begin_run()).is_clean_start
