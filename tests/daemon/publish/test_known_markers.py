"""An unknown marker is taken over only on the operator's command (`leadership.md` 5.3)."""

import pytest
import trio

from dnslb.daemon.publish.cloned_cluster_fence import EpochCheckingFence
from dnslb.errors import FenceLost, ProviderRefusal, ProviderTemporary, StoreError
from dnslb.model.election.lease import UNOWNED_EPOCH, FencingToken, Takeover
from tests.daemon.publish.fake_fence import OUR_TOKEN, FakeFence


class FakeMarkerStore:
    def __init__(self, *zones: str, should_fail: bool = False) -> None:
        self.zones, self.should_fail = set(zones), should_fail
        self.superseded_epochs: list[int] = []
        self.handed_over: list[FencingToken] = []

    def handed_over_markers(self, zone: str) -> list[FencingToken]:
        return self.handed_over

    def knows_marker(self, zone: str) -> bool:
        return zone in self.zones

    async def record_marker(self, zone: str) -> None:
        await trio.lowlevel.checkpoint()
        if self.should_fail:
            raise StoreError("no quorum")
        self.zones.add(zone)

    async def take_over_zone(self, zone: str, epoch: int) -> None:
        await self.record_marker(zone)
        self.superseded_epochs.append(epoch)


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
    inner_fence, store = FakeFence(held_token), FakeMarkerStore()
    await EpochCheckingFence(inner_fence, store, force_new_epoch=False).take("z", OUR_TOKEN)
    assert inner_fence.marker == OUR_TOKEN
    assert store.zones == {"z"}


@pytest.mark.parametrize("epoch", [99, 101])
async def test_marker_with_unknown_epoch_is_not_taken(epoch: int) -> None:
    held_token = FencingToken("owner", epoch, 9, "n0")
    inner_fence, store = FakeFence(held_token), FakeMarkerStore()
    with pytest.raises(ProviderRefusal, match="another installation with the same") as exc_info:
        await EpochCheckingFence(inner_fence, store, force_new_epoch=False).take("z", OUR_TOKEN)
    assert "dnslb fence reset z " in exc_info.value.next_step
    assert "If this member lost its data" in exc_info.value.next_step
    assert inner_fence.marker == held_token
    assert store.zones == set()


@pytest.mark.parametrize("is_known", [False, True])
@pytest.mark.parametrize(("epoch", "term"), [(99, 9), (100, 2)])
async def test_older_marker_is_taken_with_new_epoch_flag(
    is_known: bool, epoch: int, term: int
) -> None:
    inner_fence = FakeFence(FencingToken("owner", epoch, term, "n0"))
    store = FakeMarkerStore(*(["z"] if is_known else []))
    await EpochCheckingFence(inner_fence, store, force_new_epoch=True).take("z", OUR_TOKEN)
    assert (inner_fence.marker, store.superseded_epochs) == (OUR_TOKEN, [])


@pytest.mark.parametrize("is_known", [False, True])
@pytest.mark.parametrize(("epoch", "term"), [(101, 1), (100, 3), (100, 4)])
async def test_new_epoch_flag_raises_epoch_before_taking_newer_marker(
    epoch: int, term: int, is_known: bool
) -> None:
    """The clock was behind when this cluster was bootstrapped. The next term takes the marker."""
    held_token = FencingToken("owner", epoch, term, "n0")
    inner_fence, store = FakeFence(held_token), FakeMarkerStore(*(["z"] if is_known else []))
    fence = EpochCheckingFence(inner_fence, store, force_new_epoch=True)
    with pytest.raises(ProviderTemporary, match=f"epoch {epoch}; this cluster has epoch 100"):
        await fence.take("z", OUR_TOKEN)
    assert (inner_fence.marker, store.superseded_epochs, store.zones) == (
        held_token,
        [epoch],
        {"z"},
    )
    newer_token = FencingToken("owner", epoch + 1, 4, "n1")
    await fence.take("z", newer_token)
    assert inner_fence.marker == newer_token
    # Once: whoever takes it away then was told so, too.
    inner_fence.marker = FencingToken("owner", 500, 1, "n9")
    await fence.take("z", newer_token)
    assert store.superseded_epochs == [epoch]


async def test_failed_epoch_increase_is_retried() -> None:
    held_token = FencingToken("owner", 101, 1, "n0")
    inner_fence, store = FakeFence(held_token), FakeMarkerStore(should_fail=True)
    fence = EpochCheckingFence(inner_fence, store, force_new_epoch=True)
    with pytest.raises(ProviderTemporary, match="cannot raise the epoch yet: no quorum"):
        await fence.take("z", OUR_TOKEN)
    store.should_fail = False
    with pytest.raises(ProviderTemporary, match=r"newer epoch, as --raft-new-epoch requests$"):
        await fence.take("z", OUR_TOKEN)
    assert (inner_fence.marker, store.superseded_epochs) == (held_token, [101])


async def test_own_or_foreign_owner_marker_does_not_raise_epoch() -> None:
    for held_token in (OUR_TOKEN, FencingToken("them", 500, 1, "n0")):
        inner_fence, store = FakeFence(held_token), FakeMarkerStore()
        await EpochCheckingFence(inner_fence, store, force_new_epoch=True).take("z", OUR_TOKEN)
        assert store.superseded_epochs == []


async def test_known_marker_is_taken_without_prior_read() -> None:
    inner_fence = FakeFence(FencingToken("owner", 99, 9, "n0"))
    fence = EpochCheckingFence(inner_fence, FakeMarkerStore("z"), force_new_epoch=False)
    await fence.take("z", OUR_TOKEN, Takeover(previous_owner="them"))
    assert (inner_fence.marker, inner_fence.read_count) == (OUR_TOKEN, 0)
    assert await fence.read("z") == OUR_TOKEN
    await fence.reset("z", only=OUR_TOKEN)
    assert inner_fence.marker is None
    assert inner_fence.recorded_arguments == ["them", OUR_TOKEN]


async def test_failure_to_record_taken_marker_is_a_temporary_error() -> None:
    fence = EpochCheckingFence(
        FakeFence(None), FakeMarkerStore(should_fail=True), force_new_epoch=False
    )
    with pytest.raises(ProviderTemporary, match="and will retry: no quorum"):
        await fence.take("z", OUR_TOKEN)


@pytest.mark.parametrize(
    ("held_token", "should_take"),
    [
        (OUR_TOKEN._replace(term=7, nonce="copy"), False),
        (OUR_TOKEN._replace(term=3, nonce="a run before"), True),
        (OUR_TOKEN._replace(term=7), True),
        (None, True),
    ],
)
async def test_marker_of_cloned_single_member_cluster_is_not_taken_over(
    held_token: FencingToken | None, should_take: bool
) -> None:
    """Its terms are as valid as ours, so each would take the zone from the other forever."""
    inner_fence, token = FakeFence(held_token), OUR_TOKEN._replace(term=9)
    fence = EpochCheckingFence(
        inner_fence, FakeMarkerStore("z"), force_new_epoch=False, sole_voter_since=lambda: 5
    )
    if should_take:
        await fence.take("z", token)
    else:
        with pytest.raises(FenceLost, match=r"copy of this member's directory.*fence reset z"):
            await fence.take("z", token)
    assert inner_fence.marker == (token if should_take else held_token)
    multi_voter_fence = EpochCheckingFence(
        inner_fence, FakeMarkerStore("z"), force_new_epoch=False, sole_voter_since=lambda: None
    )
    await multi_voter_fence.take("z", token)
    assert inner_fence.marker == token


async def test_single_instances_marker_is_replaced_only_once_it_is_handed_over() -> None:
    marker = FencingToken("owner", 200, 0, "n0")
    inner_fence = FakeFence(marker)
    store = FakeMarkerStore()
    fence = EpochCheckingFence(inner_fence, store, force_new_epoch=False)
    store.handed_over.append(marker._replace(nonce="of an earlier start"))
    with pytest.raises(ProviderRefusal):
        await fence.take("z", OUR_TOKEN)
    store.handed_over.append(marker)
    await fence.take("z", OUR_TOKEN)
    assert inner_fence.marker == OUR_TOKEN
    assert inner_fence.recorded_arguments[0] == marker
    read_count = inner_fence.read_count
    await fence.take("z", OUR_TOKEN)
    assert inner_fence.read_count == read_count
