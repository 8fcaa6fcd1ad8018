"""The stamp that tells when an operator command was issued (`drains.md` 5.9).

Only the lease holder makes stamps, so the clocks of clients and followers are never compared. They
contribute the command's age, which is a duration.

A command that arrives without a stamp counts as issued when a member reads it. A command whose
client has disconnected is dropped (`control/command_intake.py`).
"""

import re
from typing import NamedTuple

from dnslb.errors import InvalidValue
from dnslb.model.election.lease import FencingToken

_TEXT = re.compile(r"([0-9]{1,18})_([0-9A-Za-z.-]{1,100})_(-?[0-9]{1,18})")


class Stamp(NamedTuple):
    """The time at which a command was issued; it may be later than the true time, never earlier."""

    revision: int
    """The stored commands of other leases are known to be earlier up to this revision."""
    lease: str
    """Identifies the lease under which the stamp was made; see `lease_id`."""
    issued_us: int
    """The time on the lease holder's boot clock. Comparable only under the same ``lease``."""

    @classmethod
    def make(cls, revision: int, token: FencingToken, issued_boot: float) -> Stamp:
        return cls(revision, lease_id(token), round(issued_boot * 1e6))

    @classmethod
    def from_text(cls, text: str) -> Stamp:
        """Parse the result of `to_text`. Raises `InvalidValue`."""
        if (match := _TEXT.fullmatch(text)) is None:
            raise InvalidValue(f"invalid stamp {text[:40]!r}")
        return cls(int(match[1]), match[2], int(match[3]))

    def to_text(self) -> str:
        return "_".join(map(str, self))


def lease_id(token: FencingToken) -> str:
    """Return a text that differs for each process and each term in which it leads."""
    return f"{token.term}-{token.nonce}"


def earliest_stamp(first_stamp: Stamp | None, second_stamp: Stamp | None) -> Stamp | None:
    """Combine two stamps of one command, of which ``first_stamp`` was made first."""
    if first_stamp is None or second_stamp is None:
        return first_stamp or second_stamp
    if first_stamp.lease != second_stamp.lease:
        # A lower revision shows that the first stamp was made too late to order the command.
        return second_stamp if second_stamp.revision < first_stamp.revision else first_stamp
    revision = min(first_stamp.revision, second_stamp.revision)
    issued_us = min(first_stamp.issued_us, second_stamp.issued_us)
    return Stamp(revision, first_stamp.lease, issued_us)
