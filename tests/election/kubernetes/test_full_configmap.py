"""A full ConfigMap loses the flap history, then the watchdog's timers, and nothing else."""

import random
from dataclasses import replace

import pytest
from msgspec import structs

from dnslb.election.kubernetes import configmap_codec
from dnslb.election.kubernetes.api_codec import KubernetesObject, ObjectKind
from dnslb.election.kubernetes.configmap_codec import (
    ClaimedState,
    decode_configmap,
    encode_configmap,
)
from dnslb.election.state_codec import SavedState
from dnslb.errors import StoreError
from dnslb.model.operator_commands import Override
from dnslb.model.state.decision_rows import Flaps
from dnslb.model.state.stored_failures import StoredFailure, StoredLag, StoredTimer
from dnslb.model.state.stored_state import State, update_rows
from tests.conformance.state_store import CHANGES, state_after
from tests.state_changes import set_overrides

LIMIT_BYTES = 8192
TOO_MANY = 500
"""A number of random names that does not fit within the limit, even if compressed."""
BASE_STATE = state_after(*CHANGES)
TIMER_BY_TABLE = {
    "failures": StoredFailure(1.0, 2.0, 2.0),
    "unknown_names": StoredTimer(1.0, 2.0),
    "disputes": StoredTimer(1.0, 2.0),
    "lagging_rrsets": StoredLag(1.0, 2.0),
    "recoveries": StoredTimer(1.0, 2.0),
}


@pytest.fixture(autouse=True)
def small_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(configmap_codec, "STATE_BYTES_MAX", LIMIT_BYTES)


def random_names(count: int) -> list[str]:
    rng = random.Random(2)
    return [rng.randbytes(20).hex() for _ in range(count)]


def with_flaps(state: State, count: int) -> State:
    flaps = {(name, "192.0.2.1"): Flaps(1, 5.0, 6.0) for name in random_names(count)}
    return structs.replace(state, guard=replace(state.guard, flaps=flaps))


def with_timers(state: State, count: int) -> State:
    names = random_names(count)
    tables = {table: dict.fromkeys(names, row) for table, row in TIMER_BY_TABLE.items()}
    return state.apply(update_rows(**tables))


def store_and_load(state: State) -> State:
    data = encode_configmap(ClaimedState(SavedState(state), None), "The ConfigMap")
    configmap = KubernetesObject(ObjectKind.CONFIG_MAP, "dnslb", "u", "1", data)
    return decode_configmap(configmap, "The ConfigMap", "dns").saved_state.state


def test_nothing_is_dropped_while_compression_is_enough() -> None:
    state = with_timers(with_flaps(BASE_STATE, 60), 60)
    assert store_and_load(state) == state


def test_flaps_are_dropped_before_timers() -> None:
    state = with_timers(with_flaps(BASE_STATE, TOO_MANY), 3)
    assert store_and_load(state) == with_flaps(state, 0)


@pytest.mark.slow
@pytest.mark.parametrize("flap_count", [0, 3, TOO_MANY])
def test_timers_are_dropped_if_dropping_flaps_is_not_enough(flap_count: int) -> None:
    state = with_timers(with_flaps(BASE_STATE, flap_count), TOO_MANY)
    assert store_and_load(state) == with_flaps(BASE_STATE, 0)


def test_overrides_that_do_not_fit_are_refused_instead_of_dropped() -> None:
    drains = (Override(n, "192.0.2.1", "drain", "r", "kim", 1.0) for n in random_names(TOO_MANY))
    state = with_timers(with_flaps(BASE_STATE, 3), 3).apply(set_overrides(*drains))
    with pytest.raises(StoreError, match=f"limit of {LIMIT_BYTES}; nothing was changed"):
        store_and_load(state)
