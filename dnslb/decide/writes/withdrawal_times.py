"""Remembers when withdrawals reached the provider, so that `verify-timeout` never restarts."""

from collections.abc import Iterable, Iterator

from dnslb.decide.state.store_client import StoreClient
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.caches import drop_oldest_unused
from dnslb.model.current_time import Now
from dnslb.model.dns.records import ExpectedRRset, LastResponse, RRset, RRsetKey
from dnslb.model.state.stored_failures import stored_start

_NO_RESPONSE = LastResponse()


class WithdrawalTimes:
    """Tracks since when the provider has had the records of each RRset that lost an address.

    Every member keeps these times, whichever of them wrote. A process that started later gets
    those that still matter from `State.lagging_rrsets`.
    """

    def __init__(self, store: StoreClient) -> None:
        self._store = store
        self._writes: dict[RRsetKey, tuple[tuple[str, ...], float]] = {}
        self._load_count = 0

    def __contains__(self, key: RRsetKey) -> bool:
        lagging_rrsets = self._store.timers.lagging_rrsets
        return key in self._writes or bool(lagging_rrsets and str(key) in lagging_rrsets)

    def __iter__(self) -> Iterator[RRsetKey]:
        return iter(self._writes)

    def forget_absent_names(self, configured_names: Iterable[str]) -> None:
        """Forget the names that are neither configured nor owned, except the most recent ones."""
        present_names = self._store.decisions.owned_names().union(configured_names)
        drop_oldest_unused(self._writes, {key for key in self._writes if key.name in present_names})

    def note_own_write(self, key: RRsetKey, rrset: RRset | None, now: Now) -> None:
        """Record a write of this instance; ``rrset`` is None for a deletion."""
        if rrset is None or key in self._store.decisions.metadata.withdrawn:
            self._writes.pop(key, None)  # The most recent come last.
            self._writes[key] = (rrset.values if rrset else (), now.mono)

    def note_stored_writes(self, now: Now) -> None:
        """Record when this instance first learned of each withdrawal that a leader has stored."""
        decisions = self._store.decisions
        if decisions.load_count == self._load_count:
            return
        self._load_count = decisions.load_count
        # The addresses of a deleted RRset are stored with the name's other RRsets.
        keys = {
            RRsetKey(key.name, rtype_of(address))
            for key, expiries in decisions.metadata.withdrawn.items()
            for address, _ in expiries
        }
        old_writes = self._writes
        self._writes = {}
        for key in keys:
            owned_rrset = decisions.owned.get(key)
            versions = (owned_rrset.values, owned_rrset.intended) if owned_rrset else ((),)
            write = old_writes.get(key)
            if write is None or write[0] not in versions:
                write = (owned_rrset.values if owned_rrset else (), now.mono)
            self._writes[key] = write

    def expect_existing(self, key: RRsetKey, rrset: RRset | None, now: Now) -> ExpectedRRset:
        """Return the expectation for records that the provider had when a lease began."""
        values, written_mono = self._writes.get(key, ((), now.mono))
        if values != (rrset.values if rrset else ()):
            written_mono = now.mono
        row = self._store.timers.lagging_rrsets.get(str(key))
        written_mono = min(written_mono, stored_start(row, now))
        written_wall = now.wall - (now.mono - written_mono)
        response = self.stored_response(key)
        return ExpectedRRset(key, rrset, None, written_mono, written_wall, response)

    def stored_response(self, key: RRsetKey) -> LastResponse:
        """Return what a leader has stored about the last response of the lagging name servers."""
        row = self._store.timers.lagging_rrsets.get(str(key))
        return _NO_RESPONSE if row is None else LastResponse(row.servers, row.withdrawn_values)
