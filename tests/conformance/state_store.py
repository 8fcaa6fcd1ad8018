"""The conformance suite for state stores: changes are durable and ordered, and age in downtime.

A harness opens successive stores on the same storage, as restarts do.
"""

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Protocol

import pytest
import trio

from dnslb.errors import StoreError, StoreUncertain
from dnslb.model.balancers.auto_checks.detected import AutoCheck, StoredAutoCheck
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import Approval, Override, Pause
from dnslb.model.state.decision_rows import (
    Flaps,
    GuardState,
    HeldWithdrawals,
    OwnedRRset,
    WithdrawalWindow,
)
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.state.stored_state import (
    RecordDecisions,
    State,
    StateChange,
    replace_fields,
    update_rows,
)
from dnslb.model.state.table_rows import ActiveName
from dnslb.ports import StateStore
from tests.state_changes import approve, set_overrides, set_pause

WWW_KEY = RRsetKey("www.example.org", "A")
GUARD_MEMORY = GuardState(
    WithdrawalWindow(1.0, {"www.example.org": 2}, frozenset({("www.example.org", "192.0.2.2")})),
    {WWW_KEY: HeldWithdrawals(3, 2.0, frozenset({"192.0.2.3"}))},
    {("www.example.org", "192.0.2.1"): Flaps(1, 5.0, 6.0)},
    3,
)
DRAIN = set_overrides(Override("www.example.org", "tcp://192.0.2.1:80", "drain", "r", "kim", 1.0))
PAUSE = set_pause(Pause("", "ein Grund: ü", "kim", 1.0, 9.0))
DECISIONS = RecordDecisions({WWW_KEY: OwnedRRset("example.org", 60, ("192.0.2.1",))}, GUARD_MEMORY)
APPROVAL = approve(Approval("abcd", "kim", 1.0))
INCIDENTS = replace_fields(
    incidents=(Incident("i1", "critical", 1.0, "www is down", (("all-down", "www", "critical"),)),)
)
DISCOVERED_TARGETS = update_rows(
    discovered_endpoints={
        "web.example": (Target("192.0.2.1", 80, name="web.example"),),
        "gone": None,
    }
)
AUTO_CHECKS = update_rows(
    auto_checks={
        "www.example.org": StoredAutoCheck(
            AutoCheck("https", 443, 404, "https://a.example"), ("192.0.2.1",)
        ),
        "gone.example.org": None,
    }
)
ACTIVE_NAMES = update_rows(active_names={"www.example.org": ActiveName(1.5, "ab")})
CHANGES: tuple[StateChange, ...] = (
    DRAIN,
    ACTIVE_NAMES,
    PAUSE,
    APPROVAL,
    DECISIONS,
    INCIDENTS,
    DISCOVERED_TARGETS,
    AUTO_CHECKS,
)


def state_after(*changes: StateChange) -> State:
    state = State()
    for change in changes:
        state = state.apply(change)
    return state


class StateStoreHarness(Protocol):
    """Creates stores for the suite.

    ``open`` provides a running store, as in a new process, and what it has published. ``start``
    runs one until it is cancelled or fails.
    """

    def open(self) -> AbstractAsyncContextManager[tuple[StateStore, PublishedStates]]: ...

    async def start(self, published: PublishedStates) -> None: ...

    def pass_time(self, seconds: float) -> None: ...

    async def break_storage(self) -> None:
        """Make all further writes to storage fail."""

    async def repair_storage(self) -> None: ...

    async def damage(self) -> None:
        """Corrupt the stored state."""


class PublishedStates(list[tuple[State, float]]):
    def __init__(self) -> None:
        super().__init__()
        self.update_event = trio.Event()

    def __call__(self, state: State, age_s: float) -> None:
        self.append((state, age_s))
        self.update_event.set()
        self.update_event = trio.Event()

    async def wait_for_state(self, state: State) -> float:
        """Wait for the state, and return its age."""
        with trio.fail_after(30):
            while not self or self[-1][0] != state:
                await self.update_event.wait()
        return self[-1][1]


@asynccontextmanager
async def running_store(store: StateStore) -> AsyncIterator[PublishedStates]:
    states = PublishedStates()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(store.run, states)
        with trio.fail_after(30):
            while not states:
                await states.update_event.wait()
        yield states
        nursery.cancel_scope.cancel()


class StateStoreSuite:
    """The suite itself. Subclasses supply the fixture ``store_harness``."""

    @pytest.fixture
    def store_harness(self) -> StateStoreHarness:
        pytest.fail("a suite needs a bench")

    async def test_new_store_publishes_an_empty_state(
        self, store_harness: StateStoreHarness
    ) -> None:
        async with store_harness.open() as (_, states):
            assert states == [(State(), 0.0)]

    async def test_proposed_state_survives_a_restart(
        self, store_harness: StateStoreHarness
    ) -> None:
        async with store_harness.open() as (store, _):
            state = await store.propose(CHANGES)
            assert state == state_after(*CHANGES)
        async with store_harness.open() as (_, states):
            await states.wait_for_state(state)

    async def test_proposals_build_on_each_other_in_order(
        self, store_harness: StateStoreHarness
    ) -> None:
        async with store_harness.open() as (store, _):
            for change_count in range(1, len(CHANGES) + 1):
                assert await store.propose(CHANGES[change_count - 1 : change_count]) == state_after(
                    *CHANGES[:change_count]
                )
        async with store_harness.open() as (_, states):
            await states.wait_for_state(state_after(*CHANGES))

    async def test_two_concurrent_proposals_both_take_effect(
        self, store_harness: StateStoreHarness
    ) -> None:
        async with store_harness.open() as (store, _):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(store.propose, (DRAIN,))
                nursery.start_soon(store.propose, (PAUSE,))
            assert await store.propose(()) in (state_after(DRAIN, PAUSE), state_after(PAUSE, DRAIN))

    async def test_guard_state_ages_while_the_store_is_closed(
        self, store_harness: StateStoreHarness
    ) -> None:
        async with store_harness.open() as (store, _):
            state = await store.propose((DECISIONS,))
        store_harness.pass_time(100.0)
        async with store_harness.open() as (store, states):
            assert await states.wait_for_state(state) == pytest.approx(100.0, abs=5.0)
            # An operator's command does not reset the age of the guard's state.
            paused_state = await store.propose((PAUSE,))
        store_harness.pass_time(100.0)
        async with store_harness.open() as (_, states):
            assert await states.wait_for_state(paused_state) == pytest.approx(200.0, abs=10.0)

    async def test_failed_proposal_has_no_effect(self, store_harness: StateStoreHarness) -> None:
        async with store_harness.open() as (store, _):
            state = await store.propose((DRAIN,))
            await store_harness.break_storage()
            with pytest.raises(StoreError) as exc_info:
                await store.propose((PAUSE,))
            assert not isinstance(exc_info.value, StoreUncertain)
            await store_harness.repair_storage()
            assert await store.propose(()) == state
        async with store_harness.open() as (_, states):
            await states.wait_for_state(state)

    async def test_corrupt_store_raises_an_error_instead_of_loading_as_empty(
        self, store_harness: StateStoreHarness
    ) -> None:
        async with store_harness.open() as (store, _):
            await store.propose(CHANGES)
        await store_harness.damage()
        states = PublishedStates()
        with pytest.RaisesGroup(StoreError, flatten_subgroups=True, allow_unwrapped=True):
            with trio.fail_after(30):
                await store_harness.start(states)
        assert states == []
