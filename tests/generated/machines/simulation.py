"""Connects the simulated installation to a `World` of machines, and to their clients."""

from functools import partial
from pathlib import Path
from typing import Any

import trio

from dnslb.model.checks.monitor import Monitor
from tests.generated.config_files import write_member_files
from tests.generated.ground_truth import GroundTruth
from tests.generated.io_doubles import FakeCheckBackend
from tests.generated.machines.clients import Clients
from tests.generated.machines.command_line import run_dnslbctl
from tests.generated.machines.config_file import render_tables
from tests.generated.machines.fleet import ZONE, Fleet, World
from tests.generated.machines.steps import Operator
from tests.generated.name_servers import MANAGED_TYPES, FakeNameServer, RRsets, changed_values
from tests.generated.network import Service
from tests.generated.providers import NAME_SERVER_IPS_BY_LABEL
from tests.generated.scenario import Name, Provider, Scenario, record_type
from tests.generated.simulation import Log, Simulation, run_scenario
from tests.generated.windows.plans import Calendar
from tests.generated.windows.steps import WindowOperator

HOST_TTL_S = 5


class _MachineChecks(FakeCheckBackend):
    def __init__(self, world: World, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._world = world

    def _state_of(self, monitor: Monitor, address: str) -> str:
        fqdn = monitor.cname.name if monitor.cname else monitor.host_header or ""
        return self._world.response(address, fqdn.partition(".")[0])


class FleetSimulation(Simulation):
    def __init__(self, fleet: Fleet, truth: GroundTruth, directory: Path) -> None:
        super().__init__(truth, directory)
        self.world = World(fleet)
        self.clients = Clients(truth.now)
        (provider,) = self._simulators_by_provider.values()
        self._zone = provider._zones_by_name[ZONE]
        self._secondary_zones = {ZONE: self._zone.rrsets}
        secondary = FakeNameServer(self._secondary_zones.get)
        self.network.services[NAME_SERVER_IPS_BY_LABEL["ns2"], 53] = Service(secondary.respond)
        self._hosts_zone.on_change = lambda _, rrsets: self._serve("hosts", rrsets)

    async def play(self, log: Log) -> None:
        self._zone.on_change = partial(self._on_zone_change, log)
        operator = WindowOperator if isinstance(self.world.fleet, Calendar) else Operator
        await operator(self, log).run()

    async def dnslbctl(self, member: str, *arguments: str) -> tuple[int, str]:
        return await run_dnslbctl(self.network, member, *arguments)

    def open_check_backend(self, *arguments: Any) -> FakeCheckBackend:
        return _MachineChecks(self.world, self.truth, *arguments)

    def _write_config_files(self, settings_by_provider: dict[Provider, dict[str, object]]) -> None:
        tables = render_tables(self.world)
        write_member_files(self.truth, self.directory, settings_by_provider, tables)

    def _host_records(self) -> RRsets:
        return super()._host_records() | {
            (machine.host, record_type(address)): (HOST_TTL_S, frozenset({address}))
            for machine in self.world.machines
            for address in machine.addresses_by_group["web"]
        }

    def _on_zone_change(self, log: Log, old_rrsets: RRsets, rrsets: RRsets) -> None:
        for fqdn, old_values, values in changed_values(old_rrsets, rrsets):
            log(f"DNS: {fqdn} {sorted(old_values)} -> {sorted(values)}")
        self._serve("primary", rrsets)
        self.nursery.start_soon(self._transfer, rrsets)

    async def _transfer(self, rrsets: RRsets) -> None:
        await trio.sleep(self.world.fleet.lag_s)
        self._secondary_zones[ZONE] = rrsets
        self._serve("secondary", rrsets)

    def _serve(self, name_server: str, rrsets: RRsets) -> None:
        answers = {
            (name, value.removesuffix(".")): ttl
            for (name, rtype), (ttl, values) in rrsets.items()
            if rtype in MANAGED_TYPES
            for value in values
        }
        self.clients.observe(name_server, answers)


def run_fleet(fleet: Fleet, log: Log | None = None) -> None:
    """Run a scenario with machines. Raises `Violation`, or whatever ended a member."""
    installation = Scenario(
        fleet.seed,
        # This name is never configured. It only gives the provider its zone.
        names=(Name("unused", (), zone=ZONE, later=True),),
        provider=fleet.provider,
        members={"singleton": 1, "lease": 2, "raft": 3}[fleet.election],
        lease_s=15 if fleet.election == "lease" else 0,
    )
    run_scenario(installation, log, partial(FleetSimulation, fleet))
