"""Operates machines as `docs/guides/servers.md` describes, and has the oracle judge the results."""

from collections.abc import Callable

import trio

from tests.generated.machines.fleet import EXTRA_SERVICES, Machine, Service
from tests.generated.machines.oracle import DETECTION_S, MachineOracle
from tests.generated.oracle import Violation
from tests.generated.scenario import Step
lazy from tests.generated.machines.simulation import FleetSimulation

DEPLOY_JOB = "deployment"
DRAIN_TIMEOUT_S = 200
CLEAR_TIMEOUT_S = 60
"""As in the manual's loop."""
RECOVERY_TIMEOUT_S = 200
ELECTION_TIMEOUT_S = 60
ADVICE_INTERVAL_S = 3


class Operator:
    """Each public method that takes a `Step` performs the action with its name.

    A step is skipped if it does not apply, so that any part of a scenario is valid too.
    """

    def __init__(self, simulation: FleetSimulation, log: Callable[[str], None]) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._fleet = simulation.world.fleet
        self._log = log
        self._oracle = MachineOracle(self._world, simulation.clients, trio.current_time)
        self._member = simulation.members[0]
        """The member that gets the commands. With Raft, it may be a follower."""
        self._is_reconfiguring = False

    async def run(self) -> None:
        """Perform the steps, and require that all machines return to DNS. Raises `Violation`."""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._watch)
                await self._perform_steps()
                nursery.cancel_scope.cancel()
        except ExceptionGroup as errors:
            violation, other_errors = errors.split(Violation)
            if other_errors:
                raise
            while isinstance(violation, ExceptionGroup):
                violation = violation.exceptions[0]
            raise violation from None

    async def _perform_steps(self) -> None:
        await self._simulation.apply_truth()
        for member in self._simulation.members:
            await self._simulation.start(member)
        await self._find_leader()
        await self._await_all_machines()
        await self._settle()
        for step in (*self._fleet.steps, Step("repair")):
            self._log(f"STEP {step}")
            if not step.server or self._machine(step):
                await getattr(self, step.action)(step)
                await trio.sleep(step.wait or 0)

    @property
    def _running_members(self) -> list[str]:
        return self._simulation.members

    def _machine(self, step: Step) -> Machine | None:
        return next((m for m in self._world.machines if m.number == step.server), None)

    async def _watch(self) -> None:
        while True:
            for _ in range(ADVICE_INTERVAL_S):
                await trio.sleep(1)
                self._oracle.judge()
            has_drain = any(machine.drained_name_by_job for machine in self._world.machines)
            if has_drain and self._fleet.is_named and not self._is_reconfiguring:
                await self._check_stop_advice()

    async def _check_stop_advice(self) -> None:
        """Judge the advice that ``servers``, ``status`` and the console show."""
        try:
            status, advice_by_address = await self._simulation.request(self._member, "drains")
        except ConnectionError, trio.BrokenResourceError:
            if not self._is_reconfiguring:
                raise
        if self._is_reconfiguring:
            return
        if status != 200:
            raise Violation("command", f"/drains returned {status}: {advice_by_address}")
        for address, advice in advice_by_address.items():
            if advice["state"] == "safe" and (machine := self._world.machine_at(address)):
                self._oracle.on_safe_to_stop(machine, "the status")

    async def _settle(self) -> None:
        """Wait until dnslb has had time to notice a change, and to publish the result."""
        await trio.sleep(DETECTION_S + self._fleet.lag_s)

    async def _await_page_checks(self) -> None:
        """Also wait for auto-detected checks, whose interval is up to 2 s for each name."""
        if self._fleet.detects_checks:
            await trio.sleep(2 * len(self._world.services))
        await self._settle()

    async def _await_all_machines(self) -> None:
        deadline = trio.current_time() + RECOVERY_TIMEOUT_S
        while absence := max(map(self._oracle.describe_absence, self._world.machines)):
            if trio.current_time() > deadline:
                raise Violation("missing", f"nothing is drained or broken, but {absence}")
            await trio.sleep(1)

    # ----------------------------------------------------------------------------------- commands

    async def _run(self, *arguments: str, member: str = "") -> tuple[int, str]:
        """Run dnslbctl, and return its exit code and its error message."""
        command = f"dnslbctl {' '.join(arguments)}"
        self._log(command)
        exit_code, output = await self._simulation.dnslbctl(member or self._member, *arguments)
        self._log(f"exit code {exit_code}: {output}")
        if exit_code not in (0, 1):
            raise Violation("command", f"{command} exited with {exit_code}: {output}")
        return exit_code, output.partition("dnslbctl: ")[2].replace("\n", "; ")

    async def _require(self, *arguments: str, member: str = "") -> None:
        exit_code, output = await self._run(*arguments, member=member)
        if exit_code:
            raise Violation("command", f"dnslbctl {' '.join(arguments)} failed: {output}")

    def _subjects(self, machine: Machine) -> list[str]:
        if self._fleet.is_named:
            return [machine.name]
        groups = (service.group for service in self._world.services_of(machine))
        return [*dict.fromkeys(a for group in groups for a in machine.addresses_by_group[group])]

    def _is_cname_target(self, machine: Machine) -> bool:
        return EXTRA_SERVICES["alias"] in self._world.services_of(machine)

    async def _drain(self, machine: Machine, job: str, *, moves_cnames: bool = True) -> bool:
        """Return whether the machine may be stopped."""
        machine.drained_name_by_job[job] = machine.name
        subjects = self._subjects(machine)
        exit_code = 0
        if moves_cnames and self._is_cname_target(machine):
            exit_code, output = await self._run("drain", machine.host, *_job_options(job))
        if exit_code == 0:
            wait = ("--wait", "--timeout", str(DRAIN_TIMEOUT_S))
            exit_code, output = await self._run("drain", *subjects, *_job_options(job), *wait)
        if exit_code:
            self._oracle.on_failed_drain(machine, output, has_moved_cnames=moves_cnames)
            return False
        self._oracle.on_safe_to_stop(machine, "drain --wait")
        machine.holding_jobs.add(job)
        return True

    async def _clear(self, machine: Machine, job: str, subjects: list[str]) -> bool:
        """Return whether a deploy may go on to the next machine."""
        machine.holding_jobs.discard(job)
        options = (*_job_options(job), "--wait", "--timeout", str(CLEAR_TIMEOUT_S))
        exit_code, output = await self._run("clear", *subjects, *options)
        if exit_code == 0 and self._is_cname_target(machine):
            exit_code, output = await self._run("clear", machine.host, *options)
        if exit_code:
            self._oracle.on_failed_clear(machine, output)
            return False
        del machine.drained_name_by_job[job]
        self._oracle.on_cleared(machine)
        return True

    async def _move_database_from(self, machine: Machine) -> None:
        world = self._world
        replicas = [m for m in world.members_of("db") if m is not machine]
        replicas = [m for m in replicas if m.is_running and not m.drained_name_by_job]
        if "db" in self._fleet.extras and world.database_primary is machine and replicas:
            world.database_primary = replicas[0]
            await self._settle()

    async def deploy(self, step: Step) -> None:
        """Run the manual's loop, and restart each machine for ``step.period`` seconds.

        The release is harmless, or ``step.how`` it "breaks" or "fixes" the service ``step.target``,
        or "crashes".
        """
        for machine in self._world.machines:
            await self._move_database_from(machine)
            if not await self._drain(machine, DEPLOY_JOB):
                return
            machine.is_running = False
            if step.period:
                await trio.sleep(step.period)
            machine.is_running = step.how != "crashes"
            if step.how == "breaks":
                machine.broken_labels.add(step.target)
            elif step.how == "fixes":
                machine.broken_labels.discard(step.target)
            if not await self._clear(machine, DEPLOY_JOB, self._subjects(machine)):
                return

    async def drain(self, step: Step) -> None:
        """Drain a machine for the job ``step.target``, or with ``--no-keep-others`` if that is "".

        ``step.how`` is "forgets-cnames", or what happens during the wait; see `_interfere`.
        """
        machine = self._machine(step)
        await self._move_database_from(machine)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._interfere, machine, step.how)
            await self._drain(machine, step.target, moves_cnames=step.how != "forgets-cnames")

    async def _interfere(self, machine: Machine, how: str) -> None:
        await trio.sleep(2.5)
        if how == "restart":
            await self.restart(Step("restart", how="kill"))
        for other in self._world.machines:
            if other is not machine and how == "others-crash":
                other.is_running = False
            elif other is not machine and how == "others-lose-ipv4":
                other.has_ipv4 = False

    async def clear(self, step: Step) -> None:
        """Clear a job's drain; with "old-name", by the name that the machine had then."""
        machine = self._machine(step)
        if old_name := machine.drained_name_by_job.get(step.target):
            subjects = [old_name] if step.how == "old-name" else self._subjects(machine)
            await self._clear(machine, step.target, subjects)

    # ------------------------------------------------------------------------------------- faults

    async def break_service(self, step: Step) -> None:
        """Let a service fail on one machine, or on all if none is given."""
        for machine in self._world.machines:
            if step.server in (0, machine.number):
                machine.broken_labels.add(step.target)
        await self._await_page_checks()

    async def lose_ipv4(self, step: Step) -> None:
        self._machine(step).has_ipv4 = False
        await self._settle()

    async def repair(self, step: Step) -> None:
        """End all faults and drains, and wait until every machine is in DNS."""
        machines = self._world.machines
        if any(m.broken_labels or not (m.is_running and m.has_ipv4) for m in machines):
            for machine in machines:
                machine.is_running = machine.has_ipv4 = True
                machine.broken_labels.clear()
            await self._await_page_checks()
        await self.clear_retired(step)
        for machine in machines:
            for job in list(machine.drained_name_by_job):
                await self._clear(machine, job, self._subjects(machine))
        await self._await_all_machines()

    async def restart(self, step: Step) -> None:
        """Restart the leader, after a "term" or a "kill"."""
        self._is_reconfiguring = True
        leader = await self._find_leader()
        await self._simulation.stop(leader, step.how)
        await self._simulation.start(leader)
        await self._find_leader()
        self._is_reconfiguring = False
        await self._settle()

    async def _find_leader(self) -> str:
        for _ in range(ELECTION_TIMEOUT_S):
            for member in self._running_members:
                _, status = await self._simulation.request(member, "status")
                if status["role"] == "leader":
                    if self._fleet.election == "lease":  # A standby forwards no commands.
                        self._member = member
                    return member
            await trio.sleep(1)
        raise Violation("crash", f"there has been no leader for {ELECTION_TIMEOUT_S} s")

    # -------------------------------------------------------------------------- edits of the file

    async def _reload(self) -> None:
        self._is_reconfiguring = True
        await self._simulation.apply_truth()
        for member in self._simulation.members:
            await self._require("reload", member=member)
        self._is_reconfiguring = False

    async def rename(self, step: Step) -> None:
        self._machine(step).name += "x"
        await self._reload()

    async def renumber(self, step: Step) -> None:
        """Give a machine new addresses. Unless it is drained, the old ones keep working."""
        machine = self._machine(step)
        if not machine.holding_jobs:
            machine.old_addresses = machine.addresses
        machine.addresses_by_group = self._world.allocate_addresses()
        await self._reload()

    async def leave_group(self, step: Step) -> None:
        machine = self._machine(step)
        has_other_work = any(s.group != step.target for s in self._world.services_of(machine))
        if has_other_work and len(self._world.members_of(step.target)) > 1:
            machine.groups.discard(step.target)
            await self._reload()

    async def join_group(self, step: Step) -> None:
        machine = self._machine(step)
        machine.groups.add(step.target)
        await self._reload()
        await self._settle()

    async def replace(self, step: Step) -> None:
        """Retire a drained machine, and give its number and addresses to one with another name.

        In between, the file lacks both for ``step.period`` seconds.
        """
        world = self._world
        old = self._machine(step)
        if not old.holding_jobs:
            return
        position = world.machines.index(old)
        world.retired_machines.append(world.machines.pop(position))
        await self._reload()
        await trio.sleep(step.period)
        new = Machine(old.number, f"new-{old.name}", old.addresses_by_group, old.is_standby)
        world.machines.insert(position, new)
        await self._reload()
        await self._settle()

    async def clear_retired(self, step: Step) -> None:
        """Take the last step of each retirement."""
        while self._world.retired_machines:
            machine = self._world.retired_machines.pop()
            await self._require("clear", machine.name)
            if self._is_cname_target(machine):
                for job in machine.drained_name_by_job:
                    reason = job or "maintenance"
                    await self._require("clear", machine.host, *_job_options(reason))
            await self._settle()

    async def add_service(self, step: Step) -> None:
        """Add a name to the file, or restore a released one."""
        world = self._world
        service = EXTRA_SERVICES.get(step.target, Service(step.target))
        if service in world.released_services:
            world.released_services.remove(service)
        if service not in world.services:
            world.services.append(service)
            await self._reload()
            await self._settle()

    async def release_service(self, step: Step) -> None:
        """Delete a name from the file, which leaves its records as they are."""
        service = EXTRA_SERVICES[step.target]
        if service in self._world.services:
            self._world.services.remove(service)
            self._world.released_services.append(service)
            await self._reload()


def _job_options(job: str) -> tuple[str, ...]:
    return ("--reason", job or "maintenance", "--keep-others" if job else "--no-keep-others")
