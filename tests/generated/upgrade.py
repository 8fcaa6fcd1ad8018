"""Plays a Raft upgrade in simulated time: ``python -m tests.generated.upgrade COUNT STEP...``.

All COUNT members run this release. An upgraded one only announces the next command version. The
output is JSON with an `Observation` for each step. The steps are:

    upgrade MEMBER      restart it, or start it, with the next command version
    start MEMBER        start it with this release's command version
    stop MEMBER         stop it as SIGTERM does
    isolate MEMBER      drop its packets
    fail SERVER         let a server refuse connections
    withdrawn SERVER    wait until DNS no longer has the server
    wait SECONDS
"""

import json
import sys
from pathlib import Path
from typing import Any, TypedDict
from unittest import mock

import trio

from dnslb.election.raft import member_assembly
from tests.generated.ground_truth import GroundTruth
from tests.generated.scenario import Name, Scenario
from tests.generated.simulation import Log, Simulation, run_scenario

NAME = Name("www", (1, 2, 3, 4, 5, 6), check="http")
SETTLE_S = 45.0
RESTART_S = 2.0
"""How long a member is down while it is upgraded."""
POLL_S = 0.1
WITHDRAWAL_TIMEOUT_S = 120.0


class Observation(TypedDict):
    """The duration, notifications and final statuses of one step."""

    duration_s: float
    notifications: list[dict[str, Any]]
    statuses: dict[str, Any]
    """The status of each running member after the step."""


class UpgradeSimulation(Simulation):
    """Performs ``steps``, and adds what it sees to ``observations``."""

    def __init__(
        self, truth: GroundTruth, directory: Path, steps: list[str], observations: list[Observation]
    ) -> None:
        super().__init__(truth, directory)
        self._steps = steps
        self._observations = observations
        self._running_members: set[str] = set()

    async def play(self, log: Log) -> None:
        await self.apply_truth()
        for member in self.members:
            await self._perform("start", member)
        await trio.sleep(SETTLE_S)
        for step in self._steps:
            started_at = trio.current_time()
            self.truth.notifications.clear()
            await self._perform(*step.split())
            statuses = {m: (await self.request(m, "status"))[1] for m in self._running_members}
            self._observations.append(
                Observation(
                    duration_s=trio.current_time() - started_at,
                    notifications=[message for _, message in self.truth.notifications],
                    statuses=statuses,
                )
            )

    async def _perform(self, action: str, argument: str) -> None:
        match action:
            case "upgrade":
                if argument in self._running_members:
                    await self._perform("stop", argument)
                    await trio.sleep(RESTART_S)
                next_version = member_assembly.COMMAND_VERSION + 1
                with mock.patch.object(member_assembly, "COMMAND_VERSION", next_version):
                    await self._perform("start", argument)
            case "start":
                await self.start(argument)
                self._running_members.add(argument)
            case "stop" | "isolate":
                await self.stop(argument, "term" if action == "stop" else action)
                self._running_members.remove(argument)
            case "fail":
                self.truth.servers[int(argument)].state = "refused"
            case "withdrawn":
                await self._wait_until_withdrawn(self.scenario.address(int(argument)))
            case "wait":
                await trio.sleep(float(argument))
            case _:
                raise ValueError(f"unknown action {action}")

    async def _wait_until_withdrawn(self, address: str) -> None:
        (provider,) = self.scenario.providers
        with trio.fail_after(WITHDRAWAL_TIMEOUT_S):
            while address in self.served(NAME.fqdn, provider)[0]:  # noqa: ASYNC110 - as a client
                await trio.sleep(POLL_S)


def main() -> None:
    member_count, *steps = sys.argv[1:]
    observations: list[Observation] = []
    run_scenario(
        Scenario(1, (NAME,), members=int(member_count)),
        make_simulation=lambda truth, path: UpgradeSimulation(truth, path, steps, observations),
    )
    print(json.dumps(observations))


if __name__ == "__main__":
    main()
