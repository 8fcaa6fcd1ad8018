"""Checks a history of concurrent operator commands against the state that they left.

Each subject is a register that commands overwrite. A command takes effect, if at all, between its
beginning and its end, where the end is the response or the moment at which the client gave up. A
command without a response may or may not have taken effect.
"""

from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

type Outcome = Literal["acknowledged", "superseded", "unordered", "refused", "unknown"]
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
    records: Sequence[CommandRecord], final_value: str | None, *, is_leader_lost: bool = False
) -> Iterator[str]:
    """Yield what no order of one subject's ``records`` can explain, given its ``final_value``.

    The history must include an acknowledged call, which may stand for the initial value. Only if
    ``is_leader_lost`` may the order of commands that did not overlap be unknown to the cluster.
    """
    last_ack_start = max(record.began_at for record in records if record.outcome == "acknowledged")
    effective_records = [
        record for record in records if record.outcome in ("acknowledged", "unknown")
    ]
    if not any(
        record.value == final_value and record.ended_at >= last_ack_start
        for record in effective_records
    ):
        yield f"no command that can have been the last one leaves {final_value!r}"
    for record in records:
        competing_records = (
            other_record
            for other_record in effective_records
            if other_record.outcome == "unknown" or other_record.ended_at >= record.began_at
        )
        needs_competitor = record.outcome == "superseded" or (
            record.outcome == "unordered" and not is_leader_lost
        )
        if needs_competitor and not any(competing_records):
            yield f"refused although it began after all others were acknowledged: {record}"
