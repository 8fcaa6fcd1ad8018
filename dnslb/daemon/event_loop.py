"""Runs the controller: gives it one event at a time, and carries out the actions that it returns.

Other tasks do what takes time (zones, commits, resigning). Their results come back as events,
through the mailbox.

Actions are carried out in their order. An exception in a step ends the process: a controller that
may be wrong must not go on (`safety.md` 4.8).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Iterable, Mapping
from itertools import count
from types import UnionType
from typing import Protocol

import trio

from dnslb.daemon.logs import EventLog
from dnslb.daemon.monitor_list_writer import MonitorListWorker
from dnslb.daemon.publish.zone_worker import WorkerContext, ZoneFinder, ZoneWorker
from dnslb.decide.events import (
    Action,
    Answer,
    Apply,
    Commit,
    CommitFailed,
    Committed,
    Event,
    FindZones,
    KeepMonitorList,
    LeaseChanged,
    Log,
    PublishStatus,
    ReadMarker,
    ReadZone,
    Recall,
    ReportArrived,
    Resign,
    SettingsChanged,
    StateLoaded,
    TakeFence,
    UseEndpoints,
    UseNames,
    Verify,
    Woke,
    ZoneAnswer,
    ZonesAnswered,
)
from dnslb.errors import StoreError, StoreUncertain
from dnslb.model.auto_checks import Ways
from dnslb.model.decision_settings import Settings
from dnslb.model.discovery import Found
from dnslb.model.health import Report
from dnslb.model.instant import Now
from dnslb.model.records import Expected, RRsetKey
from dnslb.model.status import Status
from dnslb.model.zone_holder import Naming
from dnslb.net.clock import Clock, mono_s
from dnslb.ports import Elector, StateStore, Verifier


class Dispatcher:
    """Gives each request about a zone to the provider that the zone belongs to. Each provider has
    workers, searches and a verifier of its own, so that one that is down delays nothing at the
    others.

    ``verifiers``: by the name of the provider. Those without one are never asked to verify.
    ``settings``: those by which the controller decides now."""

    def __init__(self, settings: Settings, verifiers: Mapping[str, Verifier]) -> None:
        self.settings = settings
        self._contexts: dict[str, WorkerContext] = {}
        self._verifiers = verifiers
        self._finders: dict[str, ZoneFinder] = {}
        self._workers: dict[tuple[str, str], ZoneWorker] = {}
        self._verified_by: dict[str, Verifier] = {}
        self._nursery: trio.Nursery | None = None

    def add(self, provider: str, context: WorkerContext) -> None:
        """Before anything is asked of this provider. It may replace one that a reload removed."""
        self._workers = {key: one for key, one in self._workers.items() if key[0] != provider}
        self._contexts[provider] = context
        finder = self._finders[provider] = ZoneFinder(context)
        if self._nursery is not None:
            self._nursery.start_soon(finder.run)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Runs until cancelled, with a worker for each zone that was ever named."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            for finder in self._finders.values():
                nursery.start_soon(finder.run)
            task_status.started()
            await trio.sleep_forever()

    def worker(self, zone: str) -> ZoneWorker:
        provider = self.settings.provider_of(zone).name
        worker = self._workers.get((provider, zone))
        if worker is None:
            assert self._nursery is not None
            worker = ZoneWorker(zone, self._contexts[provider])
            self._workers[provider, zone] = worker
            self._nursery.start_soon(worker.run)
        return worker

    def recall_nowait(self, zone: str) -> None:
        """Also where the zone belonged to another provider when its plan was made."""
        for provider in self._contexts:
            if (worker := self._workers.get((provider, zone))) is not None:
                worker.recall_nowait()

    def find_nowait(self, names: Iterable[str]) -> None:
        by_provider: dict[str, list[str]] = {}
        for name in names:
            by_provider.setdefault(self.settings.provider_of(name).name, []).append(name)
        for provider, own in by_provider.items():
            self._finders[provider].find_nowait(own)

    def expect_nowait(self, zone: str, expected: Mapping[RRsetKey, Expected]) -> None:
        """As `dnslb.ports.Verifier.expect_nowait`."""
        verifier = self._verifiers.get(self.settings.provider_of(zone).name)
        before = self._verified_by.pop(zone, None)
        if before is not None and before is not verifier:
            before.expect_nowait(zone, {})
        if verifier is not None:
            verifier.expect_nowait(zone, expected)
            if expected:
                self._verified_by[zone] = verifier


REPORTERS_MAX = 256
EVENTS_MAX = 100_000
TOGETHER_MAX = 50
"""Answers about zones that are taken at once: no step may hold the event loop for long."""
_News = ReportArrived | StateLoaded
"""What an instance without the lease only wants to know."""


class MailboxFull(RuntimeError):
    """More events wait than can have been asked for. That is a bug, so the process must end."""


class Mailbox:
    """The queue of events for the controller.

    A newer report of an agent replaces the one that still waits, and goes to the end. Nothing else
    is joined, dropped or reordered (`safety.md` 5.8). The number of agents is limited, and each
    other event answers something that was asked. So a full mailbox is a bug, and raises an
    exception.

    ``coalesced``: how many reports were replaced by newer ones. ``refused``: reports of agents
    beyond ``reporters_max``, who cannot all be configured. ``observe`` gets each event that is put.
    """

    def __init__(
        self,
        *,
        reporters_max: int = REPORTERS_MAX,
        events_max: int = EVENTS_MAX,
        observe: Callable[[Event], None] = lambda event: None,
    ) -> None:
        self._reporters_max = reporters_max
        self._events_max = events_max
        self._observe = observe
        self._waiting: dict[str | int, Event] = {}
        self._numbers = count()
        self._reporters = 0
        self._filled = trio.Event()
        self._is_handled = True
        self._quiet = trio.Event()
        self._pressed = trio.Event()
        self._patient: UnionType = ZoneAnswer
        self.coalesced = 0
        self.refused = 0

    def __len__(self) -> int:
        return len(self._waiting)

    def put_nowait(self, event: Event) -> None:
        """Queues an event. Raises `MailboxFull`."""
        self._observe(event)
        if isinstance(event, ReportArrived):
            self._put_report(event)
        elif len(self._waiting) - self._reporters >= self._events_max:
            raise MailboxFull(f"{self._events_max} events wait for the controller")
        else:
            self._waiting[next(self._numbers)] = event
        self._filled.set()
        if not isinstance(event, self._patient):
            self._pressed.set()

    def _put_report(self, event: ReportArrived) -> None:
        agent = event.report.agent
        older = self._waiting.pop(agent, None)
        if isinstance(older, ReportArrived):
            self.coalesced += 1
            if older.report.seen_mono > event.report.seen_mono:
                # It took longer to get here; of one agent the younger one counts (`safety.md` 4.2).
                event = older
        elif self._reporters >= self._reporters_max:
            self.refused += 1
            return
        else:
            self._reporters += 1
        self._waiting[agent] = event

    async def deliver(self, report: Report) -> None:
        """`dnslb.ports.Deliver`: does not wait."""
        self.put_nowait(ReportArrived(report))
        await trio.lowlevel.checkpoint()

    def get_nowait(self) -> Event | None:
        """The oldest event, or None when nothing waits."""
        for key in self._waiting:
            event = self._waiting.pop(key)
            if isinstance(key, str):
                self._reporters -= 1
            self._is_handled = False
            return event
        return None

    def get_batch_nowait(self) -> Event | None:
        """As `get_nowait`; answers about zones that follow one another come as one event."""
        event = self.get_nowait()
        if not isinstance(event, ZoneAnswer):
            return event
        answers = [event]
        while len(answers) < TOGETHER_MAX and isinstance(self._oldest, ZoneAnswer):
            answers.append(self._oldest)
            self.get_nowait()
        return event if len(answers) == 1 else ZonesAnswered(tuple(answers))

    @property
    def _oldest(self) -> Event | None:
        return next(iter(self._waiting.values()), None)

    async def wait_pressing(self, patient: UnionType = ZoneAnswer) -> None:
        """Returns when an event waits that is none of ``patient``."""
        await trio.lowlevel.checkpoint()
        self._patient = patient
        if all(isinstance(event, patient) for event in self._waiting.values()):
            self._pressed = trio.Event()
            await self._pressed.wait()

    async def wait_filled(self) -> None:
        """Returns when something waits; always a checkpoint. By this call, the controller has
        handled all that it got before."""
        self._is_handled = True
        if not self._waiting:
            self._quiet.set()
        await trio.lowlevel.checkpoint()
        while not self._waiting:
            self._filled = trio.Event()
            await self._filled.wait()

    @property
    def is_quiet(self) -> bool:
        """Whether nothing waits, and the last event has been handled."""
        return self._is_handled and not self._waiting

    async def wait_quiet(self) -> None:
        await trio.lowlevel.checkpoint()
        while not self.is_quiet:
            self._quiet = trio.Event()
            await self._quiet.wait()


class CommitQueue:
    """Gives commits to the state store, one at a time, in order. Each is answered once, as durable
    or as failed. A slow disk delays only what needs the commit."""

    def __init__(self, store: StateStore, tell: Callable[[Event], None]) -> None:
        self._store = store
        self._tell = tell
        self._waiting: deque[Commit] = deque()
        self._wanted = trio.Event()
        self._idle = trio.Event()
        self._under_way = False

    def propose_nowait(self, commit: Commit) -> None:
        self._waiting.append(commit)
        self._wanted.set()

    async def run(self) -> None:
        """Works until cancelled."""
        while True:
            while not self._waiting:
                self._wanted = trio.Event()
                await self._wanted.wait()
            commit = self._waiting.popleft()
            self._under_way = True
            try:
                state = await self._store.propose(commit.changes)
            except StoreError as error:
                uncertain = isinstance(error, StoreUncertain)
                self._tell(CommitFailed(commit.ticket, str(error), uncertain))
            else:
                self._tell(Committed(commit.ticket, state))
            self._under_way = False
            if not self._waiting:
                idle, self._idle = self._idle, trio.Event()
                idle.set()

    @property
    def is_busy(self) -> bool:
        """Whether a commit waits or is under way."""
        return bool(self._waiting) or self._under_way

    async def wait_idle(self) -> None:
        """Returns when nothing waits and nothing is under way."""
        await trio.lowlevel.checkpoint()
        while self.is_busy:
            await self._idle.wait()


TURN_S = 0.005
"""How long the controller works before other tasks have their turn."""
_TURNS_AHEAD = 8
"""Turns of the event loop that a commit or a write gets before the next event is handled. That
takes 0.2 ms if nobody else has anything to do, and a pass may take some milliseconds."""
_REST_SHARE = 10.0
_REST_S_MAX = 0.05
"""After a pass, answers about zones are collected for ten times as long as the pass took, so that
thousands of them need few passes. Other events do not wait."""
FOLLOWER_REST_S = 0.2
"""How long an instance without the lease collects news after a pass. When an endpoint dies, each
agent reports it twice, and the one that writes may need the same processor."""


class Decider(Protocol):
    """`dnslb.decide.controller.Controller`, as this loop sees it."""

    def work(self, event: Event, now: Now) -> Generator[None, None, list[Action]]: ...

    def deadline(self) -> float | None: ...


class Reconciler:
    """``monitor_list``: None if the settings say so; then the controller never asks for it.
    ``publish`` gets each status, ``answer`` the result of each operator's command, ``use_found``
    the endpoints that were found elsewhere, ``use_names`` who has the plain names."""

    def __init__(
        self,
        controller: Decider,
        mailbox: Mailbox,
        *,
        clock: Clock,
        zones: Dispatcher,
        commits: CommitQueue,
        elector: Elector,
        log: EventLog,
        publish: Callable[[Status], None],
        answer: Callable[[Answer], None],
        use_found: Callable[[Found, Ways], None],
        use_names: Callable[[Naming], None] = lambda naming: None,
        monitor_list: MonitorListWorker | None = None,
    ) -> None:
        self._controller = controller
        self._mailbox = mailbox
        self._clock = clock
        self._zones = zones
        self._commits = commits
        self._elector = elector
        self._log = log
        self._publish = publish
        self._answer = answer
        self._use_found = use_found
        self._use_names = use_names
        self._monitor_list = monitor_list
        self._nursery: trio.Nursery | None = None
        self._rested_mono = float("-inf")
        self._leads = False

    async def run(self) -> None:
        """Runs until cancelled."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            nursery.start_soon(self._commits.run)
            await nursery.start(self._zones.run)
            if self._monitor_list is not None:
                nursery.start_soon(self._monitor_list.run)
            await self._loop()

    async def _loop(self) -> None:
        while True:
            due_mono = self._controller.deadline()
            deadline = float("inf") if due_mono is None else due_mono
            # One pass at a time, and other tasks in between, also during a flood of events.
            with trio.CancelScope(deadline=deadline):
                await self._mailbox.wait_filled()
            if self._rested_mono > self._clock.now().mono:
                with trio.CancelScope(deadline=min(deadline, self._rested_mono)):
                    await self._mailbox.wait_pressing(
                        ZoneAnswer if self._leads else ZoneAnswer | _News
                    )
            actions = await self._handle(self._mailbox.get_batch_nowait() or Woke())
            if any(isinstance(action, Commit | Apply) for action in actions):
                for _ in range(_TURNS_AHEAD):
                    await trio.lowlevel.checkpoint()

    async def _handle(self, event: Event) -> list[Action]:
        began = self._clock.now()
        if isinstance(event, SettingsChanged):
            self._zones.settings = event.settings
        elif isinstance(event, LeaseChanged):
            self._leads = event.lease is not None
        actions = await self._decide(event, began)
        self.carry_out(actions)
        ended_mono = self._clock.now().mono
        self._rested_mono = ended_mono + self._rest_s(ended_mono - began.mono)
        return actions

    async def _decide(self, event: Event, now: Now) -> list[Action]:
        work = self._controller.work(event, now)
        turn_ends_mono = mono_s() + TURN_S
        while True:
            try:
                next(work)
            except StopIteration as ended:
                actions: list[Action] = ended.value
                return actions
            if mono_s() >= turn_ends_mono:
                await trio.lowlevel.checkpoint()
                turn_ends_mono = mono_s() + TURN_S

    def _rest_s(self, took_s: float) -> float:
        """How long events that can wait are collected after a pass that took so long."""
        if self._leads:
            return min(_REST_SHARE * took_s, _REST_S_MAX)
        return 0.0 if len(self._mailbox) else FOLLOWER_REST_S

    def carry_out(self, actions: Iterable[Action]) -> None:
        """In their order. Actions about zones need `run` to be running."""
        for action in actions:
            self._carry_out(action)

    def _carry_out(self, action: Action) -> None:
        match action:
            case PublishStatus(status):
                self._publish(status)
            case Log(entry):
                self._log.append(entry)
            case Apply(plan):
                self._zones.worker(plan.zone).apply_nowait(plan)
            case Recall(zone):
                self._zones.recall_nowait(zone)
            case TakeFence(zone, token, names):
                self._zones.worker(zone).take_fence_nowait(token, names)
            case ReadZone(zone) | ReadMarker(zone):
                self._zones.worker(zone).read_nowait(action)
            case FindZones(names):
                self._zones.find_nowait(names)
            case Verify(zone, expected):
                self._zones.expect_nowait(zone, expected)
            case KeepMonitorList():
                assert self._monitor_list is not None
                self._monitor_list.keep_nowait(action)
            case UseEndpoints(found, ways):
                self._use_found(found, ways)
            case UseNames(settings):
                self._zones.settings = settings
                self._use_names(settings.naming)
            case Commit():
                self._commits.propose_nowait(action)
            case Answer():
                self._answer(action)
            case Resign(reason):
                assert self._nursery is not None
                self._nursery.start_soon(self._elector.resign, reason)
