"""An unknown ownership marker is taken over only on the operator's command (`safety.md` 5.3)."""

from __future__ import annotations

import pytest
import trio

from dnslb.daemon.publish.cloned_cluster_fence import EpochCheckingFence
from dnslb.errors import FenceLost, ProviderRefusal, ProviderTemporary, StoreError
from dnslb.model.election.lease import UNOWNED_EPOCH, FencingToken, Takeover
from tests.daemon.publish.fake_fence import OUR_TOKEN, FakeFence


class FakeMarkerStore:
    def __init__(self, *zones: str, fails: bool = False) -> None:
        self.zones, self.fails = set(zones), fails
        self.outbids: list[int] = []

    def knows_marker(self, zone: str) -> bool:
        return zone in self.zones

    async def record_marker(self, zone: str) -> None:
        await trio.lowlevel.checkpoint()
        if self.fails:
            raise StoreError("no quorum")
        self.zones.add(zone)

    async def take_over_zone(self, zone: str, epoch: int) -> None:
        await self.record_marker(zone)
        self.outbids.append(epoch)


@pytest.mark.parametrize(
    "held_token",
    [
        None,
        FencingToken("owner", 100, 2, "n0"),
        FencingToken("owner", UNOWNED_EPOCH, 0, "n0"),
        FencingToken("them", 7, 1, "n0"),
    ],
    ids=["none", "of our epoch", "a person's", "another owner's, which is the fence's to judge"],
)
async def test_marker_that_is_not_from_a_lost_cluster_of_ours_is_taken(
    held_token: FencingToken | None,
) -> None:
    marker, memory = FakeFence(held_token), FakeMarkerStore()
    await EpochCheckingFence(marker, memory, force_new_epoch=False).take("z", OUR_TOKEN)
    assert marker.marker == OUR_TOKEN
    assert memory.zones == {"z"}


@pytest.mark.parametrize("epoch", [99, 101])
async def test_marker_with_unknown_epoch_is_not_taken(epoch: int) -> None:
    held_token = FencingToken("owner", epoch, 9, "n0")
    marker, memory = FakeFence(held_token), FakeMarkerStore()
    with pytest.raises(ProviderRefusal, match="another installation with the same") as refusal:
        await EpochCheckingFence(marker, memory, force_new_epoch=False).take("z", OUR_TOKEN)
    assert "dnslb fence reset z " in refusal.value.next_step
    assert "If this member lost its data" in refusal.value.next_step
    assert marker.marker == held_token
    assert memory.zones == set()


@pytest.mark.parametrize("known", [False, True])
@pytest.mark.parametrize(("epoch", "term"), [(99, 9), (100, 2)])
async def test_older_marker_is_taken_with_new_epoch_flag(
    known: bool, epoch: int, term: int
) -> None:
    marker = FakeFence(FencingToken("owner", epoch, term, "n0"))
    memory = FakeMarkerStore(*(["z"] if known else []))
    await EpochCheckingFence(marker, memory, force_new_epoch=True).take("z", OUR_TOKEN)
    assert (marker.marker, memory.outbids) == (OUR_TOKEN, [])


@pytest.mark.parametrize("known", [False, True])
@pytest.mark.parametrize(("epoch", "term"), [(101, 1), (100, 3), (100, 4)])
async def test_new_epoch_flag_raises_epoch_before_taking_newer_marker(
    epoch: int, term: int, known: bool
) -> None:
    """The clock was behind when this cluster was bootstrapped. The next term takes the marker."""
    held_token = FencingToken("owner", epoch, term, "n0")
    marker, memory = FakeFence(held_token), FakeMarkerStore(*(["z"] if known else []))
    fence = EpochCheckingFence(marker, memory, force_new_epoch=True)
    with pytest.raises(ProviderTemporary, match=f"epoch {epoch}; this cluster has epoch 100"):
        await fence.take("z", OUR_TOKEN)
    assert (marker.marker, memory.outbids, memory.zones) == (held_token, [epoch], {"z"})
    newer_token = FencingToken("owner", epoch + 1, 4, "n1")
    await fence.take("z", newer_token)
    assert marker.marker == newer_token
    # Once: whoever takes it away then was told so, too.
    marker.marker = FencingToken("owner", 500, 1, "n9")
    await fence.take("z", newer_token)
    assert memory.outbids == [epoch]


async def test_failed_epoch_increase_is_retried() -> None:
    held_token = FencingToken("owner", 101, 1, "n0")
    marker, memory = FakeFence(held_token), FakeMarkerStore(fails=True)
    fence = EpochCheckingFence(marker, memory, force_new_epoch=True)
    with pytest.raises(ProviderTemporary, match="cannot raise the epoch yet: no quorum"):
        await fence.take("z", OUR_TOKEN)
    memory.fails = False
    with pytest.raises(ProviderTemporary, match=r"newer epoch, as --raft-new-epoch requests$"):
        await fence.take("z", OUR_TOKEN)
    assert (marker.marker, memory.outbids) == (held_token, [101])


async def test_own_or_foreign_owner_marker_does_not_raise_epoch() -> None:
    for held_token in (OUR_TOKEN, FencingToken("them", 500, 1, "n0")):
        marker, memory = FakeFence(held_token), FakeMarkerStore()
        await EpochCheckingFence(marker, memory, force_new_epoch=True).take("z", OUR_TOKEN)
        assert memory.outbids == []


async def test_known_marker_is_taken_without_prior_read() -> None:
    marker = FakeFence(FencingToken("owner", 99, 9, "n0"))
    fence = EpochCheckingFence(marker, FakeMarkerStore("z"), force_new_epoch=False)
    await fence.take("z", OUR_TOKEN, Takeover(previous_owner="them"))
    assert (marker.marker, marker.read_count) == (OUR_TOKEN, 0)
    assert await fence.read("z") == OUR_TOKEN
    await fence.reset("z", only=OUR_TOKEN)
    assert marker.marker is None
    assert marker.told == ["them", OUR_TOKEN]


async def test_failure_to_record_taken_marker_is_a_temporary_error() -> None:
    fence = EpochCheckingFence(FakeFence(None), FakeMarkerStore(fails=True), force_new_epoch=False)
    with pytest.raises(ProviderTemporary, match="and will retry: no quorum"):
        await fence.take("z", OUR_TOKEN)


@pytest.mark.parametrize(
    ("held_token", "taken"),
    [
        (OUR_TOKEN._replace(term=7, nonce="copy"), False),
        (OUR_TOKEN._replace(term=3, nonce="a run before"), True),
        (OUR_TOKEN._replace(term=7), True),
        (None, True),
    ],
)
async def test_marker_of_cloned_single_member_cluster_is_not_taken_over(
    held_token: FencingToken | None, taken: bool
) -> None:
    """Its terms are as valid as ours, so each would take the zone from the other forever."""
    marker, token = FakeFence(held_token), OUR_TOKEN._replace(term=9)
    fence = EpochCheckingFence(
        marker, FakeMarkerStore("z"), force_new_epoch=False, sole_voter_since=lambda: 5
    )
    if taken:
        await fence.take("z", token)
    else:
        with pytest.raises(FenceLost, match=r"copy of this member's directory.*fence reset z"):
            await fence.take("z", token)
    assert marker.marker == (token if taken else held_token)
    among_others = EpochCheckingFence(
        marker, FakeMarkerStore("z"), force_new_epoch=False, sole_voter_since=lambda: None
    )
    await among_others.take("z", token)
    assert marker.marker == token
