"""Judges maintenance and scheduled drains by the operator's plans, the clients and the pager.

It reads no status, alert or stored window. Time counts only while dnslb runs.

- ``hidden``: outside its own maintenance, a name is down for a minute, and no page names it. A
  page for a simultaneous outage suffices, but not for a name that was down during its maintenance.
  That name "pages within a minute" of the end (`docs/guides/maintenance.md`). A message lists only
  a few names, so a page that rings after the end may count it among all the names that are down.
- ``false-alarm``: a page rings although only planned things happened, or it stays open although
  all of its names are in maintenance.
- ``stuck``: a name keeps a failed machine although another works, even during its maintenance.
- ``drained``: a name in maintenance leads to a drained machine.
- ``missed``: a scheduled drain has not taken its machine out of DNS, and no page says so. Or it
  has not started although it is safe.
- ``late``: it has started late, and no notification says so.
- ``unsafe``: it has started, although its machine is the only one on which a name works.
- ``in-use``: it has started on time, but clients reach the machine when the reply said otherwise.
- ``untimely``: a working machine is out of DNS outside its drains, or is back before their end.
"""

import math
from collections import Counter
from collections.abc import Callable, Hashable, Iterable

from tests.generated.machines.clients import Clients
from tests.generated.machines.fleet import Machine, Service, World
from tests.generated.machines.oracle import DETECTION_S
from tests.generated.oracle import Violation
from tests.generated.windows.pager import Page, Pager
from tests.generated.windows.plans import Maintenance, ScheduledDrain

# The limits in the manual.
PAGE_S = 60
FAILOVER_S = 30
LEADER_CHANGES_S = 20
ON_TIME_S = 30
FIRST_MINUTE_S = 60
"""For this long after dnslb has started, no drain starts or expires."""
RETRY_S = 60
SAME_OUTAGE_S = 20
"""For how long a new page covers further names of its servers."""
DELIVERY_S = 30
RESOLUTION_S = 60


class WindowOracle:
    def __init__(
        self, world: World, clients: Clients, pager: Pager, now: Callable[[], float]
    ) -> None:
        self._world = world
        self._clients = clients
        self._pager = pager
        self._now = now
        self.maintenance: list[Maintenance] = []
        self.drains: list[ScheduledDrain] = []
        self.is_running = True
        """Whether enough of dnslb's members run."""
        self.member_changed_at = -math.inf
        """When a member last started or stopped."""
        self._judged_at = now()
        self._elapsed_s = 0.0
        # For how long each condition of `_lasts` has been true.
        self._durations_s = Counter[Hashable]()
        self._unplanned_at = -math.inf
        # When each name went down; infinite if its maintenance has covered a part of that outage.
        self._down_since: dict[Service, float] = {}
        # When each name was last down outside its maintenance.
        self._outage_at: dict[str, float] = {}
        # The page that has counted each name in its present outage, without listing it.
        self._counting_pages: dict[Service, Page] = {}
        self._left_dns_at: dict[ScheduledDrain, float] = {}
        # The drains that took a working machine out, as opposed to a failure.
        self._confirmed_drains: set[ScheduledDrain] = set()
        self._paged_drains: set[ScheduledDrain] = set()
        # The machines that have been in all of their names since their last failure or deploy.
        self._settled_machines: set[Machine] = set()
        self._served = clients.served()

    def judge(self) -> None:
        """Call this every second."""
        now = self._now()
        self._elapsed_s = now - self._judged_at if self.is_running else 0
        self._judged_at = now
        self._served = self._clients.served()
        ringing_pages = self._pager.read()
        for service in self._world.services:
            self._judge_name(service)
        self._note_counted_names(ringing_pages)
        for machine in self._world.machines:
            self._judge_machine(machine)
        for drain in self.drains:
            self._judge_drain(drain)
        if ringing_pages and now - self._unplanned_at > PAGE_S:
            title = ringing_pages[0].title
            raise Violation("false-alarm", f'"{title}" rang, although nothing unplanned happened')
        self._require_resolutions()

    def _lasts(self, key: Hashable, limit_s: float, *, is_true: object) -> bool:
        """Return whether a condition has been true for longer than a limit. Call it once a pass."""
        if not is_true:
            del self._durations_s[key]
            return False
        self._durations_s[key] += self._elapsed_s
        return self._durations_s[key] > limit_s

    def _limit_s(self, limit_s: float, after_start_s: float = LEADER_CHANGES_S) -> float:
        """Return a limit, which a recent start or stop of a member extends once."""
        is_recent = self._now() - self.member_changed_at <= limit_s + 2 * after_start_s
        return limit_s + self._world.fleet.lag_s + (after_start_s if is_recent else 0)

    # -------------------------------------------------------------------------------------- names

    def _is_in_maintenance(self, service: Service) -> bool:
        return any(w.label == service.label and w.covers(self._now()) for w in self.maintenance)

    def _machines_in(self, fqdn: str) -> set[Machine]:
        """Return the machines to which a name leads, also through a CNAME."""
        machines = set()
        for value in self._served[fqdn]:
            machine = self._world.machine_at(value)
            machines |= {machine} if machine else self._machines_in(value)
        return machines

    def _works(self, machine: Machine, service: Service) -> bool:
        return self._world.response(min(machine.addresses), service.label) == "up"

    def _is_drained(self, machine: Machine) -> bool:
        return bool(machine.holding_jobs) or any(
            drain.machine is machine and drain.covers(self._now())
            for drain in self._confirmed_drains
        )

    def _spares(self, service: Service) -> list[Machine]:
        """Return the machines on which a name works, and that nobody has drained."""
        machines = self._world.machines
        return [m for m in machines if self._works(m, service) and not self._is_drained(m)]

    def _judge_name(self, service: Service) -> None:
        name = service.fqdn
        published = self._machines_in(name)
        failed = {machine for machine in published if not self._works(machine, service)}
        is_planned = self._is_in_maintenance(service)
        is_down = failed and failed == published
        if not is_down:
            self._down_since.pop(service, None)
        elif is_planned:
            self._down_since[service] = math.inf
        else:
            self._down_since.setdefault(service, self._now())
        is_outage = is_down and not is_planned
        if is_outage:
            self._outage_at[name] = self._now()
            self._unplanned_at = self._now()
        is_hidden = is_outage and not self._is_paged(service)
        if self._lasts(("hidden", name), self._limit_s(PAGE_S), is_true=is_hidden):
            titles = [page.title for page in self._pager.open_pages] or "none"
            raise Violation("hidden", f"{name} is down without a page (open pages: {titles})")
        if service.is_cname:
            return  # Its addresses are those of its target, which is judged itself.
        is_stuck = failed and self._spares(service)
        if self._lasts(("stuck", name), self._limit_s(FAILOVER_S), is_true=is_stuck):
            raise Violation("stuck", f"{name} keeps the failed {failed.pop().name}")
        is_undone = is_planned and any(map(self._is_drained, published))
        if self._lasts(("drained", name), self._limit_s(DETECTION_S), is_true=is_undone):
            raise Violation("drained", f"{name} is in maintenance, and has a drained machine")

    def _note_counted_names(self, ringing_pages: Iterable[Page]) -> None:
        """Note the pages whose count omits none of the names that are down outside maintenance."""
        outages = {service for service in self._down_since if not self._is_in_maintenance(service)}
        for service in self._counting_pages.keys() - outages:
            del self._counting_pages[service]
        for page in ringing_pages:
            if page.down_count >= len(outages):
                self._counting_pages |= dict.fromkeys(outages, page)

    def _is_paged(self, service: Service) -> bool:
        if self._counting_pages.get(service) in self._pager.open_pages:
            return True
        since = self._down_since[service] - SAME_OUTAGE_S - 1  # The oracle looks once a second.
        return self._pager.has_page_with(service.fqdn) or self._pager.has_outage_page(since)

    def _require_resolutions(self) -> None:
        services = self._world.services
        planned = {service.fqdn for service in services if self._is_in_maintenance(service)}
        titles = [
            page.title
            for page in self._pager.open_pages
            if page.title in {f"outage ({name})" for name in planned}
            if page.words & {service.fqdn for service in services} <= planned
        ]
        # The page may also stand for another name, until that name's recovery resolves it.
        recent = (name for name, at in self._outage_at.items() if self._now() - at < RESOLUTION_S)
        is_other_down = any(service.fqdn not in planned for service in self._down_since)
        is_needless = titles and (is_other_down or planned.issuperset(recent))
        if self._lasts("open", self._limit_s(DELIVERY_S), is_true=is_needless):
            raise Violation("false-alarm", f'"{titles[0]}" stays open during the maintenance')

    # ------------------------------------------------------------------------------------- drains

    def _names_with(self, machine: Machine) -> list[Service]:
        services = self._world.services_of(machine)
        return [service for service in services if machine in self._machines_in(service.fqdn)]

    def _judge_machine(self, machine: Machine) -> None:
        now = self._now()
        services = self._world.services_of(machine)
        is_published = self._names_with(machine) == services
        if machine.drained_name_by_job or not all(self._works(machine, s) for s in services):
            self._settled_machines.discard(machine)
        elif is_published:
            self._settled_machines.add(machine)
        drains = [drain for drain in self.drains if drain.machine is machine]
        is_absent = machine in self._settled_machines and not is_published
        is_absent &= not any(drain.covers(now) for drain in drains)
        limit_s = 0.0
        if any(drain.start < drain.end <= now for drain in drains):
            limit_s = self._limit_s(DETECTION_S, FIRST_MINUTE_S + LEADER_CHANGES_S)
        if self._lasts(("absent", machine), limit_s, is_true=is_absent):
            raise Violation("untimely", f"{machine.name} is out of DNS outside its drain")

    def _judge_drain(self, drain: ScheduledDrain) -> None:
        if drain.is_cancelled:
            return
        machine = drain.machine
        needing = [
            service.fqdn
            for service in self._world.services_of(machine)
            if self._spares(service) == [machine] and not self._is_in_maintenance(service)
        ]
        is_needed = self._lasts(("needed", drain), FAILOVER_S, is_true=needing)
        if self._now() < drain.start:
            return
        if drain not in self._left_dns_at and drain.covers(self._now()):
            if not self._names_with(machine):
                self._left_dns_at[drain] = self._now()
            if drain in self._left_dns_at and machine in self._settled_machines:
                self._confirmed_drains.add(drain)
                if is_needed:
                    text = f"{machine.name} was drained, but {needing[0]} works only there"
                    raise Violation("unsafe", text)
        if drain not in self._left_dns_at:
            self._require_page(drain)
            self._require_start(drain)
        elif drain in self._confirmed_drains:
            self._judge_started_drain(drain)

    def _require_page(self, drain: ScheduledDrain) -> None:
        """Require an open page while a drain could still start, and afterwards any page."""
        name = drain.machine.name
        self._unplanned_at = self._now()
        is_paged = self._pager.has_page_with("drain", "scheduled", name)
        if is_paged:
            self._paged_drains.add(drain)
        is_paged |= drain in self._paged_drains and not drain.covers(self._now())
        limit_s = self._limit_s(PAGE_S, FIRST_MINUTE_S + LEADER_CHANGES_S)
        if self._lasts(("missed", drain), limit_s, is_true=not is_paged):
            raise Violation("missed", f"the drain of {name} has neither started nor paged")

    def _require_start(self, drain: ScheduledDrain) -> None:
        machine = drain.machine
        services = self._world.services_of(machine)
        is_safe = all(set(self._spares(service)) - {machine} for service in services)
        limit_s = self._limit_s(RETRY_S + DETECTION_S, FIRST_MINUTE_S + LEADER_CHANGES_S)
        if self._lasts(("safe", drain), limit_s, is_true=is_safe and drain.covers(self._now())):
            text = f"the drain of {machine.name} has not started, although it is safe"
            raise Violation("missed", text)

    def _judge_started_drain(self, drain: ScheduledDrain) -> None:
        now = self._now()
        machine = drain.machine
        delay_s = self._left_dns_at[drain] - drain.start - self._world.fleet.lag_s
        is_unreported = delay_s > ON_TIME_S + DETECTION_S and not self._pager.has_message_with(
            "drain", "late", machine.name, since=drain.start
        )
        if self._lasts(("late", drain), self._limit_s(PAGE_S), is_true=is_unreported):
            text = f"the drain of {machine.name} started {delay_s:.0f} s late"
            raise Violation("late", f"{text}, without a notification")
        if not drain.covers(now):
            return
        # A name without another working machine may fall back to a drained one.
        names = [s.fqdn for s in self._world.services_of(machine) if self._spares(s)]
        is_back = any(machine in self._machines_in(name) for name in names)
        if self._lasts(("back", drain), self._limit_s(FAILOVER_S), is_true=is_back):
            raise Violation("untimely", f"{machine.name} is back in DNS before its drain ends")
        is_promised = delay_s <= ON_TIME_S and drain.safe_from <= now < drain.safe_from + 2
        if is_promised and (route := self._clients.find_route(names, machine.addresses)):
            text = f"{machine.name} should be safe to stop by now"
            raise Violation("in-use", f"{text}, but clients may follow {' -> '.join(route)}")
