"""A Lease that is released to a successor can be taken at once, but only by that successor."""

import pytest
import trio

from dnslb.election.kubernetes.lease import LeaseElection, Wait, format_micro_time
from dnslb.errors import CommandRefused
from tests.election.kubernetes.elector_harness import running_holder, wait_holder
from tests.election.kubernetes.lease_steps import (
    LEASE_TIMING,
    START_WALL,
    election_holding_lease,
    expect_write,
    foreign_lease,
    has_tenure,
    lease_after_write,
    make_election,
    now_at,
)
from tests.election.kubernetes.memory_api import InMemoryApiServer


def test_only_the_successor_takes_a_lease_that_was_handed_over():
    holder = election_holding_lease()
    successor, bystander = (
        LeaseElection(name, LEASE_TIMING, lambda: 0.0) for name in ("b_2", "c_3")
    )
    renewal = expect_write(holder, 2, "renew")
    holder.on_write_sent(renewal, now_at(2))
    renewed_lease = lease_after_write(holder, renewal, 3)
    holder.on_write_succeeded(renewed_lease, now_at(2))
    holder.give_up_tenure(1020.0, "b_2")
    assert not has_tenure(holder, 3)
    assert holder.next_call(now_at(3)) == Wait(1020.0), "writes may still be under way"
    holder.allow_release()
    release = expect_write(holder, 3, "release")
    for election in (successor, bystander):
        election.on_read(renewed_lease, now_at(2))
        election.on_watch_event(lease_after_write(holder, release, 4), now_at(3))
    assert not has_tenure(successor, 3), "it must acquire the Lease first"
    assert expect_write(successor, 3, "acquire").payload["leaseTransitions"] == 8
    assert bystander.next_call(now_at(3)) == Wait(1018.0)


@pytest.mark.parametrize(
    "spec_fields",
    [
        pytest.param({}, id="edited"),
        pytest.param(
            {"renewTime": format_micro_time(START_WALL)}, id="edited right after acquiring"
        ),
        pytest.param(
            {
                "acquireTime": format_micro_time(5),
                "renewTime": format_micro_time(5),
                "leaseTransitions": 4,
            },
            id="restored from a backup",
        ),
    ],
)
def test_lease_that_names_us_without_a_valid_handover_must_expire_first(spec_fields):
    election = make_election()
    election.on_read(foreign_lease(), now_at(0))
    election.on_watch_event(foreign_lease(2, holderIdentity="a_1", **spec_fields), now_at(1))
    assert election.next_call(now_at(1)) == Wait(1016.0)


@pytest.mark.slow
async def test_holder_writes_again_after_the_lease_lapsed_during_a_handover(autojump_clock):
    async with running_holder(InMemoryApiServer()) as holder:
        holder.api_client.is_cut_off, holder.workers.quiesce_delay_s = True, 3.0
        await trio.sleep(8)
        with pytest.raises(CommandRefused, match="lost the Lease before"):
            await holder.elector.hand_over("b_n1")
        holder.api_client.is_cut_off = False
        await wait_holder(holder, timeout_s=10)
        assert holder.lease.token != holder.workers.blocked_token
