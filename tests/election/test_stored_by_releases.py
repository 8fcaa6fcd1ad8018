"""State from earlier releases opens completely, and this release's additions survive beside it.

Each directory in `stored` was written by that release: by a singleton and by a Raft member that
drained an endpoint, and by its ConfigMap codec. With 0.2.0, an endpoint with manual failback also
failed, and the name was then paused.
"""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from dnslb.election.kubernetes.api_codec import KubernetesObject, ObjectKind
from dnslb.election.kubernetes.configmap_codec import (
    ADDITIONS_KEY,
    JSON_KEY,
    decode_configmap,
    encode_configmap,
)
from dnslb.election.raft.consensus.log import COMMAND_TYPE
from dnslb.election.raft.storage.sqlite_store import SqliteStore
from dnslb.election.raft.storage.state_machine import ReplicatedStateMachine
from dnslb.election.singleton import StateFileStore
from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.errors import StoreError
from dnslb.model.balancers.provider_suffix_rules import ALL_ZONES_KEY
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.stored_state import GuardState, OwnedRRset, RecordDecisions, StoredState
from tests.fake_clock import FakeClock

STORED_STATE_DIR = Path(__file__).parent / "stored"
RELEASES = ("release-0.1.0", "release-0.2.0")
RRSET_KEY = RRsetKey("www.example.org", "A")
ENDPOINT = ("www.example.org", "none://192.0.2.1:80")
FAILED_ADDRESS_KEY = ("www.example.org", "192.0.2.3")
RECORD_WITH_NEW_FIELDS = RecordDecisions(
    {},
    GuardState(
        lost={("www.example.org", "192.0.2.1"): 3.0},
        kept_out=frozenset({("www.example.org", "192.0.2.1")}),
    ),
    {"example.org": "p1"},
)


def assert_release_state(state: StoredState, release: str) -> None:
    """Check the commands and decisions that the release stored."""
    assert state.operator.overrides[ENDPOINT].reason == "new kernel"
    assert state.checkpoint.owned == {RRSET_KEY: OwnedRRset("example.org", 60, ("192.0.2.2",))}
    pauses_by_scope, guard = state.operator.pauses, state.checkpoint.guard
    if release == "release-0.1.0":
        assert (state.checkpoint.places, guard.lost, pauses_by_scope) == ({}, {}, {})
    else:
        assert state.checkpoint.places.keys() == {ALL_ZONES_KEY}
        assert guard.kept_out == guard.lost.keys() == {FAILED_ADDRESS_KEY}
        assert pauses_by_scope["www.example.org"].reason == "dns work"


@pytest.mark.parametrize("release", RELEASES)
async def test_state_file_of_an_earlier_release_opens_and_accepts_new_fields(
    release: str, tmp_path: Path
) -> None:
    path = Path(shutil.copy(STORED_STATE_DIR / release / "state.json", tmp_path))
    store = StateFileStore(path, FakeClock())
    assert_release_state(await store.propose(()), release)
    new_state = await store.propose((RECORD_WITH_NEW_FIELDS,))
    assert await StateFileStore(path, FakeClock()).propose(()) == new_state
    assert new_state.checkpoint.places["example.org"] == "p1"
    assert new_state.checkpoint.guard == RECORD_WITH_NEW_FIELDS.guard


@pytest.mark.parametrize("release", RELEASES)
def test_raft_directory_of_an_earlier_release_opens(release: str, tmp_path: Path) -> None:
    shutil.copy(STORED_STATE_DIR / release / "raft.sqlite", tmp_path)
    store = SqliteStore(tmp_path)
    stored_member = store.load()
    store.close()
    state_machine = ReplicatedStateMachine()
    assert stored_member.snapshot is not None
    state_machine.load(stored_member.snapshot.state)
    for entry in stored_member.entries:
        if entry.position > stored_member.snapshot.index and entry.command[:1] == COMMAND_TYPE:
            state_machine.apply(entry.position, entry.command[2:])
    assert_release_state(state_machine.state, release)


def make_config_map(data: dict[str, str]) -> KubernetesObject:
    return KubernetesObject(ObjectKind.CONFIG_MAP, "dnslb", "u1", "1", data, {})


@pytest.mark.parametrize("release", RELEASES)
def test_a_config_map_opens_and_older_instances_can_read_what_is_written(release: str) -> None:
    data = json.loads((STORED_STATE_DIR / release / "configmap-data.json").read_text())
    old_contents = decode_configmap(make_config_map(data), "it", "dns")
    assert_release_state(old_contents.saved_state.state, release)
    new_contents = old_contents._replace(
        saved_state=SavedState(
            old_contents.saved_state.state.apply(RECORD_WITH_NEW_FIELDS), epoch=5
        )
    )
    encoded_data = dict(encode_configmap(new_contents, "it"))
    assert decode_configmap(make_config_map(encoded_data), "it", "dns") == new_contents
    assert json.loads(encoded_data[JSON_KEY])["format"] == 1
    # An older instance writes the keys that it knows.
    del encoded_data[ADDITIONS_KEY]
    assert (
        decode_configmap(
            make_config_map(encoded_data), "it", "dns"
        ).saved_state.state.checkpoint.places
        == {}
    )


def test_state_with_a_newer_format_version_is_refused() -> None:
    """The previous release reads only format 1, so that is written wherever it is sufficient."""
    assert json.loads(to_bytes(SavedState(epoch=7)))["format"] == 1
    state_bytes = to_bytes(SavedState(runs=("n1",)))
    assert json.loads(state_bytes)["format"] == 2
    assert from_bytes(state_bytes, "it").runs == ("n1",)
    with pytest.raises(StoreError, match="it has format 3, but this dnslb reads only up to 2"):
        from_bytes(state_bytes.replace(b'"format":2', b'"format":3'), "it")
