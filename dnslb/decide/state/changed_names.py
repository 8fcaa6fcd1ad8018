"""Finds the load balancers that a follower must evaluate again after a commit of the leader.

A first start commits every few seconds. If each commit had all names evaluated, a follower with a
CPU limit would have too little left for its own first checks.
"""

from msgspec import structs

from dnslb.model.changed_keys import changed_keys
from dnslb.model.state.decision_rows import GuardState
from dnslb.model.state.stored_failures import split_failure_key
from dnslb.model.state.stored_state import State


def affected_names(old: State, new: State) -> set[str] | None:
    """Return the names whose evaluation may differ with the new state; None for all names."""
    if _shared_inputs(old) != _shared_inputs(new):
        return None
    names = {key.name for key in changed_keys(old.owned, new.owned)}
    names.update(changed_keys(old.auto_checks, new.auto_checks))
    names.update(changed_keys(old.recoveries, new.recoveries))
    for key in changed_keys(old.failures, new.failures):
        name, _ = split_failure_key(key)
        names.add(name)
    return names | _guarded_names(old.guard) | _guarded_names(new.guard)


def _shared_inputs(state: State) -> State:
    """Return the part of the state that may affect any name, which includes every new field."""
    return structs.replace(
        state,
        owned={},
        auto_checks={},
        guard=GuardState(),
        failures={},
        recoveries={},
        # No evaluation reads these. The watchdog notices by itself when its timers change.
        unknown_names={},
        disputes={},
        lagging_rrsets={},
        released_addresses={},
        incidents=(),
    )


def _guarded_names(guard: GuardState) -> set[str]:
    """Return the names that have a failed or flapping address in the guard's state.

    Equal entries are no reason to skip a name: each load restores their times again. The
    rest of the guard's state limits only the leader's plans.
    """
    return {name for name, _ in (*guard.withdrawal_ages, *guard.kept_out, *guard.flaps)}
