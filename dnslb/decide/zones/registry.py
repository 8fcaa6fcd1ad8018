"""What is known of each zone: its records as last read, its names, failures and waiting times.

Says what must be read next and when a zone may be written again. Decides nothing about addresses.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Set as AbstractSet
from dataclasses import dataclass, field

from dnslb.decide.events import Action, FindZones, ReadZone, TakeFence
from dnslb.decide.zones.failure_backoff import FailureStreak, add_failure, backoff_s, doubled_s
from dnslb.decide.zones.pacing import Pacing, Routine
from dnslb.decide.zones.schedule import NEVER, Backlog, Schedule
from dnslb.decide.zones.zone import Zone
from dnslb.model.decision_settings import NO_PROVIDER, Settings
from dnslb.model.instant import Now
from dnslb.model.lease import FencingToken
from dnslb.model.names import plain_name
from dnslb.model.operator_commands import scopes_over
from dnslb.model.records import (
    Failure,
    RRsetKey,
)

_UNSERVED_RETRY_S = 30.0
_SEARCH_S_MAX = 1.0
"""How long a reading waits for searches, so that a zone is marked and read once for all of its
names. If the search takes longer, the zone is read at this interval for the names found
meanwhile."""


@dataclass(slots=True)
class _Contact:
    """How it goes with one provider; the others do not wait for it. ``searches``: under way.
    ``read_from_mono``: until then, readings wait for them. ``waiting``: the zones to be read, and
    until when each of them waits. ``missed``: zones and names that failed since its last
    success."""

    searches: int = 0
    read_from_mono: float = float("-inf")
    waiting: Schedule = field(default_factory=Schedule)
    missed: set[str] = field(default_factory=set)


@dataclass(slots=True)
class _Search:
    """The search for the zone of one name. ``asked``: the provider whose answer is awaited.
    ``missing``: it has no zone for the name. ``trouble``: it could not be asked."""

    asked: _Contact | None = None
    missing: bool = False
    trouble: FailureStreak | None = None
    not_before_mono: float = float("-inf")


_ASKED_A_PASS = 50
"""Zones whose reading begins in one pass."""


class Zones:
    """All zones. ``news``: those that changed since the last pass, are due, or are gone; only they
    are looked at in a pass. ``to_ask``: those that may have to be read."""

    def __init__(self) -> None:
        self.by_name: dict[str, Zone] = {}
        self.of_owner: dict[str, str] = {}
        self._members: dict[str, set[str]] = {}
        self._searches: dict[str, _Search] = {}
        self._search_due_mono = float("inf")
        self._settings = Settings()
        self._contacts: dict[str, _Contact] = {}
        self._unfound: set[str] = set()
        self._told: set[str] = set()
        self._alone_since_mono = float("-inf")
        self._is_calm = False
        self.news: set[str] = set()
        self.to_ask: set[str] = set()
        self._due = Schedule()
        self._paused: set[str] = set()
        """Zones whose marker is not taken yet because of ``_pauses``."""
        self._pauses: frozenset[str] = frozenset()
        self.pacing = Pacing()

    def configure(self, settings: Settings) -> list[str]:
        """Returns the zones that are written at another place now. How writes end that are under
        way at the old one does not matter any more."""
        before, self._settings = self._settings, settings
        self.pacing.configure(settings)
        if before.providers == settings.providers:
            return []
        old, new = before.provider_of, settings.provider_of
        moved = [zone for zone in self.by_name if old(zone).place != new(zone).place]
        for zone in moved:
            self.by_name[zone].leave_writes_behind()
        return moved

    def _contact(self, name: str) -> _Contact:
        """With the provider of this name or zone."""
        return self._contacts.setdefault(self._settings.provider_of(name).name, _Contact())

    def look(self, mono: float) -> None:
        """Adds the zones that are due now to ``news``."""
        self.news.update(self._due.pop_due(mono), self.pacing.serve(mono))
        self.to_ask |= self.news
        for contact in self._contacts.values():
            self.to_ask.update(contact.waiting.pop_due(mono if contact.searches else NEVER))

    def end_pass(self, mono: float) -> None:
        """All ``news`` have been looked at."""
        upload_s = self._settings.upload_interval_s
        for name in self.news:
            zone = self.by_name.get(name)
            due = NEVER if zone is None else zone.next_due(self._download_s(zone), upload_s, mono)
            self._due.put(name, due)
        self.news.clear()

    def _download_s(self, zone: Zone) -> float:
        """Return the time between two readings of a zone.

        Where reading is cheap, a failed readiness check is repeated sooner: a corrected permission
        changes no record, so nothing else would clear the alert.
        """
        interval_s = self._settings.download_interval_s
        if not zone.blockers:
            return interval_s
        first_s = self._settings.provider_of(zone.name).capabilities.refused_s_max
        return doubled_s(zone.blocked_readings, first_s or interval_s, interval_s)

    def want(self, names: Iterable[str]) -> None:
        """Sets the owner names whose zones are needed; others are forgotten."""
        wanted = set(names)
        for name in [n for n in self._searches if n not in wanted]:
            self._end_search(name)
        misplaced = {n for n, zone in self.of_owner.items() if not self.may_be_in(n, zone)}
        for name in (self.of_owner.keys() - wanted) | misplaced:
            self._members[self.of_owner.pop(name)].discard(name)
        for name in wanted - self.of_owner.keys() - self._searches.keys():
            self._searches[name] = _Search()
        self._drop_empty()
        self._search_due_mono = float("-inf")

    def may_be_in(self, name: str, zone: str) -> bool:
        """Whether the provider of this zone is the one to ask about ``name``. Names that left the
        configuration stay where their records are."""
        settings = self._settings
        if not settings.are_zones_shared_out:
            return True
        owner = settings.provider_of(zone)
        if name not in settings.by_name:
            return owner is not NO_PROVIDER
        return owner is settings.provider_of(name)

    def search_again(self, names: Iterable[str]) -> None:
        """These names may be in another zone by now. Until one is found, they stay where they
        are."""
        for name in names:
            if name in self.of_owner and name not in self._searches:
                self._searches[name] = _Search()
                self._search_due_mono = float("-inf")

    def search_for(self, zone: str, failure: Failure) -> None:
        """A zone that is refused as a whole may not exist any more. One name is enough to find out:
        if it is elsewhere, all others are searched, too."""
        if failure.kind == "refused":
            self.search_again(sorted(self.names_in(zone))[:1])

    def place(self, name: str, zone: str) -> None:
        """``name`` is in ``zone``, as found now or as stored."""
        self._end_search(name)
        before = self.of_owner.get(name)
        if before is not None and before != zone:
            self._members[before].discard(name)
            self.by_name[before].forget(name)
            self.news.add(before)
            self._drop_empty()
        self.of_owner[name] = zone
        self._members.setdefault(zone, set()).add(name)
        if zone not in self.by_name:
            self.by_name[zone] = Zone(zone, read_after_mono=self._read_after_mono(zone))
        if before is not None and before != zone:
            self.by_name[zone].came_from[name] = before
        self.news.add(zone)

    def _end_search(self, name: str) -> None:
        if (search := self._searches.pop(name, None)) is not None:
            self._end_question(search)
            self._unfound.discard(name)

    def _end_question(self, search: _Search) -> None:
        if search.asked is not None:
            search.asked.searches -= 1
            search.asked = None

    def _drop_empty(self) -> None:
        for zone in [z for z, owners in self._members.items() if not owners]:
            if not self.by_name[zone].outstanding:
                del self._members[zone], self.by_name[zone]
                self.pacing.forget(zone)
                self.news.add(zone)

    def check_owner(self, name: str, result: str | Failure | None) -> str | Failure | None:
        """A zone belongs to one provider. If another one has it too, for a name of its own, it must
        not write there."""
        if not isinstance(result, str):
            return result
        asked, owner = self._settings.provider_of(name), self._settings.provider_of(result)
        if asked is owner:
            return result
        whose = f"provider {owner.name}" if owner.name else "no provider"
        name, result = plain_name(name), plain_name(result)
        step = f"add {result} to the zones of {asked.name} if it is meant to write there"
        if owner.name:
            step = f"take {name} out of the zones of {asked.name}, or move {result} there"
        return Failure(
            "refused",
            f"provider {asked.name} has it in the zone {result}, which belongs to {whose}: {step}",
        )

    def record_search_result(self, name: str, result: str | Failure | None, now: Now) -> bool:
        """Returns whether to log the failure: only the first of its kind since a search succeeded,
        because thousands of names can fail for one reason."""
        search = self._searches.get(name)
        if search is None:
            return False
        self._end_question(search)
        if not isinstance(result, Failure):
            self._told.clear()
        if isinstance(result, str):
            before = self.of_owner.get(name)
            self.place(name, result)
            if before is not None and before != result:
                self.search_again(self.names_in(before))
            return False
        if name in self.of_owner:
            self._end_search(name)
            if result is None:
                self.by_name[self.of_owner[name]].missing = True
            return False
        self._unfound.add(name)
        if result is None:
            search.missing, search.trouble = True, None
            wait_s = max(_UNSERVED_RETRY_S, self.pacing.search_interval_s(name))
            search.not_before_mono = now.mono + wait_s
        else:
            search.missing, search.trouble = False, add_failure(search.trouble, result, now)
            self._note_missed(name, search.trouble, result)
            search.not_before_mono = now.mono + backoff_s(search.trouble.failures, result)
        self._search_due_mono = min(self._search_due_mono, search.not_before_mono)
        if result is None or result.sentence in self._told:
            return False
        self._told.add(result.sentence)
        return True

    def note_answer(
        self, zone: str, failure: Failure | None, trouble: FailureStreak | None
    ) -> None:
        """The first success after an outage of the provider ends the back-off of everything that
        failed meanwhile. A zone that fails while others succeed waits ever longer."""
        if failure is not None:
            self._note_missed(zone, trouble, failure)
            return
        contact = self._contact(zone)
        missed, contact.missed = contact.missed - {zone}, set()
        for name in missed:
            if (other := self.by_name.get(name)) is not None:
                other.not_before_mono = float("-inf")
                self.news.add(name)
            if (search := self._searches.get(name)) is not None:
                search.not_before_mono = float("-inf")
                self._search_due_mono = float("-inf")

    def _note_missed(self, name: str, trouble: FailureStreak | None, failure: Failure) -> None:
        is_first = trouble is not None and trouble.failures == 1
        if is_first and failure.kind == "temporary" and failure.retry_after_s is None:
            self._contact(name).missed.add(name)

    def unserved(self) -> list[str]:
        """Names for which the provider says that it has no zone."""
        return [name for name in sorted(self._unfound) if self._searches[name].missing]

    def unasked(self) -> dict[str, FailureStreak]:
        """Names whose zone could not be searched, and why."""
        found = ((name, self._searches[name].trouble) for name in sorted(self._unfound))
        return {name: trouble for name, trouble in found if trouble is not None}

    def names_in(self, zone: str) -> frozenset[str]:
        return frozenset(self._members.get(zone, ()))

    def has_any(self, zone: str, names: Backlog) -> bool:
        """Whether any of ``names`` is in ``zone``."""
        return names.has_any(self._members.get(zone, frozenset()))

    def has_addresses(self, name: str) -> bool:
        """Whether anything is known to stand at ``name`` that could be withdrawn."""
        zone = self.by_name.get(self.of_owner.get(name, ""))
        return zone is not None and ((name, "A") in zone.rrsets or (name, "AAAA") in zone.rrsets)

    def requests(
        self, token: FencingToken | None, now: Now, pauses: Collection[str] = ()
    ) -> list[Action]:
        """What the providers must be asked now. ``token``: what the marker of a zone must hold
        before the zone is read, where one is kept; None without a lease. ``pauses``: the scopes of
        all pauses."""
        settings = self._settings
        if self._paused and (scopes := frozenset(pauses)) != self._pauses:
            self.to_ask |= self._paused
            self._paused, self._pauses = set(), scopes
        actions: list[Action] = []
        if now.mono >= self._search_due_mono:
            names = [
                n
                for n, s in self._searches.items()
                if s.asked is None and now.mono >= s.not_before_mono
            ]
            # New names first, and those of a zone together, so that it is read and written once.
            names.sort(key=lambda n: (n in self.of_owner, n.split(".")[::-1]))
            for name in names:
                self._searches[name].asked = contact = self._contact(name)
                contact.searches += 1
                contact.read_from_mono = now.mono + _SEARCH_S_MAX
            if names:
                actions.append(FindZones(tuple(names)))
                repeated = [name for name in names if self._searches[name].missing]
                self.pacing.record_searches(repeated, now.mono)
            self._search_due_mono = min(
                (s.not_before_mono for s in self._searches.values() if s.asked is None),
                default=float("inf"),
            )
        to_ask, self.to_ask = sorted(self.to_ask), set()
        for i, name in enumerate(to_ask):
            if len(actions) >= _ASKED_A_PASS:
                self.to_ask.update(to_ask[i:])
                break
            zone, members = self.by_name.get(name), self._members.get(name)
            if zone is None or zone.in_doubt or not members:
                continue
            marked = settings.provider_of(name).capabilities.marked
            if (wait_until_mono := self._waits_for_names(zone)) > now.mono:
                self._contact(name).waiting.put(name, wait_until_mono)
            elif (
                marked
                and token is not None
                and zone.fence != token
                and self._may_mark(name, pauses)
            ):
                if zone.needs_fence(token, now.mono):
                    zone.taking = token
                    # The marker may not have room for all: names without a configuration go first.
                    names = sorted(members, key=lambda one: (one in settings.by_name, one))
                    actions.append(TakeFence(name, token, tuple(names)))
            elif zone.needs_reading(members, self._download_s(zone), now.mono):
                if not self.pacing.may_read(name, self._routine(zone, members), now.mono):
                    continue
                scan = not (zone.touched or zone.is_unread(members))
                zone.begin_reading()
                actions.append(ReadZone(name, frozenset(members), scan))
                self.news.add(name)
        return actions

    def _may_mark(self, zone: str, pauses: Collection[str]) -> bool:
        """Return whether the marker may be written. A paused zone is only read, as in a dry run."""
        scopes = scopes_over(self._settings.provider_of(zone).name, zone) if pauses else ()
        if not any(scope in pauses for scope in scopes):
            return True
        self._paused.add(zone)
        self._pauses = frozenset(pauses)
        return False

    def _routine(self, zone: Zone, members: AbstractSet[str]) -> Routine | None:
        """Return which kind of routine work the next read is; None if a write may depend on it."""
        if not zone.is_unread(members):
            return Routine.RECHECK if zone.touched else Routine.SCAN
        is_retry = zone.read_trouble is not None and self.pacing.has_unfinished_read(zone.name)
        return Routine.RECHECK if is_retry and members <= zone.names_read else None

    def hurry(self, zone: str) -> None:
        """Exempt the zone's next read from the budget, since a change is waiting for it."""
        self.pacing.exempt_read(zone)
        self.to_ask.add(zone)

    def _waits_for_names(self, zone: Zone) -> float:
        """Until when more of its names may be found, so that it is not marked or read yet."""
        contact = self._contact(zone.name)
        if not contact.searches or (zone.stale and zone.read_mono is not None):
            return float("-inf")
        last_mono = float("-inf") if zone.read_mono is None else zone.read_mono
        return max(contact.read_from_mono, last_mono + _SEARCH_S_MAX)

    def _read_after_mono(self, zone: str) -> float:
        """When no write of the previous lease holder can be under way there any more (`safety.md`
        2.4)."""
        capabilities = self._settings.provider_of(zone).capabilities
        calm = capabilities.fenced or self._is_calm
        return self._alone_since_mono + (0.0 if calm else capabilities.write_s_max)

    def read_anew(self, zones: Collection[str], clean: bool, mono: float) -> None:
        """After a change of the writer, or of the place of these zones. ``clean``: nobody else had
        a write under way."""
        self._alone_since_mono, self._is_calm = mono, clean
        self.news.update(zones)
        for name in zones:
            if (zone := self.by_name.get(name)) is not None:  # else its provider has left
                zone.on_lease_acquired(self._read_after_mono(name))
        for search in self._searches.values():
            search.not_before_mono = float("-inf")
        self._search_due_mono = float("-inf")

    def on_lease_lost(self) -> None:
        """The new lease holder reports what is wrong from now on."""
        for name in self.news & self.by_name.keys():
            self.by_name[name].on_lease_lost()

    def touch(self, zones: Iterable[str]) -> None:
        """The provider noticed that these may have changed."""
        for name in zones:
            if (zone := self.by_name.get(name)) is not None:
                zone.touch()
                self.news.add(name)

    def reread(self, names: AbstractSet[str]) -> None:
        """An operator wants to know now: ends all back-off, and reads the zones with these names,
        or with these owner names, again."""
        for name in {self.of_owner.get(name, name) for name in names} & self.by_name.keys():
            self.by_name[name].stale = True
        self.retry()

    def retry(self) -> None:
        """The cause of the failures may be gone: ends all back-off."""
        for zone in self.by_name.values():
            if zone.stale or zone.not_before_mono > float("-inf") or zone.trouble is not None:
                zone.not_before_mono = float("-inf")
                zone.quarantine.retry()
                self.news.add(zone.name)
        self.search_again(self.of_owner)
        for search in self._searches.values():
            search.not_before_mono = float("-inf")
        self._search_due_mono = float("-inf")

    def why_unserved(self, name: str) -> str:
        """Why nobody finds the addresses that we publish at ``name``; "" if nothing is known to
        stand in the way."""
        zone = self.by_name.get(self.of_owner.get(name, ""))
        if zone is None:
            search = self._searches.get(name)
            if search is not None and search.trouble is not None:
                return f"nothing is read or written there: {search.trouble.error.rstrip('.')}"
            return "the provider has no zone for it" if search and search.missing else ""
        if zone.missing:
            return f"the provider has no zone {zone.name} any more"
        if name in zone.came_from:
            return f"it is in the zone {zone.name} now, which could not be read yet"
        if name in zone.hidden:
            return f"another zone answers for it, not {zone.name}"
        if name in zone.cnames:
            return f"it is a CNAME to {zone.cnames[name]}"
        return ""

    def is_lost(self, name: str) -> bool:
        """Whether what we left at ``name`` is not in DNS any more: its zone is gone, or it is in
        another zone, which has not been read yet."""
        zone = self.by_name.get(self.of_owner.get(name, ""))
        return zone is not None and (zone.missing or name in zone.came_from)

    def published(self, name: str) -> tuple[str, ...] | None:
        """The addresses at ``name`` as last read or written; None when that was never seen."""
        zone = self.by_name.get(self.of_owner.get(name, ""))
        if zone is None or name not in zone.names_read:
            return None
        if name in zone.hidden:
            return ()
        keys = (RRsetKey(name, "A"), RRsetKey(name, "AAAA"))
        return tuple(v for key in keys if key in zone.rrsets for v in zone.rrsets[key].values)

    def ttl(self, name: str) -> int | None:
        """Of the addresses at ``name``, as `published` has them."""
        zone = self.by_name.get(self.of_owner.get(name, ""))
        keys = (RRsetKey(name, "A"), RRsetKey(name, "AAAA"))
        found = [zone.rrsets[key].ttl for key in keys if key in zone.rrsets] if zone else []
        return max(found, default=None)

    def is_readable(self, zone: Zone) -> bool:
        """Whether plans may use what was read of this zone. They may during a scan, too: reads and
        writes of a zone are done in the order in which they were asked for."""
        return not zone.is_unread(frozenset())

    def next_due(self, mono: float) -> float:
        due = [self._due.soonest, self.pacing.due_mono]
        due += [contact.waiting.soonest for contact in self._contacts.values()]
        if self._search_due_mono > mono:
            due.append(self._search_due_mono)
        return min(due, default=float("inf"))
