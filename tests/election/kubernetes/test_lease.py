"""The Lease state machine of one instance, step by step."""

import math

import pytest

from dnslb.election.kubernetes.api_codec import JsonValue, KubernetesObject, ObjectKind
from dnslb.election.kubernetes.lease import ReadLease, Wait, format_micro_time
from dnslb.errors import InvalidValue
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


class TestStanding:
    def test_first_call_reads_the_lease(self) -> None:
        assert isinstance(make_election().next_call(now_at(0)), ReadLease)

    def test_missing_lease_is_created_without_a_holder_and_acquired_after_expiry(self) -> None:
        election = make_election()
        election.on_read(None, now_at(0))
        creation = expect_write(election, 0, "create")
        assert creation.base_lease is None
        assert creation.payload == {
            "holderIdentity": "",
            "leaseDurationSeconds": 15,
            "acquireTime": "1970-01-01T00:00:00.000000Z",
            "renewTime": format_micro_time(now_at(0).wall),
            "leaseTransitions": 0,
        }
        election.on_write_sent(creation, now_at(0))
        election.on_write_succeeded(lease_after_write(election, creation, 1), now_at(0.2))
        assert not has_tenure(election, 0.2)
        assert election.next_call(now_at(1)) == Wait(1015.2)
        acquisition = expect_write(election, 15.3, "acquire")
        assert acquisition.payload["leaseTransitions"] == 1

    def test_foreign_lease_expires_relative_to_when_it_was_observed(self) -> None:
        election = make_election()
        # Its own times are hours off: they are of another clock.
        election.on_read(foreign_lease(renewTime="2020-01-01T00:00:00.000000Z"), now_at(5))
        assert election.next_call(now_at(6)) == Wait(1020.0)
        election.on_watch_event(foreign_lease(2), now_at(10))
        assert election.next_call(now_at(20)) == Wait(1025.0)
        acquisition = expect_write(election, 25, "acquire")
        assert acquisition.base_lease == foreign_lease(2)
        assert acquisition.payload == {
            "holderIdentity": "a_1",
            "leaseDurationSeconds": 15,
            "acquireTime": format_micro_time(START_WALL + 25),
            "renewTime": format_micro_time(START_WALL + 25 + 2e-6),
            "leaseTransitions": 7,
            "strategy": "OldestEmulationVersion",
        }

    def test_recorded_lease_duration_is_used_if_longer_than_ours(self) -> None:
        election = make_election()
        election.on_read(foreign_lease(leaseDurationSeconds=30), now_at(0))
        assert election.next_call(now_at(0)) == Wait(1030.0)
        election.on_watch_event(foreign_lease(2, leaseDurationSeconds=1), now_at(1))
        assert election.next_call(now_at(1)) == Wait(1030.0)

    def test_seeing_the_same_version_again_does_not_extend_the_wait(self) -> None:
        election = make_election()
        election.on_read(foreign_lease(), now_at(0))
        election.on_watch_event(foreign_lease(), now_at(9))
        assert election.next_call(now_at(9)) == Wait(1015.0)

    def test_new_version_with_unchanged_renew_time_counts_as_a_renewal(self) -> None:
        election = make_election()
        election.on_read(foreign_lease(1, renewTime="x"), now_at(0))
        election.on_watch_event(foreign_lease(2, renewTime="x"), now_at(9))
        assert election.next_call(now_at(9)) == Wait(1024.0)

    def test_released_lease_is_acquired_immediately(self) -> None:
        election = make_election()
        election.on_read(foreign_lease(), now_at(0))
        timestamp = format_micro_time(START_WALL + 1)
        release_fields: dict[str, JsonValue] = {"holderIdentity": "", "leaseDurationSeconds": 1}
        election.on_watch_event(
            foreign_lease(2, acquireTime=timestamp, renewTime=timestamp, **release_fields),
            now_at(1),
        )
        assert expect_write(election, 1, "acquire").payload["leaseTransitions"] == 7

    @pytest.mark.parametrize("duration_s", [1, 15])
    def test_lease_with_cleared_holder_is_not_treated_as_released(self, duration_s: int) -> None:
        election = make_election()
        election.on_read(
            foreign_lease(2, holderIdentity="", leaseDurationSeconds=duration_s), now_at(0)
        )
        assert election.next_call(now_at(0)) == Wait(1015.0)

    def test_lease_of_an_earlier_process_of_this_instance_is_treated_as_foreign(self) -> None:
        election = make_election()
        election.on_read(foreign_lease(holderIdentity="a_0"), now_at(0))
        assert election.next_call(now_at(0)) == Wait(1015.0)

    def test_maxed_out_transition_counter_blocks_acquisition_and_is_reported(self) -> None:
        election = make_election()
        election.on_read(foreign_lease(leaseTransitions=2**31 - 1), now_at(0))
        assert election.next_call(now_at(16)) == Wait(math.inf)
        assert election.problem is not None

    def test_wait_before_acquiring_includes_jitter(self) -> None:
        election = make_election(jitter=1.0)
        election.on_read(foreign_lease(), now_at(0))
        assert expect_wait_deadline(election, 0) == pytest.approx(1015.1)

    def test_malformed_lease_is_rejected_and_does_not_change_the_wait(self) -> None:
        election = make_election()
        election.on_read(foreign_lease(), now_at(0))
        with pytest.raises(InvalidValue, match="leaseTransitions of the Lease is not an integer"):
            election.on_watch_event(foreign_lease(2, leaseTransitions="seven"), now_at(3))
        assert election.next_call(now_at(3)) == Wait(1015.0)


class TestHolding:
    def test_lease_is_valid_from_send_time_until_the_renew_deadline(self) -> None:
        election = make_election()
        election.on_read(foreign_lease(), now_at(0))
        next_call = expect_write(election, 15, "acquire")
        election.on_write_sent(next_call, now_at(15))
        election.on_write_succeeded(lease_after_write(election, next_call, 2), now_at(19))
        tenure = election.tenure_at(1019)
        assert tenure is not None
        assert (tenure.uid, tenure.term, tenure.valid_until_boot) == ("u1", 7, 1025.0)
        assert not has_tenure(election, 25.0)

    def test_renewal_extends_the_lease_and_keeps_its_acquire_time(self) -> None:
        election = election_holding_lease()
        assert election.next_call(now_at(0)) == Wait(1002.0)
        next_call = expect_write(election, 2, "renew")
        assert next_call.base_lease is not None
        assert next_call.base_lease.resource_version == "2"
        assert next_call.payload == {
            **foreign_lease().payload,
            "holderIdentity": "a_1",
            "acquireTime": format_micro_time(START_WALL),
            "renewTime": format_micro_time(START_WALL + 2),
            "leaseTransitions": 7,
        }
        election.on_write_sent(next_call, now_at(2))
        election.on_write_succeeded(lease_after_write(election, next_call, 3), now_at(2.5))
        tenure = election.tenure_at(1003)
        assert tenure is not None
        assert tenure.valid_until_boot == 1012.0

    def test_renewal_with_unknown_outcome_does_not_extend_the_lease(self) -> None:
        election = election_holding_lease()
        next_call = expect_write(election, 2, "renew")
        election.on_write_sent(next_call, now_at(2))
        election.on_failure(now_at(6), unknown=True)
        tenure = election.tenure_at(1006)
        assert tenure is not None
        assert tenure.valid_until_boot == 1010.0
        assert election.next_call(now_at(6)) == Wait(1007.0)
        assert isinstance(election.next_call(now_at(7)), ReadLease)
        election.on_read(lease_after_write(election, next_call, 3), now_at(7))
        assert expect_write(election, 7, "renew").base_lease == lease_after_write(
            election, next_call, 3
        )
        assert has_tenure(election, 9.9)
        assert not has_tenure(election, 10.0)

    def test_acquire_with_unknown_outcome_is_read_back_and_then_renewed(self) -> None:
        election = make_election()
        election.on_read(foreign_lease(), now_at(0))
        next_call = expect_write(election, 15, "acquire")
        election.on_write_sent(next_call, now_at(15))
        election.on_failure(now_at(20), unknown=True)
        election.on_read(lease_after_write(election, next_call, 2), now_at(23))
        assert not has_tenure(election, 23)
        renewal = expect_write(election, 23, "renew")
        assert renewal.record.transitions == 7
        election.on_write_sent(renewal, now_at(23))
        election.on_write_succeeded(lease_after_write(election, renewal, 3), now_at(23))
        assert has_tenure(election, 30)

    def test_renewal_timeout_leaves_time_for_a_retry(self) -> None:
        election = election_holding_lease()
        assert expect_write(election, 2, "renew").within_s == 4.0
        assert expect_write(election, 8.5, "renew").within_s == 1.0
        assert expect_write(election, 9.5, "renew").within_s == 0.5

    def test_conflict_triggers_an_immediate_read_and_a_metadata_edit_keeps_the_lease(self) -> None:
        election = election_holding_lease()
        next_call = expect_write(election, 2, "renew")
        election.on_write_sent(next_call, now_at(2))
        election.on_conflict(now_at(2))
        assert isinstance(election.next_call(now_at(2)), ReadLease)
        annotated_lease = lease_after_write(election, current_record_as_write(election), 9)
        election.on_read(annotated_lease, now_at(2))
        assert has_tenure(election, 2)
        assert expect_write(election, 2, "renew").base_lease == annotated_lease

    def test_repeated_conflicts_back_off(self) -> None:
        election = election_holding_lease()
        for attempt in range(40):
            election.on_read(
                lease_after_write(election, current_record_as_write(election), 10 + attempt),
                now_at(2),
            )
            election.on_conflict(now_at(2))
        assert election.next_call(now_at(2)) == Wait(1004.0)

    @pytest.mark.parametrize(
        "edited_fields",
        [
            {"holderIdentity": "b_9"},
            {"holderIdentity": ""},
            {"leaseTransitions": 3},
            {"acquireTime": format_micro_time(START_WALL - 5)},
        ],
    )
    def test_manual_spec_edit_ends_the_lease_once_a_read_confirms_it(
        self, edited_fields: dict[str, JsonValue]
    ) -> None:
        election = election_holding_lease()
        own_lease = lease_after_write(election, current_record_as_write(election), 3)
        edited_lease = KubernetesObject(
            ObjectKind.LEASE, "dnslb", "u1", "3", {**own_lease.payload, **edited_fields}
        )
        election.on_watch_event(edited_lease, now_at(1))
        assert isinstance(election.next_call(now_at(1)), ReadLease), (
            "a watch may be late, so it asks"
        )
        assert has_tenure(election, 1)
        election.on_read(edited_lease, now_at(1))
        assert not has_tenure(election, 1)
        assert election.next_call(now_at(1)) == Wait(1016.0)

    def test_recreated_lease_object_ends_the_held_lease(self) -> None:
        election = election_holding_lease()
        old_lease = lease_after_write(election, current_record_as_write(election), 3)
        election.on_watch_event(None, now_at(1))
        election.on_read(
            KubernetesObject(ObjectKind.LEASE, "dnslb", "u2", "4", old_lease.payload), now_at(1)
        )
        assert not has_tenure(election, 1)
        assert election.next_call(now_at(1)) == Wait(1016.0)

    def test_response_with_another_uid_is_not_a_renewal(self) -> None:
        election = election_holding_lease()
        next_call = expect_write(election, 2, "renew")
        election.on_write_sent(next_call, now_at(2))
        recreated_lease = KubernetesObject(ObjectKind.LEASE, "dnslb", "u2", "4", next_call.payload)
        election.on_write_succeeded(recreated_lease, now_at(2))
        tenure = election.tenure_at(1002)
        assert tenure is not None
        assert tenure.valid_until_boot == 1010.0
        election.on_read(recreated_lease, now_at(3))
        assert not has_tenure(election, 3)
        assert election.next_call(now_at(3)) == Wait(1018.0)

    def test_stale_watch_event_is_ignored(self) -> None:
        election = election_holding_lease()
        next_call = expect_write(election, 2, "renew")
        election.on_write_sent(next_call, now_at(2))
        election.on_write_succeeded(lease_after_write(election, next_call, 3), now_at(2))
        election.on_watch_event(
            lease_after_write(election, current_record_as_write(election), 2), now_at(3)
        )
        assert election.next_call(now_at(3)) == Wait(1004.0)

    def test_restored_copy_of_our_old_lease_is_treated_as_foreign(self) -> None:
        """An operator restores an old copy of the Lease while another instance may write."""
        election = election_holding_lease()
        saved_write = current_record_as_write(election)
        election.on_failure(now_at(12))
        election.on_read(foreign_lease(20), now_at(20))
        restored_lease = KubernetesObject(
            ObjectKind.LEASE, "dnslb", "u1", "21", saved_write.payload
        )
        election.on_read(restored_lease, now_at(21))
        assert not election.is_own_write
        assert election.next_call(now_at(25)) == Wait(1036.0)

    def test_expired_unclaimed_lease_is_renewed_in_the_same_term(self) -> None:
        election = election_holding_lease()
        election.on_failure(now_at(9))
        assert not has_tenure(election, 11)
        election.on_read(
            lease_after_write(election, current_record_as_write(election), 2), now_at(13)
        )
        next_call = expect_write(election, 13, "renew")
        election.on_write_sent(next_call, now_at(13))
        election.on_write_succeeded(lease_after_write(election, next_call, 3), now_at(13))
        tenure = election.tenure_at(1013)
        assert tenure is not None
        assert tenure.term == 7
