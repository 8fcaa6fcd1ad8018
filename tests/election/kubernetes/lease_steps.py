"""Objects, times and steps for testing the Lease state machine step by step."""

from dnslb.election.kubernetes.api_codec import JsonValue, KubernetesObject, ObjectKind
from dnslb.election.kubernetes.lease import (
    LeaseElection,
    LeaseTiming,
    Wait,
    WriteLease,
    format_micro_time,
)
from dnslb.model.current_time import Now

LEASE_TIMING = LeaseTiming(15, 10.0, 2.0)
START_WALL = 1_767_225_600.0


def now_at(seconds: float) -> Now:
    return Now(seconds, 1000 + seconds, START_WALL + seconds)


def foreign_lease(version: int = 1, **fields: JsonValue) -> KubernetesObject:
    spec: dict[str, JsonValue] = {
        "holderIdentity": "b_2",
        "leaseDurationSeconds": 15,
        "acquireTime": format_micro_time(START_WALL),
        "renewTime": format_micro_time(START_WALL + version),
        "leaseTransitions": 6,
        "strategy": "OldestEmulationVersion",
    }
    spec |= fields
    return KubernetesObject(ObjectKind.LEASE, "dnslb", "u1", str(version), spec)


def make_election(jitter: float = 0.0) -> LeaseElection:
    return LeaseElection("a_1", LEASE_TIMING, lambda: jitter)


def lease_after_write(election: LeaseElection, write: WriteLease, version: int) -> KubernetesObject:
    uid = "u1" if write.base_lease is None else write.base_lease.uid
    return KubernetesObject(ObjectKind.LEASE, "dnslb", uid, str(version), write.payload)


def expect_write(election: LeaseElection, seconds: float, expected_op: str) -> WriteLease:
    next_call = election.next_call(now_at(seconds))
    assert isinstance(next_call, WriteLease), next_call
    assert next_call.op == expected_op
    return next_call


def expect_wait_deadline(election: LeaseElection, seconds: float) -> float:
    next_call = election.next_call(now_at(seconds))
    assert isinstance(next_call, Wait), next_call
    return next_call.until_boot


def has_tenure(election: LeaseElection, seconds: float) -> bool:
    return election.tenure_at(1000 + seconds) is not None


def election_holding_lease(seconds: float = 0.0) -> LeaseElection:
    """Return an instance that acquired version 2 with a request sent at that time."""
    election = make_election()
    election.on_read(foreign_lease(), now_at(seconds - 15))
    next_call = expect_write(election, seconds, "acquire")
    election.on_write_sent(next_call, now_at(seconds))
    election.on_write_succeeded(lease_after_write(election, next_call, 2), now_at(seconds))
    return election


def current_record_as_write(election: LeaseElection) -> WriteLease:
    """Return the instance's view of the Lease as a write."""
    record = election.record
    assert record is not None
    return WriteLease("renew", foreign_lease(1), record, 1.0)
