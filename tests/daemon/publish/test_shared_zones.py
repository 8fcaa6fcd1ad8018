"""Several providers that manage the same zone, intentionally or by accident."""

from collections import defaultdict

import pytest
import trio
import trio.testing

from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.daemon.publish.provider_name_mapping import DuplicateZoneFence, with_name_mapping
from dnslb.errors import ProviderRefusal, ProviderTemporary
from dnslb.model.dns.records import Plan, RRset, RRsetChange, RRsetKey
from dnslb.model.election.lease import FencingToken, Takeover
from tests.daemon.publish.fake_fence import OUR_TOKEN, FakeFence
from tests.doubles.memory_provider import MemoryProvider

NEXT_TOKEN = FencingToken("owner", 100, 4, "n1")


def duplicate_zone_fences(*inner_fences: FakeFence) -> list[DuplicateZoneFence]:
    locks_by_zone = defaultdict[str, trio.Lock](trio.Lock)
    return [
        DuplicateZoneFence(fence, locks_by_zone, lambda zone: True, {}) for fence in inner_fences
    ]


async def test_of_two_providers_that_lead_to_one_zone_only_one_writes() -> None:
    inner_fence = FakeFence(None)
    refused_zones: list[str] = []

    async def try_take(fence: DuplicateZoneFence, zone: str, token: FencingToken) -> None:
        try:
            await fence.take(zone, token)
        except ProviderRefusal:
            refused_zones.append(zone)

    first_fence, second_fence = duplicate_zone_fences(inner_fence, inner_fence)
    for token in (OUR_TOKEN, NEXT_TOKEN):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(try_take, first_fence, "z", token)
            nursery.start_soon(try_take, second_fence, "z@b", token)
    assert len(refused_zones) == 2
    assert len(set(refused_zones)) == 1


async def test_two_zones_of_one_name_are_both_taken_even_after_a_lost_response() -> None:
    class LossyFence(FakeFence):
        async def take(
            self, zone: str, token: FencingToken, how: Takeover = Takeover()
        ) -> tuple[str, ...]:
            await super().take(zone, token)
            if len(self.recorded_arguments) == 1:
                raise TimeoutError
            return ()

    inner_fences = FakeFence(None), LossyFence(None)
    first_fence, second_fence = duplicate_zone_fences(*inner_fences)
    await first_fence.take("z", OUR_TOKEN)
    with pytest.raises(TimeoutError):
        await second_fence.take("z@b", OUR_TOKEN)
    await second_fence.take("z@b", OUR_TOKEN)
    assert [fence.marker for fence in inner_fences] == [OUR_TOKEN, OUR_TOKEN]


async def test_own_marker_from_before_a_reload_is_not_attributed_to_another_provider() -> None:
    inner_fence, locks_by_zone, is_separate_by_zone = (
        FakeFence(None),
        defaultdict[str, trio.Lock](trio.Lock),
        dict[str, bool](),
    )
    await DuplicateZoneFence(
        inner_fence, locks_by_zone, lambda zone: False, is_separate_by_zone
    ).take("z", OUR_TOKEN)
    await DuplicateZoneFence(
        inner_fence, locks_by_zone, lambda zone: True, is_separate_by_zone
    ).take("z@a", OUR_TOKEN)
    assert len(inner_fence.recorded_arguments) == 2


async def test_removed_provider_finishes_its_write_and_starts_no_more() -> None:
    bundle = with_name_mapping(ProviderBundle(MemoryProvider({"example.org": ()})), "a")
    key = RRsetKey("www.example.org@a", "A")
    change = RRsetChange(key, None, RRset(key, 60, ("192.0.2.1",)), "a test", "health")
    prepared_write = await bundle.provider.prepare(Plan("example.org@a", (change,), 4), OUR_TOKEN)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(bundle.drain_requests)
        await trio.testing.wait_all_tasks_blocked()
        with pytest.raises(ProviderTemporary):
            await bundle.provider.find_zone(key.name)
        await prepared_write.send()
        assert nursery.child_tasks
        await prepared_write.aclose()
