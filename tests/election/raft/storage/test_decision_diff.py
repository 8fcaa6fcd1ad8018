"""Decisions are logged as small diffs, which give the same state and are safe after each step."""

from dataclasses import replace

import pytest

from dnslb.decide.guard.withdrawal_guard import Withdrawal, WithdrawalGuard
from dnslb.election.raft.consensus.log import COMMAND_BYTES_MAX
from dnslb.election.raft.storage import decision_diff
from dnslb.election.raft.storage.command_codec import COMMAND_VERSION, encode_cmd
from dnslb.election.raft.storage.decision_diff import AGE_TOLERANCE_S, DecisionStep
from dnslb.election.raft.storage.state_machine import ReplicatedStateMachine
from dnslb.errors import CommandRefused
from dnslb.model.current_time import Now
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.decision_rows import (
    Flaps,
    GuardState,
    HeldWithdrawals,
    LbAddress,
    OwnedRRset,
    WithdrawalWindow,
)
from dnslb.model.state.decision_settings import GuardSettings
from dnslb.model.state.stored_state import RecordDecisions
from tests.decide.guard.limits import apply_limits
from tests.election.large_decision import mass_withdrawal

NAMES = [f"www{n}.example.org" for n in range(200)]
RRSET_KEY, OTHER_RRSET_KEY = RRsetKey(NAMES[0], "A"), RRsetKey(NAMES[1], "A")
LB_ADDRESS_A: LbAddress = (NAMES[0], "192.0.2.1")
LB_ADDRESS_B: LbAddress = (NAMES[1], "192.0.2.1")


def guard_memory(elapsed_s: float = 0.0) -> GuardState:
    """The same one, so much later."""
    return GuardState(
        WithdrawalWindow(1.0 + elapsed_s, {NAMES[0]: 3, "": 500}, frozenset({LB_ADDRESS_A})),
        {RRSET_KEY: HeldWithdrawals(4, 2.0 + elapsed_s, frozenset({"192.0.2.1"}))},
        {(name, "192.0.2.1"): Flaps(2, 4.0 + elapsed_s, 3.0 + elapsed_s) for name in NAMES},
        4,
        {LB_ADDRESS_A: 5.0 + elapsed_s},
    )


def now(machine: ReplicatedStateMachine) -> GuardState:
    """Return the state that a new leader takes over, with all ages as of the newest record."""
    guard, elapsed_s = machine.state.guard, machine.guard_reference_age_s
    window = guard.window
    return GuardState(
        window and replace(window, age_s=window.age_s + elapsed_s),
        {key: replace(hold, age_s=hold.age_s + elapsed_s) for key, hold in guard.held.items()},
        {
            lb_address: Flaps(
                flaps.count,
                None if flaps.returned_age_s is None else flaps.returned_age_s + elapsed_s,
                flaps.changed_age_s + elapsed_s,
            )
            for lb_address, flaps in guard.flaps.items()
        },
        guard.episodes,
        {lb_address: age_s + elapsed_s for lb_address, age_s in guard.withdrawal_ages.items()},
        guard.kept_out,
    )


def record_in_steps(
    machine: ReplicatedStateMachine, decisions: RecordDecisions, now_wall: float
) -> list[int]:
    """Returns the bytes of each step."""
    steps = [
        encode_cmd((step,), proposer="a", now_wall=now_wall)
        for step in machine.as_diff(decisions).split(now_wall)
    ]
    for step in steps:
        machine.apply(3, COMMAND_VERSION, step)
    return [len(step) for step in steps]


def machine_with_guard(guard: GuardState) -> ReplicatedStateMachine:
    machine = ReplicatedStateMachine()
    record_in_steps(machine, RecordDecisions({}, guard), 50.0)
    assert now(machine) == guard
    return machine


def test_delta_for_elapsed_time_alone_is_under_100_bytes() -> None:
    machine = machine_with_guard(guard_memory())
    diff = machine.as_diff(RecordDecisions({}, guard_memory(7.0)))
    assert diff == DecisionStep(50.0, 7.0, 4, 8.0, published=503)
    assert sum(record_in_steps(machine, RecordDecisions({}, guard_memory(7.0)), 57.25)) < 100
    assert now(machine) == guard_memory(7.0)


@pytest.mark.slow
@pytest.mark.parametrize(
    "new_memory",
    [
        GuardState(),
        replace(guard_memory(7), window=None, episodes=9),
        replace(
            guard_memory(7),
            window=WithdrawalWindow(0.0, {NAMES[1]: 2, "": 9}, frozenset({LB_ADDRESS_B})),
        ),
        replace(guard_memory(7), window=WithdrawalWindow(8.0, {NAMES[0]: 3}, frozenset())),
        replace(
            guard_memory(7),
            window=WithdrawalWindow(
                8.0, {NAMES[0]: 3, NAMES[1]: 500}, frozenset({LB_ADDRESS_A, LB_ADDRESS_B})
            ),
        ),
        replace(
            guard_memory(7),
            held={OTHER_RRSET_KEY: HeldWithdrawals(5, 0.0, frozenset({"192.0.2.9"}))},
        ),
        replace(
            guard_memory(7),
            held={RRSET_KEY: HeldWithdrawals(4, 9.0, frozenset({"192.0.2.1", "192.0.2.2"}))},
        ),
        replace(
            guard_memory(7),
            flaps={LB_ADDRESS_A: Flaps(3, 1.0, 0.0), LB_ADDRESS_B: Flaps(2, None, 10.0)},
        ),
        replace(guard_memory(7), withdrawal_ages={LB_ADDRESS_B: 0.0}),
        replace(guard_memory(7), withdrawal_ages={LB_ADDRESS_A: 12.0 + 2 * AGE_TOLERANCE_S}),
        replace(guard_memory(7), kept_out=frozenset({LB_ADDRESS_A, LB_ADDRESS_B})),
    ],
)
@pytest.mark.parametrize("step_items_max", [1, 7, 2000])
def test_applying_the_delta_yields_the_new_guard_state(
    monkeypatch: pytest.MonkeyPatch, new_memory: GuardState, step_items_max: int
) -> None:
    monkeypatch.setattr(decision_diff, "STEP_ITEMS_MAX", step_items_max)
    machine = machine_with_guard(guard_memory())
    record_in_steps(machine, RecordDecisions({}, new_memory), 57.0)
    assert now(machine) == new_memory
    record_in_steps(machine, RecordDecisions({}, guard_memory(9.0)), 59.0)
    assert now(machine) == guard_memory(9.0)


def test_delta_size_depends_on_the_change_not_on_the_stored_state() -> None:
    machine = machine_with_guard(guard_memory())
    new_memory = replace(guard_memory(7), withdrawal_ages={LB_ADDRESS_A: 12.0, LB_ADDRESS_B: 0.0})
    owned_rrsets = {
        RRSET_KEY: OwnedRRset("example.org", 60, ("192.0.2.1", "192.0.2.2"), ("192.0.2.2",))
    }
    assert sum(record_in_steps(machine, RecordDecisions(owned_rrsets, new_memory), 57.0)) < 250
    assert (
        len(encode_cmd((RecordDecisions(owned_rrsets, new_memory),), proposer="a", now_wall=57.0))
        > 10_000
    )


@pytest.mark.slow
def test_largest_decision_is_split_into_steps_below_the_command_size_limit() -> None:
    machine, decisions = ReplicatedStateMachine(), mass_withdrawal(20_000)
    step_sizes = record_in_steps(machine, decisions, 50.0)
    assert sum(step_sizes) > 4 * COMMAND_BYTES_MAX
    assert max(step_sizes) < COMMAND_BYTES_MAX / 2
    assert now(machine) == decisions.guard
    assert machine.state.owned == decisions.owned


def test_delta_gives_the_same_state_after_a_snapshot_restore() -> None:
    machine, restored_machine = machine_with_guard(guard_memory()), ReplicatedStateMachine()
    record_in_steps(machine, RecordDecisions({}, guard_memory(7)), 57.0)
    restored_machine.load(machine.save()())
    assert (restored_machine.guard_wall, now(restored_machine)) == (57.0, guard_memory(7))
    for replica in (machine, restored_machine):
        record_in_steps(
            replica,
            RecordDecisions({}, replace(guard_memory(9), withdrawal_ages={LB_ADDRESS_B: 1.0})),
            59.0,
        )
    assert restored_machine.save()() == machine.save()()


def test_delta_based_on_an_outdated_decision_is_refused() -> None:
    machine = machine_with_guard(guard_memory())
    stale_diff = machine.as_diff(RecordDecisions({}, guard_memory(9)))
    record_in_steps(machine, RecordDecisions({}, guard_memory(8)), 58.0)
    with pytest.raises(CommandRefused, match="computed from an outdated version"):
        machine.apply(5, COMMAND_VERSION, encode_cmd((stale_diff,), proposer="a", now_wall=59.0))
    assert now(machine) == guard_memory(8)


def test_no_intermediate_step_assigns_an_unverified_zone_to_the_new_location(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Its foreign records would be taken for ours after a change of leader."""
    monkeypatch.setattr(decision_diff, "STEP_ITEMS_MAX", 1)
    machine = ReplicatedStateMachine()
    owned_rrsets = {
        RRsetKey(f"www.{zone}", "A"): OwnedRRset(zone, 60, ("192.0.2.1",)) for zone in "xyz"
    }
    record_in_steps(machine, RecordDecisions(dict(owned_rrsets), GuardState(), {"": "old"}), 50.0)

    def zones_at(location: str) -> set[str]:
        locations = machine.state.zone_locations
        default_location = locations.get("")
        zones = {rrset.zone for rrset in machine.state.owned.values()}
        return {zone for zone in zones if locations.get(zone, default_location) == location}

    for decisions, allowed_zones in (
        # Moved: nothing is known to be ours there yet. Then x is, and y is not.
        (RecordDecisions({}, GuardState(), {"": "new", "x": "old", "y": "old", "z": "old"}), ""),
        (RecordDecisions({}, GuardState(), {"x": ""}), "x"),
        (RecordDecisions({RRsetKey("www.y", "A"): None}, GuardState(), {"y": ""}), "x"),
    ):
        for step in machine.as_diff(decisions).split(60.0):
            machine.apply(3, COMMAND_VERSION, encode_cmd((step,), proposer="a", now_wall=60.0))
            assert zones_at("new") <= set(allowed_zones)
    assert zones_at("new") == {"x"}


@pytest.mark.slow
def test_new_leader_has_the_same_withdrawal_budget_after_any_partial_step(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Nothing was written yet, so all of it is requested again, but the budget is spent
    only once.
    """
    monkeypatch.setattr(decision_diff, "STEP_ITEMS_MAX", 7)
    lb_names = [f"www{n}.example.org" for n in range(60)]
    shared_addresses, settings = frozenset({"192.0.2.1"}), GuardSettings(max_withdraw_total=0.5)
    withdrawals = [
        Withdrawal(
            lb, RRsetKey(lb, "A"), shared_addresses, frozenset(), True, 0.5, shared_addresses
        )
        for lb in lb_names
    ]
    extra_withdrawal = Withdrawal(
        lb_names[0], RRsetKey(lb_names[0], "AAAA"), frozenset("x"), frozenset(), True, 1.0
    )
    published_counts, start_time = dict.fromkeys(lb_names, 2), Now(100.0, 100.0, 100.0)
    leader_guard = WithdrawalGuard()
    assert not apply_limits(leader_guard, withdrawals, published_counts, settings, start_time)
    decisions = RecordDecisions({}, leader_guard.to_stored(start_time))
    machine = machine_with_guard(replace(guard_memory(), held={}))
    steps = list(machine.as_diff(decisions).split(60.0))
    assert len(steps) > 20
    for step in steps:
        machine.apply(3, COMMAND_VERSION, encode_cmd((step,), proposer="a", now_wall=60.0))
        successor_guard, takeover_time = WithdrawalGuard(), start_time.advanced_by(3)
        successor_guard.restore(
            machine.state.guard, machine.guard_reference_age_s + 3, takeover_time
        )
        assert not apply_limits(
            successor_guard, withdrawals, published_counts, settings, takeover_time
        )
        assert apply_limits(
            successor_guard, [extra_withdrawal], published_counts, settings, takeover_time
        )
