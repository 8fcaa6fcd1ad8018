"""A `DecisionStep` carries changes that leave the rest of their row as it is."""

from dnslb.election.raft.storage.command_codec import COMMAND_VERSION, encode_cmd
from dnslb.election.raft.storage.state_machine import ReplicatedStateMachine
from dnslb.model.balancers.provider_suffix_rules import ZoneHolder
from dnslb.model.state.decision_rows import Flaps, GuardState
from dnslb.model.state.stored_state import RecordDecisions


def guard_with(failures: int) -> GuardState:
    return GuardState(flaps={("www.example.org", "192.0.2.1"): Flaps(0, None, 5.0, failures)})


def test_steps_carry_a_new_failure_count_and_a_removed_holder() -> None:
    holders = {"": ZoneHolder("in"), "example.org": ZoneHolder("out", is_final=True)}
    machine = ReplicatedStateMachine()
    for decisions in (
        RecordDecisions({}, guard_with(failures=3), {"": "p1"}, holders),
        RecordDecisions({}, guard_with(failures=4), zone_holders={"example.org": None}),
    ):
        command = encode_cmd((machine.as_diff(decisions),), proposer="a", now_wall=1.0)
        machine.apply(1, COMMAND_VERSION, command)
    assert machine.state.guard == guard_with(failures=4)
    assert machine.state.zone_locations == {"": "p1"}
    assert machine.state.zone_holders == {"": ZoneHolder("in")}
