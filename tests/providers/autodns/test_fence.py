"""At AutoDNS the marker is taken by read, write and read; a race leaves at most one writer."""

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
from tests.doubles.autodns.server import RecordedRequest
from tests.doubles.autodns.zones import record
from tests.providers.autodns.harness import (
    TOKEN,
    WWW,
    ZONE,
    AutoDnsHarness,
    address_rrset,
    marker_record,
)

NEXT_TOKEN = TOKEN._replace(term=2, nonce="next")


def fence_of(autodns_harness: AutoDnsHarness) -> Fence:
    return autodns_harness.provider.fence


def marker_values(autodns_harness: AutoDnsHarness) -> list[str]:
    return autodns_harness.values("_dnslb", "TXT")


async def test_missing_marker_is_read_as_none(autodns_harness: AutoDnsHarness) -> None:
    del autodns_harness.api.zones.records(ZONE)[-1]
    assert await fence_of(autodns_harness).read(ZONE) is None


async def test_the_marker_is_read_with_and_without_quotes(autodns_harness: AutoDnsHarness) -> None:
    assert await fence_of(autodns_harness).read(ZONE) == TOKEN
    autodns_harness.api.zones.records(ZONE)[-1]["value"] = f'"{marker.format_marker(TOKEN)}"'
    assert await fence_of(autodns_harness).read(ZONE) == TOKEN


@pytest.mark.parametrize("text", ["", "dnslb", "v=spf1 -all", "dnslb owner=x"])
async def test_invalid_marker_is_an_error(autodns_harness: AutoDnsHarness, text: str) -> None:
    autodns_harness.api.zones.records(ZONE)[-1]["value"] = text
    with pytest.raises(ProviderError, match=r"fence reset example\.org"):
        await fence_of(autodns_harness).read(ZONE)


@pytest.mark.parametrize("stored_token", [TOKEN, None])
async def test_take_reads_writes_and_reads_back_the_marker(
    autodns_harness: AutoDnsHarness, stored_token: FencingToken | None
) -> None:
    records = autodns_harness.api.zones.records(ZONE)
    records[-1:] = [marker_record(stored_token)] if stored_token else []
    await fence_of(autodns_harness).take(ZONE, NEXT_TOKEN)
    assert autodns_harness.api.methods == ["POST", "GET", "PATCH", "GET"]
    assert marker_values(autodns_harness) == [marker.format_marker(NEXT_TOKEN)]
    assert await fence_of(autodns_harness).read(ZONE) == NEXT_TOKEN


async def test_marker_read_has_priority_over_routine_zone_reads(
    autodns_harness: AutoDnsHarness,
) -> None:
    """Until then it cannot write there."""
    other_zones = [f"zone{n}.example" for n in range(5)]
    for zone in other_zones:
        autodns_harness.api.zones.add(zone)
    await fence_of(autodns_harness).take(ZONE, NEXT_TOKEN)
    autodns_harness.api.requests.clear()
    async with trio.open_nursery() as nursery:
        for zone in other_zones:
            nursery.start_soon(autodns_harness.provider.read, zone, frozenset({f"www.{zone}"}))
        await trio.testing.wait_all_tasks_blocked()
        nursery.start_soon(autodns_harness.provider.read, ZONE, frozenset({WWW}))
    assert autodns_harness.api.requests[0].path == f"/zone/{ZONE}/a.ns14.net"


async def test_marker_already_owned_is_not_rewritten(autodns_harness: AutoDnsHarness) -> None:
    await fence_of(autodns_harness).take(ZONE, TOKEN)
    assert "PATCH" not in autodns_harness.api.methods


@pytest.mark.parametrize(
    "token", [TOKEN._replace(term=0), TOKEN._replace(nonce="x"), TOKEN._replace(epoch=0, term=9)]
)
async def test_take_fails_if_marker_has_newer_or_equal_term(
    autodns_harness: AutoDnsHarness, token: FencingToken
) -> None:
    with pytest.raises(FenceLost):
        await fence_of(autodns_harness).take(ZONE, token)
    assert marker_values(autodns_harness) == [marker.format_marker(TOKEN)]


async def test_foreign_owner_is_refused_unless_named_in_takeover(
    autodns_harness: AutoDnsHarness,
) -> None:
    foreign_token = FencingToken("theirs", 9, 9, "a")
    autodns_harness.api.zones.records(ZONE)[-1] = marker_record(foreign_token)
    with pytest.raises(ProviderRefusal, match="'theirs'"):
        await fence_of(autodns_harness).take(ZONE, TOKEN)
    with pytest.raises(ProviderRefusal, match="'theirs'"):
        await fence_of(autodns_harness).take(ZONE, TOKEN, Takeover(previous_owner="others"))
    await fence_of(autodns_harness).take(ZONE, TOKEN, Takeover(previous_owner="theirs"))
    assert marker_values(autodns_harness) == [marker.format_marker(TOKEN)]


async def test_another_owners_token_is_not_written(autodns_harness: AutoDnsHarness) -> None:
    with pytest.raises(ProviderRefusal, match="this installation uses 'tests'"):
        await fence_of(autodns_harness).take(ZONE, NEXT_TOKEN._replace(owner_id="theirs"))


async def test_token_too_long_for_a_txt_record_is_refused(autodns_harness: AutoDnsHarness) -> None:
    with pytest.raises(ProviderRefusal, match="shorter owner-id"):
        await fence_of(autodns_harness).take(ZONE, NEXT_TOKEN._replace(nonce="f" * 300))


@pytest.mark.slow
@pytest.mark.parametrize("has_marker", [True, False])
async def test_at_most_one_of_two_concurrent_takes_succeeds(
    autodns_harness: AutoDnsHarness, has_marker: bool
) -> None:
    records = autodns_harness.api.zones.records(ZONE)
    records[-1:] = [marker_record(TOKEN)] if has_marker else []
    autodns_harness.api.is_limiter_on = (
        False  # two processes at once exceed it; that is tried elsewhere
    )
    tokens = [TOKEN._replace(term=5, nonce="one"), TOKEN._replace(term=5, nonce="two")]
    winning_tokens: list[FencingToken] = []
    errors: list[ProviderError] = []

    async def take_marker(token: FencingToken) -> None:
        provider = autodns_harness.make_provider()
        try:
            await provider.fence.take(ZONE, token)
        except ProviderError as error:
            errors.append(error)
        else:
            winning_tokens.append(token)

    async with trio.open_nursery() as nursery:
        for token in tokens:
            nursery.start_soon(take_marker, token)
    assert len(winning_tokens) == (1 if has_marker else 0)
    assert len(errors) == 2 - len(winning_tokens)
    if not has_marker:
        assert len(marker_values(autodns_harness)) == 2
        assert all(isinstance(error, ProviderRefusal | FenceLost) for error in errors)
        with pytest.raises(ProviderRefusal, match="several writers"):
            await autodns_harness.write(address_rrset(WWW, "192.0.2.1"), token=tokens[0])


@pytest.mark.slow
async def test_newer_of_two_markers_wins_and_take_removes_the_older(
    autodns_harness: AutoDnsHarness,
) -> None:
    autodns_harness.api.zones.records(ZONE).append(marker_record(NEXT_TOKEN))
    assert await fence_of(autodns_harness).read(ZONE) == NEXT_TOKEN
    with pytest.raises(FenceLost):
        await autodns_harness.write(address_rrset(WWW, "192.0.2.1"), token=TOKEN)
    await autodns_harness.write(address_rrset(WWW, "192.0.2.1"), token=NEXT_TOKEN)
    await fence_of(autodns_harness).take(ZONE, NEXT_TOKEN)
    assert marker_values(autodns_harness) == [marker.format_marker(NEXT_TOKEN)]


async def test_take_overwritten_by_newer_term_raises_fence_lost(
    autodns_harness: AutoDnsHarness,
) -> None:
    def overwrite_marker(request: RecordedRequest) -> None:
        if request.method == "PATCH":
            newest_token = TOKEN._replace(term=9)
            autodns_harness.api.zones.records(ZONE)[-1] = marker_record(newest_token)

    autodns_harness.api.after_request = overwrite_marker
    with pytest.raises(FenceLost, match="term 9"):
        await fence_of(autodns_harness).take(ZONE, NEXT_TOKEN)


@pytest.mark.parametrize("is_applied", [True, False])
async def test_take_with_unknown_outcome_can_be_retried(
    autodns_harness: AutoDnsHarness, is_applied: bool
) -> None:
    autodns_harness.api.fail_next(reset=True, takes_effect=is_applied, method="PATCH")
    with pytest.raises(OutcomeUnknown):
        await fence_of(autodns_harness).take(ZONE, NEXT_TOKEN)
    await fence_of(autodns_harness).take(ZONE, NEXT_TOKEN)
    assert marker_values(autodns_harness) == [marker.format_marker(NEXT_TOKEN)]


async def test_a_take_that_cannot_be_read_back_is_unknown(autodns_harness: AutoDnsHarness) -> None:
    await fence_of(autodns_harness).read(ZONE)

    def fail_read_back(request: RecordedRequest) -> None:
        if request.method == "PATCH":
            autodns_harness.api.fail_next(status=502)

    autodns_harness.api.after_request = fail_read_back
    with pytest.raises(OutcomeUnknown, match="reading it back failed"):
        await fence_of(autodns_harness).take(ZONE, NEXT_TOKEN)


async def test_reset_removes_only_the_txt_records_at_the_marker_name(
    autodns_harness: AutoDnsHarness,
) -> None:
    records = autodns_harness.api.zones.records(ZONE)
    other_records = list(records[:-1])
    records.append(record("_dnslb", "TXT", "nonsense"))
    await fence_of(autodns_harness).reset(ZONE)
    assert autodns_harness.api.zones.records(ZONE) == other_records
    old_call_count = len(autodns_harness.api.requests)
    await fence_of(autodns_harness).reset(ZONE)
    assert len(autodns_harness.api.requests) == old_call_count + 1


async def test_reset_reports_conflict_if_the_marker_reappears(
    autodns_harness: AutoDnsHarness,
) -> None:
    def restore_marker(request: RecordedRequest) -> None:
        if request.method == "PATCH":
            autodns_harness.api.zones.records(ZONE).append(marker_record(NEXT_TOKEN))

    autodns_harness.api.after_request = restore_marker
    with pytest.raises(ProviderConflict, match="reappeared"):
        await fence_of(autodns_harness).reset(ZONE)


async def test_a_deposed_writer_changes_nothing(autodns_harness: AutoDnsHarness) -> None:
    """Paused between plan and preparation, and resumed after another took the fence."""
    autodns_harness.api.is_limiter_on = False
    plan = await autodns_harness.plan(address_rrset(WWW, "192.0.2.1"))
    await autodns_harness.make_provider().fence.take(ZONE, NEXT_TOKEN)
    with pytest.raises(FenceLost):
        await autodns_harness.provider.prepare(plan, TOKEN)
    assert autodns_harness.values("www") == ["192.0.2.1", "192.0.2.2"]
