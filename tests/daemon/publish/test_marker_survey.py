"""The time-limited search of the zones' markers for the highest epoch with our owner ID."""

import math

import pytest
import trio
from trio.testing import MockClock

from dnslb.daemon.publish.cloned_cluster_fence import MARKER_READ_TIMEOUT_S, highest_epoch
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.errors import ProviderRefusal, ProviderTemporary
from dnslb.model.election.lease import FencingToken, Takeover
from tests.doubles.zone_provider import ScriptedProvider

LB_NAMES = [f"{name}.{zone}" for zone in ("a.example", "b.example", "c.example") for name in "xyz"]


class ReadOnlyFence:
    """A fence that can only be read. ``delay_by_zone_s``: by zone."""

    def __init__(self, **tokens_by_label: FencingToken | None) -> None:
        self.tokens_by_zone = {f"{name}.example": token for name, token in tokens_by_label.items()}
        self.delay_by_zone_s: dict[str, float] = {}
        self.read_zones: list[str] = []

    async def read(self, zone: str) -> FencingToken | None:
        self.read_zones.append(zone)
        await trio.sleep(self.delay_by_zone_s.get(zone, 0.01))
        if zone not in self.tokens_by_zone:
            raise ProviderRefusal(f"what stands in {zone} is no marker")
        return self.tokens_by_zone[zone]

    async def take(
        self, zone: str, token: FencingToken, how: Takeover = Takeover()
    ) -> tuple[str, ...]:
        raise AssertionError("nothing is written")

    async def reset(self, zone: str, *, only: FencingToken | None = None) -> None:
        raise AssertionError("nothing is written")


def token(epoch: int, owner_id: str = "ours") -> FencingToken:
    return FencingToken(owner_id, epoch, 3, "n")


def bundle_with_fence(fence: ReadOnlyFence) -> ProviderBundle:
    return ProviderBundle(ScriptedProvider(zones=("a.example", "b.example", "c.example")), fence)


async def test_highest_own_epoch_is_returned_and_each_zone_is_read_once(
    autojump_clock: MockClock,
) -> None:
    fence = ReadOnlyFence(a=token(70), b=token(90, "theirs"), c=None)
    assert await highest_epoch(bundle_with_fence(fence), "ours", LB_NAMES) == 70
    assert sorted(fence.read_zones) == ["a.example", "b.example", "c.example"]


async def test_unreadable_marker_is_skipped(autojump_clock: MockClock) -> None:
    fence = ReadOnlyFence(a=token(70), c=token(80))
    bundle = bundle_with_fence(fence)
    assert await highest_epoch(bundle, "ours", LB_NAMES) == 80
    assert isinstance(bundle.provider, ScriptedProvider)
    bundle.provider.find_errors.extend([ProviderTemporary("slow down")] * len(LB_NAMES))
    assert await highest_epoch(bundle, "ours", LB_NAMES) == 0


async def test_slow_marker_read_is_abandoned_at_deadline(autojump_clock: MockClock) -> None:
    fence = ReadOnlyFence(a=token(70), b=token(90))
    fence.delay_by_zone_s["b.example"] = math.inf
    began_at = trio.current_time()
    assert await highest_epoch(bundle_with_fence(fence), "ours", LB_NAMES) == 70
    assert trio.current_time() - began_at == pytest.approx(MARKER_READ_TIMEOUT_S)


async def test_epoch_is_zero_for_provider_without_markers() -> None:
    assert await highest_epoch(None, "ours", LB_NAMES) == 0
    assert await highest_epoch(ProviderBundle(ScriptedProvider()), "ours", LB_NAMES) == 0
