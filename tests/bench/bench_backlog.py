"""The time and the provider calls from a failure to its withdrawal, with and without a backlog.

Run: ``python -m tests.bench.bench_backlog [PROVIDER...]``. Reported, not asserted. Goal: a backlog
adds at most two calls, apart from the zone's own claim and read.

The assembled daemon runs in the simulation of `tests/generated`, so the figures do not depend on
the machine. A server fails at several points of each backlog, and each column shows its worst case.

A call counts if it starts between the change of the health state and the withdrawal. Pipelined DNS
messages are one call. BIND's polls and zone lookups do not count: they run beside the zones' jobs.
"""

from __future__ import annotations

import json
import logging
import math
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import trio

from dnslb.daemon.publish.zone_worker import Job, ZoneWorker
from dnslb.model.dns.records import Plan
from tests.doubles.hosted import cloudflare
from tests.doubles.hosted.api import ZONE, Call, Reply
from tests.generated import hosted
from tests.generated.dns_script import DnsScript
from tests.generated.ground_truth import GroundTruth
from tests.generated.io_doubles import JumpingClock
from tests.generated.isolation import restart_in_fixed_environment
from tests.generated.name_servers import PrimaryServer
from tests.generated.scenario import Name, Scenario
from tests.generated.simulation import Simulation, patched_io

CALL_DURATIONS_S = {"exec": 1.0, "cloudflare": 0.15, "route53": 0.15, "bind": 0.15}
"""How long each call takes."""
WWW = Name("www", (1, 2), existing="same", interval=0.1)  # A failure is detected within one call.
FAILING_SERVER, REFUSED_SERVER = 2, 9
"""The server of `WWW` that fails, and the one whose address the provider refuses."""
OTHER_ZONES = [f"customer{index:02}.example" for index in range(29)]
SETTLE_S = 25.0
PROVIDER_HANDLER_METHODS = (
    (DnsScript, "run"),
    (hosted.HostedService, "respond"),
    (PrimaryServer, "_respond"),
)


class Backlog(NamedTuple):
    names: tuple[Name, ...]
    """The names besides `WWW`. Those marked ``later`` are added by a reload."""
    failure_offsets: tuple[float, ...]
    """When the server fails, in calls since the backlog began."""


def make_names_added_on_reload(count: int, server: int) -> tuple[Name, ...]:
    return tuple(Name(f"app{index:03}", (server,), later=True) for index in range(count))


FAILURE_OFFSETS = (0.0, 0.7, 1.4, 2.1, 3.5, 7.5)
BACKLOGS = {
    "none": Backlog((), (0.5,)),
    "200 new names": Backlog(make_names_added_on_reload(200, 3), FAILURE_OFFSETS),
    "30 zones after a start": Backlog(
        tuple(Name("www", (3, 4), zone=zone) for zone in OTHER_ZONES), (0.0, 1.0, 2.5, 7.5)
    ),
    "20 refused names": Backlog(
        make_names_added_on_reload(20, REFUSED_SERVER), (*FAILURE_OFFSETS, 15.5, 30.5)
    ),
}


class FailoverMeasurement(NamedTuple):
    duration_s: float
    """From the change of the health state to the withdrawal."""
    write_calls: int
    """The calls of the write that withdraws the address."""
    own_zone_calls: int
    """The calls that claim and read its zone."""
    other_calls: int
    """The calls of other writes, and for other zones."""


class CloudflareWithManyZones(hosted.Cloudflare):
    """Adds `OTHER_ZONES`. The double holds one zone, so each gets its own, with names replaced."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._other_zones_by_id = {
            f"{index:032}": (zone, cloudflare.Cloudflare())
            for index, zone in enumerate(OTHER_ZONES)
        }
        first_zone = self._api.zones[0]
        self._api.zones += [
            first_zone | {"id": zone_id, "name": zone}
            for zone_id, (zone, _) in self._other_zones_by_id.items()
        ]

    def handle(self, call: Call) -> Reply:
        other_zone_id = next(
            (
                zone_id
                for zone_id in self._other_zones_by_id
                if f"{zone_id}/dns_records" in call.path
            ),
            None,
        )
        if other_zone_id is None:
            return super().handle(call)
        zone, api = self._other_zones_by_id[other_zone_id]
        path = call.path.replace(other_zone_id, cloudflare.ZONE_ID)
        query = {key: value.replace(zone, ZONE) for key, value in call.query.items()}
        body = call.body.replace(zone.encode(), ZONE.encode())
        reply = api.reply_to(Call(call.method, path, query, call.headers, body))
        return Reply(reply.status, json.dumps(reply.body).replace(ZONE, zone), reply.headers)


class FailoverRecorder(logging.Handler):
    """Records the provider's calls, and when dnslb changes a health state."""

    def __init__(self) -> None:
        super().__init__()
        self.calls: set[tuple[float, str, str]] = set()
        """When each call began, its zone, and the field of `FailoverMeasurement` that counts it."""
        self.health_changed_at = math.inf
        self._job_label: ContextVar[tuple[str, str] | None] = ContextVar("job", default=None)

    def emit(self, record: logging.LogRecord) -> None:
        fields = getattr(record, "fields", {})
        if (fields.get("event"), fields.get("lb")) == ("verdict", WWW.fqdn):
            self.health_changed_at = trio.current_time()

    def _wrap_with_recording(self, serve: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap the function with which a double serves a call; it runs in the caller's task."""

        def record_call(*arguments: Any) -> Any:
            if (job_label := self._job_label.get()) is not None:
                self.calls.add((trio.current_time(), *job_label))
            return serve(*arguments)

        return record_call

    @contextmanager
    def installed(self) -> Iterator[None]:
        run_job = ZoneWorker._run_job

        async def run_labelled_job(worker: ZoneWorker, job: Job) -> None:
            call_category = "own_zone" if worker._zone == ZONE else "added"
            if isinstance(job, Plan):
                call_category = (
                    "write" if any(key.name == WWW.fqdn for key in job.keys) else "added"
                )
            self._job_label.set((worker._zone, call_category))
            await run_job(worker, job)

        logger = logging.getLogger("dnslb")
        logger.handlers, logger.propagate = [self], False
        logger.setLevel(logging.INFO)
        with ExitStack() as stack:
            for double_class, name in PROVIDER_HANDLER_METHODS:
                serve = self._wrap_with_recording(getattr(double_class, name))
                stack.enter_context(mock.patch.object(double_class, name, serve))
            stack.enter_context(mock.patch.object(ZoneWorker, "_run_job", run_labelled_job))
            stack.enter_context(mock.patch.object(hosted, "Cloudflare", CloudflareWithManyZones))
            yield


async def start_backlog(simulation: Simulation) -> None:
    """Start dnslb, and return when it begins to work through the scenario's backlog."""
    truth, scenario = simulation.truth, simulation.scenario
    (provider,), (member,) = scenario.providers, simulation.members
    late_names = [name for name in scenario.names if name.later]
    faults = truth.faults_by_provider[provider]
    faults.refused_values.add(scenario.address(REFUSED_SERVER))
    faults.refused_names.update(name.fqdn for name in late_names if REFUSED_SERVER in name.servers)
    await simulation.apply_truth()
    await simulation.start(member)
    if len(scenario.zones) > 1:
        # Only BIND is fenced; elsewhere nothing can be written in the first 10 s (`safety.md` 2.4).
        await trio.sleep(0.5 if provider.kind == "bind" else 9.9)
        return
    await trio.sleep(SETTLE_S)
    if late_names:
        for name in late_names:
            truth.add_name(name)
        await simulation.apply_truth()
        await simulation.request(member, "reload", {})
        status = simulation.instance(member).status
        while not status.value.zones[ZONE].is_in_flight:
            await status.wait_changed(status.revision)


async def run_failover(
    simulation: Simulation, recorder: FailoverRecorder, offset_calls: float
) -> FailoverMeasurement:
    trio.socket.set_custom_socket_factory(simulation.network)
    trio.socket.set_custom_hostname_resolver(simulation)
    truth, call_s, withdrawal_event = simulation.truth, simulation.scenario.call_s, trio.Event()
    services_by_address = simulation.network.services
    for address, service in services_by_address.items():
        if isinstance(
            getattr(service.respond, "__self__", None), PrimaryServer | hosted.HostedService
        ):
            services_by_address[address] = service._replace(latency_s=call_s)

    def on_write(fqdn: str, _provider: object, _old_values: set[str], new_values: set[str]) -> None:
        if fqdn == WWW.fqdn and simulation.scenario.address(FAILING_SERVER) not in new_values:
            withdrawal_event.set()

    simulation.on_write = on_write
    async with trio.open_nursery() as simulation.nursery:
        with trio.fail_after(900):
            await start_backlog(simulation)
            await trio.sleep(offset_calls * call_s)
            truth.set_server_state(FAILING_SERVER, "refused")
            await withdrawal_event.wait()
        start_time, end_time = recorder.health_changed_at, trio.current_time()
        call_counts = Counter(
            kind for call_time, _, kind in recorder.calls if call_time >= start_time
        )
        simulation.nursery.cancel_scope.cancel()
    return FailoverMeasurement(
        end_time - start_time, call_counts["write"], call_counts["own_zone"], call_counts["added"]
    )


def measure_failover(provider: str, backlog: Backlog, offset_calls: float) -> FailoverMeasurement:
    seed = round(10 * offset_calls)  # It decides the order of tasks, and so of the other zones.
    scenario = Scenario(
        seed, (WWW, *backlog.names), provider=provider, call_s=CALL_DURATIONS_S[provider]
    )
    # Verification would query the same server, and does not delay a write.
    scenario = replace(scenario, verifies=provider == "route53")
    clock, recorder = JumpingClock(), FailoverRecorder()
    with tempfile.TemporaryDirectory() as directory, recorder.installed():
        simulation = Simulation(GroundTruth(scenario, clock.current_time), Path(directory))
        with patched_io(simulation, clock):
            return trio.run(run_failover, simulation, recorder, offset_calls, clock=clock)


def main() -> None:
    restart_in_fixed_environment()
    print("provider    backlog                  seconds  write  claim and read  added")
    for provider in sys.argv[1:] or CALL_DURATIONS_S:
        for title, backlog in BACKLOGS.items():
            failovers = [
                measure_failover(provider, backlog, offset) for offset in backlog.failure_offsets
            ]
            time_s, write, own_zone, other_calls = map(max, zip(*failovers, strict=True))
            row = f"{provider:11} {title:24} {time_s:7.2f} {write:6} {own_zone:15} {other_calls:6}"
            print(row, flush=True)


if __name__ == "__main__":
    main()
