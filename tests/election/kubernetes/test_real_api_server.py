"""The client, the state store and the elector against a real API server."""

import pytest
import trio

from dnslb.election.kubernetes.api_codec import ObjectKind
from dnslb.election.kubernetes.client import KubernetesClient
from dnslb.election.kubernetes.lease import LeaseTiming, parse_lease_spec
from dnslb.election.kubernetes.state_store import KubernetesStateStore
from dnslb.errors import KubernetesConflict, KubernetesRefusal
from dnslb.net.clock import Clock
from dnslb.net.kubernetes.session import make_connector
from tests.conformance.state_store import CHANGES, running_store, state_after
from tests.election.kubernetes.elector_harness import Member, wait_holder
from tests.election.kubernetes.memory_api import InMemoryApiServer
from tests.election.kubernetes.sample_data import LEASE_SPEC
from tests.election.kubernetes.state_store_harness import ConfigMapStoreHarness, LeaseHolder
from tests.system.kubernetes.kube_namespace import KubeNamespace

NAME = "dnslb"


async def test_lease_can_be_created_replaced_and_watched(kube_namespace: KubeNamespace) -> None:
    client = KubernetesClient(kube_namespace.name, make_connector(kube_namespace.kubeconfig()))
    assert await client.read(ObjectKind.LEASE, NAME) is None
    with trio.fail_after(60):
        async with client.watch(ObjectKind.LEASE, NAME) as changes:
            assert await anext(changes) is None
            new_lease = await client.create(ObjectKind.LEASE, NAME, LEASE_SPEC)
            assert new_lease.payload == LEASE_SPEC
            assert await anext(changes) == new_lease
            renewed_lease = await client.replace(new_lease, {**LEASE_SPEC, "leaseTransitions": 4})
            assert await anext(changes) == renewed_lease
            with pytest.raises(KubernetesConflict):
                await client.replace(new_lease, LEASE_SPEC)
            kube_namespace.delete("Lease", NAME)
            assert await anext(changes) is None
            with pytest.raises(KubernetesConflict):
                await client.replace(renewed_lease, LEASE_SPEC)
            with pytest.raises(KubernetesRefusal, match="must allow get on leases"):
                await client.read(ObjectKind.LEASE, "another")
    await client.aclose()


@pytest.mark.slow
async def test_the_state_goes_from_one_holder_to_the_next(kube_namespace: KubeNamespace) -> None:
    harness = ConfigMapStoreHarness()
    client = KubernetesClient(kube_namespace.name, make_connector(kube_namespace.kubeconfig()))

    def make_holder(name: str) -> LeaseHolder:
        new_holder = harness.add_holder(name)
        new_holder.store = KubernetesStateStore(
            client,
            kube_namespace.name,
            NAME,
            Clock(),
            new_holder.alerts,
            lambda: new_holder.lease,
            new_holder.look_up_newest_epoch,
        )
        return new_holder

    first_holder, second_holder = make_holder("a"), make_holder("b")
    async with (
        running_store(first_holder.store),
        running_store(second_holder.store) as published_states,
    ):
        await first_holder.take_lease()
        state = await first_holder.store.propose(CHANGES)
        assert state == state_after(*CHANGES)
        await published_states.wait_for_state(state)
        await second_holder.take_lease()
        assert await second_holder.store.propose(()) == state
        assert second_holder.epoch == first_holder.epoch
    await client.aclose()


@pytest.mark.slow
async def test_two_electors_hand_over_a_lease_with_correct_spec_fields(
    kube_namespace: KubeNamespace,
) -> None:
    """The Lease is created without a holder, taken, released, and taken again at once."""
    timing = LeaseTiming(2, 1.5, 0.3)
    members = [Member(InMemoryApiServer(), name, timing=timing, clock=Clock()) for name in "ab"]
    clients = [
        KubernetesClient(kube_namespace.name, make_connector(kube_namespace.kubeconfig()))
        for _ in members
    ]
    for member, client in zip(members, clients, strict=True):
        member.use_objects(client)
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            for member in members:
                nursery.start_soon(member.run)
            leader = await wait_holder(*members, timeout_s=30)
            (successor,) = (member for member in members if member is not leader)
            lease = await clients[0].read(ObjectKind.LEASE, NAME)
            assert lease is not None
            record = parse_lease_spec(lease.payload)
            assert (record.holder, record.duration_s) == (leader.place.holder, 2)
            assert record.transitions == 1
            await leader.elector.leave()
            assert await wait_holder(*members, timeout_s=10) is successor
            assert successor.lease is not None
            assert successor.lease.term == 2
            assert not [member.error_count for member in members if member.error_count]
            nursery.cancel_scope.cancel()
    for client in clients:
        await client.aclose()
