"""The ConfigMap store: only the holder writes, late writes fail, and an error is never "empty"."""

import random
from dataclasses import replace

import pytest
import trio
from trio.testing import MockClock

from dnslb.election.kubernetes.api_codec import KubernetesObject, ObjectKind
from dnslb.election.kubernetes.configmap_codec import (
    CLAIM_KEY,
    JSON_KEY,
    XZ_KEY,
    ClaimedState,
    decode_configmap,
    encode_configmap,
)
from dnslb.election.kubernetes.state_store import STATE_ALERT_KIND
from dnslb.election.state_codec import SavedState
from dnslb.errors import (
    KubernetesConflict,
    KubernetesInvalidResponse,
    KubernetesOutcomeUnknown,
    KubernetesRefusal,
    KubernetesTemporary,
    StoreError,
    StoreUncertain,
)
from dnslb.model.balancers.limits import STATE_BYTES_MAX
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.decision_rows import Flaps, GuardState, OwnedRRset
from dnslb.model.state.stored_state import RecordDecisions, State
from tests.conformance.state_store import (
    APPROVAL,
    DECISIONS,
    DRAIN,
    PAUSE,
    PublishedStates,
    running_store,
    state_after,
)
from tests.doubles.kubernetes_api.direct import CallFault
from tests.doubles.kubernetes_api.kinds import CONFIG_MAPS, LEASES, Document
from tests.election.kubernetes.state_store_harness import (
    NAME,
    NAMESPACE,
    ConfigMapStoreHarness,
    wait_until_tasks_blocked,
)
from tests.election.large_decision import mass_withdrawal

UNREACHABLE_ERROR = KubernetesTemporary("nothing listens there.")
UNKNOWN_OUTCOME_ERROR = KubernetesOutcomeUnknown("the line broke.")


@pytest.fixture
def store_harness() -> ConfigMapStoreHarness:
    return ConfigMapStoreHarness()


def stored_configmap(store_harness: ConfigMapStoreHarness) -> Document:
    return store_harness.objects.get(CONFIG_MAPS, NAMESPACE, NAME)


def edit_configmap(store_harness: ConfigMapStoreHarness, **data: str) -> None:
    """Edit the object manually."""
    document = stored_configmap(store_harness)
    document["data"] = {**document["data"], **data}
    store_harness.objects.replace(CONFIG_MAPS, NAMESPACE, NAME, document, 0)


# ------------------------------------------------------------------------------ only the holder


async def test_instance_without_the_lease_writes_nothing(
    store_harness: ConfigMapStoreHarness,
) -> None:
    holder = store_harness.add_holder("a")
    async with running_store(holder.store):
        with pytest.raises(StoreError, match="does not hold the Lease"):
            await holder.store.propose((DRAIN,))
        assert store_harness.objects.documents_by_key == {}
        assert [request.verb for request in holder.api_client.calls] == ["get"]


async def test_instance_with_an_expired_lease_writes_nothing(
    store_harness: ConfigMapStoreHarness, autojump_clock: MockClock
) -> None:
    holder = store_harness.add_holder("a")
    async with running_store(holder.store):
        await holder.take_lease(for_s=10.0)
        await holder.store.propose((DRAIN,))
        await trio.sleep(10.0)
        configmap_before = stored_configmap(store_harness)
        with pytest.raises(StoreError, match="does not hold the Lease"):
            await holder.store.propose((PAUSE,))
        assert stored_configmap(store_harness) == configmap_before


async def test_new_holder_continues_from_the_newest_state(
    store_harness: ConfigMapStoreHarness,
) -> None:
    """This also holds before its watch has delivered anything, because a takeover reads
    the state.
    """
    first_holder, second_holder = store_harness.add_holder("a"), store_harness.add_holder("b")
    async with (
        running_store(first_holder.store),
        running_store(second_holder.store) as published_states,
    ):
        await first_holder.take_lease()
        state = await first_holder.store.propose((DRAIN, DECISIONS))
        await second_holder.take_lease()
        assert published_states[-1][0] == state
        assert await second_holder.store.propose((PAUSE,)) == state_after(DRAIN, DECISIONS, PAUSE)


async def test_follower_receives_the_state_that_the_holder_stores(
    store_harness: ConfigMapStoreHarness,
) -> None:
    holder, follower = store_harness.add_holder("a"), store_harness.add_holder("b")
    async with running_store(holder.store), running_store(follower.store) as published_states:
        await holder.take_lease()
        await published_states.wait_for_state(await holder.store.propose((DRAIN,)))
        await published_states.wait_for_state(await holder.store.propose((PAUSE,)))


async def test_own_writes_are_not_republished_to_the_holder(
    store_harness: ConfigMapStoreHarness,
) -> None:
    holder = store_harness.add_holder("a")
    async with running_store(holder.store) as published_states:
        await holder.take_lease()
        await wait_until_tasks_blocked()
        holder.api_client.calls.clear()
        await holder.store.propose((DRAIN,))
        await wait_until_tasks_blocked()
        assert published_states == [(State(), 0.0)]
        assert [c.verb for c in holder.api_client.calls] == ["update"]


# --------------------------------------------------------------------------- nothing late lands


async def test_a_former_holder_can_change_nothing(store_harness: ConfigMapStoreHarness) -> None:
    """It still believes that it holds the lease, because its clock stopped or it was
    partitioned.
    """
    old_holder, now = store_harness.add_holder("a"), store_harness.add_holder("b")
    async with running_store(old_holder.store), running_store(now.store):
        await old_holder.take_lease()
        await old_holder.store.propose((DRAIN,))
        await now.take_lease()
        configmap_before = stored_configmap(store_harness)
        for _ in range(2):
            with pytest.raises(StoreError, match="no longer holds the Lease") as exc_info:
                await old_holder.store.propose((PAUSE,))
            assert not isinstance(exc_info.value, StoreUncertain)
        assert stored_configmap(store_harness) == configmap_before


async def test_delayed_write_of_a_former_holder_is_not_applied(
    store_harness: ConfigMapStoreHarness,
) -> None:
    old_holder, now = store_harness.add_holder("a"), store_harness.add_holder("b")
    async with running_store(old_holder.store), running_store(now.store):
        await old_holder.take_lease()
        old_holder.api_client.call_faults = [
            CallFault("update", UNKNOWN_OUTCOME_ERROR, is_delayed=True)
        ]
        with pytest.raises(StoreUncertain):
            await old_holder.store.propose((PAUSE,))
        await now.take_lease()
        old_holder.api_client.apply_delayed_writes()
        assert await now.store.propose((DRAIN,)) == state_after(DRAIN)


async def test_former_holder_adopts_the_successors_state_when_its_term_ends(
    store_harness: ConfigMapStoreHarness,
) -> None:
    old_holder, now = store_harness.add_holder("a"), store_harness.add_holder("b")
    async with running_store(old_holder.store) as published_states, running_store(now.store):
        await old_holder.take_lease()
        await now.take_lease()
        await now.store.propose((DRAIN,))
        await wait_until_tasks_blocked()
        old_holder.lose_lease()
        await published_states.wait_for_state(state_after(DRAIN))


async def test_earlier_term_cannot_claim_the_state(store_harness: ConfigMapStoreHarness) -> None:
    stale_holder, now = store_harness.add_holder("a"), store_harness.add_holder("b")
    async with running_store(stale_holder.store), running_store(now.store):
        lease_uid = store_harness.give_lease("a")
        await now.take_lease()
        configmap_before = stored_configmap(store_harness)
        for term in (0, 1):
            with pytest.raises(StoreError, match="no longer holds the Lease"):
                await stale_holder.store.begin_term(lease_uid, term, "a")
        assert stored_configmap(store_harness) == configmap_before


# --------------------------------------------------------------------------------- the epoch


async def test_recreated_lease_raises_the_epoch_and_the_same_lease_keeps_it(
    store_harness: ConfigMapStoreHarness,
) -> None:
    first_holder, second_holder, third_holder = (store_harness.add_holder(name) for name in "abc")
    async with (
        running_store(first_holder.store),
        running_store(second_holder.store),
        running_store(third_holder.store),
    ):
        start_wall = int(store_harness.clock.now().wall)
        await first_holder.take_lease()
        assert start_wall <= first_holder.epoch <= store_harness.clock.now().wall
        store_harness.clock.jump_wall(1000.0)
        await second_holder.take_lease()
        assert second_holder.epoch == first_holder.epoch
        store_harness.clock.jump_wall(-100_000.0)
        store_harness.objects.delete(LEASES, NAMESPACE, NAME)
        store_harness.term = 0
        await third_holder.take_lease()
        assert third_holder.epoch == first_holder.epoch + 1, (
            "a clock that was set back lowers no epoch"
        )


async def test_a_new_epoch_is_newer_than_any_marker_of_ours(
    store_harness: ConfigMapStoreHarness,
) -> None:
    """Raft or a singleton whose clock was ahead may have left one. Only creating an epoch
    reads it.
    """
    holder = store_harness.add_holder("a")
    async with running_store(holder.store):
        store_harness.newest_epoch = int(store_harness.clock.now().wall) + 7000
        await holder.take_lease()
        assert (holder.epoch, holder.epoch_lookup_count) == (store_harness.newest_epoch + 1, 1)
        await holder.take_lease()
        assert (holder.epoch, holder.epoch_lookup_count) == (store_harness.newest_epoch + 1, 1)


async def test_a_second_try_at_the_same_claim_changes_no_epoch(
    store_harness: ConfigMapStoreHarness,
) -> None:
    holder = store_harness.add_holder("a")
    async with running_store(holder.store):
        holder.api_client.call_faults = [
            CallFault("create", UNKNOWN_OUTCOME_ERROR, takes_effect=True),
            CallFault("get", UNREACHABLE_ERROR, calls_before_fault=1),
        ]
        with pytest.raises(StoreUncertain):
            await holder.take_lease()
        expected_epoch = int(store_harness.clock.now().wall)
        store_harness.clock.jump_wall(50.0)
        store_harness.term -= 1
        await holder.take_lease()
        assert holder.epoch == expected_epoch


# -------------------------------------------------------------------------------- lost responses


async def test_write_with_a_lost_response_is_confirmed_by_a_read(
    store_harness: ConfigMapStoreHarness,
) -> None:
    holder = store_harness.add_holder("a")
    async with running_store(holder.store):
        await holder.take_lease()
        holder.api_client.call_faults = [
            CallFault("update", UNKNOWN_OUTCOME_ERROR, takes_effect=True)
        ]
        assert await holder.store.propose((DRAIN,)) == state_after(DRAIN)
        assert await holder.store.propose((PAUSE,)) == state_after(DRAIN, PAUSE)


async def test_unconfirmed_write_is_uncertain_and_is_superseded_by_the_next_write(
    store_harness: ConfigMapStoreHarness,
) -> None:
    holder = store_harness.add_holder("a")
    async with running_store(holder.store):
        await holder.take_lease()
        holder.api_client.call_faults = [
            CallFault("update", UNKNOWN_OUTCOME_ERROR, is_delayed=True)
        ]
        with pytest.raises(StoreUncertain, match="may or may not have been updated"):
            await holder.store.propose((DRAIN,))
        assert await holder.store.propose((PAUSE,)) == state_after(PAUSE)
        holder.api_client.apply_delayed_writes()
        assert await holder.store.propose((APPROVAL,)) == state_after(PAUSE, APPROVAL)


async def test_uncertain_write_that_is_applied_later_is_published(
    store_harness: ConfigMapStoreHarness,
) -> None:
    holder = store_harness.add_holder("a")
    async with running_store(holder.store) as published_states:
        await holder.take_lease()
        holder.api_client.call_faults = [
            CallFault("update", UNKNOWN_OUTCOME_ERROR, is_delayed=True)
        ]
        with pytest.raises(StoreUncertain):
            await holder.store.propose((DRAIN,))
        holder.api_client.apply_delayed_writes()
        await published_states.wait_for_state(state_after(DRAIN))
        assert await holder.store.propose((PAUSE,)) == state_after(DRAIN, PAUSE)


async def test_write_without_a_response_before_lease_expiry_is_uncertain(
    store_harness: ConfigMapStoreHarness, autojump_clock: MockClock
) -> None:
    holder = store_harness.add_holder("a")
    async with running_store(holder.store):
        await holder.take_lease(for_s=10.0)
        holder.api_client.call_faults = [CallFault("update", None)]
        started_at = trio.current_time()
        with pytest.raises(StoreUncertain, match="before the API server responded"):
            await holder.store.propose((DRAIN,))
        assert trio.current_time() - started_at == pytest.approx(10.0)


@pytest.mark.parametrize(
    "error",
    [UNREACHABLE_ERROR, KubernetesRefusal("403."), KubernetesInvalidResponse("of no use.")],
    ids=lambda error: type(error).__name__,
)
async def test_refused_write_has_no_effect(
    store_harness: ConfigMapStoreHarness, error: KubernetesTemporary
) -> None:
    holder = store_harness.add_holder("a")
    async with running_store(holder.store):
        await holder.take_lease()
        holder.api_client.call_faults = [CallFault("update", error)]
        with pytest.raises(StoreError, match="is unchanged") as exc_info:
            await holder.store.propose((DRAIN,))
        assert not isinstance(exc_info.value, StoreUncertain)
        assert await holder.store.propose((PAUSE,)) == state_after(PAUSE)


# ---------------------------------------------------------------------------------- manual edits


async def test_manually_added_labels_are_kept_and_do_not_block_writes(
    store_harness: ConfigMapStoreHarness,
) -> None:
    holder = store_harness.add_holder("a")
    async with running_store(holder.store):
        await holder.take_lease()
        document = stored_configmap(store_harness)
        document["metadata"]["labels"] = {"team": "dns"}
        store_harness.objects.replace(CONFIG_MAPS, NAMESPACE, NAME, document, 0)
        assert await holder.store.propose((DRAIN,)) == state_after(DRAIN)
        assert stored_configmap(store_harness)["metadata"]["labels"]["team"] == "dns"


async def test_write_gives_up_after_five_consecutive_conflicts(
    store_harness: ConfigMapStoreHarness,
) -> None:
    holder = store_harness.add_holder("a")
    async with running_store(holder.store):
        await holder.take_lease()
        conflict = KubernetesConflict("changed.")
        holder.api_client.call_faults = [CallFault("update", conflict) for _ in range(4)]
        assert await holder.store.propose((DRAIN,)) == state_after(DRAIN)
        holder.api_client.call_faults = [CallFault("update", conflict) for _ in range(5)]
        with pytest.raises(StoreError, match="another client keeps changing it"):
            await holder.store.propose((PAUSE,))


async def test_a_deleted_config_map_is_written_again_with_all_that_is_known(
    store_harness: ConfigMapStoreHarness,
) -> None:
    holder, follower = store_harness.add_holder("a"), store_harness.add_holder("b")
    async with running_store(holder.store), running_store(follower.store) as published_states:
        await holder.take_lease()
        await published_states.wait_for_state(await holder.store.propose((DRAIN,)))
        store_harness.objects.delete(CONFIG_MAPS, NAMESPACE, NAME)
        await wait_until_tasks_blocked()
        assert await holder.store.propose((PAUSE,)) == state_after(DRAIN, PAUSE)
        await published_states.wait_for_state(state_after(DRAIN, PAUSE))
        store_harness.objects.delete(CONFIG_MAPS, NAMESPACE, NAME)
        await follower.take_lease()
        assert follower.epoch == holder.epoch
        assert await follower.store.propose(()) == state_after(DRAIN, PAUSE)


CORRUPTIONS: dict[str, dict[str, str]] = {
    "a digit": {JSON_KEY: "edited"},
    "empty": {JSON_KEY: ""},
    "json of something else": {JSON_KEY: "{}"},
    "claim": {CLAIM_KEY: "uid-1 x"},
    "claim without a term": {CLAIM_KEY: "uid-1  a"},
}


@pytest.mark.parametrize("corruption", CORRUPTIONS.values(), ids=CORRUPTIONS)
async def test_corrupt_configmap_error_names_recovery_step(
    store_harness: ConfigMapStoreHarness, corruption: dict[str, str]
) -> None:
    holder, follower = store_harness.add_holder("a"), store_harness.add_holder("b")
    async with running_store(holder.store), running_store(follower.store) as published_states:
        await holder.take_lease()
        await published_states.wait_for_state(await holder.store.propose((DRAIN, DECISIONS)))
        holder.lose_lease()
        intact_data = stored_configmap(store_harness)["data"]
        edited_data = {JSON_KEY: intact_data[JSON_KEY].replace("192.0.2.1", "192.0.2.9")}
        edit_configmap(
            store_harness,
            **(edited_data if corruption[next(iter(corruption))] == "edited" else corruption),
        )
        await wait_until_tasks_blocked()
        severity, message = follower.alerts.active_alerts_by_kind[STATE_ALERT_KIND]
        assert severity == "critical"
        assert f"kubectl get -n {NAMESPACE} configmap {NAME} -o yaml" in message
        assert f"kubectl delete -n {NAMESPACE} configmap {NAME}" in message
        assert published_states[-1][0] == state_after(DRAIN, DECISIONS), (
            "what was known stays in force"
        )
        with pytest.raises(StoreError, match="dns/dnslb"):
            await follower.take_lease()
        edit_configmap(store_harness, **intact_data)
        await wait_until_tasks_blocked()
        assert STATE_ALERT_KIND not in follower.alerts.active_alerts_by_kind
        store_harness.term += 1
        await follower.take_lease()
        assert await follower.store.propose((PAUSE,)) == state_after(DRAIN, DECISIONS, PAUSE)


async def test_foreign_config_map_is_left_alone(store_harness: ConfigMapStoreHarness) -> None:
    foreign_configmap = {
        "kind": "ConfigMap",
        "apiVersion": "v1",
        "metadata": {"name": NAME},
        "data": {"x": "y"},
    }
    store_harness.objects.create(CONFIG_MAPS, NAMESPACE, foreign_configmap, 0)
    with pytest.RaisesGroup(StoreError, flatten_subgroups=True, allow_unwrapped=True):
        await store_harness.add_holder("a").store.run(PublishedStates())
    assert stored_configmap(store_harness)["data"] == {"x": "y"}


@pytest.mark.slow
def test_state_of_20000_flapping_endpoints_fits_in_the_configmap() -> None:
    rng, decisions = random.Random(2), mass_withdrawal(20_000)
    flaps_by_lb_address = {
        member: Flaps(3, None, rng.random() * 600) for member in decisions.guard.flaps
    }
    withdrawal_ages = {member: rng.random() * 600 for member in decisions.guard.withdrawal_ages}
    decisions = replace(
        decisions,
        guard=replace(decisions.guard, flaps=flaps_by_lb_address, withdrawal_ages=withdrawal_ages),
    )
    data = encode_configmap(ClaimedState(SavedState(State().apply(decisions)), None), "It")
    configmap = KubernetesObject(ObjectKind.CONFIG_MAP, NAME, "u", "1", data)
    decoded_state = decode_configmap(configmap, "It", NAMESPACE).saved_state.state
    assert decoded_state.owned == decisions.owned
    assert decoded_state.guard.window == decisions.guard.window
    assert len(decoded_state.guard.flaps) == 20_000
    assert all(
        abs(decoded_state.guard.withdrawal_ages[member] - age_s) <= 0.5
        for member, age_s in withdrawal_ages.items()
    )


@pytest.mark.slow
async def test_large_state_is_stored_packed_and_as_plain_json_again_once_small(
    store_harness: ConfigMapStoreHarness,
) -> None:
    decisions = mass_withdrawal(4_000)
    guard = replace(decisions.guard, flaps={m: Flaps(3, None, 12.0) for m in decisions.guard.flaps})
    decisions = replace(decisions, guard=guard)
    holder, follower = store_harness.add_holder("a"), store_harness.add_holder("b")
    async with running_store(holder.store):
        await holder.take_lease()
        state = await holder.store.propose((DRAIN, decisions))
        assert state == state_after(DRAIN, decisions)
        data = stored_configmap(store_harness)["data"]
        assert data.keys() == {XZ_KEY, CLAIM_KEY}
        assert sum(map(len, data.values())) < STATE_BYTES_MAX
        async with running_store(follower.store) as published_states:
            assert published_states[0][0] == state
        for corrupt_text in ("", "?", data[XZ_KEY][:-8], data[XZ_KEY][8:]):
            edit_configmap(store_harness, **{XZ_KEY: corrupt_text})
            with pytest.RaisesGroup(StoreError, flatten_subgroups=True, allow_unwrapped=True):
                await store_harness.add_holder("c").store.run(PublishedStates())
        edit_configmap(store_harness, **data)
        store_harness.term += 1
        await holder.take_lease()
        shrink_command = RecordDecisions(dict.fromkeys(decisions.owned), GuardState())
        assert await holder.store.propose((shrink_command,)) == state_after(
            DRAIN, decisions, shrink_command
        )
        assert stored_configmap(store_harness)["data"].keys() == {JSON_KEY, CLAIM_KEY}


@pytest.mark.slow
async def test_a_state_that_is_too_large_is_refused(store_harness: ConfigMapStoreHarness) -> None:
    holder = store_harness.add_holder("a")
    async with running_store(holder.store):
        await holder.take_lease()
        rng = random.Random(1)
        values = tuple(rng.randbytes(16).hex() for _ in range(50_000))
        huge_rrsets = {RRsetKey("www.example.org", "A"): OwnedRRset("example.org", 60, values)}
        call_count = len(holder.api_client.calls)
        with pytest.raises(
            StoreError, match=f"ConfigMap limit of {STATE_BYTES_MAX}; nothing was changed"
        ):
            await holder.store.propose((RecordDecisions(huge_rrsets, GuardState()),))
        assert len(holder.api_client.calls) == call_count, "nothing was sent"
        assert await holder.store.propose((DRAIN,)) == state_after(DRAIN)


# ----------------------------------------------------------------------- an unreachable server


async def test_startup_waits_until_the_state_can_be_read(
    store_harness: ConfigMapStoreHarness, autojump_clock: MockClock
) -> None:
    first_holder = store_harness.add_holder("a")
    async with running_store(first_holder.store):
        await first_holder.take_lease()
        state = await first_holder.store.propose((DRAIN,))
    second_holder, published_states = store_harness.add_holder("b"), PublishedStates()
    second_holder.api_client.call_faults = [
        CallFault("get", UNREACHABLE_ERROR),
        CallFault("get", KubernetesRefusal("403.")),
        CallFault("get", KubernetesInvalidResponse("of no use.")),
    ]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(second_holder.store.run, published_states)
        await trio.sleep(0.1)
        assert published_states == []
        assert second_holder.alerts.active_alerts_by_kind[STATE_ALERT_KIND][0] == "critical"
        await trio.sleep(60.0)
        assert published_states[0][0] == state
        assert second_holder.alerts.active_alerts_by_kind == {}
        nursery.cancel_scope.cancel()


async def test_a_term_begins_only_once_the_state_is_loaded(
    store_harness: ConfigMapStoreHarness, autojump_clock: MockClock
) -> None:
    with trio.move_on_after(30.0) as scope:
        await store_harness.add_holder("a").take_lease()
    assert scope.cancelled_caught
    assert store_harness.holders[0].api_client.calls == []
