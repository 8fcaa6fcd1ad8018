"""Only the holder's own release ends the wait for a Lease (`leadership.md` 1.7)."""

import pytest

from dnslb.election.kubernetes.api_codec import JsonValue, KubernetesObject
from dnslb.election.kubernetes.lease import (
    LeaseElection,
    format_micro_time,
    parse_lease_spec,
    to_spec,
)
from dnslb.errors import FenceLost
from dnslb.model.election.lease import FencingToken
from dnslb.providers.bind.provider import Rfc2136Provider
from tests.conformance.provider import (
    MANAGED_NAMES,
    TOKEN,
    WWW,
    ZONE,
    address_rrset,
    apply_plan,
    plan_for,
)
from tests.election.kubernetes.lease_steps import (
    LEASE_TIMING,
    START_WALL,
    current_record_as_write,
    election_holding_lease,
    expect_wait_deadline,
    expect_write,
    foreign_lease,
    lease_after_write,
    make_election,
    now_at,
)
from tests.system.servers.named import (
    DNSLB_TSIG_KEY,
    UPDATE_POLICY,
    NamedZone,
    StartNamed,
    start_named,
)

__all__ = ["start_named"]

RELEASE_FIELDS: dict[str, JsonValue] = {"holderIdentity": "", "leaseDurationSeconds": 1}


def released_lease(version: int, elapsed_s: float, term: int) -> KubernetesObject:
    timestamp = format_micro_time(START_WALL + elapsed_s)
    return foreign_lease(
        version, acquireTime=timestamp, renewTime=timestamp, leaseTransitions=term, **RELEASE_FIELDS
    )


def test_edits_of_a_lease_that_we_just_acquired_do_not_resemble_a_release() -> None:
    record = election_holding_lease().record
    assert record is not None
    assert not parse_lease_spec(to_spec(record, {}) | RELEASE_FIELDS).is_released


def test_edits_of_a_lease_that_client_go_just_acquired_are_not_a_release() -> None:
    election = make_election()
    election.on_read(foreign_lease(1, renewTime=format_micro_time(START_WALL)), now_at(0))
    for version in (2, 3):  # The second edit changes only the metadata.
        election.on_watch_event(released_lease(version, 0, term=6), now_at(1))
        assert expect_wait_deadline(election, 1) == 1016


def test_restored_release_of_an_earlier_term_is_not_a_release() -> None:
    election = make_election()
    election.on_read(foreign_lease(), now_at(0))
    election.on_watch_event(released_lease(2, -60, term=5), now_at(1))
    assert expect_wait_deadline(election, 1) == 1016


@pytest.mark.parametrize("sees_deletion", [True, False])
def test_release_restored_into_a_new_object_is_not_a_release(sees_deletion: bool) -> None:
    election = make_election()
    election.on_read(foreign_lease(), now_at(0))
    if sees_deletion:
        election.on_read(None, now_at(1))
    backup = released_lease(2, -60, term=5)
    election.on_read(
        KubernetesObject(backup.kind, backup.name, "u2", "2", backup.payload), now_at(1)
    )
    assert expect_wait_deadline(election, 1) == 1016


def test_annotation_does_not_cancel_a_release() -> None:
    election = make_election()
    election.on_read(foreign_lease(), now_at(0))
    for version in (2, 3):
        election.on_watch_event(released_lease(version, 1, term=6), now_at(1))
    expect_write(election, 1, "acquire")


@pytest.mark.parametrize(
    ("elapsed_s", "version", "should_renew"), [(5, 9, True), (30, 2, True), (30, 9, False)]
)
def test_holder_distrusts_a_new_version_of_its_renewal_only_after_its_tenure(
    elapsed_s: float, version: int, should_renew: bool
) -> None:
    election = election_holding_lease()
    election.on_read(
        lease_after_write(election, current_record_as_write(election), version), now_at(elapsed_s)
    )
    if should_renew:
        expect_write(election, elapsed_s, "renew")
    else:
        assert (
            expect_wait_deadline(election, elapsed_s)
            == now_at(elapsed_s + LEASE_TIMING.duration_s).boot
        )


def test_holder_keeps_trying_to_renew_while_frequent_edits_outlast_its_tenure() -> None:
    election = election_holding_lease()
    for elapsed_s in range(3, 30):
        election.on_read(
            lease_after_write(election, current_record_as_write(election), elapsed_s),
            now_at(elapsed_s),
        )
    expect_write(election, 30, "renew")


@pytest.mark.slow
async def test_fence_stops_the_holder_after_an_exact_imitation_of_a_release(
    start_named: StartNamed,
) -> None:
    def token_of(election: LeaseElection) -> FencingToken:
        tenure = election.tenure_at(now_at(1).boot)
        assert tenure is not None
        return TOKEN._replace(term=tenure.term, nonce=election.identity)

    holder, contender = election_holding_lease(), LeaseElection("c_3", LEASE_TIMING, lambda: 0.0)
    contender.on_read(released_lease(3, 1, term=token_of(holder).term), now_at(1))
    acquisition = expect_write(contender, 1, "acquire")
    contender.on_write_sent(acquisition, now_at(1))
    contender.on_write_succeeded(lease_after_write(contender, acquisition, 4), now_at(1))
    # Both now believe that they may write.
    old_token, new_token = token_of(holder), token_of(contender)

    provider = Rfc2136Provider(
        start_named(NamedZone(ZONE, "", UPDATE_POLICY)).address, DNSLB_TSIG_KEY, TOKEN.owner_id
    )
    assert provider.fence is not None
    await provider.fence.take(ZONE, old_token)
    desired_rrset = address_rrset(WWW, "192.0.2.1")
    plan = plan_for(await provider.read(ZONE, MANAGED_NAMES), {desired_rrset.key: desired_rrset})
    await provider.fence.take(ZONE, new_token)
    with pytest.raises(FenceLost):
        await apply_plan(provider, plan, old_token)
    with pytest.raises(FenceLost):
        await provider.fence.take(ZONE, old_token)
    await apply_plan(provider, plan, new_token)
    await provider.aclose()
