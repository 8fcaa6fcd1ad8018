"""Runs the ``--wait`` of one command: follows the status, and queries the name servers itself.

`propagation_wait` computes from the status when the wait can end. An earlier confirmation does not
show what the name servers return now, so they are queried when the TTL starts and when it ends.
"""

import math
from collections.abc import Awaitable, Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import NamedTuple

import trio

from dnslb.api.server_names import server_list
from dnslb.api.text import plural
from dnslb.daemon.commands.routes.affected_records import (
    Record,
    add_affected_names,
    add_names,
    affected_records,
    drains_all_names,
    selects_by_name,
)
from dnslb.daemon.commands.routes.cname_site_checks import Findings
from dnslb.daemon.commands.routes.cname_sites import CnameSite
from dnslb.daemon.commands.routes.machine_routes import MachineRoutes, Routes
from dnslb.daemon.commands.routes.server_comparison import names_that_need
from dnslb.daemon.commands.safe_to_stop import propagation_wait as waiting
from dnslb.daemon.commands.safe_to_stop.inherited_caches import old_ttl_expiries, with_withdrawals
from dnslb.daemon.commands.safe_to_stop.steered_caches import steered_records
from dnslb.daemon.commands.safe_to_stop.wall_clock_steps import WallClockSteps
from dnslb.daemon.commands.unchecked.unchecked_names import UncheckedNames
from dnslb.decide.events_and_actions import RespondToCommand
from dnslb.errors import WaitInterrupted
from dnslb.model.balancers.endpoint_input_parsing import normalize_selector
from dnslb.model.current_time import Now
from dnslb.model.dns.records import RRsetKey
from dnslb.model.dns.served_answers import ServedAnswers
from dnslb.model.operator_commands import Command
from dnslb.model.state.replaced_instances import ReplacedInstance
from dnslb.model.views.status import ControllerStatus
from dnslb.net.clock import Clock
from dnslb.net.concurrency import gather
from dnslb.net.watchable import Watchable

type QueryNameServers = Callable[[str, RRsetKey], Awaitable[ServedAnswers]]
"""Queries all name servers of a zone for an RRset."""
REQUERY_INTERVAL_S = 1.0
"""How often the name servers are queried while one of them contradicts the status."""
LOOKUP_S_MAX = 5.0
"""The time for looking up CNAME targets, at the start and at the end of a drain's wait."""
REPLY_MARGIN_S = 1.0
"""How long before the timeout the checks end, so that unchecked names do not fail the command."""
UNCHECKED_POLL_S = 1.0
"""How often a drain whose TTL has passed looks at the remaining servers' unchecked names."""
_PARALLEL_RRSETS_MAX = 16
_OBSTACLES_SHOWN_MAX = 10
_SLEEP_S_MIN = 0.001


class Obstacle(NamedTuple):
    """A name server that does not confirm a record's state."""

    sentence: str
    subject: str = ""
    """The record's address as ``sentence`` spells it; "" if that does not name it."""


@dataclass(frozen=True)
class WaitSources:
    """The sources of a wait's facts."""

    status: Watchable[ControllerStatus]
    clock: Clock
    clock_steps: WallClockSteps
    query_name_servers: QueryNameServers
    get_replaced_instances: Callable[[], Iterable[ReplacedInstance]]
    routes: MachineRoutes
    unchecked: UncheckedNames


class WaitProgress(NamedTuple):
    """The progress of a wait."""

    status: ControllerStatus
    records: list[Record]
    """The records that the name servers must confirm."""
    released: list[Record]
    steered: list[Record]
    done_boot: float
    """When all cached responses have expired; infinite if the records are not served."""
    query_boot: float
    """When the name servers must be queried next."""


class PropagationWaiter:
    """Waits until clients see a command's effect in DNS, or until that is impossible.

    The status lists the DNS changes since ``since_wall``. A drain by name waits for all that leads
    to the machine; with ``is_for_machine``, so does a drain by address.
    """

    def __init__(
        self,
        sources: WaitSources,
        command: Command,
        reply: RespondToCommand,
        since_wall: float,
        *,
        is_for_machine: bool = False,
    ) -> None:
        self._sources = sources
        # After a retry, the drain in effect began before this request.
        expires_wall = waiting.expiry(sources.status.value, command, reply)
        self._command = replace(command, expires_wall=expires_wall)
        self._is_for_machine = is_for_machine or selects_by_name(command, reply)
        # These are fixed now, or the wait might never end while discovered endpoints come and go.
        self._ownerless_routes: Routes = frozenset()
        if command.kind == "drain" and self._is_for_machine:
            self._ownerless_routes = sources.routes.ownerless(sources.status.value, set(reply.lbs))
        self.known_routes: Routes = frozenset()
        """The records that lead to the drained machine, although the drain does not select them."""
        self.skipped_names: list[str] = []
        """The names that keep the server, as they have no other; a confirmed drain skips them."""
        self.reply = reply
        """The controller's reply, with all names that the wait has covered so far."""
        self.obstacles: tuple[Obstacle, ...] = ()
        """A line for each name server that contradicted the status when it was last queried."""
        self._cname_findings: Findings = {}
        self._since_wall = since_wall
        self._answers: dict[RRsetKey, ServedAnswers] = {}
        self._absent_since_boot: dict[tuple[str, str], float] = {}
        self._queried_boot = -math.inf
        # When the status first showed that the wait can end.
        self._status_done_boot = math.inf
        if command.kind == "drain":
            self._follow_routes(self._current_status())

    async def wait(self, deadline_mono: float) -> str | None:
        """Return None on success, or else why the wait cannot succeed by ``deadline_mono``.

        Raises `WaitInterrupted` if this instance loses the lease, so that the new leader can
        continue.
        """
        if self._command.kind != "drain":
            return await self._wait_for_records(deadline_mono)
        await self._look_up_targets(deadline_mono)
        while not (blocker := await self._wait_for_records(deadline_mono)):
            if self._awaits_checks(self._current_status()):
                await trio.sleep(UNCHECKED_POLL_S)
                continue
            # Much can change during a TTL, so judge the drain again.
            await self._look_up_targets(deadline_mono)
            await self.check_cname_sites(deadline_mono - REPLY_MARGIN_S)
            progress = self.assess()
            has_propagated = progress.done_boot <= self._sources.clock.now().boot
            if (
                progress.status.lease
                and has_propagated
                and not self._awaits_checks(progress.status)
            ):
                return self._find_objection(progress.status)
        return blocker

    async def _look_up_targets(self, deadline_mono: float) -> None:
        limit_s = min(LOOKUP_S_MAX, max(deadline_mono - self._sources.clock.now().mono, 0.0) / 2)
        await self._sources.routes.targets.refresh(self._current_status(), limit_s)

    async def check_cname_sites(self, deadline_mono: float = math.inf) -> None:
        """Check whether the CNAMEs that lead to the drained names work without the server."""
        sites = self._cname_sites(self._current_status())
        checks = self._sources.routes.site_checks
        self._cname_findings = await checks.judge_drained(sites, deadline_mono)

    def cname_findings(self, status: ControllerStatus) -> Findings | None:
        """Return what `check_cname_sites` found, or None if the sites have changed since."""
        sites = self._cname_sites(status)
        if any(site not in self._cname_findings for site in sites):
            return None
        return {site: self._cname_findings[site] for site in sites}

    def _cname_sites(self, status: ControllerStatus) -> list[CnameSite]:
        pairs = (
            (record.name, record.address)
            for record in affected_records(status, self.reply)
            if record.lb_view and record.lb_view.published
            if record.address in record.lb_view.excluded
        )
        return self._sources.routes.cname_sites(status, pairs)

    def _awaits_checks(self, status: ControllerStatus) -> bool:
        """Return whether the pending checks of cleared servers can still change the result."""
        if self._command.is_confirmed or self.describe_need(status):
            return False
        return bool(self.describe_unchecked(status))

    def describe_unchecked(self, status: ControllerStatus) -> str:
        """Return which checks must finish before the drained server may stop; "" if none.

        Those of a drained address count only where it seems to be needed, as it may fail too.
        """
        unchecked = self._sources.unchecked
        records = [record for record in affected_records(status, self.reply) if record.endpoints]
        needing_names = set(names_that_need(records))
        pairs = {
            (record.name, address)
            for record in records
            if record.lb_view is not None
            for address in record.lb_view.addresses
            if address not in record.lb_view.excluded or record.name in needing_names
            if unchecked.is_awaited(record.name, address)
        }
        if not pairs:
            return ""
        servers = server_list(sorted({a for _, a in pairs}), status.server_by_address, 3)
        return f"{plural(len({name for name, _ in pairs}), 'name')} still to check on {servers}"

    def describe_need(self, status: ControllerStatus) -> str:
        """Return which names need the drained server, by its latest checks; "" if none does."""
        is_awaited = self._sources.unchecked.is_awaited
        records = affected_records(status, self.reply)
        return waiting.describe_need(r for r in records if not is_awaited(r.name, r.address))

    def _find_objection(self, status: ControllerStatus) -> str | None:
        """Return why a server that clients no longer get must keep running, or None."""
        need = self.describe_need(status) or waiting.describe_cname_need(self._cname_findings)
        if not need or self._command.is_confirmed:
            return None
        return f"do not stop {self._command.subjects[0]}: {need}, or repeat it with --yes"

    async def _wait_for_records(self, deadline_mono: float) -> str | None:
        sources = self._sources
        while True:
            revision = sources.status.revision
            if sources.status.value.lease is None:
                raise WaitInterrupted(
                    "the override was saved, but this instance is no longer the leader; "
                    "repeat the command to keep waiting for DNS"
                )
            progress = self.assess()
            now = sources.clock.now()
            if progress.query_boot <= now.boot:
                await self.query(progress)
                continue
            if progress.done_boot <= now.boot and not self.obstacles:
                return None
            if blocker := self._find_blocker(progress.status, progress.done_boot, deadline_mono):
                return blocker
            wake_boot = progress.query_boot if self.obstacles else progress.done_boot
            with trio.move_on_after(max(wake_boot - now.boot, _SLEEP_S_MIN)):
                await sources.status.wait_changed(revision)

    def assess(self) -> WaitProgress:
        """Evaluate the current status, together with the name servers' last responses."""
        status = self._current_status()
        if self._command.kind == "drain":
            self._follow_routes(status)
        records = waiting.observable_records(status, self._command, self.reply)
        released = waiting.released_records(status, self._command, self.reply)
        steered = [*steered_records(status, records)]
        done_boot = self._done_boot(status, records + released + steered)
        query_boot = self._next_query_boot(done_boot, records + released + steered)
        return WaitProgress(status, records, released, steered, done_boot, query_boot)

    def _current_status(self) -> ControllerStatus:
        return with_withdrawals(self._sources.status.value, self._sources.get_replaced_instances())

    def _follow_routes(self, status: ControllerStatus) -> None:
        """Extend ``reply`` to the records that lead to the drained address or machine now."""
        reply = replace(self.reply, lbs=(*self.reply.lbs, *self.skipped_names))
        finder = self._sources.routes
        selector = status.current_selector(normalize_selector(self._command.subjects[0]))
        servers: set[str] = set()
        if self._is_for_machine:
            servers = finder.servers_of(status, selector, reply.addresses)
        routes = finder.known(status, reply.addresses, servers)
        if drains_all_names(self._command, reply):
            # A server that is renumbered during the wait may be published as a last resort.
            own = (a for a, server in status.server_by_address.items() if f"{server}." == selector)
            reply = replace(reply, addresses=tuple(dict.fromkeys((*reply.addresses, *own))))
            reply = add_names(add_affected_names(status, reply), routes)
        else:
            routes = frozenset((name, value) for name, value in routes if name in reply.lbs)
        if not routes <= self.known_routes:
            self._status_done_boot = math.inf
        self.known_routes = routes
        reply = replace(reply, former_records=routes | self._ownerless_routes)
        self.reply = self._without_single_server_names(status, reply)

    def _without_single_server_names(
        self, status: ControllerStatus, reply: RespondToCommand
    ) -> RespondToCommand:
        """Move the names that a confirmed drain has left out from ``reply`` to `skipped_names`."""
        names = waiting.single_server_names(status, reply) if self._command.is_confirmed else []
        skipped = set(names)
        other_names = tuple(name for name in reply.lbs if name not in skipped)
        # If only such names remain, the drain has ended or covers nothing, and the wait must fail.
        self.skipped_names = names if other_names else []
        return replace(reply, lbs=other_names or reply.lbs)

    def adopt_evidence(self, finished: PropagationWaiter) -> bool:
        """Take over what a successful wait has seen, if it covered all of this one's records."""
        status = self.assess().status
        covered = {(r.name, r.address) for r in affected_records(status, finished.reply)}
        needed = {(r.name, r.address) for r in affected_records(status, self.reply)}
        if not (needed <= covered and set(self.reply.lbs) <= set(finished.reply.lbs)):
            return False
        self.obstacles = ()
        self._answers = finished._answers
        self._cname_findings = finished._cname_findings
        self._absent_since_boot = finished._absent_since_boot
        self._queried_boot = finished._queried_boot
        self._status_done_boot = finished._status_done_boot
        return True

    def unknown_ttl_notes(self, status: ControllerStatus) -> list[str]:
        return waiting.unknown_ttl_notes(status, self._command, self.reply, self._answers)

    def _done_boot(self, status: ControllerStatus, records: list[Record]) -> float:
        """Return when all cached responses have expired; infinite if the records are not served."""
        now = self._sources.clock.now()
        self._sources.clock_steps.observe(now)
        done_wall = waiting.effective_at_wall(
            status, self._command, self.reply, self._since_wall, self._evidence(now)
        )
        if done_wall is None:
            self._answers = {}
            self._absent_since_boot = {}
            self.obstacles = ()
            self._status_done_boot = math.inf
            return math.inf
        done_boot = now.boot + done_wall - now.wall
        if all(record.key in self._answers for record in records):
            done_boot = min(done_boot, self._status_done_boot)
            self._status_done_boot = done_boot
        else:
            self._status_done_boot = math.inf
        if self._command.kind != "drain":
            return done_boot
        done_boot = max([done_boot, *self._returned_until_boot(status, records)])
        return done_boot + waiting.CACHE_MARGIN_S

    def _evidence(self, now: Now) -> waiting.CacheEvidence:
        absent_since_wall = {
            pair: now.wall - (now.boot - boot) for pair, boot in self._absent_since_boot.items()
        }
        correct_time = self._sources.clock_steps.corrected
        inherited = old_ttl_expiries(self._sources.get_replaced_instances())
        return waiting.CacheEvidence(self._answers, correct_time, absent_since_wall, inherited)

    def _returned_until_boot(
        self, status: ControllerStatus, records: list[Record]
    ) -> Iterator[float]:
        """Yield when the name servers' last answers with a withdrawn address expire."""
        for record in records:
            answers = self._answers.get(record.key, ServedAnswers())
            if not record.is_wanted and (former := answers.former_by_address.get(record.address)):
                yield former.cached_until_boot + waiting.replica_cache_s(status, record.zone)

    def _next_query_boot(self, done_boot: float, records: list[Record]) -> float:
        if done_boot == math.inf or not (records or self.obstacles):
            return math.inf
        if any(record.key not in self._answers for record in records):
            return -math.inf
        if self.obstacles:
            return self._queried_boot + REQUERY_INTERVAL_S
        return done_boot if self._queried_boot < done_boot else math.inf

    async def query(self, progress: WaitProgress) -> None:
        """Query the name servers.

        They need not confirm ``released``, which is no longer ours. They need not serve the
        ``steered`` names either, but must not return the address for them.
        """
        records = progress.records
        released = progress.released
        steered = progress.steered
        zone_by_key = {record.key: record.zone for record in released + records + steered}

        async def query(key: RRsetKey) -> ServedAnswers:
            return await self._sources.query_name_servers(zone_by_key[key], key)

        started_boot = self._sources.clock.now().boot
        keys = list(zone_by_key)
        answers: list[ServedAnswers] = []
        for start in range(0, len(keys), _PARALLEL_RRSETS_MAX):
            answers += await gather(keys[start : start + _PARALLEL_RRSETS_MAX], query)
        self._answers = dict(zip(keys, answers, strict=True))
        lines = [line for r in records for line in _describe_obstacles(r, self._answers[r.key])]
        for record in steered:
            responses = self._answers[record.key]._replace(errors_by_server={})
            lines += _describe_obstacles(record, responses)
        self.obstacles = tuple(dict.fromkeys(lines))[:_OBSTACLES_SHOWN_MAX]
        self._queried_boot = self._sources.clock.now().boot if self.obstacles else started_boot
        self._note_absences(released)

    def _note_absences(self, released: list[Record]) -> None:
        now_boot = self._sources.clock.now().boot
        previous = self._absent_since_boot
        self._absent_since_boot = {
            (record.name, record.address): previous.get((record.name, record.address), now_boot)
            for record in released
            if (answers := self._answers[record.key]).addresses_by_server
            if not any(_describe_obstacles(record, answers))
        }
        if previous.keys() - self._absent_since_boot.keys():
            self._status_done_boot = math.inf

    def _find_blocker(
        self, status: ControllerStatus, done_boot: float, deadline_mono: float
    ) -> str | None:
        command = self._command
        reason = waiting.blocking_reason(status, command, self.reply)
        if reason or done_boot == math.inf or command.kind != "drain":
            return reason
        now = self._sources.clock.now()
        wait_s = max(done_boot - now.boot, 0.0)
        expires_first = now.wall + wait_s > (command.expires_wall or math.inf)
        if not (expires_first or now.mono + wait_s > deadline_mono):
            return None
        text = waiting.describe_cache_outlasting_wait(
            status,
            self.reply,
            wait_s,
            expires_first=expires_first,
            now_wall=now.wall,
            evidence=self._evidence(now),
        )
        notes = self.unknown_ttl_notes(status)[:1]
        if expires_first and waiting.has_other_drains(status, command, self.reply):
            notes.append("Other jobs' drains do not count, because they may be cleared at any time")
        return ". ".join((text, *notes))


def _describe_obstacles(record: Record, answers: ServedAnswers) -> Iterator[Obstacle]:
    """Yield an obstacle for each name server that does not confirm the record's state."""
    for server, error in answers.errors_by_server.items():
        yield Obstacle(f"{server}: {error}")
    label = record.address.removesuffix(".")
    for server, addresses in answers.addresses_by_server.items():
        if (record.address in addresses) != record.is_wanted:
            verb = "does not return" if record.is_wanted else "still returns"
            yield Obstacle(f"{server}: {verb} {label} for {record.name}", label)
