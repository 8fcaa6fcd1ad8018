"""Checks a history of concurrent operator commands against the state that they left.

Each subject is a register that commands overwrite. A command takes effect, if at all, between its
beginning and its end, where the end is the response or the moment at which the client gave up. A
command without a response may or may not have taken effect.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

Outcome = Literal["acknowledged", "superseded", "unordered", "refused", "unknown"]
"""How a command ended. "unordered" is a refusal because a leader change left its order open."""


class CommandRecord(NamedTuple):
    """One command as its client saw it."""

    subject: str
    value: str | None
    """The unique reason that the command sets, or None if it clears the subject."""
    began_at: float
    ended_at: float
    outcome: Outcome
    note: str = ""


def find_violations(
    calls: Sequence[CommandRecord], final_value: str | None, *, is_leader_lost: bool = False
) -> Iterator[str]:
    """Yield what no order of one subject's ``calls`` can explain, given its ``final_value`` value.

    The history must include an acknowledged call, which may stand for the initial value. Only if
    ``is_leader_lost`` may the order of commands that did not overlap be unknown to the cluster.
    """
    last_ack_start = max(call.began_at for call in calls if call.outcome == "acknowledged")
    effective_calls = [call for call in calls if call.outcome in ("acknowledged", "unknown")]
    if not any(
        call.value == final_value and call.ended_at >= last_ack_start for call in effective_calls
    ):
        yield f"no command that can have been the last one leaves {final_value!r}"
    for call in calls:
        competing_calls = (
            other_call
            for other_call in effective_calls
            if other_call.outcome == "unknown" or other_call.ended_at >= call.began_at
        )
        needs_competitor = call.outcome == "superseded" or (
            call.outcome == "unordered" and not is_leader_lost
        )
        if needs_competitor and not any(competing_calls):
            yield f"refused although it began after all others were acknowledged: {call}"
