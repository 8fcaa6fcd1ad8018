"""Finds the load balancers that a follower must evaluate again after a commit of the leader.

A first start commits every few seconds. If each commit had all names evaluated, a follower with a
CPU limit would have too little left for its own first checks.
"""

from __future__ import annotations

from dataclasses import replace

from msgspec import structs

from dnslb.model.changed_keys import changed_keys
from dnslb.model.state.stored_failures import split_failure_key
from dnslb.model.state.stored_state import GuardState, StoredState


def affected_names(old: StoredState, new: StoredState) -> set[str] | None:
    """Return the names whose evaluation may differ with the new state; None for all names."""
    if _shared_inputs(old) != _shared_inputs(new):
        return None
    names = {key.name for key in changed_keys(old.checkpoint.owned, new.checkpoint.owned)}
    names.update(changed_keys(old.checkpoint.checks, new.checkpoint.checks))
    names.update(changed_keys(old.facts.recoveries, new.facts.recoveries))
    for key in changed_keys(old.facts.failures, new.facts.failures):
        name, _ = split_failure_key(key)
        names.add(name)
    return names | _guarded_names(old.checkpoint.guard) | _guarded_names(new.checkpoint.guard)


def _shared_inputs(state: StoredState) -> StoredState:
    """Return the part of the state that may affect any name, which includes every new field."""
    checkpoint = replace(state.checkpoint, owned={}, checks={}, guard=GuardState())
    facts = structs.replace(
        state.facts,
        failures={},
        recoveries={},
        # No evaluation reads these. The watchdog notices by itself when they change.
        unknown_names={},
        disputes={},
        lagging_rrsets={},
    )
    return replace(state, checkpoint=checkpoint, facts=facts, incidents=())


def _guarded_names(guard: GuardState) -> set[str]:
    """Return the names that have a failed or flapping address in the guard's state.

    Equal entries are no reason to skip a name: they hold ages, so each load yields new times. The
    rest of the guard's state limits only the leader's plans.
    """
    return {name for name, _ in (*guard.lost, *guard.kept_out, *guard.flaps)}
