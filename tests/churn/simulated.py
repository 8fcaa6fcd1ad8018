"""Runs the churn on real instances in simulated time, which needs a process of its own."""

import logging
from collections.abc import Callable, Collection
from pathlib import Path
from unittest import mock

import trio

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.result import PASS_RESULT, CheckResult
from tests.churn.workload import ZONE, Churn
from tests.generated import io_doubles
from tests.generated.ground_truth import GroundTruth
from tests.generated.name_servers import values_at
from tests.generated.scenario import Name, Scenario
from tests.generated.simulation import Simulation, patched_io

_FAILURE = CheckResult(False, Reason("status", status=503))


def run_simulated_churn(
    directory: Path,
    member_count: int,
    round_count: int,
    round_s: float,
    *,
    interval_s: int,
    rounds_per_transfer: float = 2.5,
    on_round: Callable[[Churn], None] = lambda churn: None,
) -> None:
    """Run the rounds, and check after each that DNS has followed it.

    The members' state directories are in ``directory / "state"``.
    """
    names = (Name("www", (1,)),)
    scenario = Scenario(
        1, names, members=member_count, raft_profile="wan", journal=True, guard=False
    )
    churn = Churn(directory / "churn.json", interval_s)
    clock = io_doubles.JumpingClock()
    simulation = Simulation(GroundTruth(scenario, clock.current_time), directory)

    class Checks(io_doubles.FakeCheckBackend):
        def start(self, key: object, monitor: Monitor, names: Collection[str]) -> CheckResult:
            return _FAILURE if monitor.host in churn.failed_addresses else PASS_RESULT

    async def configure() -> None:
        await simulation.apply_truth()
        for member in simulation.members:
            path = directory / f"{member}.toml"
            path.write_text(path.read_text() + churn.tables_toml)

    async def run() -> None:
        trio.socket.set_custom_socket_factory(simulation.network)
        trio.socket.set_custom_hostname_resolver(simulation)
        async with trio.open_nursery() as simulation.nursery:
            churn.write_targets()
            await configure()
            for member in simulation.members:
                await simulation.start(member)
            await trio.sleep(45)
            for _ in range(round_count):
                end_time = trio.current_time() + round_s
                churn.advance()
                await configure()
                errors = await churn.operate(
                    simulation.members, simulation.request, rounds_per_transfer
                )
                assert not errors, errors
                churn.write_targets()
                await trio.sleep_until(end_time)
                deleted_records = {name: set() for name in churn.deleted_names}
                for name, expected in (churn.expected_records | deleted_records).items():
                    served = values_at(simulation._resolvable_records(ZONE), name)
                    assert served == expected, (churn.round, name, served, expected)
                on_round(churn)
            simulation.nursery.cancel_scope.cancel()

    logging.disable(logging.WARNING)
    # Nobody else edits the zone, and the double's responses would cost more than the churn.
    rare_polls = mock.patch("dnslb.providers.bind.soa_polling.ROUND_S", 60.0)
    with (
        rare_polls,
        mock.patch.object(io_doubles, "FakeCheckBackend", Checks),
        patched_io(simulation, clock),
    ):
        trio.run(run, clock=clock)
