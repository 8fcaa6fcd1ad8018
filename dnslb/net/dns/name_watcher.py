"""Tracks the records of a DNS name over time, for endpoint discovery.

The queries are sent by `dnslb.net.dns.resolver`.
"""

from collections.abc import Awaitable, Callable, Iterable
from typing import Any, NamedTuple, Protocol

from dnslb.errors import SourceError
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.net.clock import Clock
from dnslb.net.dns.cooperative_parsing import wait_for_parse_turn

TTL_S_MIN = 5.0
TTL_S_MAX = 300.0
RETRY_S = 5.0
MISSES_TO_REMOVE = 3
"""A record must be missing from at least this many responses to count as removed."""
REMOVAL_P_VALUE_MAX = 1e-6
"""A record counts as removed when the probability that it is missing by chance falls below this."""
RESPONSE_WINDOW = 100
"""The approximate number of responses in a record's statistics; older ones decay."""
RECORDS_MAX = 100
"""The limit on records per name. Above it, records that are missing from the latest response are
dropped at once.

BIND has the same limit for one name.
"""


class LookupFailed(SourceError):
    """A DNS lookup got no usable response. The caller puts the queried name before the message."""

    def __init__(self, message: str, hosts_entries: tuple[Any, ...] = ()) -> None:
        super().__init__(message)
        # Fallback records from ``/etc/hosts``, used as long as no other record is known.
        self.hosts_entries = hosts_entries


class SrvRecord(NamedTuple):
    """One SRV record. ``host`` has no trailing dot."""

    host: str
    port: int
    priority: int


class LookupResult[T](NamedTuple):
    """The result of a DNS lookup."""

    records: tuple[T, ...]
    """The records found; empty if the name has none."""
    ttl_s: float = RETRY_S
    failed_rtype: str = ""
    """The record type, "A" or "AAAA", whose query failed while the other one succeeded; otherwise
    "".
    """
    aliases: tuple[str, ...] = ()
    """The targets of the CNAMEs that led to the records."""


class Resolver(Protocol):
    """Looks up the address or SRV records of a name.

    A trailing dot marks the name as fully qualified. Both methods raise `LookupFailed`.
    """

    async def find_addresses(self, name: str) -> LookupResult[str]: ...

    async def find_services(self, name: str) -> LookupResult[SrvRecord]: ...


class _PresenceStats:
    """Statistics on how often one record appears in the responses for its name."""

    __slots__ = ("hits", "is_removed", "miss_streak", "misses")

    def __init__(self) -> None:
        self.hits = self.misses = 0.0
        # The number of consecutive responses from which the record is currently missing.
        self.miss_streak = 0
        self.is_removed = False

    def record_presence(self, is_present: bool) -> None:
        if not is_present:
            self.miss_streak += 1
            return
        self.hits = self.hits + 1
        self.misses = self.misses + self.miss_streak
        self.miss_streak = 0
        self.is_removed = False
        decay_factor = min(1.0, RESPONSE_WINDOW / (self.hits + self.misses))
        self.hits = self.hits * decay_factor
        self.misses = self.misses * decay_factor


class RecordTracker[T]:
    """A DNS query that is repeated whenever its TTL expires, and the records it has found.

    Many servers return only a subset of their records in each response. A missing record is
    therefore kept until its absence is too long to be chance, judging by how often the name's
    records have disappeared and come back. If responses have always been complete, a record is
    removed after three misses, or a few more while there is little history. An empty response
    removes nothing.

    A fixed hold time, as in HAProxy, would be too long for some names and too short for others.
    Keeping a record while its checks pass, as Envoy does, could publish an address that now belongs
    to someone else.

    ``known_records`` holds the records that a previous process found. ``is_down`` returns whether a
    record's health checks fail; such a record is removed after `MISSES_TO_REMOVE` misses.
    """

    def __init__(
        self,
        lookup: Callable[[], Awaitable[LookupResult[T]]],
        known_records: Iterable[T],
        clock: Clock,
        is_down: Callable[[T], bool] = lambda record: False,
    ) -> None:
        self._lookup = lookup
        self._presence = {record: _PresenceStats() for record in known_records}
        self._clock = clock
        self._is_down = is_down
        self.due_mono = float("-inf")
        # The problem with the latest response, as text to append to the queried name; "" if there
        # is none.
        self.problem = ""

    @property
    def known_records(self) -> tuple[T, ...]:
        return tuple(record for record, stats in self._presence.items() if not stats.is_removed)

    async def poll_records(self) -> tuple[T, ...]:
        """Return all known records, querying again first if the last response has expired."""
        if self._clock.now().mono >= self.due_mono:
            self.problem = ""
            try:
                result = await self._lookup()
            except LookupFailed as error:
                may_use_hosts = set(self.known_records) <= {*error.hosts_entries}
                result = LookupResult[T](error.hosts_entries if may_use_hosts else ())
                self.problem = "" if result.records else str(error)
            else:
                self.problem = "" if result.records else "has no records"
            if result.records:
                await wait_for_parse_turn(len(result.records))
                self._update_presence(result)
            ttl_s = min(max(TTL_S_MIN, result.ttl_s), TTL_S_MAX)
            self.due_mono = self._clock.now().mono + ttl_s
        return self.known_records

    def _update_presence(self, result: LookupResult[T]) -> None:
        records = set(result.records)
        for record in result.records:
            self._presence.setdefault(record, _PresenceStats())
        for record, stats in self._presence.items():
            if record in records or rtype_of(str(record)) != result.failed_rtype:
                stats.record_presence(record in records)
        base_probability = _omission_probability(self._presence.values())
        for record, stats in self._presence.items():
            if stats.miss_streak >= MISSES_TO_REMOVE and not stats.is_removed:
                chance = max(base_probability, _omission_probability([stats])) ** stats.miss_streak
                stats.is_removed = chance < REMOVAL_P_VALUE_MAX or self._is_down(record)
        missing_stats = [s for s in self._presence.values() if s.miss_streak and not s.is_removed]
        capacity = max(RECORDS_MAX - len(records), 0)
        for stats in sorted(missing_stats, key=lambda s: s.miss_streak)[capacity:]:
            stats.is_removed = True
        # Keep the statistics of a record for a while after it is considered removed. If the record
        # reappears, that shows that the server sometimes omits records that still exist.
        self._presence = {
            record: stats
            for record, stats in self._presence.items()
            if not stats.is_removed or stats.miss_streak < RESPONSE_WINDOW
        }


def _omission_probability(stats: Iterable[_PresenceStats]) -> float:
    """Estimate the probability that a response omits an existing record (Laplace's rule of
    succession).

    Only absences that have ended are counted, because an ongoing one may be a real removal.
    """
    hit_count = miss_count = 0.0
    for record_stats in stats:
        hit_count = hit_count + record_stats.hits
        miss_count = miss_count + record_stats.misses
    return (miss_count + 1) / (hit_count + miss_count + 2)
