"""The elector when its Lease is given up, released or unreachable."""

import math

import pytest

from dnslb.election.kubernetes.lease import ReadLease, Wait, format_micro_time, parse_lease_spec
from tests.election.kubernetes.lease_steps import (
    START_WALL,
    current_record_as_write,
    election_holding_lease,
    expect_wait_deadline,
    expect_write,
    foreign_lease,
    has_tenure,
    lease_after_write,
    make_election,
    now_at,
)


class TestGivingUp:
    def test_wall_clock_jump_suspends_the_lease_until_a_renewal_sent_after_it(self) -> None:
        election = election_holding_lease()
        next_call = expect_write(election, 2, "renew")
        election.on_write_sent(next_call, now_at(2))
        election.invalidate_tenure(now_at(3))
        assert not has_tenure(election, 3)
        election.on_write_succeeded(lease_after_write(election, next_call, 3), now_at(3))
        assert not has_tenure(election, 3), "it was sent before"
        second_renewal = expect_write(election, 4.1, "renew")
        election.on_write_sent(second_renewal, now_at(4.1))
        election.on_write_succeeded(lease_after_write(election, second_renewal, 4), now_at(4.2))
        assert has_tenure(election, 4.2)

    def test_giving_up_stops_writes_immediately_and_releases_only_when_allowed(self) -> None:
        election = election_holding_lease()
        election.give_up_tenure(math.inf)
        assert not has_tenure(election, 1)
        assert election.next_call(now_at(1)) == Wait(math.inf)
        election.allow_release()
        next_call = expect_write(election, 1, "release")
        assert next_call.payload == {
            **foreign_lease().payload,
            "holderIdentity": "",
            "leaseDurationSeconds": 1,
            "acquireTime": format_micro_time(START_WALL + 1),
            "renewTime": format_micro_time(START_WALL + 1),
            "leaseTransitions": 7,
        }
        assert parse_lease_spec(next_call.payload).is_released
        election.on_write_sent(next_call, now_at(1))
        had_left = election.has_left
        election.on_write_succeeded(lease_after_write(election, next_call, 3), now_at(1))
        assert (had_left, election.has_left) == (False, True)
        assert election.next_call(now_at(99)) == Wait(math.inf)

    def test_release_is_retried_on_the_current_version_after_a_conflict(self) -> None:
        election = election_holding_lease()
        election.give_up_tenure(math.inf)
        election.allow_release()
        next_call = expect_write(election, 1, "release")
        election.on_write_sent(next_call, now_at(1))
        election.on_conflict(now_at(1))
        assert isinstance(election.next_call(now_at(1)), ReadLease)
        newer_lease = lease_after_write(election, current_record_as_write(election), 9)
        election.on_read(newer_lease, now_at(1))
        assert expect_write(election, 1, "release").base_lease == newer_lease

    def test_lease_held_by_another_instance_is_not_released(self) -> None:
        election = election_holding_lease()
        election.give_up_tenure(math.inf)
        election.allow_release()
        election.on_conflict(now_at(1))
        election.on_read(foreign_lease(9), now_at(1))
        assert election.has_left
        assert election.next_call(now_at(1)) == Wait(math.inf)

    def test_in_flight_renewal_does_not_restore_a_given_up_lease(self) -> None:
        election = election_holding_lease()
        next_call = expect_write(election, 2, "renew")
        election.on_write_sent(next_call, now_at(2))
        election.give_up_tenure(1012.0)
        election.on_write_succeeded(lease_after_write(election, next_call, 3), now_at(3))
        assert not has_tenure(election, 3)
        election.allow_release()
        assert expect_write(election, 3, "release").base_lease == lease_after_write(
            election, next_call, 3
        )

    def test_instance_competes_for_a_new_term_after_the_resignation_back_off(self) -> None:
        """Even if the Lease could not be released, the term that was given up is over."""
        election = election_holding_lease()
        election.give_up_tenure(1012.0)
        assert election.next_call(now_at(11)) == Wait(1012.0)
        assert isinstance(election.next_call(now_at(12)), Wait)
        acquisition = expect_write(election, 15, "acquire")
        assert acquisition.record.transitions == 8

    def test_giving_up_again_does_not_shorten_the_back_off(self) -> None:
        election = election_holding_lease()
        election.give_up_tenure(1020.0)
        election.give_up_tenure(1012.0)
        assert expect_wait_deadline(election, 13) == 1020.0

    def test_retry_delay_does_not_postpone_a_release(self) -> None:
        election = election_holding_lease()
        election.on_failure(now_at(2))
        election.give_up_tenure(math.inf)
        election.allow_release()
        assert isinstance(election.next_call(now_at(2)), ReadLease)

    def test_conflict_count_resets_after_a_successful_write(self) -> None:
        election = election_holding_lease()
        for _ in range(5):
            election.on_conflict(now_at(2))
        election.on_read(
            lease_after_write(election, current_record_as_write(election), 9), now_at(4)
        )
        next_call = expect_write(election, 4, "renew")
        election.on_write_sent(next_call, now_at(4))
        election.on_write_succeeded(lease_after_write(election, next_call, 10), now_at(4))
        election.on_conflict(now_at(6))
        assert isinstance(election.next_call(now_at(6)), ReadLease)


class TestFailing:
    def test_retry_delay_of_the_holder_is_at_most_the_retry_period(self) -> None:
        election = election_holding_lease()
        election.on_failure(now_at(2))
        assert election.next_call(now_at(2)) == Wait(1004.0)
        election.on_failure(now_at(9.9))
        assert expect_wait_deadline(election, 9.9) == pytest.approx(1010.0)

    def test_non_holder_retries_with_the_same_jitter_as_client_go(self) -> None:
        election = make_election(jitter=1.0)
        election.on_failure(now_at(0))
        assert expect_wait_deadline(election, 0) == pytest.approx(1004.4)

    @pytest.mark.parametrize(("retry_after_s", "expected_wait_s"), [(7.0, 7.0), (3600.0, 30.0)])
    def test_retry_delay_honors_retry_after(
        self, retry_after_s: float, expected_wait_s: float
    ) -> None:
        election = make_election()
        election.on_failure(now_at(0), retry_after_s=retry_after_s)
        assert election.next_call(now_at(0)) == Wait(1000 + expected_wait_s)
