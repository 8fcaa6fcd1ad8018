"""The ConfigMap store passes the conformance suite for state stores."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from dnslb.election.kubernetes.configmap_codec import JSON_KEY
from dnslb.errors import KubernetesTemporary
from dnslb.ports import StateStore
from tests.conformance.state_store import PublishedStates, StateStoreSuite, running_store
from tests.doubles.kubernetes_api.direct import CallFault
from tests.doubles.kubernetes_api.kinds import CONFIG_MAPS
from tests.election.kubernetes.state_store_harness import NAME, NAMESPACE, ConfigMapStoreHarness


class KubernetesStoreHarness:
    """Each store that is opened holds the Lease for a term of its own."""

    def __init__(self) -> None:
        self.config_map_harness = ConfigMapStoreHarness()
        self.clock = self.config_map_harness.clock

    @asynccontextmanager
    async def open(self) -> AsyncIterator[tuple[StateStore, PublishedStates]]:
        holder = self.config_map_harness.add_holder(f"h{len(self.config_map_harness.holders)}")
        async with running_store(holder.store) as states:
            await holder.take_lease()
            yield holder.store, states
        holder.lose_lease()

    async def start(self, published: PublishedStates) -> None:
        await self.config_map_harness.add_holder("another").store.run(published)

    def pass_time(self, seconds: float) -> None:
        self.clock.jump_wall(seconds)

    async def break_storage(self) -> None:
        error = KubernetesTemporary("nothing listens there.")
        self.config_map_harness.holders[-1].api_client.call_faults.append(
            CallFault("update", error)
        )

    async def repair_storage(self) -> None:
        self.config_map_harness.holders[-1].api_client.call_faults.clear()

    async def damage(self) -> None:
        config_map = self.config_map_harness.objects.get(CONFIG_MAPS, NAMESPACE, NAME)
        config_map["data"][JSON_KEY] = config_map["data"][JSON_KEY].replace(
            "192.0.2.1", "192.0.2.9", 1
        )
        self.config_map_harness.objects.replace(CONFIG_MAPS, NAMESPACE, NAME, config_map, 0)


class TestKubernetesStateStore(StateStoreSuite):
    @pytest.fixture
    def store_harness(self) -> KubernetesStoreHarness:
        return KubernetesStoreHarness()
