"""Counts the wake-ups of idle members in simulated time: ``python -m tests.generated.idle COUNT``.

The installation is that of tests/bench/peers: 66 healthy web servers, checked once per second. The
output is JSON with the rates per second of each member. Checks and messages take no time here, so
a real member is also woken by their responses.
"""

import json
import math
import sys
import tempfile
from collections import Counter, defaultdict
from itertools import pairwise
from pathlib import Path
from unittest import mock

import trio

from dnslb.daemon import event_loop
from tests.generated.ground_truth import GroundTruth
from tests.generated.io_doubles import JumpingClock
from tests.generated.network import MEMBER
from tests.generated.scenario import Name, Scenario
from tests.generated.simulation import Simulation, patched_io

SETTLE_S, MEASUREMENT_S = 45.0, 30.0
NAMES = tuple(
    Name(f"www{index}", tuple(range(11 * index + 1, 11 * index + 12)), check="http")
    for index in range(6)
)


class ActivityRecorder(trio.abc.Instrument):
    """Records, by member, when its tasks ran and how often its controller was woken by a timer."""

    def __init__(self) -> None:
        self.step_times: defaultdict[str, list[float]] = defaultdict(list)
        self.deadline_counts: Counter[str] = Counter()
        self._deadline_event_class = event_loop.DeadlineReached

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        if (member := task.context.get(MEMBER)) is not None:
            self.step_times[member].append(trio.current_time())

    def deadline_reached(self) -> object:
        self.deadline_counts[MEMBER.get()] += 1
        return self._deadline_event_class()

    def activity_rates(self, member: str, stall_period_s: float) -> dict[str, float]:
        step_times = sorted(set(self.step_times[member]))
        # The stall detector needs real time, so add the wake-ups that it would cause.
        stall_ticks = sum(math.ceil((b - a) / stall_period_s) - 1 for a, b in pairwise(step_times))
        counts_by_metric = {
            "wake_ups": len(step_times) + stall_ticks,
            "task_steps": len(self.step_times[member]),
            "controller_deadlines": self.deadline_counts[member],
        }
        return {name: round(count / MEASUREMENT_S, 2) for name, count in counts_by_metric.items()}


async def measure_wakeup_rates(simulation: Simulation) -> list[dict[str, float]]:
    trio.socket.set_custom_socket_factory(simulation.network)
    trio.socket.set_custom_hostname_resolver(simulation)
    recorder, (provider,) = ActivityRecorder(), simulation.scenario.providers
    async with trio.open_nursery() as simulation.nursery:
        await simulation.apply_truth()
        for member in simulation.members:
            await simulation.start(member)
        await trio.sleep(SETTLE_S)
        assert all(len(simulation.served(name.fqdn, provider)[0]) == 11 for name in NAMES)
        trio.lowlevel.add_instrument(recorder)
        with mock.patch.object(event_loop, "DeadlineReached", recorder.deadline_reached):
            await trio.sleep(MEASUREMENT_S)
        trio.lowlevel.remove_instrument(recorder)
        simulation.nursery.cancel_scope.cancel()
    return [
        recorder.activity_rates(member, simulation.instance(member).parts.stall_detector.period_s)
        for member in simulation.members
    ]


def main() -> None:
    scenario = Scenario(1, NAMES, members=int(sys.argv[1]), raft_profile="lan", journal=True)
    clock = JumpingClock()
    with tempfile.TemporaryDirectory() as name:
        simulation = Simulation(GroundTruth(scenario, clock.current_time), Path(name))
        with patched_io(simulation, clock):
            print(json.dumps(trio.run(measure_wakeup_rates, simulation, clock=clock)))


if __name__ == "__main__":
    main()
