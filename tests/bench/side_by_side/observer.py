"""Compares one program's DNS responses for one name with the endpoints that are up.

Does no I/O and reads no clock. Addresses are identified by their last octet. The caller reports
failures and recoveries; the observer records when the responses follow them, and counts responses
that are otherwise wrong.
"""

from __future__ import annotations

from dataclasses import dataclass, field

_RECORD = 16  # octets of an A record whose name is a pointer
_NOERROR, _NXDOMAIN = 0, 3


class Unreadable(Exception):
    """A DNS response that this module cannot parse."""


def make_query(name: str, number: int) -> bytes:
    """Build a query for A records, with EDNS so that many of them fit into one datagram."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    edns = b"\0" + (41).to_bytes(2) + (1232).to_bytes(2) + bytes(6)
    head = number.to_bytes(2) + bytes.fromhex("0000 0001 0000 0000 0001")
    return head + labels + bytes([0, 0, 1, 0, 1]) + edns


def read_answer(answer: bytes, question: bytes) -> frozenset[int] | None:
    """Return the last octet of each address, or None for an error response."""
    rcode = answer[3] & 15
    if rcode not in (_NOERROR, _NXDOMAIN):
        return None
    begin = len(question) - 11  # The question comes back without the EDNS record.
    records = answer[begin : begin + _RECORD * int.from_bytes(answer[6:8])]
    if answer[2] & 2 or records[::_RECORD].strip(b"\xc0"):
        raise Unreadable(f"an answer that was cut off, or with other records: {answer.hex()}")
    return frozenset(records[_RECORD - 1 :: _RECORD])


@dataclass(slots=True)
class Counts:
    """Query counts.

    ``healthy_missing`` counts responses without a healthy address that was published before, and
    ``dead_again`` those with a failed address that was already withdrawn.
    """

    asked: int = 0
    answered: int = 0
    healthy_missing: int = 0
    dead_again: int = 0

    def add(self, other: Counts) -> None:
        self.asked += other.asked
        self.answered += other.answered
        self.healthy_missing += other.healthy_missing
        self.dead_again += other.dead_again


@dataclass(slots=True)
class Observer:
    """Observes one name at one program.

    ``left_s`` and ``returned_s`` are the seconds until responses reflected a failure and a
    recovery.
    """

    counts: Counts = field(default_factory=Counts)
    left_s: list[float] = field(default_factory=list)
    returned_s: list[float] = field(default_factory=list)
    shown: frozenset[int] = frozenset()
    _leaving: dict[int, float] = field(default_factory=dict)
    _returning: dict[int, float] = field(default_factory=dict)
    _living: set[int] = field(default_factory=set)
    _dead: set[int] = field(default_factory=set)

    def begin(self) -> None:
        """Start with all published addresses healthy; they must stay published."""
        self._living = set(self.shown)

    @property
    def is_waiting(self) -> bool:
        """Return whether the responses have yet to reflect a failure or a recovery."""
        return bool(self._leaving or self._returning)

    def note_death(self, address: int, at: float) -> None:
        self._living.discard(address)
        self._returning.pop(address, None)
        self._leaving[address] = at

    def note_return(self, address: int, at: float) -> None:
        self._dead.discard(address)
        if self._leaving.pop(address, None) is None:
            self._returning[address] = at
        else:  # The responses never reflected the failure.
            self._living.add(address)

    def see(self, shown: frozenset[int] | None, at: float) -> None:
        """Record a response that arrived at ``at``; None is an error response."""
        if shown is None:
            return
        self.shown = shown
        self.counts.answered += 1
        for address in self._leaving.keys() - shown:
            self.left_s.append(at - self._leaving.pop(address))
            self._dead.add(address)
        for address in self._returning.keys() & shown:
            self.returned_s.append(at - self._returning.pop(address))
            self._living.add(address)
        self.counts.healthy_missing += not self._living <= shown
        self.counts.dead_again += not self._dead.isdisjoint(shown)
