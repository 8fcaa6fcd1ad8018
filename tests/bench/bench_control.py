"""Measures how long serializing 10,000 endpoints with five agents blocks the event loop.

Not a test: `python tests/bench/bench_control.py` prints, for many small and for few large load
balancers, the longest single turn and the whole. The baseline is the same list encoded at once
by json.dumps. The goal: no turn above 20 ms.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from dnslb.control.metrics.families import BuildInfo, Counters, collect_metrics
from dnslb.control.serializers import (
    VoteLookup,
    endpoint_chunks,
    endpoint_message,
    status_message,
    to_json,
)
from dnslb.control.servers import ServerQuery, server_chunks
from dnslb.control.watch import EndpointIndex, WatchState, delta_between, snapshot_chunks
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.doubles.operations import INSTANCE_INFO, SINGLETON_CLUSTER

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))


WORKLOAD_SHAPES = ((2000, 5), (10, 1000))
ROUND_COUNT = 5


def sim(lb_count: int, endpoints_per_lb: int) -> ControllerSim:
    addresses = (f"10.{n >> 16}.{n >> 8 & 255}.{n & 255}" for n in range(1, 1_000_000))
    balancers = [
        make_balancer(f"name-{i}.example.org", *(next(addresses) for _ in range(endpoints_per_lb)))
        for i in range(lb_count)
    ]
    controller = ControllerSim(
        settings(*balancers, agents=tuple(f"agent-{i}" for i in range(5)))
    ).start()
    controller.vote_all("up")
    controller.wait(5)
    return controller


def make_watch_state(controller: ControllerSim) -> WatchState:
    message = status_message(INSTANCE_INFO, controller.status, SINGLETON_CLUSTER, controller.now)
    return WatchState(controller.status, 1, SINGLETON_CLUSTER, (), 0, message, controller.now)


def measure_chunk_times_ms(chunks: Iterator[object]) -> list[float]:
    """Return the time that each part takes to produce."""
    times_ms: list[float] = []
    while True:
        start_time = time.perf_counter()
        chunk = next(chunks, None)
        if chunk is None:
            return times_ms
        times_ms.append((time.perf_counter() - start_time) * 1e3)


def print_timings(name: str, measure: Callable[[], list[float]]) -> None:
    times_by_round = [measure() for _ in range(ROUND_COUNT)]
    longest_ms, total_ms = (
        max(map(max, times_by_round)),
        sorted(map(sum, times_by_round))[ROUND_COUNT // 2],
    )
    print(f"  {name:34}{longest_ms:9.1f} ms{total_ms:9.1f} ms")


def time_once(call: Callable[[], object]) -> list[float]:
    start_time = time.perf_counter()
    call()
    return [(time.perf_counter() - start_time) * 1e3]


def delta_chunk_times_ms(
    old_state: WatchState, new_state: WatchState, index: EndpointIndex
) -> list[float]:
    start_time = time.perf_counter()
    delta = delta_between(old_state, new_state, index)
    diff_ms = (time.perf_counter() - start_time) * 1e3
    assert delta is not None
    return [diff_ms, *measure_chunk_times_ms(delta.chunks(1))]


def naive_dump(controller: ControllerSim) -> str:
    vote_lookup = VoteLookup(controller.status, controller.now)
    rows = [
        endpoint_message(view.name, endpoint, vote_lookup)
        for view in controller.status.loadbalancers.values()
        for endpoint in view.endpoints
    ]
    return json.dumps(rows)


def measure_shape(controller: ControllerSim) -> None:
    build_info = BuildInfo("0", "singleton", "memory", "here", controller.now)
    old_state = make_watch_state(controller)

    def metric_chunks() -> Iterator[str]:
        for family in collect_metrics(
            controller.status, SINGLETON_CLUSTER, Counters(), build_info, controller.now
        ):
            yield family.text()

    print_timings("baseline: json.dumps at once", lambda: time_once(lambda: naive_dump(controller)))
    print_timings(
        "endpoints",
        lambda: measure_chunk_times_ms(endpoint_chunks(controller.status, controller.now)),
    )
    print_timings(
        "servers", lambda: measure_chunk_times_ms(server_chunks(controller.status, ServerQuery()))
    )
    print_timings(
        "status", lambda: time_once(lambda: to_json(make_watch_state(controller).status_msg))
    )
    print_timings("watch: snapshot", lambda: measure_chunk_times_ms(snapshot_chunks(1, old_state)))
    print_timings("metrics", lambda: measure_chunk_times_ms(metric_chunks()))
    endpoint_index = EndpointIndex()
    list(endpoint_index.rebuild(controller.status))
    monitors = controller.status.monitors.monitors
    for vote_count in (1, 200):
        controller.vote("agent-0", {m.host: "down" for m in monitors[: vote_count * 2 : 2]})
        print_timings(
            f"watch: delta of {vote_count} votes",
            partial(delta_chunk_times_ms, old_state, make_watch_state(controller), endpoint_index),
        )


def main() -> None:
    for shape in WORKLOAD_SHAPES:
        print(f"{shape[0]} x {shape[1]} endpoints{'longest turn':>28}{'whole':>12}")
        measure_shape(sim(*shape))


if __name__ == "__main__":
    main()
