"""Compares one program's DNS responses for one name with the endpoints that are up.

Does no I/O and reads no clock. Addresses are identified by their last octet. The caller reports
failures and recoveries; the observer records when the responses follow them, and counts responses
that are otherwise wrong.
"""

from dataclasses import dataclass, field

_A_RECORD_BYTES = 16  # octets of an A record whose name is a pointer
_NOERROR, _NXDOMAIN = 0, 3


class MalformedResponse(Exception):
    """A DNS response that this module cannot parse."""


def make_query(name: str, query_id: int) -> bytes:
    """Build a query for A records, with EDNS so that many of them fit into one datagram."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    edns = b"\0" + (41).to_bytes(2) + (1232).to_bytes(2) + bytes(6)
    header = query_id.to_bytes(2) + bytes.fromhex("0000 0001 0000 0000 0001")
    return header + labels + bytes([0, 0, 1, 0, 1]) + edns


def parse_response(response: bytes, query: bytes) -> frozenset[int] | None:
    """Return the last octet of each address, or None for an error response."""
    rcode = response[3] & 15
    if rcode not in (_NOERROR, _NXDOMAIN):
        return None
    answer_offset = len(query) - 11  # The question comes back without the EDNS record.
    records = response[
        answer_offset : answer_offset + _A_RECORD_BYTES * int.from_bytes(response[6:8])
    ]
    if response[2] & 2 or records[::_A_RECORD_BYTES].strip(b"\xc0"):
        raise MalformedResponse(
            f"an answer that was cut off, or with other records: {response.hex()}"
        )
    return frozenset(records[_A_RECORD_BYTES - 1 :: _A_RECORD_BYTES])


@dataclass(slots=True)
class QueryCounts:
    """Query counts.

    ``healthy_missing_count`` counts responses without a healthy address that was published before,
    and ``down_republished_count`` those with a failed address that was already withdrawn.
    """

    query_count: int = 0
    response_count: int = 0
    healthy_missing_count: int = 0
    down_republished_count: int = 0

    def add(self, other: QueryCounts) -> None:
        self.query_count += other.query_count
        self.response_count += other.response_count
        self.healthy_missing_count += other.healthy_missing_count
        self.down_republished_count += other.down_republished_count


@dataclass(slots=True)
class ResponseObserver:
    """Observes one name at one program.

    ``withdrawal_times_s`` and ``republish_times_s`` are the seconds until responses reflected a
    failure and a recovery.
    """

    counts: QueryCounts = field(default_factory=QueryCounts)
    withdrawal_times_s: list[float] = field(default_factory=list)
    republish_times_s: list[float] = field(default_factory=list)
    published_octets: frozenset[int] = frozenset()
    _failed_at_by_octet: dict[int, float] = field(default_factory=dict)
    _recovered_at_by_octet: dict[int, float] = field(default_factory=dict)
    _up_octets: set[int] = field(default_factory=set)
    _down_octets: set[int] = field(default_factory=set)

    def mark_published_as_up(self) -> None:
        """Start with all published addresses healthy; they must stay published."""
        self._up_octets = set(self.published_octets)

    @property
    def is_waiting(self) -> bool:
        """Return whether the responses have yet to reflect a failure or a recovery."""
        return bool(self._failed_at_by_octet or self._recovered_at_by_octet)

    def record_failure(self, address: int, failed_at: float) -> None:
        self._up_octets.discard(address)
        self._recovered_at_by_octet.pop(address, None)
        self._failed_at_by_octet[address] = failed_at

    def record_recovery(self, address: int, recovered_at: float) -> None:
        self._down_octets.discard(address)
        if self._failed_at_by_octet.pop(address, None) is None:
            self._recovered_at_by_octet[address] = recovered_at
        else:  # The responses never reflected the failure.
            self._up_octets.add(address)

    def record_response(self, octets: frozenset[int] | None, now: float) -> None:
        """Record a response that arrived at ``now``; None is an error response."""
        if octets is None:
            return
        self.published_octets = octets
        self.counts.response_count += 1
        for address in self._failed_at_by_octet.keys() - octets:
            self.withdrawal_times_s.append(now - self._failed_at_by_octet.pop(address))
            self._down_octets.add(address)
        for address in self._recovered_at_by_octet.keys() & octets:
            self.republish_times_s.append(now - self._recovered_at_by_octet.pop(address))
            self._up_octets.add(address)
        self.counts.healthy_missing_count += not self._up_octets <= octets
        self.counts.down_republished_count += not self._down_octets.isdisjoint(octets)
