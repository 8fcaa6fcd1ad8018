"""No short history of three voters has two writers, unless one of the lease rules is removed."""

import math

import pytest
from msgspec.structs import replace

from dnslb.election.raft.consensus.lease import LeaseRelease, LeaseState
from tests.election.raft.consensus.lease_search import (
    LEASE_S,
    VOTERS,
    LeaseRules,
    Message,
    search_for_violation,
)

pytestmark = pytest.mark.slow


def counts_from_the_response(lease_state: LeaseState, message: Message, now: int) -> LeaseState:
    acknowledged_state = lease_state.record_ack(
        message.source, term=message.term, round_number=message.round_number
    )
    confirmed_round = acknowledged_state.confirmed_round(VOTERS)
    shifted_rounds = (
        replace(r, sent_at=now) if r.number == confirmed_round else r
        for r in acknowledged_state.rounds
    )
    return replace(acknowledged_state, rounds=tuple(shifted_rounds))


def waits_for_others_only(
    lease_state: LeaseState, term: int, now: int, release: LeaseRelease | None
) -> LeaseState:
    candidate_state = lease_state.become_candidate(term, now=now, release=release)
    return (
        candidate_state
        if candidate_state.inherits
        else replace(candidate_state, waits_until=-math.inf)
    )


def waits_for_the_last_vote(lease_state: LeaseState, message: Message, now: int) -> LeaseState:
    state_without_wait = (
        lease_state if lease_state.inherits else replace(lease_state, waits_until=-math.inf)
    )
    return state_without_wait.record_vote(message.term, wait_s=message.value_s, now_boot=now)


def promises_nothing_at_startup(member: str, now: int) -> LeaseState:
    initial_state = LeaseState.at_startup(member, now=now, lease_s=LEASE_S, longest_s=LEASE_S)
    return replace(initial_state, promised_until=-math.inf)


def clear_promise(lease_state: LeaseState) -> LeaseState:
    return replace(lease_state, promised_until=-math.inf)


ABLATIONS = {
    "1.2 counts from the answer": LeaseRules(acknowledge=counts_from_the_response),
    "1.3 promises nothing": LeaseRules(promise=lambda state, now: state, allows_release=False),
    "1.3 a start owes nothing": LeaseRules(start=promises_nothing_at_startup, allows_release=False),
    "1.4 waits for nobody else": LeaseRules(vote=lambda state, message, now: state),
    "1.4 waits for the others only": LeaseRules(campaign=waits_for_others_only),
    "1.4 waits for the last vote": LeaseRules(vote=waits_for_the_last_vote),
    "1.5 writes on after a release": LeaseRules(
        release=lambda state, now: (state, state.release(now_boot=now)[1])
    ),
    "1.6 a closed stream clears": LeaseRules(on_disconnect=clear_promise, allows_release=False),
}


@pytest.mark.parametrize("rule", ABLATIONS)
def test_omitting_any_lease_rule_allows_two_writers(rule: str) -> None:
    result = search_for_violation(
        ABLATIONS[rule], states_max=30_000, term_max=2, crashes_max=int("start" in rule)
    )
    assert result.violation_steps is not None, (
        f"{result.state_count} states to depth {result.depth}"
    )


@pytest.mark.parametrize(("allows_release", "crashes_max"), [(True, 0), (False, 1)])
def test_no_short_history_has_two_writers(allows_release: bool, crashes_max: int) -> None:
    result = search_for_violation(
        LeaseRules(allows_release=allows_release), states_max=10_000, crashes_max=crashes_max
    )
    assert result.violation_steps is None
    assert result.state_count == 10_000


@pytest.mark.long
@pytest.mark.parametrize("allows_release", [True, False])
@pytest.mark.parametrize("crashes_max", [0, 1])
def test_no_longer_history_has_two_writers(allows_release: bool, crashes_max: int) -> None:
    result = search_for_violation(
        LeaseRules(allows_release=allows_release),
        states_max=300_000,
        ticks_max=4,
        crashes_max=crashes_max,
    )
    assert result.violation_steps is None


@pytest.mark.long
@pytest.mark.parametrize("allows_release", [True, False])
def test_exhaustive_search_of_two_terms_and_two_ticks_never_finds_two_writers(
    allows_release: bool,
) -> None:
    result = search_for_violation(
        LeaseRules(allows_release=allows_release), states_max=200_000, ticks_max=2, term_max=2
    )
    assert result.is_exhausted
    assert result.violation_steps is None
