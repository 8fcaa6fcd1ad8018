"""At AutoDNS the marker is taken by read, write and read; a race leaves at most one writer."""

from __future__ import annotations

import pytest
import trio
import trio.testing

from dnslb.errors import (
    FenceLost,
    OutcomeUnknown,
    ProviderConflict,
    ProviderError,
    ProviderRefusal,
)
from dnslb.model.election.lease import FencingToken, Takeover
from dnslb.ports import Fence
from dnslb.providers.common import marker
from tests.doubles.autodns.server import Seen
from tests.doubles.autodns.zones import record
from tests.providers.autodns.harness import TOKEN, WWW, ZONE, Stage, a, marker_record

NEXT = TOKEN._replace(term=2, nonce="next")


def fence_of(stage: Stage) -> Fence:
    return stage.provider.fence


def markers(stage: Stage) -> list[str]:
    return stage.values("_dnslb", "TXT")


async def test_missing_marker_is_read_as_none(stage: Stage) -> None:
    del stage.api.zones.records(ZONE)[-1]
    assert await fence_of(stage).read(ZONE) is None


async def test_the_marker_is_read_with_and_without_quotes(stage: Stage) -> None:
    assert await fence_of(stage).read(ZONE) == TOKEN
    stage.api.zones.records(ZONE)[-1]["value"] = f'"{marker.format_marker(TOKEN)}"'
    assert await fence_of(stage).read(ZONE) == TOKEN


@pytest.mark.parametrize("text", ["", "dnslb", "v=spf1 -all", "dnslb owner=x"])
async def test_invalid_marker_is_an_error(stage: Stage, text: str) -> None:
    stage.api.zones.records(ZONE)[-1]["value"] = text
    with pytest.raises(ProviderError, match=r"fence reset example\.org"):
        await fence_of(stage).read(ZONE)


@pytest.mark.parametrize("held", [TOKEN, None])
async def test_take_reads_writes_and_reads_back_the_marker(
    stage: Stage, held: FencingToken | None
) -> None:
    records = stage.api.zones.records(ZONE)
    records[-1:] = [marker_record(held)] if held else []
    await fence_of(stage).take(ZONE, NEXT)
    assert stage.api.methods == ["POST", "GET", "PATCH", "GET"]
    assert markers(stage) == [marker.format_marker(NEXT)]
    assert await fence_of(stage).read(ZONE) == NEXT


async def test_marker_read_has_priority_over_routine_zone_reads(stage: Stage) -> None:
    """Until then it cannot write there."""
    others = [f"zone{n}.example" for n in range(5)]
    for zone in others:
        stage.api.zones.add(zone)
    await fence_of(stage).take(ZONE, NEXT)
    stage.api.seen.clear()
    async with trio.open_nursery() as nursery:
        for zone in others:
            nursery.start_soon(stage.provider.read, zone, frozenset({f"www.{zone}"}))
        await trio.testing.wait_all_tasks_blocked()
        nursery.start_soon(stage.provider.read, ZONE, frozenset({WWW}))
    assert stage.api.seen[0].path == f"/zone/{ZONE}/a.ns14.net"


async def test_marker_already_owned_is_not_rewritten(stage: Stage) -> None:
    await fence_of(stage).take(ZONE, TOKEN)
    assert "PATCH" not in stage.api.methods


@pytest.mark.parametrize(
    "token", [TOKEN._replace(term=0), TOKEN._replace(nonce="x"), TOKEN._replace(epoch=0, term=9)]
)
async def test_take_fails_if_marker_has_newer_or_equal_term(
    stage: Stage, token: FencingToken
) -> None:
    with pytest.raises(FenceLost):
        await fence_of(stage).take(ZONE, token)
    assert markers(stage) == [marker.format_marker(TOKEN)]


async def test_foreign_owner_is_refused_unless_named_in_takeover(stage: Stage) -> None:
    theirs = FencingToken("theirs", 9, 9, "a")
    stage.api.zones.records(ZONE)[-1] = marker_record(theirs)
    with pytest.raises(ProviderRefusal, match="'theirs'"):
        await fence_of(stage).take(ZONE, TOKEN)
    with pytest.raises(ProviderRefusal, match="'theirs'"):
        await fence_of(stage).take(ZONE, TOKEN, Takeover(over="others"))
    await fence_of(stage).take(ZONE, TOKEN, Takeover(over="theirs"))
    assert markers(stage) == [marker.format_marker(TOKEN)]


async def test_another_owners_token_is_not_written(stage: Stage) -> None:
    with pytest.raises(ProviderRefusal, match="this installation uses 'tests'"):
        await fence_of(stage).take(ZONE, NEXT._replace(owner_id="theirs"))


async def test_token_too_long_for_a_txt_record_is_refused(stage: Stage) -> None:
    with pytest.raises(ProviderRefusal, match="shorter owner-id"):
        await fence_of(stage).take(ZONE, NEXT._replace(nonce="f" * 300))


@pytest.mark.parametrize("there", [True, False])
async def test_at_most_one_of_two_concurrent_takes_succeeds(stage: Stage, there: bool) -> None:
    records = stage.api.zones.records(ZONE)
    records[-1:] = [marker_record(TOKEN)] if there else []
    stage.api.limiter = False  # two processes at once exceed it; that is tried elsewhere
    tokens = [TOKEN._replace(term=5, nonce="one"), TOKEN._replace(term=5, nonce="two")]
    won: list[FencingToken] = []
    lost: list[ProviderError] = []

    async def take(token: FencingToken) -> None:
        provider = stage.make()
        try:
            await provider.fence.take(ZONE, token)
        except ProviderError as error:
            lost.append(error)
        else:
            won.append(token)

    async with trio.open_nursery() as nursery:
        for token in tokens:
            nursery.start_soon(take, token)
    assert len(won) == (1 if there else 0)
    assert len(lost) == 2 - len(won)
    if not there:
        assert len(markers(stage)) == 2
        assert all(isinstance(error, ProviderRefusal | FenceLost) for error in lost)
        with pytest.raises(ProviderRefusal, match="several writers"):
            await stage.write(a(WWW, "192.0.2.1"), token=tokens[0])


async def test_newer_of_two_markers_wins_and_take_removes_the_older(stage: Stage) -> None:
    stage.api.zones.records(ZONE).append(marker_record(NEXT))
    assert await fence_of(stage).read(ZONE) == NEXT
    with pytest.raises(FenceLost):
        await stage.write(a(WWW, "192.0.2.1"), token=TOKEN)
    await stage.write(a(WWW, "192.0.2.1"), token=NEXT)
    await fence_of(stage).take(ZONE, NEXT)
    assert markers(stage) == [marker.format_marker(NEXT)]


async def test_take_overwritten_by_newer_term_raises_fence_lost(stage: Stage) -> None:
    def overtake(seen: Seen) -> None:
        if seen.method == "PATCH":
            newest = TOKEN._replace(term=9)
            stage.api.zones.records(ZONE)[-1] = marker_record(newest)

    stage.api.after = overtake
    with pytest.raises(FenceLost, match="term 9"):
        await fence_of(stage).take(ZONE, NEXT)


@pytest.mark.parametrize("lands", [True, False])
async def test_take_with_unknown_outcome_can_be_retried(stage: Stage, lands: bool) -> None:
    stage.api.fail(reset=True, lands=lands, method="PATCH")
    with pytest.raises(OutcomeUnknown):
        await fence_of(stage).take(ZONE, NEXT)
    await fence_of(stage).take(ZONE, NEXT)
    assert markers(stage) == [marker.format_marker(NEXT)]


async def test_a_take_that_cannot_be_read_back_is_unknown(stage: Stage) -> None:
    await fence_of(stage).read(ZONE)

    def fail(seen: Seen) -> None:
        if seen.method == "PATCH":
            stage.api.fail(status=502)

    stage.api.after = fail
    with pytest.raises(OutcomeUnknown, match="reading it back failed"):
        await fence_of(stage).take(ZONE, NEXT)


async def test_reset_removes_only_the_txt_records_at_the_marker_name(stage: Stage) -> None:
    records = stage.api.zones.records(ZONE)
    before = list(records[:-1])
    records.append(record("_dnslb", "TXT", "nonsense"))
    await fence_of(stage).reset(ZONE)
    assert stage.api.zones.records(ZONE) == before
    calls = len(stage.api.seen)
    await fence_of(stage).reset(ZONE)
    assert len(stage.api.seen) == calls + 1


async def test_reset_reports_conflict_if_the_marker_reappears(stage: Stage) -> None:
    def come_back(seen: Seen) -> None:
        if seen.method == "PATCH":
            stage.api.zones.records(ZONE).append(marker_record(NEXT))

    stage.api.after = come_back
    with pytest.raises(ProviderConflict, match="reappeared"):
        await fence_of(stage).reset(ZONE)


async def test_a_deposed_writer_changes_nothing(stage: Stage) -> None:
    """Paused between plan and preparation, and resumed after another took the fence."""
    stage.api.limiter = False
    plan = await stage.plan(a(WWW, "192.0.2.1"))
    await stage.make().fence.take(ZONE, NEXT)
    with pytest.raises(FenceLost):
        await stage.provider.prepare(plan, TOKEN)
    assert stage.values("www") == ["192.0.2.1", "192.0.2.2"]
