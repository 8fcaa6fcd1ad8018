"""Plans maintenance and drains with the real ``dnslbctl``, while machines and dnslb fail."""

import math
import re
import time
from collections.abc import Callable
from datetime import UTC, datetime

import trio

from tests.generated.machines.fleet import Service
from tests.generated.machines.oracle import DETECTION_S
from tests.generated.machines.steps import Operator
from tests.generated.oracle import Violation
from tests.generated.scenario import Step
from tests.generated.windows.oracle import WindowOracle
from tests.generated.windows.pager import Pager
from tests.generated.windows.plans import Maintenance, ScheduledDrain
lazy from tests.generated.machines.simulation import FleetSimulation

REASON = ("--reason", "planned")


class WindowOperator(Operator):
    """Adds steps for windows, which start in ``step.delay`` and last ``step.period`` seconds."""

    def __init__(self, simulation: FleetSimulation, log: Callable[[str], None]) -> None:
        super().__init__(simulation, log)
        pager = Pager(simulation.truth.notifications)
        self._windows = WindowOracle(self._world, simulation.clients, pager, trio.current_time)
        self._stopped_members: list[str] = []
        self._wall_offset_s = time.time() - trio.current_time()

    async def _watch(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(super()._watch)
            while True:
                await trio.sleep(1)
                self._windows.judge()

    @property
    def _running_members(self) -> list[str]:
        return [m for m in self._simulation.members if m not in self._stopped_members]

    def _at_option(self, start: float) -> tuple[str, str]:
        return "--at", f"{datetime.fromtimestamp(start + self._wall_offset_s, UTC):%FT%TZ}"

    def _start_of(self, step: Step) -> float:
        return math.ceil(trio.current_time() + step.delay) if step.delay else trio.current_time()

    # -------------------------------------------------------------------------------- maintenance

    async def maintenance(self, step: Step) -> None:
        """Plan the maintenance of the names in ``step.target``, which spaces separate."""
        if not self._windows.is_running:
            return
        services = [s for s in self._world.services if s.label in step.target.split()]
        start = self._start_of(step)
        options = ("--for", f"{step.period}s", *(self._at_option(start) if step.delay else ()))
        if services:
            await self._require("maintenance", *(s.fqdn for s in services), *REASON, *options)
        for service in services:
            self._windows.maintenance.append(Maintenance(start, start + step.period, service.label))

    async def end_maintenance(self, step: Step) -> None:
        """End a name's active windows, or cancel its next one if ``step.how`` is "future"."""
        now = trio.current_time()
        windows = [w for w in self._windows.maintenance if w.label == step.target and w.end > now]
        future = [window for window in windows if window.start > now]
        ended = future[:1] if step.how == "future" else [w for w in windows if w not in future]
        if not (ended and self._windows.is_running):
            return
        options = self._at_option(ended[0].start) if step.how == "future" else ()
        await self._require("maintenance", Service(step.target).fqdn, "--end", *options)
        for window in ended:
            window.end = now

    # --------------------------------------------------------------------------- scheduled drains

    async def schedule_drain(self, step: Step) -> None:
        if not self._windows.is_running:
            return
        # Until dnslb has checked the other machines again, it rightly refuses.
        await trio.sleep_until(max(0, self._windows.member_changed_at + DETECTION_S))
        machine = self._machine(step)
        start = self._start_of(step)
        options = (*REASON, "--for", f"{step.period}s", *self._at_option(start))
        exit_code, output = await self._simulation.dnslbctl(
            self._member, "drain", machine.name, *options
        )
        self._log(f"dnslbctl drain {machine.name} {' '.join(options)}: {exit_code}: {output}")
        if exit_code:
            self._oracle.on_failed_drain(machine, output, has_moved_cnames=True)
            return
        if (match := re.search(r"safe to stop(?: from|, at) (\S+Z)", output)) is None:
            raise Violation("command", f"the reply has no time to stop {machine.name}: {output}")
        safe_from = datetime.fromisoformat(match[1]).timestamp() - self._wall_offset_s
        self._windows.drains.append(ScheduledDrain(start, start + step.period, machine, safe_from))

    async def cancel_drain(self, step: Step) -> None:
        """Cancel the scheduled drains of a machine that are not due yet."""
        machine = self._machine(step)
        now = trio.current_time()
        for drain in self._windows.drains if self._windows.is_running else ():
            if drain.machine is machine and now < drain.start and not drain.is_cancelled:
                await self._require("clear", machine.name, *self._at_option(drain.start))
                drain.is_cancelled = True
                drain.end = now

    # ------------------------------------------------------------------------------------- faults

    async def wait(self, step: Step) -> None:
        """Do nothing but wait."""

    async def fail(self, step: Step) -> None:
        """Break the names in ``step.target``, or else everything, on one machine or on all."""
        for machine in self._world.machines:
            if step.server in (0, machine.number):
                machine.broken_labels.update(step.target.split())
                machine.is_running &= bool(step.target)

    async def recover(self, step: Step) -> None:
        """Undo `fail`."""
        for machine in self._world.machines:
            if step.server in (0, machine.number):
                machine.broken_labels.difference_update(step.target.split())
                machine.is_running |= not step.target

    async def stop_members(self, step: Step) -> None:
        """Stop all members, or only the leader if that is ``step.target``."""
        if self._stopped_members:
            return
        self._is_reconfiguring = True
        leader = await self._find_leader()
        stopped = [leader] if step.target == "leader" else list(self._simulation.members)
        self._stopped_members = stopped
        self._windows.is_running = bool(self._running_members)
        self._windows.member_changed_at = trio.current_time()
        for member in stopped:
            await self._simulation.stop(member, step.how)
        if self._running_members:
            self._member = self._running_members[0]
            await self._find_leader()
            self._is_reconfiguring = False

    async def start_members(self, step: Step) -> None:
        if not self._stopped_members:
            return
        self._windows.member_changed_at = trio.current_time()
        while self._stopped_members:
            await self._simulation.start(self._stopped_members.pop())
        self._windows.is_running = True
        await self._find_leader()
        self._is_reconfiguring = False

    async def restart(self, step: Step) -> None:
        await self.stop_members(Step("stop_members", target="leader", how=step.how))
        await self.start_members(step)

    async def repair(self, step: Step) -> None:
        await self.start_members(step)
        await super().repair(step)
