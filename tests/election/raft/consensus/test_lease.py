"""The lease rules of `leadership.md`, step by step. Each test's docstring names its rule."""

import math

import pytest

from dnslb.election.raft.consensus.lease import (
    CLOCK_DRIFT_MAX,
    HEARTBEAT_ROUNDS_MAX,
    LAN_TIMINGS,
    LEASE_S_MAX,
    PROMISE_S_MAX,
    TIMING_PROFILES,
    WAN_TIMINGS,
    LeaseRelease,
    LeaseState,
    RaftTimings,
    promise_duration_s,
)
from dnslb.errors import InvalidValue

VOTERS = ("a", "b", "c")
LEASE_S = 1.0


def make_lease_state(member: str = "a", **overrides: float) -> LeaseState:
    return LeaseState(member, LEASE_S, promised_until=overrides.get("promised_until", -math.inf))


def leader_state(
    *, elected_at: float = 0.0, term: int = 1, promise_left_s: float = 0.0
) -> LeaseState:
    return (
        make_lease_state()
        .become_candidate(term, now=elected_at)
        .record_vote(term, wait_s=promise_left_s, now_boot=elected_at)
        .become_leader()
    )


def acknowledged_by(state: LeaseState, *voters: str, round_number: int | None = None) -> LeaseState:
    for voter in voters:
        state = state.record_ack(
            voter, term=state.term, round_number=round_number or state.newest_round
        )
    return state


def lease_end(state: LeaseState) -> float:
    lease_interval = state.lease_interval(VOTERS)
    assert lease_interval is not None
    return lease_interval.ends_at


# ------------------------------------------------------------------------------------- 1.1, 1.2


def test_a_jump_of_the_wall_clock_ends_the_lease_until_a_later_round() -> None:
    """Rule 1.1 of `leadership.md`."""
    state = acknowledged_by(leader_state().begin_heartbeat_round(now_boot=5.0), "b")
    cleared_state = state.forget_rounds()
    assert cleared_state.lease_interval(VOTERS) is None
    assert acknowledged_by(cleared_state, "c").lease_interval(VOTERS) is None
    assert lease_end(acknowledged_by(cleared_state.begin_heartbeat_round(now_boot=6.0), "b")) == 7.0


def test_lease_runs_from_send_time_and_needs_a_majority() -> None:
    """Rule 1.2 of `leadership.md`."""
    state = leader_state().begin_heartbeat_round(now_boot=5.0)
    assert state.lease_interval(VOTERS) is None
    assert lease_end(acknowledged_by(state, "b")) == 5.0 + LEASE_S
    later_state = acknowledged_by(state, "b").begin_heartbeat_round(now_boot=5.4)
    assert lease_end(later_state) == 6.0
    assert lease_end(acknowledged_by(later_state, "c")) == 6.4
    assert lease_end(acknowledged_by(later_state, "c", round_number=1)) == 6.0


def test_lease_needs_three_of_five_voters() -> None:
    """Rule 1.2 of `leadership.md`."""
    five_voters = ("a", "b", "c", "d", "e")
    state = acknowledged_by(leader_state().begin_heartbeat_round(now_boot=0.0), "b")
    assert state.lease_interval(five_voters) is None
    assert acknowledged_by(state, "e").lease_interval(five_voters) is not None


def test_only_voters_count_and_the_leader_only_if_it_is_one() -> None:
    """Rule 1.2 of `leadership.md`."""
    state = acknowledged_by(leader_state().begin_heartbeat_round(now_boot=0.0), "x", "y")
    assert state.lease_interval(VOTERS) is None
    assert acknowledged_by(state, "b").lease_interval(("b", "c")) is None
    assert acknowledged_by(state, "b", "c").lease_interval(("b", "c")) is not None


def test_single_voter_holds_the_lease_without_acknowledgements() -> None:
    """Rule 1.2 of `leadership.md`."""
    sole_voter_state = (
        make_lease_state()
        .become_candidate(1, now=0.0)
        .become_leader()
        .begin_heartbeat_round(now_boot=2.0)
    )
    lease_interval = sole_voter_state.lease_interval(("a",))
    assert lease_interval is not None
    assert lease_interval.contains(2.0)
    assert lease_interval.contains(2.99)
    assert not lease_interval.contains(3.0)


@pytest.mark.parametrize(("term", "round_number"), [(1, 1), (3, 1), (2, 2)])
def test_an_acknowledgement_counts_only_for_its_term_and_round(
    term: int, round_number: int
) -> None:
    """Rule 1.2 of `leadership.md`."""
    state = leader_state(term=2).begin_heartbeat_round(now_boot=0.0)
    assert state.record_ack("b", term=term, round_number=round_number) == state


def test_heartbeat_round_carries_the_lease_duration() -> None:
    """Rule 1.2 of `leadership.md`."""
    state = leader_state().begin_heartbeat_round(now_boot=0.0)
    assert state.rounds[-1].lease_s == LEASE_S


def test_stepping_down_ends_the_lease_at_once() -> None:
    """Rule 1.2 of `leadership.md`."""
    state = acknowledged_by(
        leader_state().begin_heartbeat_round(now_boot=0.0), "b"
    ).become_follower()
    assert state.lease_interval(VOTERS) is None
    assert state.confirmed_round(VOTERS) == 0


def test_a_new_term_starts_with_nothing_acknowledged() -> None:
    """Rule 1.2 of `leadership.md`."""
    state = acknowledged_by(leader_state().begin_heartbeat_round(now_boot=0.0), "b", "c")
    reelected_state = (
        state.become_candidate(2, now=5.0)
        .record_vote(2, wait_s=0.0, now_boot=5.0)
        .become_leader()
        .begin_heartbeat_round(now_boot=5.0)
    )
    assert reelected_state.newest_round == 1
    assert reelected_state.lease_interval(VOTERS) is None


# ------------------------------------------------------------------------------------------ 1.3


def test_promise_lasts_the_requested_duration_plus_clock_drift() -> None:
    """Rule 1.3 of `leadership.md`."""
    assert make_lease_state().promise(now_boot=2.0, lease_s=3.0).promised_until == 2.0 + 3.0 * (
        1 + CLOCK_DRIFT_MAX
    )


def test_the_longest_promise_stays() -> None:
    """Rule 1.3 of `leadership.md`."""
    state = (
        make_lease_state().promise(now_boot=0.0, lease_s=10.0).promise(now_boot=1.0, lease_s=0.5)
    )
    assert state.promised_until == promise_duration_s(10.0)
    assert state.become_follower().promised_until == promise_duration_s(10.0)
    assert state.become_candidate(1, now=0.0).become_leader().begin_heartbeat_round(
        now_boot=0.0
    ).promised_until == promise_duration_s(10.0)


def test_leader_is_bound_by_the_promise_that_it_requests() -> None:
    """Rule 1.3 of `leadership.md`."""
    assert leader_state().begin_heartbeat_round(
        now_boot=4.0
    ).promised_until == 4.0 + promise_duration_s(LEASE_S)


def test_restart_promises_the_longest_lease_ever_acknowledged() -> None:
    """Rule 1.3 of `leadership.md`."""
    restarted_state = LeaseState.at_startup("a", now=7.0, lease_s=1.0, longest_s=2.5)
    assert restarted_state.promised_until == 7.0 + promise_duration_s(2.5)


def test_first_start_promises_the_configured_lease_duration() -> None:
    """Rule 1.3 of `leadership.md`."""
    initial_state = LeaseState.at_startup("a", now=7.0, lease_s=1.0, longest_s=0.0)
    assert initial_state.promised_until == 7.0 + promise_duration_s(1.0)


@pytest.mark.parametrize("lease_s", [0.0, -1.0, math.nan, math.inf, LEASE_S_MAX * 1.01])
def test_promise_with_an_invalid_duration_is_rejected(lease_s: float) -> None:
    """Rule 1.3 of `leadership.md`."""
    with pytest.raises(InvalidValue):
        make_lease_state().promise(now_boot=0.0, lease_s=lease_s)


# ------------------------------------------------------------------------------------------ 1.4


def lease_start(state: LeaseState, *, elected_at: float) -> float:
    lease_interval = acknowledged_by(
        state.become_leader().begin_heartbeat_round(now_boot=elected_at), "b"
    ).lease_interval(VOTERS)
    assert lease_interval is not None
    return lease_interval.begins_at


def test_remaining_promise_time_decreases_to_zero() -> None:
    """Rule 1.4 of `leadership.md`."""
    state = make_lease_state().promise(now_boot=0.0, lease_s=LEASE_S)
    assert state.promised_lease_remaining_s(0.5) == promise_duration_s(LEASE_S) - 0.5
    assert state.promised_lease_remaining_s(9.0) == 0.0


def test_new_leader_waits_for_the_longest_promise_among_its_votes() -> None:
    """Rule 1.4 of `leadership.md`."""
    state = make_lease_state().become_candidate(1, now=0.0)
    state = state.record_vote(1, wait_s=0.9, now_boot=0.1).record_vote(1, wait_s=0.2, now_boot=0.2)
    assert lease_start(state, elected_at=0.2) == 1.0


def test_new_leader_also_waits_for_its_own_promise() -> None:
    """Rule 1.4 of `leadership.md`."""
    state = (
        make_lease_state(promised_until=3.0)
        .become_candidate(1, now=0.0)
        .record_vote(1, wait_s=0.1, now_boot=0.0)
    )
    assert lease_start(state, elected_at=0.0) == 3.0


def test_wait_starts_when_the_vote_is_received() -> None:
    """Rule 1.4 of `leadership.md`."""
    state = make_lease_state().become_candidate(1, now=0.0).record_vote(1, wait_s=0.9, now_boot=0.5)
    assert lease_start(state, elected_at=0.5) == 1.4


def test_a_vote_of_another_term_or_after_the_election_changes_nothing() -> None:
    """Rule 1.4 of `leadership.md`."""
    state = make_lease_state().become_candidate(2, now=0.0)
    assert state.record_vote(1, wait_s=1.0, now_boot=0.0) == state
    assert state.become_leader().record_vote(2, wait_s=1.0, now_boot=0.0) == state.become_leader()


@pytest.mark.parametrize("promise_left_s", [-0.1, math.nan, math.inf, PROMISE_S_MAX * 1.01])
def test_vote_with_an_out_of_range_promise_is_rejected(promise_left_s: float) -> None:
    """Rule 1.4 of `leadership.md`."""
    with pytest.raises(InvalidValue):
        make_lease_state().become_candidate(1, now=0.0).record_vote(
            1, wait_s=promise_left_s, now_boot=0.0
        )


def test_a_new_candidacy_forgets_the_waits_of_the_one_before() -> None:
    """Rule 1.4 of `leadership.md`."""
    state = (
        make_lease_state()
        .become_candidate(1, now=0.0)
        .record_vote(1, wait_s=5.0, now_boot=0.0)
        .become_candidate(2, now=1.0)
    )
    assert lease_start(state, elected_at=1.0) == -math.inf


# ------------------------------------------------------------------------------------------ 1.5


def test_a_released_lease_is_over_for_the_rest_of_the_term() -> None:
    """Rule 1.5 of `leadership.md`."""
    state, release = acknowledged_by(
        leader_state().begin_heartbeat_round(now_boot=0.0), "b"
    ).release(now_boot=0.1)
    assert release == LeaseRelease(term=1, wait_s=0.0)
    assert state.lease_interval(VOTERS) is None
    assert (
        acknowledged_by(state.begin_heartbeat_round(now_boot=0.2), "b", "c").lease_interval(VOTERS)
        is None
    )
    reelected_state = (
        state.become_candidate(2, now=3.0)
        .record_vote(2, wait_s=0.0, now_boot=3.0)
        .become_leader()
        .begin_heartbeat_round(now_boot=3.0)
    )
    assert acknowledged_by(reelected_state, "b").lease_interval(VOTERS) is not None


def test_release_passes_the_remaining_wait_to_the_successor() -> None:
    """Rule 1.5 of `leadership.md`."""
    _, release = (
        leader_state(promise_left_s=0.8).begin_heartbeat_round(now_boot=0.0).release(now_boot=0.3)
    )
    assert release.wait_s == pytest.approx(0.5)
    successor_state = make_lease_state("b", promised_until=9.0).become_candidate(
        2, now=4.0, release=release
    )
    successor_state = (
        successor_state.record_vote(2, wait_s=1.0, now_boot=4.0)
        .become_leader()
        .begin_heartbeat_round(now_boot=4.0)
    )
    lease_interval = acknowledged_by(successor_state, "a").lease_interval(VOTERS)
    assert lease_interval is not None
    assert lease_interval.begins_at == pytest.approx(4.5)


def test_a_release_serves_only_the_candidacy_of_the_next_term() -> None:
    """Rule 1.5 of `leadership.md`."""
    late_candidate_state = make_lease_state(promised_until=9.0).become_candidate(
        3, now=4.0, release=LeaseRelease(1, 0.0)
    )
    assert (
        lease_start(late_candidate_state.record_vote(3, wait_s=0.0, now_boot=4.0), elected_at=4.0)
        == 9.0
    )
    successor_state = make_lease_state(promised_until=9.0).become_candidate(
        2, now=4.0, release=LeaseRelease(1, 0.0)
    )
    second_candidacy_state = successor_state.become_candidate(3, now=5.0)
    assert (
        lease_start(second_candidacy_state.record_vote(3, wait_s=0.0, now_boot=5.0), elected_at=5.0)
        == 9.0
    )


# --------------------------------------------------------------------------- misuse and limits


def test_lower_term_and_invalid_role_transitions_are_rejected() -> None:
    with pytest.raises(InvalidValue):
        leader_state(term=2).become_candidate(2, now=0.0)
    with pytest.raises(InvalidValue):
        make_lease_state().become_leader()
    with pytest.raises(InvalidValue):
        make_lease_state().begin_heartbeat_round(now_boot=0.0)
    with pytest.raises(InvalidValue):
        make_lease_state().release(now_boot=0.0)


def test_round_history_is_bounded_and_dropped_rounds_grant_no_lease() -> None:
    state = leader_state()
    for _ in range(HEARTBEAT_ROUNDS_MAX + 10):
        state = state.begin_heartbeat_round(now_boot=1.0)
    assert len(state.rounds) == HEARTBEAT_ROUNDS_MAX
    assert acknowledged_by(state, "b", round_number=3).lease_interval(VOTERS) is None
    assert (
        state.begin_heartbeat_round(now_boot=2.0).rounds
        == state.begin_heartbeat_round(now_boot=2.0).rounds[-1:]
    )


def test_lan_and_wan_profiles_have_the_documented_timings() -> None:
    assert TIMING_PROFILES == {"lan": LAN_TIMINGS, "wan": WAN_TIMINGS}
    assert RaftTimings(0.4, 0.8, 0.1, 0.4) == LAN_TIMINGS
    assert RaftTimings(1.0, 2.0, 0.25, 1.0) == WAN_TIMINGS


@pytest.mark.parametrize(
    ("durations_s", "reason"),
    [
        ((0.4, 0.8, 0.1, LEASE_S_MAX + 1), "exceeds the maximum"),
        ((0.4, 0.8, 0.1, 0.29), "three heartbeats"),
        ((0.3, 0.8, 0.1, 0.4), "elections against a healthy leader"),
        ((0.4, 0.5, 0.1, 0.4), "split votes"),
        ((0.4, 0.8, 0.1, 1.6), "longer than the election itself"),
        ((0.4, 0.8, 0.0, 0.4), "heartbeat_s"),
        ((0.4, math.inf, 0.1, 0.4), "election_s_max"),
        ((0.4, 0.8, 0.1, math.nan), "lease_s"),
    ],
)
def test_unsound_timings_are_refused(durations_s: tuple[float, ...], reason: str) -> None:
    with pytest.raises(InvalidValue, match=reason):
        RaftTimings(*durations_s)
