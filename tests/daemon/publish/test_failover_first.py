"""A failover goes ahead of its zone's unsent calls, and of other zones (`safety.md` 3.17)."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace

import pytest
import trio
from trio.testing import MockClock

from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.daemon.publish.provider_name_mapping import with_name_mapping
from dnslb.daemon.publish.zone_worker import WorkerContext, WriteGate, ZoneWorker
from dnslb.decide.events_and_actions import Event, ReadZone, WriteEnded, ZoneRead
from dnslb.model.dns.rate_limit import RateLimit
from dnslb.model.dns.records import Change, Failure, Plan, RRset, RRsetKey, WriteOutcome
from dnslb.net.clock import FakeClock
from dnslb.net.system.subprocesses import CapturedOutput
from dnslb.providers.autodns.rate_limit import AutoDnsRateLimiter, RequestPriority
from dnslb.providers.common.call_budget import CallBudget
from dnslb.providers.common.call_order import (
    CURRENT_TURN,
    YIELD_S_MAX,
    JobQueue,
    JobRank,
    Turn,
)
from dnslb.providers.exec.command import DnsCommand
from dnslb.providers.exec.provider import ExecProvider
from tests.daemon.sample_data import lease

ZONE = "example.org"
OTHER_ZONES = [f"zone{index:02}.example" for index in range(30)]


@dataclass
class Script(DnsCommand):
    """A slow command. ``calls`` has each ``get`` zone and ``set`` name."""

    records: dict[str, Sequence[str]] = field(default_factory=dict)
    calls: list[str] = field(default_factory=list)
    call_s: float = 1.0

    def __post_init__(self) -> None:
        super().__init__("script")

    async def run(self, arguments: Sequence[str]) -> CapturedOutput:
        operation, zone, name, *rest = arguments
        self.calls.append(f"get {zone}" if operation == "get" else f"set {name.partition('.')[0]}")
        await trio.sleep(self.call_s)
        if operation == "get":
            lines = (
                f"{n} 60 A {address}\n"
                for n in (name, *rest)
                for address in self.records.get(n, ())
            )
            return CapturedOutput(0, "".join(lines).encode(), b"")
        if name.startswith("bad"):
            return CapturedOutput(1, b"", b"rejected")
        self.records[name] = rest[2:]
        return CapturedOutput(0, b"", b"")


@dataclass
class Daemon:
    script: Script
    workers: dict[str, ZoneWorker]
    events: list[Event]

    def outcome_of(self, plan: Plan) -> WriteOutcome:
        outcomes = (event.outcome for event in self.events if isinstance(event, WriteEnded))
        return next(outcome for outcome in outcomes if outcome.plan == plan)


@asynccontextmanager
async def running_daemon(suffix: str = "") -> AsyncIterator[Daemon]:
    script, clock, events = Script(), FakeClock(), list[Event]()
    bundle = ProviderBundle(ExecProvider(script, [ZONE, *OTHER_ZONES], "x", ownership=False))
    gate = WriteGate(clock)
    gate.set_lease(lease())
    context = WorkerContext(with_name_mapping(bundle, "p").provider, gate, clock, events.append)
    workers = {zone: ZoneWorker(zone + suffix, context) for zone in (ZONE, *OTHER_ZONES)}
    async with trio.open_nursery() as nursery:
        for worker in workers.values():
            nursery.start_soon(worker.run)
        yield Daemon(script, workers, events)
        nursery.cancel_scope.cancel()


def creation_plan(*labels: str, zone: str = ZONE) -> Plan:
    keys = (RRsetKey(f"{label}.{zone}", "A") for label in labels)
    changes = (Change(key, None, RRset(key, 60, ("192.0.2.1",)), "", "health") for key in keys)
    return Plan(zone, tuple(changes), lease().term)


def failover_plan(*labels: str, zone: str = ZONE) -> Plan:
    return replace(creation_plan(*labels, zone=zone), is_failover=True)


def results(outcome: WriteOutcome) -> dict[str, str]:
    """Return "written", or the kind of failure, by first label."""
    return {
        change.key.name.partition(".")[0]: getattr(part.result, "kind", "written")
        for part in outcome.split_by_result()
        for change in part.plan.changes
    }


@pytest.mark.parametrize("after_s", [0.5, 1.5, 2.5, 6.5, 11.5, 12.5])
async def test_failover_waits_only_for_the_call_in_flight_and_its_read_back(
    autojump_clock: MockClock, after_s: float
) -> None:
    backlog = creation_plan(*(f"app{index}" for index in range(30)))
    async with running_daemon() as daemon:
        daemon.workers[ZONE].apply_nowait(backlog)
        await trio.sleep(after_s)
        call_count = len(daemon.script.calls)
        daemon.workers[ZONE].apply_nowait(failover_plan("www"))
        await trio.sleep(60)
    *waited, own_set, _ = daemon.script.calls[call_count:]
    assert own_set == "set www"
    assert waited in ([f"get {ZONE}"] * 2, [f"get {ZONE}"] * 3)
    expected = {
        name.partition(".")[0]: "written" if name in daemon.script.records else "gated"
        for name, _ in backlog.keys
    }
    assert results(daemon.outcome_of(backlog)) == expected


@pytest.mark.parametrize("newer", ["abc", "bc"], ids=["all still due", "one has recovered"])
async def test_failover_is_not_interrupted_by_a_newer_one_that_repeats_it(
    autojump_clock: MockClock, newer: str
) -> None:
    first_plan = failover_plan("a", "b")
    async with running_daemon() as daemon:
        daemon.workers[ZONE].apply_nowait(first_plan)
        await trio.sleep(1.5)
        daemon.workers[ZONE].apply_nowait(failover_plan(*newer))
        await trio.sleep(60)
    assert results(daemon.outcome_of(first_plan)) == {"a": "written", "b": "written"}


@pytest.mark.parametrize("call_s", [0.1, 1.0], ids=["newer plan", "slow"])
async def test_write_ends_after_a_batch_if_it_is_outdated_or_slow(
    autojump_clock: MockClock, call_s: float
) -> None:
    backlog = creation_plan(*(f"app{index}" for index in range(30)))
    async with running_daemon() as daemon:
        daemon.script.call_s = call_s
        daemon.workers[ZONE].apply_nowait(backlog)
        await trio.sleep(0.25)
        if call_s < 1:
            daemon.workers[ZONE].apply_nowait(creation_plan("newer"))
        await trio.sleep(60)
    assert [*results(daemon.outcome_of(backlog)).values()] == ["written"] * 10 + ["gated"] * 20


@pytest.mark.parametrize("suffix", ["", "@p"])
async def test_each_failed_set_has_its_own_error(autojump_clock: MockClock, suffix: str) -> None:
    plan = creation_plan("bad1", "good", "bad2", zone=ZONE + suffix)
    async with running_daemon(suffix) as daemon:
        daemon.workers[ZONE].apply_nowait(plan)
        await trio.sleep(60)
    written, *failed = daemon.outcome_of(plan).split_by_result()
    assert written.result.rrsets == (plan.changes[1].after,)
    for label, part in zip(("bad1", "bad2"), failed, strict=True):
        assert results(part) == {label: "unknown"}
        assert isinstance(part.result, Failure)
        assert part.result.is_isolated
        assert f"{label}.{ZONE} A' exited with 1: rejected" in part.result.sentence


@pytest.mark.parametrize("ahead", [0, 9], ids=["same batch", "next batch"])
async def test_deletion_that_waits_for_a_failed_set_shares_its_failure(
    autojump_clock: MockClock, ahead: int
) -> None:
    """Otherwise the controller sees an untried change, and repeats the write without back-off."""
    old_key, new_key = RRsetKey(f"bad.{ZONE}", "A"), RRsetKey(f"bad.{ZONE}", "AAAA")
    others = creation_plan(*(f"app{index}" for index in range(ahead)))
    move = (
        Change(old_key, RRset(old_key, 60, ("192.0.2.1",)), None, "", "health", "it is down"),
        Change(new_key, None, RRset(new_key, 60, ("2001:db8::1",)), "", "health"),
    )
    plan = replace(others, changes=(*others.changes, *move))
    async with running_daemon() as daemon:
        daemon.script.records[old_key.name] = ["192.0.2.1"]
        daemon.workers[ZONE].apply_nowait(plan)
        await trio.sleep(60)
    failed = daemon.outcome_of(plan).split_by_result()[-1]
    assert failed.plan.keys == {old_key, new_key}
    assert failed.result.is_isolated


async def test_write_that_is_cancelled_while_it_gives_way_makes_no_further_call(
    autojump_clock: MockClock,
) -> None:
    plan = creation_plan("a", "b")
    async with running_daemon() as daemon:
        daemon.workers[ZONE].apply_nowait(plan)
        await trio.sleep(2.5)
        daemon.workers[OTHER_ZONES[0]].apply_nowait(failover_plan("www", zone=OTHER_ZONES[0]))
        await trio.sleep(1)
        daemon.workers[ZONE].cancel_plan_nowait()
        await trio.sleep(60)
        assert results(daemon.outcome_of(plan)) == {"a": "written", "b": "gated"}
        daemon.workers[ZONE].apply_nowait(creation_plan("c"))
        await trio.sleep(60)
    assert f"c.{ZONE}" in daemon.script.records


@pytest.mark.parametrize("job", ["write", "read"])
async def test_other_zones_make_no_call_during_a_failover(
    autojump_clock: MockClock, job: str
) -> None:
    async with running_daemon() as daemon:
        for zone in OTHER_ZONES:
            daemon.workers[zone].apply_nowait(creation_plan("new", zone=zone))
        await trio.sleep(0.1)
        if job == "read":
            daemon.workers[ZONE].read_nowait(ReadZone(ZONE, frozenset({f"www.{ZONE}"})))
        await trio.sleep(0.4)
        call_count = len(daemon.script.calls)
        if job == "read":
            daemon.workers[ZONE].expedite_nowait()
            await trio.sleep(1.01)
            assert [type(event) for event in daemon.events] == [ZoneRead]
        daemon.workers[ZONE].apply_nowait(failover_plan("www"))
        await trio.sleep(60)
    own_calls = [*[f"get {ZONE}"] * (3 if job == "read" else 2), "set www"]
    assert daemon.script.calls[call_count:][: len(own_calls)] == own_calls
    assert len(daemon.script.records) == len(OTHER_ZONES) + 1


async def test_other_zones_finish_while_failovers_never_end(autojump_clock: MockClock) -> None:
    plan = creation_plan("new", zone=OTHER_ZONES[0])
    async with running_daemon() as daemon:
        for index in range(int(YIELD_S_MAX) + 5):
            daemon.workers[ZONE].apply_nowait(failover_plan(f"flapping{index}"))
            await trio.sleep(1)
            if index == 0:
                daemon.workers[OTHER_ZONES[0]].apply_nowait(plan)
        await trio.sleep(0.5)
        assert results(daemon.outcome_of(plan)) == {"new": "written"}


@pytest.mark.parametrize("limiter", ["hosted", "autodns"])
async def test_job_that_becomes_a_failover_overtakes_others_at_the_rate_limit(
    autojump_clock: MockClock, limiter: str
) -> None:
    queue, order = JobQueue(), []
    budget, permits = CallBudget("The service", RateLimit(1, 1.0)), AutoDnsRateLimiter(1.0)
    turns = [Turn(queue) for _ in range(6)]

    async def call(index: int) -> None:
        CURRENT_TURN.set(turns[index])
        await trio.sleep(index / 100)
        async with queue.slot(turns[index]):
            if limiter == "hosted":
                await budget.spend()
            else:
                with await permits.acquire(RequestPriority.UNREAD) as permit:
                    assert permit.consume()
            order.append(index)

    async with trio.open_nursery() as nursery:
        for index in range(len(turns)):
            nursery.start_soon(call, index)
        await trio.sleep(0.5)
        queue.rerank(turns[5], JobRank.FAILOVER)
    assert order[:2] == [0, 5]
    assert len(order) == len(turns)
