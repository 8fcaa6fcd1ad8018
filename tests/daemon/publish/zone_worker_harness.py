"""Runs a zone worker with a scripted provider, lease and clock."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

import trio

from dnslb.daemon.publish.zone_worker import WorkerContext, WriteGate, ZoneWorker
from dnslb.decide.events_and_actions import Event, WriteEnded
from dnslb.model.dns.records import Failure, WriteReceipt
from dnslb.model.operator_commands import Pause
from tests.daemon.sample_data import ZONE, lease
from tests.doubles.zone_provider import ScriptedFence, ScriptedProvider
from tests.fake_clock import FakeClock

OTHER_ZONE_COUNT = 5


@dataclass
class ZoneWorkerHarness:
    """A running worker and the events that it emitted. ``other_workers`` serve other zones."""

    provider: ScriptedProvider
    gate: WriteGate
    clock: FakeClock
    worker: ZoneWorker
    pauses_by_scope: dict[str, Pause]
    fence: ScriptedFence
    events: list[Event] = field(default_factory=list)
    other_workers: tuple[ZoneWorker, ...] = ()

    @property
    def write_results(self) -> list[WriteReceipt | Failure]:
        return [e.outcome.result for e in self.events if isinstance(e, WriteEnded)]

    @property
    def failure(self) -> Failure:
        (result,) = self.write_results
        assert isinstance(result, Failure)
        return result


@asynccontextmanager
async def running_zone_worker(
    provider: ScriptedProvider | None = None, **context_options: Any
) -> AsyncIterator[ZoneWorkerHarness]:
    """Run a `ZoneWorkerHarness`. ``context_options`` has more arguments for its dependencies."""
    provider = provider or ScriptedProvider()
    clock, pauses_by_scope, events = FakeClock(), dict[str, Pause](), list[Event]()
    gate = WriteGate(clock, get_pauses=lambda: pauses_by_scope)
    gate.set_lease(lease())
    fence = ScriptedFence()
    context = WorkerContext(
        provider, gate, clock, events.append, lambda: 0.25, fence, **context_options
    )
    worker = ZoneWorker(ZONE, context)
    other_workers = tuple(ZoneWorker(f"example{i}.org", context) for i in range(OTHER_ZONE_COUNT))
    async with trio.open_nursery() as nursery:
        for worker_to_start in (worker, *other_workers):
            nursery.start_soon(worker_to_start.run)
        yield ZoneWorkerHarness(
            provider, gate, clock, worker, pauses_by_scope, fence, events, other_workers
        )
        nursery.cancel_scope.cancel()
