"""The stored flap history changes with an address's history, and not with the passage of time."""

import random
from dataclasses import astuple

import pytest

from dnslb.decide.health.damping import FlapDamper
from dnslb.decide.state.flap_rows import FlapRows
from dnslb.election import state_codec
from dnslb.election.raft.storage.command_codec import COMMAND_VERSION, encode_cmd
from dnslb.election.raft.storage.state_machine import ReplicatedStateMachine
from dnslb.journal.codec.state_lines import StateLineDecoder, StateLineEncoder
from dnslb.model.balancers.loadbalancer import Policy
from dnslb.model.current_time import Now
from dnslb.model.state.decision_rows import Flaps, GuardState, LbAddress
from dnslb.model.state.stored_state import RecordDecisions, State

POLICY = Policy(returns_at_once=True)
KEYS = [(f"www{number}.example.org", "192.0.2.1") for number in range(100)]


def flapped_dampers() -> dict[LbAddress, FlapDamper]:
    return {key: FlapDamper(flaps=2, flaps_changed_mono=90.0, recovered_mono=95.0) for key in KEYS}


def test_time_alone_changes_no_row() -> None:
    rows, dampers = FlapRows(GuardState()), flapped_dampers()
    first = rows.add_to(GuardState(), dampers.items(), 100.0)
    later = rows.add_to(GuardState(), dampers.items(), 400.0)

    assert later.flaps is first.flaps
    assert FlapRows(later).pop_stored() == dict.fromkeys(KEYS, Flaps(2, 305.0, 310.0))


def test_raft_and_the_journal_store_only_the_changed_rows() -> None:
    rows, dampers = FlapRows(GuardState()), flapped_dampers()
    machine = ReplicatedStateMachine()
    encoder, decoder = StateLineEncoder(), StateLineDecoder()

    def commit(mono: float) -> tuple[set[LbAddress], int]:
        guard = rows.add_to(GuardState(), dampers.items(), mono)
        step = machine.as_diff(RecordDecisions({}, guard))
        machine.apply(1, COMMAND_VERSION, encode_cmd((step,), proposer="a", now_wall=mono))
        assert machine.state.guard == guard
        line = encoder.encode(machine.state, Now(mono, mono, mono))
        assert decoder.apply(line) == machine.state
        return set(step.flaps), bytes(line.state).count(b"changed_age_s")

    assert commit(100.0) == (set(KEYS), len(KEYS))
    assert commit(200.0) == (set(), 0)
    dampers[KEYS[0]].recovered_mono = None
    del dampers[KEYS[1]]
    assert commit(300.0) == (set(KEYS[:2]), 1)


def test_history_of_an_earlier_release_continues_unchanged() -> None:
    stored = GuardState(flaps=dict.fromkeys(KEYS, Flaps(2, 5.0, 10.0)))
    rows = FlapRows(stored, snapshot_mono=100.0)

    assert rows.pop_stored() == stored.flaps
    assert rows.pop_stored() == {}
    guard = rows.add_to(GuardState(), flapped_dampers().items(), 130.0)
    assert guard == GuardState(flaps=stored.flaps, flaps_age_s=30.0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_stored_rows_always_equal_the_current_history(seed: int) -> None:
    rng = random.Random(seed)
    rows, dampers = FlapRows(GuardState()), {key: FlapDamper() for key in KEYS[:5]}
    now = Now(1000.0, 1000.0, 1_700_000_000.0)
    for _ in range(300):
        now = now.advanced_by(rng.expovariate(1 / rng.choice([5, 100, 600])))
        damper = rng.choice(list(dampers.values()))
        damper.set_state(rng.choice(["up", "down"]), now)
        damper.settle(POLICY, True, now)

        guard = rows.add_to(GuardState(), dampers.items(), now.mono)
        data = state_codec.to_bytes(state_codec.SavedState(State(guard=guard)))
        loaded = state_codec.from_bytes(data, "a file").state.guard
        restored = FlapRows(loaded).pop_stored()
        for key, damper in dampers.items():
            expected = damper.to_flap_history(now.mono)
            assert (key in restored) == (expected is not None)
            if expected is not None:
                assert astuple(restored[key]) == pytest.approx(astuple(expected), abs=1e-6)
        if rng.random() < 0.05:
            rows = FlapRows(loaded, now.mono)  # A new leader.
