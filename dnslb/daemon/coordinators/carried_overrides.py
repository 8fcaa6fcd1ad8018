"""Moves a single instance's overrides and pauses into the cluster that replaces it.

``dnslb cluster join`` leaves a pointer to the instance's state file in the Raft directory. The
member sends the overrides to its first leader, and only then removes them from that file. They are
therefore never lost, and a return to the single instance cannot revive one that was cleared since.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path

import trio

from dnslb.election import state_codec
from dnslb.election.singleton import StateFileStore
from dnslb.errors import CommandRefused, NoLeader, NotLeader, StoreError
from dnslb.model.operator_commands import (
    ClearOverrides,
    ClearPauses,
    OperatorState,
    SetOverrides,
    SetPause,
)
from dnslb.model.state.facts import Facts, RecordFacts
from dnslb.model.state.stored_state import StateChange, StoredState
from dnslb.net.clock import Clock
from dnslb.net.system.path_checks import exists

log = logging.getLogger(__name__)

POINTER_FILE_NAME = "single-instance-state"
"""A file in ``raft-dir`` that holds the path of the single instance's state file."""
CARRY_PATH = "carry-overrides"
"""The path of the request to the leader. Older releases reject it as an unknown load balancer."""
_LEADER_POLL_S = 0.05
"""Short, so that the overrides arrive before the leader has checked and published anything."""
_RETRY_S = 5.0

SendToLeader = Callable[[Mapping[str, str]], Awaitable[None]]


async def carry_overrides(raft_dir: Path, send: SendToLeader, clock: Clock) -> None:
    """Hand over the overrides that the pointer in ``raft_dir`` refers to, if there is one."""
    pointer = trio.Path(raft_dir / POINTER_FILE_NAME)
    try:
        if not await trio.to_thread.run_sync(exists, Path(pointer)):
            return
        path = Path((await pointer.read_text()).removesuffix("\n"))
        store = StateFileStore(path, clock)
        state = await store.read()
        if state.operator.overrides or state.operator.pauses:
            await _send_until_stored(_to_parameters(state), send)
            log.info("the single instance's overrides from %s are now the cluster's", path)
            # Without the pointer, a later start cannot revive what has been cleared meanwhile.
            await pointer.unlink()
            await store.propose(_removal_of(state))
            await store.record_clean_stop()
        await pointer.unlink(missing_ok=True)
    except (OSError, StoreError) as error:
        log.warning(
            "cannot move the overrides out of the single instance's state file: %s; check "
            "dnslbctl overrides, and repeat any that is missing",
            error,
        )


async def _send_until_stored(parameters: Mapping[str, str], send: SendToLeader) -> None:
    while True:
        try:
            await send(parameters)
        except (NoLeader, NotLeader):
            await trio.sleep(_LEADER_POLL_S)
        except CommandRefused as refusal:
            log.warning("the leader did not take the single instance's overrides: %s", refusal)
            await trio.sleep(_RETRY_S)
        else:
            return


def _to_parameters(state: StoredState) -> dict[str, str]:
    operator = OperatorState(state.operator.overrides, state.operator.pauses)
    carried = StoredState(operator, facts=Facts(overrides=state.facts.overrides))
    return {"state": state_codec.to_bytes(state_codec.SavedState(carried)).decode()}


def _removal_of(state: StoredState) -> tuple[StateChange, ...]:
    return (
        ClearOverrides(tuple(state.operator.overrides)),
        ClearPauses(tuple(state.operator.pauses)),
        RecordFacts(removed={"overrides": tuple(state.facts.overrides)}),
    )


def changes_to_adopt(
    parameters: Mapping[str, str], cluster: StoredState
) -> tuple[StateChange, ...]:
    """Return the changes that add a request's overrides; the cluster's own take precedence.

    Raises `StoreError` if the request is invalid.
    """
    carried = state_codec.from_bytes(parameters.get("state", "").encode(), "The request").state
    overrides = carried.operator.overrides.values()
    pauses = carried.operator.pauses.values()
    rows = {
        k: row for k, row in carried.facts.overrides.items() if k not in cluster.facts.overrides
    }
    return (
        SetOverrides(tuple(o for o in overrides if o.key not in cluster.operator.overrides)),
        *(SetPause(pause) for pause in pauses if pause.scope not in cluster.operator.pauses),
        RecordFacts(Facts(overrides=rows)),
    )
