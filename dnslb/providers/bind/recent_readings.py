"""Lets a read that only adds names to a large zone skip the names that it already knows.

This is valid only while SOA polls show that nobody else has changed the zone. If an
edit escapes that check, the prerequisites of an update still keep dnslb from overwriting it.
"""

from collections.abc import Iterable

from dnslb.model.dns.records import RRset, RRsetKey, ZoneReading

NAMES_MIN = 200
"""A smaller zone is always read completely."""
AGE_S_MAX = 300.0
"""How long after a complete read its results are reused."""


class RecentReading:
    """The last reading of a zone, and the names that dnslb has tried to write since it began."""

    def __init__(self) -> None:
        self._reading: ZoneReading | None = None
        self._configured: frozenset[RRsetKey] = frozenset()
        self._complete_read_mono = 0.0
        self._written_names: set[str] = set()

    def note_write(self, names: Iterable[str]) -> None:
        self._written_names.update(names)

    def store(self, reading: ZoneReading, configured: frozenset[RRsetKey]) -> None:
        """Keep the result of the read that `begin_read` announced."""
        if len(reading.names) >= NAMES_MIN:
            self._reading = reading
            self._configured = configured

    def begin_read(
        self, names: frozenset[str], configured: frozenset[RRsetKey], now_mono: float
    ) -> dict[RRsetKey, RRset]:
        """Return the address records of those ``names`` that need not be read again.

        If the read then fails, the next one is complete.
        """
        rrsets = self._reusable_rrsets(names, configured, now_mono)
        self._reading = None
        self._written_names = set()
        if not rrsets:
            self._complete_read_mono = now_mono
        return rrsets

    def _reusable_rrsets(
        self, names: frozenset[str], configured: frozenset[RRsetKey], now_mono: float
    ) -> dict[RRsetKey, RRset]:
        reading = self._reading
        if reading is None or now_mono > self._complete_read_mono + AGE_S_MAX:
            return {}
        if names <= reading.names:
            return {}  # This read has another purpose, such as finding drift.
        doubtful_keys = (*reading.blockers, *(configured - self._configured))
        doubtful_names = {*self._written_names, *reading.cnames, *(k.name for k in doubtful_keys)}
        known_names = names - doubtful_names
        return {key: rrset for key, rrset in reading.rrsets.items() if key.name in known_names}
