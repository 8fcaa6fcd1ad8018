"""Writes plans by way of the provider: the write gate, a worker for each zone, draining writes.

The controller decides what to read and write, when to try again, and what a failure means.
"""

from __future__ import annotations

import logging
import random
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from types import TracebackType

import trio

from dnslb.decide.events import (
    Event,
    FenceTaken,
    MarkerRead,
    ReadMarker,
    ReadZone,
    WriteEnded,
    ZoneFound,
    ZoneRead,
    ZonesTouched,
)
from dnslb.errors import (
    FenceLost,
    MarkerChanged,
    OutcomeUnknown,
    ProviderConflict,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.model.lease import FencingToken, Lease, Takeover
from dnslb.model.names import known_as, plain_name
from dnslb.model.operator_commands import Pause, scopes_over
from dnslb.model.records import (
    Failure,
    FailureKind,
    Plan,
    ReadOutcome,
    Receipt,
    TakeBack,
    WriteOutcome,
    ZoneReading,
)
from dnslb.model.status import DNS_SERVER, AlertFacts, Status
from dnslb.net.clock import Clock
from dnslb.ports import Alerts, Fence, PreparedWrite, Provider, Watched

log = logging.getLogger("dnslb.daemon.zone_worker")  # JSON logs show this name

MARGIN_S = 0.1
"""Time that may pass between the check of the lease and the first byte on the wire: two turns of a
loaded event loop."""


class WriteGate:
    """The last check before `send`.

    A write begins only under the lease of its own plan's term and token, with a margin left. It is
    cancelled when that lease ends or is given up (`safety.md` 1.8). So the gate learns of a lost
    lease in the same turn of the event loop as the elector, without a queue.

    ``closed``: why nothing may be written under any lease (a dry run, stopping), or None.
    ``pauses``: those in force, by scope. ``provider_of``: zone → the name of its provider.
    """

    def __init__(
        self, clock: Clock, *, margin_s: float = MARGIN_S, closed: str | None = None
    ) -> None:
        self._clock = clock
        self._margin_s = margin_s
        self._lease: Lease | None = None
        self._under_way: dict[trio.CancelScope, Passage] = {}
        self._rest = trio.Event()
        self._rest.set()
        self._barred: FencingToken | None = None
        self.closed = closed
        self.pauses: Mapping[str, Pause] = {}
        self.provider_of: Callable[[str], str] = lambda zone: ""

    @property
    def lease(self) -> Lease | None:
        return self._lease

    @property
    def under_way(self) -> int:
        """Writes that have passed the gate and have not ended."""
        return len(self._under_way)

    def set_lease(self, lease: Lease | None) -> None:
        """The lease was gained, prolonged or lost. Writes under another lease end now."""
        self._lease = lease
        for scope, passage in self._under_way.items():
            if lease is None or lease.token != passage.token:
                scope.cancel()
            else:
                scope.deadline = min(passage.limit_mono, self._lease_end_mono(lease))

    def refuses(self, plan: Plan, token: FencingToken | None = None) -> str | None:
        """Why this plan may not be sent now, in one sentence; None when it may.

        ``token``: the one it was prepared with; None while it is not prepared.
        """
        lease = self._lease
        if lease is not None and lease.term != plan.term:
            return self.closed or f"not sent: it was planned under term {plan.term}, which is over"
        return self.refuses_token(token) or self._paused(plan)

    def refuses_token(self, token: FencingToken | None) -> str | None:
        """Why nothing may be sent now under ``token`` (None: under the present lease), not even the
        marker; None if it may."""
        if self.closed is not None:
            return self.closed
        lease = self._lease
        if lease is None:
            return "not sent: this instance does not hold the right to write"
        if token is not None and lease.token != token:
            return f"not sent: it was planned under term {token.term}, which is over"
        if lease.token == self._barred:
            return "not sent: the leadership is being handed over"
        if not lease.holds(self._clock.now().boot + self._margin_s):
            return "not sent: the lease ends too soon"
        return None

    def _paused(self, plan: Plan) -> str | None:
        if not self.pauses:
            return None
        names = (change.key.name for change in plan.changes)
        for scope in scopes_over(self.provider_of(plan.zone), plan.zone, *names):
            if (pause := self.pauses.get(scope)) is not None:
                return f"not sent: paused by {pause.by}: {pause.reason}"
        return None

    def pass_through(self, token: FencingToken, limit_s: float) -> Passage:
        """The scope for `send`: ends after ``limit_s`` seconds, with the lease less the margin,
        or when the lease is lost. Enter it right after `refuses` said None, and send at once."""
        lease = self._lease
        assert lease is not None
        limit_mono = self._clock.now().mono + limit_s
        scope = trio.CancelScope(deadline=min(limit_mono, self._lease_end_mono(lease)))
        return Passage(self, scope, token, limit_mono)

    def _enter(self, passage: Passage) -> None:
        self._under_way[passage.scope] = passage
        if self._rest.is_set():
            self._rest = trio.Event()

    def _leave(self, passage: Passage) -> None:
        del self._under_way[passage.scope]
        if not self._under_way:
            self._rest.set()

    def _lease_end_mono(self, lease: Lease) -> float:
        now = self._clock.now()
        return now.mono + (lease.good_until_boot - self._margin_s - now.boot)

    def bar(self, token: FencingToken | None) -> None:
        """Lets no new write pass under ``token``; None ends that. Writes that have passed go on."""
        self._barred = token

    async def wait_rest(self) -> None:
        """Returns when no write is past the gate."""
        await trio.lowlevel.checkpoint()
        while self._under_way:
            await self._rest.wait()

    def cancel_all(self) -> None:
        """Cancels the running writes. Each zone is then complete, old or new."""
        for scope in self._under_way:
            scope.cancel()


@dataclass(frozen=True, slots=True)
class Passage:
    """One write past the gate; a context manager that ends it like a cancel scope."""

    gate: WriteGate
    scope: trio.CancelScope
    token: FencingToken
    limit_mono: float

    def __enter__(self) -> trio.CancelScope:
        self.gate._enter(self)
        return self.scope.__enter__()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> bool:
        self.gate._leave(self)
        return bool(self.scope.__exit__(kind, error, traceback))


READ_S_MAX = 60.0
PREPARE_S_MAX = 60.0
SEND_S_MAX = 30.0
FENCE_S_MAX = 300.0
TURN_S_MAX = 3600.0
"""How much longer reading and preparing may take if the provider limits calls: with a thousand
zones, most of that time is spent waiting for a turn."""
ZONES_AT_ONCE = 64
"""So many zones are read, marked or written at once. The others wait, and that time does not
count as theirs: there can be thousands."""
CLOSE_S_MAX = 1.0
_RECALLED = "not sent: nothing is to be changed any more"

Job = ReadZone | ReadMarker | FencingToken | Plan
Tell = Callable[[Event], None]
Jitter = Callable[[], float]
Confirm = Callable[[Plan], Awaitable[str | None]]
Review = Callable[[Plan], Awaitable[TakeBack | None]]

_KINDS: tuple[tuple[type[ProviderError], FailureKind], ...] = (
    (ProviderTemporary, "temporary"),
    (ProviderRefusal, "refused"),
    (ProviderConflict, "conflict"),
    (OutcomeUnknown, "unknown"),
    (MarkerChanged, "unmarked"),
    (FenceLost, "fenced"),
)


async def _confirmed(plan: Plan) -> str | None:
    """For an instance that alone can hold the lease."""
    return None


async def _accepted(plan: Plan) -> TakeBack | None:
    """For a provider that refuses at once what it does not accept."""
    return None


class Turns:
    """Reading, marking, withdrawing and other writing do not wait for each other. ``at_once``
    infinite: the provider itself says whose turn it is."""

    def __init__(self, at_once: float = ZONES_AT_ONCE) -> None:
        self._of_readings = trio.CapacityLimiter(at_once)
        self._of_markers = trio.CapacityLimiter(at_once)
        self._of_writes = trio.CapacityLimiter(at_once)
        self._of_withdrawals = trio.CapacityLimiter(at_once)

    def of(self, job: Job) -> trio.CapacityLimiter:
        if isinstance(job, Plan):
            withdraws = any(change.withdrawn for change in job.changes)
            return self._of_withdrawals if withdraws else self._of_writes
        return self._of_readings if isinstance(job, ReadZone) else self._of_markers


@dataclass(frozen=True, slots=True)
class WorkerContext:
    """What all workers share. ``jitter``: random numbers for back-offs, made here so that the
    controller stays deterministic. ``fence``: None unless capabilities say ``marked``. ``confirm``:
    asks, once a plan is made, whether the lease is still ours; returns a sentence if not.
    ``review``: after a write, what of it has to be taken back."""

    provider: Provider
    gate: WriteGate
    clock: Clock
    tell: Tell
    jitter: Jitter = random.random
    fence: Fence | None = None
    confirm: Confirm = _confirmed
    review: Review = _accepted
    finds_at_once: int = 8
    turns: Turns = field(default_factory=Turns)

    def patience_s(self, limit_s: float) -> float:
        """``limit_s``, and the time that may pass until it is this zone's turn."""
        return limit_s + (0 if self.provider.capabilities.calls_per_s is None else TURN_S_MAX)

    def failure(self, error: ProviderError) -> Failure:
        kind: FailureKind = next((k for t, k in _KINDS if isinstance(error, t)), "temporary")
        retry_after_s = error.retry_after_s if isinstance(error, ProviderTemporary) else None
        refused_s_max = self.provider.capabilities.refused_s_max
        return Failure(
            kind, str(error), retry_after_s, self.jitter(), refused_s_max, error.silent_server
        )


class ZoneWorker:
    """Reads, writes and marks one zone, one thing at a time; at most one plan waits, the newest.

    Every request is answered exactly once. Nothing waits between the lease gate and the first byte
    sent (`safety.md` 1.8). What was sent in part is never reported as done.
    """

    def __init__(self, zone: str, context: WorkerContext) -> None:
        self._zone = zone
        self._context = context
        self._jobs: deque[Job] = deque()
        self._wanted = trio.Event()
        self._recalled = False
        self._names: tuple[str, ...] = ()
        self._queueing: trio.CancelScope | None = None

    def read_nowait(self, wanted: ReadZone | ReadMarker) -> None:
        """Reads after what was asked for before."""
        self._jobs.append(wanted)
        self._wanted.set()

    def take_fence_nowait(self, token: FencingToken, names: tuple[str, ...] = ()) -> None:
        """Puts ``token`` into the marker after what was asked for before, and lists ``names``."""
        self._names = names
        self._jobs.append(token)
        self._wanted.set()

    def apply_nowait(self, plan: Plan) -> None:
        """Writes ``plan`` next; a plan that still waits is answered as replaced. It goes before a
        reading that waits for other zones: a failover must not wait for thousands of them, and each
        write is compared with the zone anyway."""
        self._clear_slot("replaced by a newer plan")
        if self._queueing is not None and self._jobs and isinstance(self._jobs[0], ReadZone):
            self._jobs.appendleft(plan)
            self._queueing.cancel()
        else:
            self._jobs.append(plan)
        self._wanted.set()

    def recall_nowait(self) -> None:
        """No plan is wanted any more: neither one that waits nor one that is being prepared."""
        self._clear_slot(_RECALLED)
        self._recalled = True

    def _clear_slot(self, why: str) -> None:
        for job in self._jobs:
            if isinstance(job, Plan):
                self._jobs.remove(job)
                self._end(job, Failure("gated", why))
                break

    def _drop_outdated(self, written: Plan) -> None:
        """A waiting plan that expects the records from before ``written`` would only cause a
        conflict and use up calls; the controller makes a new one."""
        after = {change.key: change.after for change in written.changes}
        waiting = (change for job in self._jobs if isinstance(job, Plan) for change in job.changes)
        if any(change.before != after.get(change.key, change.before) for change in waiting):
            self._clear_slot("planned before the write that has just ended")

    async def run(self) -> None:
        """Works until cancelled."""
        while True:
            while not self._jobs:
                self._wanted = trio.Event()
                await self._wanted.wait()
            turns = self._context.turns.of(self._jobs[0])
            with trio.CancelScope() as self._queueing:
                await turns.acquire()
            is_first, self._queueing = not self._queueing.cancelled_caught, None
            if not is_first:
                continue
            try:
                # Meanwhile it may have been taken back, or something else has come first.
                if self._jobs and turns is self._context.turns.of(self._jobs[0]):
                    await self._do(self._jobs.popleft())
            finally:
                turns.release()

    async def _do(self, job: Job) -> None:
        if isinstance(job, Plan):
            self._recalled = False
            began = self._context.clock.now().mono
            result = await self._write(job)
            self._end(job, result, self._context.clock.now().mono - began)
            if isinstance(result, Receipt):
                self._drop_outdated(job)
            elif result.kind == "refused":
                self._clear_slot("planned before a change was refused")
        elif isinstance(job, ReadZone):
            await self._read(job)
        elif isinstance(job, ReadMarker):
            self._context.tell(await self._read_marker())
        else:
            self._context.tell(await self._take_fence(job))

    def _end(self, plan: Plan, result: Receipt | Failure, took_s: float = 0.0) -> None:
        self._context.tell(WriteEnded(WriteOutcome(plan, result, took_s)))

    # ---------------------------------------------------------------------------- the marker

    async def _take_fence(self, token: FencingToken) -> FenceTaken:
        """Not split into preparing and sending: the write names the marker that it replaces, so one
        that comes too late changes nothing."""
        context, zone = self._context, self._zone
        assert context.fence is not None
        if (refusal := context.gate.refuses_token(token)) is not None:
            return FenceTaken(zone, token, Failure("gated", refusal, jitter=context.jitter()))
        lease = context.gate.lease
        how = Takeover(runs=None if lease is None else lease.runs, names=self._names)
        try:
            with context.gate.pass_through(token, context.patience_s(FENCE_S_MAX)):
                listed = await context.fence.take(zone, token, how)
                return FenceTaken(zone, token, names=listed)
        except ProviderError as error:
            return FenceTaken(zone, token, context.failure(error))
        sentence = "taking the marker was cut off, so whether it was done is not known"
        return FenceTaken(zone, token, Failure("unknown", sentence, jitter=context.jitter()))

    async def _read_marker(self) -> MarkerRead:
        context = self._context
        assert context.fence is not None
        with trio.move_on_after(context.patience_s(READ_S_MAX)):
            try:
                return MarkerRead(self._zone, await context.fence.read(self._zone))
            except ProviderError as error:
                return MarkerRead(self._zone, None, context.failure(error))
        sentence = f"reading the marker took longer than {READ_S_MAX:g} s"
        return MarkerRead(self._zone, None, Failure("temporary", sentence, jitter=context.jitter()))

    # ------------------------------------------------------------------------------- reading

    async def _read(self, wanted: ReadZone) -> None:
        context = self._context
        result: ZoneReading | Failure | None = None
        with trio.move_on_after(context.patience_s(READ_S_MAX)):
            try:
                result = await context.provider.read(
                    self._zone, wanted.names, scan=wanted.scan, configured=wanted.configured
                )
            except ProviderError as error:
                result = context.failure(error)
        if result is None:
            sentence = f"reading took longer than {READ_S_MAX:g} s"
            result = Failure("temporary", sentence, jitter=context.jitter())
        context.tell(ZoneRead(ReadOutcome(self._zone, result)))

    # ------------------------------------------------------------------------------- writing

    async def _write(self, plan: Plan) -> Receipt | Failure:
        """All of the plan, in as many writes as the provider needs; stops at the first failure."""
        done: list[Receipt] = []
        for planned in _parts(plan, self._context.provider.capabilities.batch_max):
            basis = done[-1].basis if done else None
            part = planned if basis is None else replace(planned, basis=basis)
            result = await self._write_part(part)
            if isinstance(result, Receipt):
                result = await self._review(part, result)
            if isinstance(result, Failure):
                return result if not done else _in_part(result, len(done))
            done.append(result)
        return _whole(done)

    async def _review(self, plan: Plan, receipt: Receipt) -> Receipt | Failure:
        """What name servers refuse is taken back by another write, through the same gate."""
        found = await self._context.review(plan)
        if found is None:
            return receipt
        undone = await self._write_part(found.undo)
        sentence = found.sentence
        if isinstance(undone, Failure):
            sentence += f"; taking it back failed: {undone.sentence}"
        return Failure("refused", sentence, jitter=self._context.jitter())

    async def _write_part(self, plan: Plan) -> Receipt | Failure:
        context = self._context
        # Checked here, too, so that a write that cannot be sent uses up no calls.
        refusal = self._refuses(plan) or await context.confirm(plan) or self._refuses(plan)
        if refusal is not None:
            return Failure("gated", refusal, jitter=context.jitter())
        lease = context.gate.lease
        assert lease is not None
        prepared = None
        began_mono = context.clock.now().mono
        try:
            with trio.move_on_after(context.patience_s(PREPARE_S_MAX)):
                prepared = await context.provider.prepare(plan, lease.token)
            if prepared is not None:
                took_s = context.clock.now().mono - began_mono
                return await self._send(plan, lease.token, prepared, took_s)
        except ProviderError as error:
            return context.failure(error)
        sentence = f"preparing the write took longer than {PREPARE_S_MAX:g} s"
        return Failure("temporary", sentence, jitter=context.jitter())

    def _refuses(self, plan: Plan, token: FencingToken | None = None) -> str | None:
        return _RECALLED if self._recalled else self._context.gate.refuses(plan, token)

    async def _send(
        self, plan: Plan, token: FencingToken, prepared: PreparedWrite, took_s: float
    ) -> Receipt | Failure:
        context = self._context
        try:
            refusal = self._refuses(plan, token)
            if took_s > PREPARE_S_MAX and any(isinstance(job, Plan) for job in self._jobs):
                refusal = refusal or "not sent: a newer plan was made while it waited for its turn"
            if refusal is not None:
                return Failure("gated", refusal, jitter=context.jitter())
            receipt = None
            with context.gate.pass_through(token, SEND_S_MAX):
                receipt = await prepared.send()
            if receipt is not None:
                return receipt
            sentence = "the write was cut off, so whether it was done is not known"
            return Failure("unknown", sentence, jitter=context.jitter())
        finally:
            with trio.move_on_after(CLOSE_S_MAX, shield=True):
                await prepared.aclose()


def _parts(plan: Plan, batch_max: int) -> list[Plan]:
    if len(plan.changes) <= batch_max:
        return [plan]
    starts = range(0, len(plan.changes), batch_max)
    return [replace(plan, changes=plan.changes[at : at + batch_max]) for at in starts]


def _in_part(failure: Failure, writes: int) -> Failure:
    """A part was written that the controller does not know of yet. "gated" would mean that nothing
    was, so it becomes a kind that makes the controller read again."""
    kind: FailureKind = "unknown" if failure.kind == "gated" else failure.kind
    sentence = f"written in part ({writes} of several writes), then: {failure.sentence}"
    return replace(failure, kind=kind, sentence=sentence)


def _whole(receipts: list[Receipt]) -> Receipt:
    return Receipt(
        rrsets=tuple(rrset for receipt in receipts for rrset in receipt.rrsets),
        basis=receipts[-1].basis,
        notices=tuple(notice for receipt in receipts for notice in receipt.notices),
    )


FIND_S_MAX = 30.0


class ZoneFinder:
    """Asks the provider which zone serves a name, a few names at a time. Every name is answered
    exactly once, and a failure is never "no zone"."""

    def __init__(self, context: WorkerContext) -> None:
        self._context = context
        self._names: deque[str] = deque()
        self._wanted = trio.Event()

    def find_nowait(self, names: Iterable[str]) -> None:
        self._names.extend(names)
        self._wanted.set()

    async def run(self) -> None:
        """Works until cancelled."""
        async with trio.open_nursery() as nursery:
            for _ in range(self._context.finds_at_once):
                nursery.start_soon(self._work)

    async def _work(self) -> None:
        while True:
            while not self._names:
                if self._wanted.is_set():
                    self._wanted = trio.Event()
                await self._wanted.wait()
            name = self._names.popleft()
            self._context.tell(ZoneFound(name, await self._find(name)))
            # A provider that has the answer in memory does not wait, and there can be thousands.
            await trio.lowlevel.checkpoint()

    async def _find(self, name: str) -> str | Failure | None:
        with trio.move_on_after(FIND_S_MAX):
            try:
                return await self._context.provider.find_zone(name)
            except ProviderError as error:
                # There can be thousands of names, each with its own question.
                return replace(self._context.failure(error), refused_s_max=None)
        sentence = f"finding the zone of {name} took longer than {FIND_S_MAX:g} s"
        return Failure("temporary", sentence, jitter=self._context.jitter())


SERVER_SILENT = "server-silent"


class StatusZoneNews:
    """Implements `dnslb.ports.ZoneNews`: tells the controller what a provider noticed in its zones.
    ``may_read``: whether this instance reads zones now. ``provider``: its name, where there are
    several."""

    def __init__(
        self,
        status: Watched[Status],
        may_read: Callable[[], bool],
        tell: Callable[[Event], None],
        alerts: Alerts,
        provider: str = "",
    ) -> None:
        self._provider = provider
        self._status = status
        self._may_read = may_read
        self._tell = tell
        self._alerts = alerts
        self._tells = False

    def zones(self) -> Collection[str]:
        if not self._may_read():
            return ()
        zones = self._status.value.zones
        if not self._provider:
            return zones.keys()
        return [plain_name(name) for name, zone in zones.items() if zone.provider == self._provider]

    def touched(self, zones: Collection[str]) -> None:
        if zones:
            known = self._status.value.zones
            self._tell(ZonesTouched(tuple(known_as(z, self._provider, known) for z in zones)))

    def silent(self, error: ProviderError | None) -> None:
        if error is None:
            # A member that reads no zone shows the same alert in the leader's words.
            if self._tells:
                self._alerts.clear(SERVER_SILENT)
                self._end_back_off()
            self._tells = False
            return
        self._tells = True
        where = f"at provider {self._provider}" if self._provider else "in DNS"
        sentence = f"nothing can be changed {where} now: {error}"
        step = "start that server, or repair the network to it; dnslb then goes on by itself"
        facts = AlertFacts(server=error.silent_server)
        self._alerts.put("critical", SERVER_SILENT, DNS_SERVER, sentence, step, facts)

    def _end_back_off(self) -> None:
        """What died meanwhile leaves DNS at once, and no old error stands in the status."""
        zones = self._status.value.zones
        failing = [name for name, zone in zones.items() if zone.failures]
        mine = [name for name in failing if zones[name].provider == self._provider]
        if mine and self._may_read():
            self._tell(ZonesTouched(tuple(mine)))


WRITE_S_MAX = 2.5
CUT_OFF_S_MAX = 0.3
STORE_S_MAX = 0.7


async def finish_writes(gate: WriteGate) -> bool:
    """Waits for the running writes, and cancels those that take too long. Returns whether none was
    cancelled. The gate must already refuse new writes."""
    with trio.move_on_after(WRITE_S_MAX):
        await gate.wait_rest()
    if gate.under_way == 0:
        return True
    log.warning("the write under way is cut off; the zone will be read again")
    gate.cancel_all()
    with trio.move_on_after(CUT_OFF_S_MAX):
        await gate.wait_rest()
    return False


class WriteDrain:
    """Drains writes before a stop or a transfer of the leadership. When `rest` returns, no write is
    past the gate, and none begins any more under that token (`safety.md` 1.5, 5.7).

    Implements `dnslb.election.interfaces.Workers`. ``wait_quiet``: until what the last write
    changed has been stored.
    """

    def __init__(self, gate: WriteGate, wait_quiet: Callable[[], Awaitable[None]]) -> None:
        self._gate = gate
        self._wait_quiet = wait_quiet

    async def rest(self, token: FencingToken) -> None:
        self._gate.bar(token)
        await finish_writes(self._gate)
        await self._gate.wait_rest()
        with trio.move_on_after(STORE_S_MAX):
            await self._wait_quiet()

    def resume(self, token: FencingToken) -> None:
        self._gate.bar(None)
