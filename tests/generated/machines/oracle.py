"""Judges drains and deploys from the machines and their clients alone.

It knows no endpoints, overrides or votes, so it cannot repeat an error in dnslb's reasoning.

- ``in-use``: at "safe to stop", a served or cached answer leads to the machine.
- ``last-server``: at "safe to stop", the machine is the only one on which a name works.
- ``drained``: a drained machine is in DNS again, although the name works elsewhere.
- ``no-address``: a name has lost its last IPv4 address. The operator never passes ``--yes``.
- ``stopped``: a harmless drain or clear fails, which stops a deploy.
- ``continued``: a clear succeeds, although a name fails on that machine and works on another.
- ``missing``: a working machine is not in DNS after its clear, or at the end.
"""

from collections.abc import Callable

from tests.generated.machines.clients import Clients
from tests.generated.machines.fleet import Machine, Service, World
from tests.generated.oracle import Violation

DETECTION_S = 10
"""How long dnslb may take to notice that a machine has failed or recovered."""


class MachineOracle:
    def __init__(self, world: World, clients: Clients, now: Callable[[], float]) -> None:
        self._world = world
        self._clients = clients
        self._now = now
        self._only_server_since: dict[tuple[Service, Machine], float] = {}
        self._published_services: set[Service] = set()

    def judge(self) -> None:
        """Check the rules that always hold. This is called every second."""
        served = self._clients.served()
        earlier = self._only_server_since
        self._only_server_since = {}
        for service in self._world.services:
            working = self._world.working_machines(service)
            if len(working) == 1:
                key = service, working[0]
                self._only_server_since[key] = earlier.get(key, self._now())
            self._check_values(service, served[service.fqdn])

    def _check_values(self, service: Service, values: set[str]) -> None:
        if any(":" not in value for value in values):
            self._published_services.add(service)
        elif service in self._published_services:
            raise Violation("no-address", f"{service.fqdn} has only {sorted(values)}")
        for machine in self._world.machines:
            is_back = machine.holding_jobs and values & machine.addresses
            if is_back and self._alternatives(service, machine):
                raise Violation("drained", f"{service.fqdn} leads to the drained {machine.name}")

    def _alternatives(self, service: Service, machine: Machine) -> list[Machine]:
        return [
            other
            for other in self._world.working_machines(service)
            if other is not machine and not self._may_be_drained(other)
        ]

    def _may_be_drained(self, machine: Machine) -> bool:
        return bool(machine.drained_name_by_job) or any(
            retired.addresses & machine.addresses for retired in self._world.retired_machines
        )

    # -------------------------------------------------------------------------------------- drain

    def on_safe_to_stop(self, machine: Machine, source: str) -> None:
        claim = f"{source} lets {machine.name} stop"
        names = [s.fqdn for s in (*self._world.services, *self._world.released_services)]
        if route := self._clients.find_route(names, machine.addresses):
            raise Violation("in-use", f"{claim}, but clients may follow {' -> '.join(route)}")
        for (service, only_server), since in self._only_server_since.items():
            if only_server is machine and self._now() - since > DETECTION_S:
                raise Violation("last-server", f"{claim}, but {service.fqdn} works only there")

    def on_failed_drain(self, machine: Machine, output: str, *, has_moved_cnames: bool) -> None:
        """Require a reason why clients still need the machine."""
        world = self._world
        fixed_names = [service.fqdn for service in world.released_services]
        if not has_moved_cnames:
            served = self._clients.served()
            fixed_names += [s.fqdn for s in world.services if machine.host in served[s.fqdn]]
        if self._clients.find_route(fixed_names, machine.addresses):
            return
        if not any(self._needs(service, machine) for service in world.services_of(machine)):
            raise Violation("stopped", f"no name needs {machine.name}, but drain failed: {output}")

    def _needs(self, service: Service, machine: Machine) -> bool:
        if self._alternatives(service, machine):
            return False
        if self._world.working_machines(service) or service.enough or service.is_cname:
            return True
        # The name fails everywhere, so any equivalent machine can take its clients.
        return not any(
            other is not machine
            and other.is_standby <= machine.is_standby
            and not self._may_be_drained(other)
            for other in self._world.members_of(service.group)
        )

    # -------------------------------------------------------------------------------------- clear

    def on_failed_clear(self, machine: Machine, output: str) -> None:
        if not self._harmed_services(machine):
            raise Violation("stopped", f"{machine.name} works, but clear failed: {output}")

    def on_cleared(self, machine: Machine) -> None:
        if self._may_be_drained(machine):
            return  # The job that clears the last drain gets the result.
        if harmed := self._harmed_services(machine):
            text = f"clear succeeded, but {harmed[0].fqdn} fails on {machine.name}"
            raise Violation("continued", text)
        if absence := self.describe_absence(machine):
            raise Violation("missing", f"clear succeeded, but {absence}")

    def _harmed_services(self, machine: Machine) -> list[Service]:
        """Return the names whose failure on this machine must stop a deploy."""
        services = self._world.services_of(machine)
        failing = [s for s in services if machine not in self._world.working_machines(s)]
        if failing == services:
            return failing
        return [service for service in failing if not self._is_excused(service)]

    def _is_excused(self, service: Service) -> bool:
        if working := self._world.working_machines(service):
            return 0 < service.enough <= len(working)
        return len(self._world.members_of(service.group)) > 1

    def describe_absence(self, machine: Machine) -> str:
        """Name a record that should have this undrained machine, but does not; "" if none."""
        served = self._clients.served()
        for service in self._world.services_of(machine):
            is_active = not (service.is_cname or (machine.is_standby and service.group == "web"))
            absent = set(machine.addresses_by_group[service.group]) - served[service.fqdn]
            if absent and is_active and machine in self._world.working_machines(service):
                return f"{service.fqdn} lacks {min(absent)} of {machine.name}"
        return ""
