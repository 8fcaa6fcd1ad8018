"""The elector over a Lease in memory, on a mock clock."""

import random

import pytest
import trio
from trio.testing import MockClock

from dnslb.election.kubernetes.api_codec import ObjectKind
from dnslb.errors import KubernetesRefusal, KubernetesThrottled
from dnslb.model.election.lease import FencingToken
from tests.election.kubernetes.elector_harness import (
    EPOCH,
    Member,
    lease_spec,
    running_holder,
    running_members,
    wait_holder,
)
from tests.election.kubernetes.memory_api import CallOutcome, InMemoryApiServer

CALL_OUTCOMES: tuple[CallOutcome, ...] = ("done", "done", "refused", "unknown", "lost", "hangs")


@pytest.fixture
def api_server() -> InMemoryApiServer:
    return InMemoryApiServer()


@pytest.mark.slow
async def test_first_start_creates_the_lease_and_waits_one_lease_duration(
    api_server: InMemoryApiServer, autojump_clock: MockClock
) -> None:
    member = Member(api_server, "a")
    async with running_members(member):
        await wait_holder(member, timeout_s=15.2)
        assert trio.current_time() > 15
        assert member.lease is not None
        assert member.lease.token == FencingToken("example", EPOCH + 1, 1, "n0")
        assert lease_spec(api_server)["holderIdentity"] == "a_n0"
        assert lease_spec(api_server)["leaseTransitions"] == 1
        await trio.sleep(60)
        assert member.holds_lease()
        assert member.term_store.claims == [("uid-1", 1, "n0")]
        assert {lease.token for lease in member.published_leases if lease} == {member.lease.token}
        assert "replace" in member.api_client.requested_verbs
        # Renewed every two seconds, and read only at the start.
        assert 28 <= member.api_client.requested_verbs.count("replace") <= 33
        assert member.api_client.requested_verbs.count("read") == 1


@pytest.mark.slow
async def test_follower_takes_over_when_the_lease_of_a_killed_leader_expires(
    api_server: InMemoryApiServer,
    autojump_clock: MockClock,
) -> None:
    member_a, member_b = Member(api_server, "a"), Member(api_server, "b")
    async with running_members(member_a, member_b):
        leader = await wait_holder(member_a, member_b, timeout_s=16)
        await trio.sleep(20)
        successor = member_b if leader is member_a else member_a
        leader.kill()
        assert await wait_holder(member_a, member_b, timeout_s=16) is successor
        assert successor.lease is not None
        assert successor.lease.term == 2
        assert successor.api_client.requested_verbs.count("replace") == 1, "no slow polling"


@pytest.mark.slow
async def test_follower_takes_over_immediately_after_a_graceful_shutdown(
    api_server: InMemoryApiServer, autojump_clock: MockClock
) -> None:
    member_a, member_b = Member(api_server, "a"), Member(api_server, "b")
    async with running_members(member_a):
        await wait_holder(member_a, timeout_s=16)
        async with running_members(member_b):
            await trio.sleep(5)
            shutdown_at = trio.current_time()
            assert member_a.lease is not None
            token = member_a.lease.token
            await member_a.elector.leave()
            assert not member_a.holds_lease()
            assert member_a.workers.quiesced_tokens == [token]
            assert trio.current_time() - shutdown_at < 0.1
            await wait_holder(member_a, member_b, timeout_s=0.3)
            assert member_b.lease is not None
            assert member_b.lease.term == 2
            await trio.sleep(60)
            assert member_b.holds_lease()


@pytest.mark.slow
async def test_a_lease_is_not_released_while_a_write_may_be_under_way(
    api_server: InMemoryApiServer,
    autojump_clock: MockClock,
) -> None:
    member = Member(api_server, "a")
    member.workers.quiesce_delay_s = 60
    async with running_members(member):
        await wait_holder(member, timeout_s=16)
        shutdown_at = trio.current_time()
        await member.elector.leave()
        assert trio.current_time() - shutdown_at < 3
        assert not member.holds_lease()
        await trio.sleep(30)
        assert lease_spec(api_server)["holderIdentity"] == "a_n0"


@pytest.mark.slow
async def test_shutdown_cancels_a_hanging_call_and_still_releases_the_lease(
    api_server: InMemoryApiServer,
    autojump_clock: MockClock,
) -> None:
    async with running_holder(api_server) as holder:
        holder.api_client.outcome_for = lambda verb: "hangs"
        await trio.sleep(3)
        holder.api_client.outcome_for = lambda verb: "done"
        await holder.elector.leave()
        assert lease_spec(api_server)["holderIdentity"] == ""
        assert lease_spec(api_server)["leaseDurationSeconds"] == 1


@pytest.mark.slow
async def test_shutdown_finishes_in_time_if_the_api_server_is_unreachable(
    api_server: InMemoryApiServer, autojump_clock: MockClock
) -> None:
    async with running_holder(api_server) as holder:
        holder.api_client.is_cut_off = True
        shutdown_at = trio.current_time()
        await holder.elector.leave()
        assert trio.current_time() - shutdown_at < 1.5


@pytest.mark.slow
async def test_follower_shutdown_does_not_affect_the_leader(
    api_server: InMemoryApiServer, autojump_clock: MockClock
) -> None:
    member_a, member_b = Member(api_server, "a"), Member(api_server, "b")
    async with running_members(member_a):
        await wait_holder(member_a, timeout_s=16)
        async with running_members(member_b):
            await trio.sleep(1)
            await member_b.elector.leave()
            await trio.sleep(30)
        assert member_a.holds_lease()


@pytest.mark.slow
async def test_lease_expires_during_an_api_server_outage_and_resumes_afterwards(
    api_server: InMemoryApiServer,
    autojump_clock: MockClock,
) -> None:
    async with running_holder(api_server) as holder:
        await trio.sleep(10)
        holder.api_client.is_cut_off = True
        cut_off_at = trio.current_time()
        await holder.wait_for_lease_loss()
        assert 7.9 < trio.current_time() - cut_off_at < 10.1
        assert "no response within" in holder.alerts.active_alerts_by_kind["kubernetes"][1]
        assert holder.error_count > 2
        assert holder.term_store.ended_term_count == 1
        await trio.sleep(60)
        assert holder.published_leases[-1] is None
        holder.api_client.is_cut_off = False
        await wait_holder(holder, timeout_s=10)
        assert "kubernetes" not in holder.alerts.active_alerts_by_kind
        assert holder.lease is not None
        assert holder.lease.term == 1, "nobody else had it"


@pytest.mark.slow
async def test_single_failed_call_raises_no_alert(
    api_server: InMemoryApiServer, autojump_clock: MockClock
) -> None:
    async with running_holder(api_server) as holder:
        holder.api_client.outcome_for = lambda verb: (
            "refused" if holder.error_count == 0 else "done"
        )
        await trio.sleep(10)
        assert holder.error_count == 1
        holder.api_client.outcome_for = lambda verb: (
            "refused" if holder.error_count == 1 else "done"
        )
        await trio.sleep(10)
        assert holder.error_count == 2
        assert not holder.alerts.raised_kinds
        assert holder.holds_lease()


@pytest.mark.slow
async def test_wall_clock_step_suspends_the_lease_until_the_next_renewal(
    api_server: InMemoryApiServer,
    autojump_clock: MockClock,
) -> None:
    async with running_holder(api_server) as holder:
        await holder.wait_for_lease_update()
        await trio.sleep(0.1)
        holder.fake_clock.jump_wall(-5)
        with trio.fail_after(1.1):
            await holder.wait_for_lease_loss()
        await wait_holder(holder, timeout_s=0.1)
        assert holder.holds_lease()


@pytest.mark.slow
async def test_manual_metadata_edit_does_not_interrupt_the_lease(
    api_server: InMemoryApiServer, autojump_clock: MockClock
) -> None:
    async with running_holder(api_server) as holder:
        holder.published_leases.clear()
        api_server.edit(ObjectKind.LEASE, "dnslb")
        await trio.sleep(15)
        assert holder.error_count == 0
        assert None not in holder.published_leases


@pytest.mark.slow
async def test_acquire_with_a_lost_response_is_confirmed_by_a_read(
    api_server: InMemoryApiServer, autojump_clock: MockClock
) -> None:
    member_a, member_b = Member(api_server, "a"), Member(api_server, "b")
    async with running_members(member_a):
        await wait_holder(member_a, timeout_s=16)
        async with running_members(member_b):
            await trio.sleep(1)
            member_b.api_client.outcome_for = lambda verb: (
                "unknown" if member_b.error_count == 0 else "done"
            )
            member_a.kill()
            await wait_holder(member_a, member_b, timeout_s=20)
            assert member_b.error_count == 1
            assert any("is still the leader" in line for line in member_b.log_lines)


async def test_throttled_elector_honors_retry_after(
    api_server: InMemoryApiServer, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def throttled_read(kind: ObjectKind, name: str) -> None:
        member.api_client.requested_verbs.append("read")
        await trio.lowlevel.checkpoint()
        raise KubernetesThrottled("slow down", 7.0)

    member = Member(api_server, "a")
    monkeypatch.setattr(member.api_client, "read", throttled_read)
    async with running_members(member):
        await trio.sleep(20)
        assert member.api_client.requested_verbs == ["read"] * 3


@pytest.mark.slow
async def test_lease_loss_is_published_at_expiry_not_at_the_next_retry(
    api_server: InMemoryApiServer, autojump_clock: MockClock
) -> None:
    async with running_holder(api_server) as holder:
        await trio.sleep(5)
        holder.api_client.outcome_for = lambda verb: "refused"
        lease = holder.lease
        assert lease is not None
        await trio.sleep(0.5)
        await holder.wait_for_lease_loss()
        assert 0 <= holder.clock.now().boot - lease.good_until_boot < 2.1
        (*_, last_lease, _lost_lease) = holder.published_leases
        assert last_lease is not None
        assert holder.clock.now().boot - last_lease.good_until_boot < 0.01


@pytest.mark.slow
async def test_deleted_lease_ends_leadership_immediately_and_is_recreated(
    api_server: InMemoryApiServer,
    autojump_clock: MockClock,
) -> None:
    member_a, member_b = Member(api_server, "a"), Member(api_server, "b")
    async with running_members(member_a, member_b):
        first_holder = await wait_holder(member_a, member_b, timeout_s=16)
        await trio.sleep(5)
        api_server.delete(ObjectKind.LEASE, "dnslb")
        deleted_at = trio.current_time()
        await trio.sleep(0.1)
        assert not first_holder.holds_lease()
        second_holder = await wait_holder(member_a, member_b, timeout_s=16)
        assert trio.current_time() - deleted_at > 15
        assert second_holder.lease is not None
        assert second_holder.lease.token.epoch > EPOCH + 1


@pytest.mark.slow
async def test_instance_without_watch_permission_alerts_and_still_takes_over(
    api_server: InMemoryApiServer, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse_watch(kind: ObjectKind, name: str) -> None:
        raise KubernetesRefusal("leases may not be watched")

    member_a, member_b = Member(api_server, "a"), Member(api_server, "b")
    monkeypatch.setattr(member_b.api_client, "watch", refuse_watch)
    async with running_members(member_a):
        await wait_holder(member_a, timeout_s=16)
        async with running_members(member_b):
            await trio.sleep(3)
            assert (
                "may not be watched" in member_b.alerts.active_alerts_by_kind["kubernetes-watch"][1]
            )
            member_a.kill()
            await wait_holder(member_a, member_b, timeout_s=31)
            monkeypatch.undo()
            await trio.sleep(5)
            assert not member_b.alerts.active_alerts_by_kind


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
async def test_random_faults_never_produce_two_lease_holders(
    api_server: InMemoryApiServer, autojump_clock: MockClock, seed: int
) -> None:
    """These are a few of the simulation's runs, with the real elector around the state machine."""
    rng = random.Random(seed)
    members = [Member(api_server, name, seed) for name in "abc"[: 2 + seed % 2]]
    async with running_members(*members):
        for _ in range(25):
            member = rng.choice(members)
            match rng.randrange(5):
                case 0:
                    member.api_client.is_cut_off = not member.api_client.is_cut_off
                case 1:
                    member.api_client.outcome_for = lambda verb: rng.choice(CALL_OUTCOMES)
                case 2 if (ObjectKind.LEASE, "dnslb") in api_server.objects_by_key:
                    api_server.delete(ObjectKind.LEASE, "dnslb")
                case 3:
                    member.fake_clock.jump_wall(rng.choice((-10, 10)))
                case 4:
                    await member.elector.resign("tried")
            for _ in range(rng.randrange(100)):
                assert sum(member.holds_lease() for member in members) < 2, "two may write at once"
                await trio.sleep(0.1)
        for member in members:
            member.api_client.is_cut_off, member.api_client.outcome_for = False, lambda verb: "done"
        await trio.sleep(1)
        await wait_holder(*members, timeout_s=320)
