"""A failover goes ahead of its zone's unsent calls, and of other zones (`guard.md` 3.17)."""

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
from dnslb.model.dns.records import Failure, Plan, RRset, RRsetChange, RRsetKey, WriteOutcome
from dnslb.net.system.subprocesses import CapturedOutput
from dnslb.providers.common.call_order import (
    YIELD_S_MAX,
)
from dnslb.providers.exec.command import DnsCommand
from dnslb.providers.exec.provider import ExecProvider
from tests.daemon.sample_data import lease
from tests.fake_clock import FakeClock

ZONE = "example.org"
OTHER_ZONES = [f"zone{index:02}.example" for index in range(30)]


@dataclass
class SlowDnsCommand(DnsCommand):
    """A slow command. ``calls`` has each ``get`` zone and ``set`` name."""

    addresses_by_name: dict[str, Sequence[str]] = field(default_factory=dict)
    calls: list[str] = field(default_factory=list)
    call_duration_s: float = 1.0

    def __post_init__(self) -> None:
        super().__init__("script")

    async def run(self, arguments: Sequence[str]) -> CapturedOutput:
        operation, zone, name, *extra_args = arguments
        self.calls.append(f"get {zone}" if operation == "get" else f"set {name.partition('.')[0]}")
        await trio.sleep(self.call_duration_s)
        if operation == "get":
            lines = (
                f"{record_name} 60 A {address}\n"
                for record_name in (name, *extra_args)
                for address in self.addresses_by_name.get(record_name, ())
            )
            return CapturedOutput(0, "".join(lines).encode(), b"")
        if name.startswith("bad"):
            return CapturedOutput(1, b"", b"rejected")
        self.addresses_by_name[name] = extra_args[2:]
        return CapturedOutput(0, b"", b"")


@dataclass
class Daemon:
    script: SlowDnsCommand
    workers_by_zone: dict[str, ZoneWorker]
    events: list[Event]

    def outcome_of(self, plan: Plan) -> WriteOutcome:
        outcomes = (event.outcome for event in self.events if isinstance(event, WriteEnded))
        return next(outcome for outcome in outcomes if outcome.plan == plan)


@asynccontextmanager
async def running_zone_workers(view_suffix: str = "") -> AsyncIterator[Daemon]:
    script, clock, events = SlowDnsCommand(), FakeClock(), list[Event]()
    bundle = ProviderBundle(ExecProvider(script, [ZONE, *OTHER_ZONES], "x", uses_marker=False))
    gate = WriteGate(clock)
    gate.set_lease(lease())
    context = WorkerContext(with_name_mapping(bundle, "p").provider, gate, clock, events.append)
    workers_by_zone = {
        zone: ZoneWorker(zone + view_suffix, context) for zone in (ZONE, *OTHER_ZONES)
    }
    async with trio.open_nursery() as nursery:
        for worker in workers_by_zone.values():
            nursery.start_soon(worker.run)
        yield Daemon(script, workers_by_zone, events)
        nursery.cancel_scope.cancel()


def creation_plan(*labels: str, zone: str = ZONE) -> Plan:
    keys = (RRsetKey(f"{label}.{zone}", "A") for label in labels)
    changes = (RRsetChange(key, None, RRset(key, 60, ("192.0.2.1",)), "", "health") for key in keys)
    return Plan(zone, tuple(changes), lease().term)


def failover_plan(*labels: str, zone: str = ZONE) -> Plan:
    return replace(creation_plan(*labels, zone=zone), is_failover=True)


def results_by_label(outcome: WriteOutcome) -> dict[str, str]:
    """Return "written", or the kind of failure, by first label."""
    return {
        change.key.name.partition(".")[0]: getattr(partial_outcome.result, "kind", "written")
        for partial_outcome in outcome.split_by_result()
        for change in partial_outcome.plan.changes
    }


@pytest.mark.parametrize("failover_delay_s", [0.5, 1.5, 2.5, 6.5, 11.5, 12.5])
async def test_failover_waits_only_for_the_call_in_flight_and_its_read_back(
    autojump_clock: MockClock, failover_delay_s: float
) -> None:
    backlog_plan = creation_plan(*(f"app{index}" for index in range(30)))
    async with running_zone_workers() as daemon:
        daemon.workers_by_zone[ZONE].apply_plan_nowait(backlog_plan)
        await trio.sleep(failover_delay_s)
        call_count = len(daemon.script.calls)
        daemon.workers_by_zone[ZONE].apply_plan_nowait(failover_plan("www"))
        await trio.sleep(60)
    *earlier_calls, failover_call, _ = daemon.script.calls[call_count:]
    assert failover_call == "set www"
    assert earlier_calls in ([f"get {ZONE}"] * 2, [f"get {ZONE}"] * 3)
    expected_results_by_label = {
        name.partition(".")[0]: "written" if name in daemon.script.addresses_by_name else "gated"
        for name, _ in backlog_plan.keys
    }
    assert results_by_label(daemon.outcome_of(backlog_plan)) == expected_results_by_label


@pytest.mark.parametrize("newer_labels", ["abc", "bc"], ids=["all still due", "one has recovered"])
async def test_failover_is_not_interrupted_by_a_newer_one_that_repeats_it(
    autojump_clock: MockClock, newer_labels: str
) -> None:
    first_plan = failover_plan("a", "b")
    async with running_zone_workers() as daemon:
        daemon.workers_by_zone[ZONE].apply_plan_nowait(first_plan)
        await trio.sleep(1.5)
        daemon.workers_by_zone[ZONE].apply_plan_nowait(failover_plan(*newer_labels))
        await trio.sleep(60)
    assert results_by_label(daemon.outcome_of(first_plan)) == {"a": "written", "b": "written"}


@pytest.mark.parametrize("call_s", [0.1, 1.0], ids=["newer plan", "slow"])
async def test_write_ends_after_a_batch_if_it_is_outdated_or_slow(
    autojump_clock: MockClock, call_s: float
) -> None:
    backlog_plan = creation_plan(*(f"app{index}" for index in range(30)))
    async with running_zone_workers() as daemon:
        daemon.script.call_duration_s = call_s
        daemon.workers_by_zone[ZONE].apply_plan_nowait(backlog_plan)
        await trio.sleep(0.25)
        if call_s < 1:
            daemon.workers_by_zone[ZONE].apply_plan_nowait(creation_plan("newer"))
        await trio.sleep(60)
    assert [*results_by_label(daemon.outcome_of(backlog_plan)).values()] == ["written"] * 10 + [
        "gated"
    ] * 20


@pytest.mark.parametrize("view_suffix", ["", "@p"])
async def test_each_failed_set_has_its_own_error(
    autojump_clock: MockClock, view_suffix: str
) -> None:
    plan = creation_plan("bad1", "good", "bad2", zone=ZONE + view_suffix)
    async with running_zone_workers(view_suffix) as daemon:
        daemon.workers_by_zone[ZONE].apply_plan_nowait(plan)
        await trio.sleep(60)
    written_outcome, *failed_outcomes = daemon.outcome_of(plan).split_by_result()
    assert written_outcome.result.rrsets == (plan.changes[1].after,)
    for label, outcome in zip(("bad1", "bad2"), failed_outcomes, strict=True):
        assert results_by_label(outcome) == {label: "unknown"}
        assert isinstance(outcome.result, Failure)
        assert outcome.result.is_isolated
        assert f"{label}.{ZONE} A' exited with 1: rejected" in outcome.result.sentence


@pytest.mark.parametrize("earlier_change_count", [0, 9], ids=["same batch", "next batch"])
async def test_deletion_that_waits_for_a_failed_set_shares_its_failure(
    autojump_clock: MockClock, earlier_change_count: int
) -> None:
    """Otherwise the controller sees an untried change, and repeats the write without back-off."""
    old_key, new_key = RRsetKey(f"bad.{ZONE}", "A"), RRsetKey(f"bad.{ZONE}", "AAAA")
    base_plan = creation_plan(*(f"app{index}" for index in range(earlier_change_count)))
    move_changes = (
        RRsetChange(old_key, RRset(old_key, 60, ("192.0.2.1",)), None, "", "health", "it is down"),
        RRsetChange(new_key, None, RRset(new_key, 60, ("2001:db8::1",)), "", "health"),
    )
    plan = replace(base_plan, changes=(*base_plan.changes, *move_changes))
    async with running_zone_workers() as daemon:
        daemon.script.addresses_by_name[old_key.name] = ["192.0.2.1"]
        daemon.workers_by_zone[ZONE].apply_plan_nowait(plan)
        await trio.sleep(60)
    failed_outcome = daemon.outcome_of(plan).split_by_result()[-1]
    assert failed_outcome.plan.keys == {old_key, new_key}
    assert failed_outcome.result.is_isolated


async def test_write_that_is_cancelled_while_it_gives_way_makes_no_further_call(
    autojump_clock: MockClock,
) -> None:
    plan = creation_plan("a", "b")
    async with running_zone_workers() as daemon:
        daemon.workers_by_zone[ZONE].apply_plan_nowait(plan)
        await trio.sleep(2.5)
        daemon.workers_by_zone[OTHER_ZONES[0]].apply_plan_nowait(
            failover_plan("www", zone=OTHER_ZONES[0])
        )
        await trio.sleep(1)
        daemon.workers_by_zone[ZONE].cancel_plan_nowait()
        await trio.sleep(60)
        assert results_by_label(daemon.outcome_of(plan)) == {"a": "written", "b": "gated"}
        daemon.workers_by_zone[ZONE].apply_plan_nowait(creation_plan("c"))
        await trio.sleep(60)
    assert f"c.{ZONE}" in daemon.script.addresses_by_name


@pytest.mark.parametrize("job_kind", ["write", "read"])
async def test_other_zones_make_no_call_during_a_failover(
    autojump_clock: MockClock, job_kind: str
) -> None:
    async with running_zone_workers() as daemon:
        for zone in OTHER_ZONES:
            daemon.workers_by_zone[zone].apply_plan_nowait(creation_plan("new", zone=zone))
        await trio.sleep(0.1)
        if job_kind == "read":
            daemon.workers_by_zone[ZONE].read_nowait(ReadZone(ZONE, frozenset({f"www.{ZONE}"})))
        await trio.sleep(0.4)
        call_count = len(daemon.script.calls)
        if job_kind == "read":
            daemon.workers_by_zone[ZONE].expedite_nowait()
            await trio.sleep(1.01)
            assert [type(event) for event in daemon.events] == [ZoneRead]
        daemon.workers_by_zone[ZONE].apply_plan_nowait(failover_plan("www"))
        await trio.sleep(60)
    failover_calls = [*[f"get {ZONE}"] * (3 if job_kind == "read" else 2), "set www"]
    assert daemon.script.calls[call_count:][: len(failover_calls)] == failover_calls
    assert len(daemon.script.addresses_by_name) == len(OTHER_ZONES) + 1


async def test_other_zones_finish_while_failovers_never_end(autojump_clock: MockClock) -> None:
    plan = creation_plan("new", zone=OTHER_ZONES[0])
    async with running_zone_workers() as daemon:
        for index in range(int(YIELD_S_MAX) + 5):
            daemon.workers_by_zone[ZONE].apply_plan_nowait(failover_plan(f"flapping{index}"))
            await trio.sleep(1)
            if index == 0:
                daemon.workers_by_zone[OTHER_ZONES[0]].apply_plan_nowait(plan)
        await trio.sleep(0.5)
        assert results_by_label(daemon.outcome_of(plan)) == {"new": "written"}
