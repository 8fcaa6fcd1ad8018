"""Runs the manual's deploy loop with the real ``dnslbctl``, and then undoes what it left.

Each server returns 502 for 15 s while its application restarts. The broken release also breaks the
website whose name sorts last. The ``no-wait`` events run ``clear`` without ``--wait`` and
``--timeout``. Two minutes after the loop has ended, the operator rolls a broken release back.
"""

import trio

from tests.generated.machines.command_line import run_dnslbctl
from tests.scorecard.observation import CLEAR_TIMEOUT_S, Deploy, Step
from tests.scorecard.world import Change
lazy from tests.scorecard.simulation import CaseSimulation

JOB_FLAGS = "--reason deployment"
FLAGS_BY_COMMAND = {
    "drain": f"{JOB_FLAGS} --for 30m --wait",
    "clear": f"{JOB_FLAGS} --wait --timeout {CLEAR_TIMEOUT_S}",
}
APPLICATION_RESTART_S = 15
REPAIR_AFTER_S = 120
"""How long the operator takes to react to a stopped loop or a broken release."""


class DeployLoop:
    def __init__(self, simulation: CaseSimulation) -> None:
        self._simulation = simulation
        self._case = simulation.case
        self._steps: list[Step] = []
        self._changes: list[Change] = []
        self._released_servers: list[int] = []

    async def run(self) -> Deploy:
        await trio.sleep_until(self._simulation.event_at)
        stopped_server = await self._deploy_until_failure()
        if stopped_server or self._case.broken_label:
            await trio.sleep(REPAIR_AFTER_S)
        if self._case.broken_label and self._released_servers:
            self._change(tuple(self._released_servers), "up", self._case.broken_label)
        if stopped_server:
            # This fails if no drain is left. One that stays shows in DNS.
            await self._dnslbctl(f"clear web{stopped_server} {JOB_FLAGS}")
        return Deploy(tuple(self._steps), tuple(self._changes), tuple(self._released_servers))

    async def _deploy_until_failure(self) -> int | None:
        """Return the server at which the loop stops, if it does."""
        for server in self._case.priorities:
            if not await self._run_step("drain", server):
                return server
            await self._install_release(server)
            if not await self._run_step("clear", server):
                return server
        return None

    async def _install_release(self, server: int) -> None:
        self._released_servers.append(server)
        self._change((server,), "error")
        if self._case.broken_label:
            self._change((server,), "error", self._case.broken_label)
        await trio.sleep(APPLICATION_RESTART_S)
        self._change((server,), "up")

    async def _run_step(self, command: str, server: int) -> bool:
        """Run a command of the loop, and return whether it succeeded."""
        started_at = self._simulation.elapsed_s
        flags = FLAGS_BY_COMMAND[command]
        if command == "clear" and not self._case.event.clear_waits:
            flags = JOB_FLAGS
        code, output = await self._dnslbctl(f"{command} web{server} {flags}")
        ended_at = self._simulation.elapsed_s
        self._steps.append(Step(command, server, started_at, ended_at, code, output))
        return code == 0

    async def _dnslbctl(self, arguments: str) -> tuple[int, str]:
        simulation = self._simulation
        return await run_dnslbctl(simulation.network, simulation.members[0], *arguments.split())

    def _change(self, servers: tuple[int, ...], state: str, part: str = "") -> None:
        change = Change(self._simulation.elapsed_s, servers, state, part)
        self._changes.append(change)
        self._simulation.apply(change)
