"""Finds endpoints that the configuration does not list: behind host names and SRV records, and in
files that other programs write.

Only the lease holder looks, and tells the controller, which stores what is new for all members.
What fails, or is empty, changes nothing: the last good answer stays, and a row says so.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import TypeVar

import trio

from dnslb.config.endpoint_sources import SRV
from dnslb.config.loadbalancers import ENDPOINTS_MAX
from dnslb.config.target_file import ListedTarget, read_targets
from dnslb.config.target_labels import TargetWarning
from dnslb.decide.phrases import plural
from dnslb.errors import DnslbError, InvalidValue
from dnslb.model.decision_settings import Settings
from dnslb.model.discovery import Found, Target, places_of
from dnslb.model.loadbalancer import ADDRESSES_MAX, PRIORITY_MAX
from dnslb.model.status import Severity
from dnslb.net.clock import Clock
from dnslb.net.dns.lookup import Lookup, Resolver, Service
from dnslb.net.file_access import FILE_S_MAX, Attempt
from dnslb.net.watchable import Watchable
from dnslb.ports import Alerts

ALERT = "endpoints-from"
LOOK_S = 1.0
STORE_S_MAX = 15.0
LOOKUPS_MAX = 20
"""At once."""
T = TypeVar("T")


class _Index:
    """Of what was found, so that each of thousands of places need not go through all of it.
    ``hosts``: by name."""

    def __init__(self, found: Found) -> None:
        self.found = found
        self.count = sum(map(len, found.values()))
        self.hosts: dict[str, list[str]] = {}
        for there in found.values():
            for target in there:
                self.hosts.setdefault(target.name, []).append(target.host)


class Discovery:
    """Runs in the background. ``tell`` gets each new answer until it is in force. ``resolver`` is
    called for each name that is followed. ``dead``: which addresses of a load balancer are dead."""

    def __init__(
        self,
        clock: Clock,
        alerts: Alerts,
        tell: Callable[[Found], None],
        resolver: Callable[[], Resolver],
        dead: Callable[[str], Collection[str]] = lambda name: (),
    ) -> None:
        self._clock = clock
        self._alerts = alerts
        self._tell = tell
        self._resolver = resolver
        self._dead = dead
        self._places: frozenset[str] = frozenset()
        self._users: dict[str, list[str]] = {}
        self._leads = False
        self._watched: Watchable[frozenset[str]] = Watchable(frozenset())
        self._names: dict[str, dict[str, Lookup[str]]] = {}
        self._services: dict[str, Lookup[Service]] = {}
        self._files: dict[str, TargetFile] = {}
        self._lookups = trio.CapacityLimiter(LOOKUPS_MAX)
        self._answered: set[str] = set()
        self._all_answered = trio.Event()
        self.in_force: Found = {}
        self._indexed = _Index(self.in_force)

    async def wait_answered(self) -> None:
        """Returns when every place has been looked at, with or without success."""
        while not self._places <= self._answered:
            await self._all_answered.wait()

    def configure(self, settings: Settings) -> None:
        self._places = places_of(settings.loadbalancers)
        self._users = {place: [] for place in self._places}
        for lb in settings.loadbalancers:
            for place in lb.places:
                self._users[place].append(lb.name)
        self._all_answered.set()
        self._all_answered = trio.Event()
        self._fit()

    def lead(self, leads: bool) -> None:
        """Whether this instance looks. When it leads again, what it knew before may be old."""
        if leads != self._leads:
            self._leads = leads
            self._names, self._services, self._files = {}, {}, {}
            self._fit()

    def _fit(self) -> None:
        places = self._places if self._leads else frozenset()
        for place in self._watched.value - places:
            self._alerts.clear(ALERT, place)
        if places != self._watched.value:
            self._watched.set(places)

    async def run(self) -> None:
        """Until cancelled."""
        while True:
            revision = self._watched.revision
            async with trio.open_nursery() as nursery:
                for place in self._watched.value:
                    nursery.start_soon(self._follow, place)
                await self._watched.wait_changed(revision)
                nursery.cancel_scope.cancel()

    async def _follow(self, place: str) -> None:
        changed_mono: float | None = None
        while True:
            targets, problems = await self._look(place)
            known, is_unstored = self.in_force.get(place, ()), False
            if targets and set(targets) != set(known):
                now_mono = self._clock.now().mono
                changed_mono = changed_mono or now_mono
                is_unstored = now_mono >= changed_mono + STORE_S_MAX
                self._tell({place: targets})
            else:
                changed_mono = None
            known = self.in_force.get(place, ())
            if is_unstored:
                text = f"what is new at {place} could not be stored"
                self._put(place, text, len(known), "see why: dnslbctl events")
            else:
                self._note(place, problems, len(known))
            if targets or problems:
                self._answered.add(place)
                if self._places <= self._answered:
                    self._all_answered.set()
            await trio.sleep(LOOK_S)

    async def _look(self, place: str) -> tuple[tuple[Target, ...], list[str]]:
        """All targets, and what is wrong. No targets: there is no good answer."""
        try:
            rows, problems = await self._rows(place)
        except DnslbError as error:
            return (), [str(error)]
        before = self._names.get(place, {})
        names = dict.fromkeys(row.name for row in rows if row.name)
        lookups = {name: before.get(name) or self._lookup(place, name) for name in names}
        self._names[place] = lookups
        found: dict[str, tuple[str, ...]] = {}

        async def find(name: str, lookup: Lookup[str]) -> None:
            async with self._lookups:
                found[name] = await lookup.records()
            if lookup.problem:
                problems.append(f"{name.removesuffix('.')} {lookup.problem}")

        async with trio.open_nursery() as nursery:
            for name, lookup in lookups.items():
                nursery.start_soon(find, name, lookup)
        hosts = {row: found[row.name] if row.name else (row.target.host,) for row in rows}
        # Counted before they are made: there may be very many.
        here = sum(map(len, hosts.values()))
        others = self._index().count - len(self.in_force.get(place, ()))
        for count, most in ((here, ADDRESSES_MAX), (here + others, ENDPOINTS_MAX)):
            if count > most:
                return (), [f"with {place} there are {count} endpoints, more than {most}"]
        targets = (row.target._replace(host=host) for row, some in hosts.items() for host in some)
        return tuple(dict.fromkeys(targets)), problems

    async def _rows(self, place: str) -> tuple[Sequence[ListedTarget], list[str]]:
        """What is listed there, before names are looked up. Raises `DnslbError`."""
        if place.startswith("/"):
            file = self._files.setdefault(place, TargetFile(place))
            return await file.targets(), []
        if not place.startswith(SRV):
            return [ListedTarget(place, Target("", name=place.removesuffix(".")))], []
        name = place.removeprefix(SRV)
        if (lookup := self._services.get(place)) is None:
            known = [Service(t.name, t.port, t.priority) for t in self.in_force.get(place, ())]
            ask, is_dead = (
                partial(self._resolver().find_services, name),
                partial(self._is_idle, place),
            )
            lookup = self._services[place] = Lookup(ask, known, self._clock, is_dead)
        async with self._lookups:
            services = await lookup.records()
        rows = [
            ListedTarget(
                f"{one.host}.",
                Target("", one.port, name=one.host, priority=min(one.priority, PRIORITY_MAX)),
            )
            for one in services
        ]
        return rows, [f"{name} {lookup.problem}"] if lookup.problem else []

    def _lookup(self, place: str, name: str) -> Lookup[str]:
        """Begins with what is in force."""
        known = list(self._index().hosts.get(name.removesuffix("."), ()))
        ask = partial(self._resolver().find_addresses, name)
        return Lookup(ask, known, self._clock, partial(self._is_dead, place))

    def _index(self) -> _Index:
        if self._indexed.found is not self.in_force:
            self._indexed = _Index(self.in_force)
        return self._indexed

    def _is_dead(self, place: str, address: str) -> bool:
        """For all load balancers that use this place."""
        return all(address in self._dead(name) for name in self._users.get(place, ()))

    def _is_idle(self, place: str, service: Service) -> bool:
        """Whether all addresses of a service are dead."""
        lookup = self._names.get(place, {}).get(f"{service.host}.")
        return lookup is not None and all(self._is_dead(place, one) for one in lookup.known)

    def _note(self, place: str, problems: Collection[str], known: int) -> None:
        if not problems:
            self._report_warnings(place)
            return
        first, *others = problems
        if others:
            first += f" (and {plural(len(others), 'more problem')})"
        # Both search in the domains of /etc/resolv.conf, as dnslb does.
        step = f"see what `getent ahosts {place}` finds on this machine"
        if place.startswith(SRV):
            step = f"see what `dig +search {place.removeprefix(SRV)} SRV` answers on this machine"
        elif place.startswith("/"):
            step = "put the file right; it is read again at once"
        self._put(place, first, known, step)

    def _report_warnings(self, place: str) -> None:
        """Raise or clear the alert of a discovery source that is usable."""
        warnings = self._files[place].warnings if place in self._files else []
        if not warnings:
            self._alerts.clear(ALERT, place)
            return
        first = max(warnings, key=lambda one: one.is_ignored)
        more = f" (and {plural(len(warnings) - 1, 'more warning')})" if warnings[1:] else ""
        step = "correct the file, which is in use as it is; dnslb check lists its warnings"
        severity: Severity = "warning" if first.is_ignored else "info"
        self._alerts.put(severity, ALERT, place, first.text + more, step)

    def _put(self, place: str, sentence: str, known: int, step: str) -> None:
        stays = "nothing was found there before, so DNS stays as it is"
        if known:
            stays = f"{plural(known, 'endpoint')} from before, whose checks go on"
            stays = f"dnslb goes on with {stays}"
        self._alerts.put("warning", ALERT, place, f"{sentence}; {stays}", step)


class TargetFile:
    """A list of endpoints that another program writes. It is read when it is the same in two looks,
    so that no half of it is taken for the whole."""

    def __init__(self, path: str) -> None:
        self._path = path
        # Other parts must not wait for a thread that hangs with the file.
        self._thread = trio.CapacityLimiter(1)
        self._look: Attempt[os.stat_result] | None = None
        self._seen: object = None
        self._read: object = None
        self._targets: tuple[ListedTarget, ...] = ()
        self._problem = ""
        self.warnings: list[TargetWarning] = []

    async def targets(self) -> tuple[ListedTarget, ...]:
        """Raises `InvalidValue` while the file is wrong; empty before it was read."""
        seen = await self._in_thread(self._signature)
        if seen == self._seen and seen != self._read:
            await self._in_thread(self._parse)
            self._read = seen
        self._seen = seen
        if self._problem:
            raise InvalidValue(self._problem)
        return self._targets

    async def _in_thread(self, work: Callable[[], T]) -> T:
        return await trio.to_thread.run_sync(work, abandon_on_cancel=True, limiter=self._thread)

    def _signature(self) -> object:
        """Is another one when the file has changed. While one look hangs, no other begins."""
        look = self._look = self._look or Attempt(lambda: os.stat(self._path))
        try:
            found = look.result(FILE_S_MAX)
        except OSError as error:
            return error.errno
        finally:
            if look.is_over:
                self._look = None
        return found.st_ino, found.st_mtime_ns, found.st_size

    def _parse(self) -> None:
        warnings: list[TargetWarning] = []
        try:
            self._targets = read_targets(self._path, warnings.append)
            self._problem, self.warnings = "", warnings
        except InvalidValue as error:
            self._problem = str(error)
