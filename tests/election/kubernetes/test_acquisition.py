"""What the elector does before it announces a lease and when it gives one up, on a mock clock."""

import pytest
import trio
from trio.testing import MockClock

from dnslb.election.kubernetes.api_codec import ObjectKind
from tests.election.kubernetes.elector_harness import (
    Member,
    lease_spec,
    running_holder,
    running_members,
    wait_holder,
)
from tests.election.kubernetes.memory_api import InMemoryApiServer


@pytest.fixture
def api_server() -> InMemoryApiServer:
    return InMemoryApiServer()


@pytest.mark.slow
async def test_resigned_instance_yields_the_lease_and_competes_again_later(
    api_server: InMemoryApiServer, autojump_clock: MockClock
) -> None:
    member_a, member_b = Member(api_server, "a"), Member(api_server, "b")
    async with running_members(member_a):
        await wait_holder(member_a, timeout_s=16)
        async with running_members(member_b):
            await trio.sleep(1)
            await member_a.elector.resign("another writer holds the fence")
            assert not member_a.holds_lease()
            await wait_holder(member_a, member_b, timeout_s=0.5)
            assert member_b.holds_lease()
            assert any("another writer holds the fence" in line for line in member_a.log_lines)
            assert member_a.workers.quiesced_tokens
        await wait_holder(member_a, timeout_s=16)
        assert member_a.lease is not None
        assert member_a.lease.term == 3


@pytest.mark.slow
async def test_lease_with_a_maxed_out_transition_counter_raises_an_alert(
    api_server: InMemoryApiServer, autojump_clock: MockClock
) -> None:
    """The counter was manually set to its maximum."""
    api_server.put(ObjectKind.LEASE, "dnslb", "uid-1", {"leaseTransitions": 2**31 - 1})
    member = Member(api_server, "a")
    async with running_members(member):
        await trio.sleep(20)
        assert not member.holds_lease()
        assert (
            "leaseTransitions counter has reached the maximum"
            in member.alerts.active_alerts_by_kind["lease-stuck"][1]
        )
        api_server.delete(ObjectKind.LEASE, "dnslb")
        await wait_holder(member, timeout_s=20)
        assert not member.alerts.active_alerts_by_kind


@pytest.mark.slow
async def test_single_instance_reacquires_the_lease_in_a_new_term_after_resigning(
    api_server: InMemoryApiServer, autojump_clock: MockClock
) -> None:
    async with running_holder(api_server) as holder:
        for term, backoff_s in ((2, 10), (3, 20), (4, 40)):
            await holder.elector.resign("refused")
            await trio.sleep(backoff_s - 0.5)
            assert not holder.holds_lease()
            await wait_holder(holder, timeout_s=3)
            assert holder.lease is not None
            assert holder.lease.term == term


@pytest.mark.slow
async def test_resigning_just_after_lease_expiry_still_ends_the_term(
    api_server: InMemoryApiServer, autojump_clock: MockClock
) -> None:
    """The right has just run out when it is given up: its term does not come back."""
    async with running_holder(api_server) as holder:
        holder.api_client.is_cut_off = True
        await trio.sleep(11)
        assert holder.published_leases[-1] is None
        await holder.elector.resign("refused")
        holder.api_client.is_cut_off = False
        await wait_holder(holder, timeout_s=40)
        assert holder.lease is not None
        assert holder.lease.term == 2


async def test_lease_is_not_published_before_the_state_is_claimed(
    api_server: InMemoryApiServer, autojump_clock: MockClock
) -> None:
    member = Member(api_server, "a")
    member.term_store.is_broken = True
    async with running_members(member):
        await trio.sleep(18)
        assert lease_spec(api_server)["holderIdentity"] == "a_n0"
        assert member.published_leases == []
        assert (
            "ConfigMap dns/dnslb cannot be read"
            in member.alerts.active_alerts_by_kind["lease-state"][1]
        )
        await trio.sleep(10)
        assert lease_spec(api_server)["holderIdentity"] == "", "another one may have more luck"
        member.term_store.is_broken = False
        await wait_holder(member, timeout_s=30)
        assert not member.alerts.active_alerts_by_kind


async def test_state_claim_alert_resolves_once_another_instance_leads(
    api_server: InMemoryApiServer, autojump_clock: MockClock
) -> None:
    member_a, member_b = Member(api_server, "a"), Member(api_server, "b")
    member_a.term_store.is_broken = True
    async with running_members(member_a):
        await trio.sleep(18)
        assert "lease-state" in member_a.alerts.active_alerts_by_kind
        async with running_members(member_b):
            await wait_holder(member_a, member_b, timeout_s=30)
            await trio.sleep(1)
            assert member_b.holds_lease()
            assert "lease-state" not in member_a.alerts.active_alerts_by_kind


async def test_state_is_claimed_once_despite_concurrent_lease_updates(
    api_server: InMemoryApiServer, autojump_clock: MockClock
) -> None:
    member = Member(api_server, "a")
    member.term_store.delay_s = 3.0
    async with running_members(member):
        await trio.sleep(16)
        api_server.edit(ObjectKind.LEASE, "dnslb")
        await wait_holder(member, timeout_s=4)
        await trio.sleep(10)
        assert len(member.term_store.claims) == 1


@pytest.mark.slow
async def test_resignation_back_off_resets_after_a_stable_period(
    api_server: InMemoryApiServer, autojump_clock: MockClock
) -> None:
    member = Member(api_server, "a")
    async with running_members(member):
        for stable_s in (0, 0, 700):
            await wait_holder(member, timeout_s=60)
            await trio.sleep(stable_s)
            await member.elector.resign("tried")
        logged_backoffs = [
            line.split(" for ")[1].split()[0]
            for line in member.log_lines
            if line.startswith("resigned")
        ]
        assert logged_backoffs == ["10", "20", "10"]


@pytest.mark.slow
async def test_resigning_instance_releases_the_lease_only_after_its_writes_finish(
    api_server: InMemoryApiServer, autojump_clock: MockClock
) -> None:
    member = Member(api_server, "a")
    member.workers.quiesce_delay_s = 5
    async with running_members(member):
        await wait_holder(member, timeout_s=16)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(member.elector.resign, "tried")
            await trio.sleep(4)
            assert not member.holds_lease()
            assert lease_spec(api_server)["holderIdentity"] == "a_n0"
            await trio.sleep(2)
            assert lease_spec(api_server)["holderIdentity"] == ""
