"""The Raft commands of earlier releases give the state that those releases had."""

from typing import Any

import pytest

from dnslb.election.raft.storage.state_machine import ReplicatedStateMachine
from dnslb.errors import CommandRefused, StoreError
from dnslb.model.balancers.provider_suffix_rules import ZoneHolder
from dnslb.model.state.decision_rows import ConfigDigests, Flaps
from tests.election.migration.earlier_documents import COMMAND_VERSION, migrated, raft_command

WWW = "www.example.org"
API = "api.example.org"
FLAP_KEY = (WWW, "192.0.2.1")
type Change = tuple[str, Any]


def apply(machine: ReplicatedStateMachine, *changes: Change) -> ReplicatedStateMachine:
    machine.apply(1, COMMAND_VERSION, raft_command(*changes))
    return machine


def new_names_update(mode: str, *names: str) -> Change:
    """Return the change that adds rows to a table, which is either "kept" or "replaced"."""
    change = {"updated": {"new_names": {name: {"declared_wall": 1} for name in names}}}
    return "settle", {"facts": {mode: ["new_names"], "change": change}}


def decision_step(since_wall: float, flaps: dict[Any, Any], places: dict[str, str]) -> Change:
    return "decided", [since_wall, 0.0, 0, None, False, 0, {}, {}, {}, flaps, {}, {}, places]


def test_kept_table_gets_the_new_rows() -> None:
    machine = apply(ReplicatedStateMachine(), new_names_update("replaced", WWW))
    assert list(apply(machine, new_names_update("kept", API)).state.new_names) == [WWW, API]


def test_command_of_a_leader_without_facts_drops_them_until_they_are_sent_in_full() -> None:
    machine = apply(ReplicatedStateMachine(), new_names_update("replaced", WWW))
    assert apply(machine, ("clear-pauses", {"scopes": []})).state.new_names == {}
    assert apply(machine, new_names_update("kept", API)).state.new_names == {}
    assert list(apply(machine, new_names_update("replaced", API)).state.new_names) == [API]


def test_step_has_a_failure_count_and_removes_a_holder() -> None:
    places = {"": "p1", "@": "in", "@example.org": "out+"}
    machine = apply(ReplicatedStateMachine(), decision_step(0.0, {}, places))
    assert machine.state.zone_holders["example.org"] == ZoneHolder("out", is_final=True)
    step = decision_step(1.0, {FLAP_KEY: (-4, None, 5.0)}, {"@example.org": ""})
    state = apply(machine, step).state
    assert state.guard.flaps == {FLAP_KEY: Flaps(0, None, 5.0, failures=4)}
    assert (state.zone_locations, state.zone_holders) == ({"": "p1"}, {"": ZoneHolder("in")})


def test_outdated_step_is_refused_with_the_rest_of_its_command() -> None:
    machine = apply(ReplicatedStateMachine(), new_names_update("replaced", WWW))
    state = machine.state
    with pytest.raises(CommandRefused, match="outdated"):
        apply(machine, decision_step(7.0, {}, {"": "p1"}), new_names_update("kept", API))
    assert machine.state == state


@pytest.mark.parametrize(
    "change",
    [
        ("clear-pauses", {"scopes": WWW}),
        ("clear-overrides", {"keys": [[7, "site:fra"]]}),
        ("overrides", {"overrides": {}}),
        ("incidents", {"incidents": ""}),
    ],
)
def test_change_with_a_wrong_type_is_not_taken_for_an_empty_one(change: Change) -> None:
    with pytest.raises(StoreError, match="Entry 1 of the Raft log cannot be decoded"):
        apply(ReplicatedStateMachine(), change)


def test_digests_of_an_earlier_release_are_marked_as_migrated() -> None:
    config = ConfigDigests("d1", {WWW: b"abc"}, migrated_names=frozenset({WWW}))
    activation = ("put-in-force", {"precedent": {"digest": "d1", "prints": {WWW: b"abc"}}})
    assert apply(ReplicatedStateMachine(), activation).state.active_config == config
    assert migrated(precedent={"digest": "d1", "prints": {WWW: "YWJj"}}).active_config == config
