"""Fencing through octoDNS: which requests reach the worker, and which are refused before that."""

from pathlib import Path

import pytest

from dnslb.errors import FenceLost, InvalidValue, OutcomeUnknown, ProviderRefusal
from dnslb.model.election.lease import FencingToken
from dnslb.providers.octodns.provider import OctodnsProvider
from tests.conformance.provider import apply_plan
from tests.providers.octodns.harness import (
    NEW_RRSET,
    OLD_RRSET,
    SECRET,
    TOKEN,
    ZONE,
    OctodnsHarness,
    make_change,
    plan,
)

pytestmark = pytest.mark.usefixtures("fast_worker_startup")
NEXT_TOKEN = TOKEN._replace(term=2, nonce="two")


@pytest.mark.slow
async def test_a_new_leader_takes_the_marker_and_the_old_one_writes_no_more(
    tmp_path: Path,
) -> None:
    harness = OctodnsHarness(tmp_path)
    provider = harness.provider()
    fence = provider.fence
    assert fence is not None
    assert await fence.read(ZONE) == TOKEN
    write = await provider.prepare(plan(make_change(OLD_RRSET, NEW_RRSET)), TOKEN)
    await fence.take(ZONE, NEXT_TOKEN)
    with pytest.raises(FenceLost, match="term 2"):
        await write.send()
    await write.aclose()
    assert harness.zone["www"]["A"] == [60, list(OLD_RRSET.values)]
    with pytest.raises(FenceLost):
        await apply_plan(provider, plan(make_change(OLD_RRSET, NEW_RRSET)))
    await fence.reset(ZONE)
    assert await fence.read(ZONE) is None
    assert "TXT" not in harness.zone["_dnslb"]


async def test_worker_crash_during_take_has_unknown_outcome(tmp_path: Path) -> None:
    fence = OctodnsHarness(tmp_path, fault="crashes at apply", token=SECRET).provider().fence
    assert fence is not None
    with pytest.raises(OutcomeUnknown, match="writing the ownership marker"):
        await fence.take(ZONE, NEXT_TOKEN)


async def test_foreign_or_invalid_token_is_refused_without_calling_the_worker(
    tmp_path: Path,
) -> None:
    harness = OctodnsHarness(tmp_path)
    fence = harness.provider().fence
    assert fence is not None
    with pytest.raises(ProviderRefusal, match="owner id 'other'"):
        await fence.take(ZONE, FencingToken("other", 1, 2, "n"))
    with pytest.raises(ProviderRefusal, match="cannot write the ownership marker"):
        await fence.take(ZONE, TOKEN._replace(nonce=""))
    assert harness.calls == []


def test_without_ownership_there_is_no_fence() -> None:
    assert OctodnsProvider("a.B", {}, "o", uses_marker=False).fence is None
    with pytest.raises(InvalidValue, match="shorter owner-id"):
        OctodnsProvider("a.B", {}, "o" * 300)
    capabilities = OctodnsProvider("a.B", {}, "o").capabilities
    assert (capabilities.fenced, capabilities.shared) == (False, True)
