"""The history calls a server failed only if `servers` does: a spare has no downtime."""

from pathlib import Path

import pytest

from dnslb.api import messages
from dnslb.control.history.queries import HistoryQueries
from dnslb.control.history.server_availability import server_availability
from dnslb.journal.queries import JournalArchive
from dnslb.model.balancers.loadbalancer import LoadBalancer
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings
from tests.journal.recorded import attach_recorder

NAME = "db.example.org"
PRIMARY, REPLICA = "192.0.2.21", "192.0.2.22"
DATABASE = make_balancer(NAME, PRIMARY, REPLICA, enough=1)
WRONG_ROLE = "the Redis server is a replica"


def start(directory: Path, lb: LoadBalancer = DATABASE) -> ControllerSim:
    sim = attach_recorder(ControllerSim(settings(lb)), directory)
    sim.failure_text = WRONG_ROLE
    return sim.start()


def hold(sim: ControllerSim, seconds: float, votes: dict[str, str]) -> None:
    sim.vote_all(votes)
    sim.wait(seconds)


async def by_server(directory: Path, sim: ControllerSim) -> dict[str, messages.ServerAvailability]:
    records, _ = await HistoryQueries(JournalArchive(directory)).query_health(0, sim.now.wall)
    return {row["address"]: row for row in server_availability(records, sim.now.wall)}


@pytest.mark.parametrize("head_start_s", [0, 3])
async def test_replica_has_no_outage_and_no_uptime(tmp_path: Path, head_start_s: int) -> None:
    sim = start(tmp_path)
    if head_start_s:
        hold(sim, head_start_s, {REPLICA: "down"})
    hold(sim, 20, {PRIMARY: "up", REPLICA: "down"})
    rows = await by_server(tmp_path, sim)
    assert (rows[PRIMARY]["available"], rows[REPLICA]["available"]) == (1, None)
    assert (rows[REPLICA]["down_seconds"], rows[REPLICA]["recent_outages"]) == (0, [])


async def test_switchover_is_an_outage_of_the_old_primary_only(tmp_path: Path) -> None:
    sim = start(tmp_path)
    hold(sim, 20, {PRIMARY: "up", REPLICA: "down"})
    hold(sim, 10, {PRIMARY: "down"})
    hold(sim, 30, {REPLICA: "up"})
    rows = await by_server(tmp_path, sim)
    (outage,) = rows[PRIMARY]["recent_outages"]
    assert outage["ended_at"] is not None
    assert 10 <= rows[PRIMARY]["down_seconds"] < 15
    assert (rows[REPLICA]["available"], rows[REPLICA]["outages"]) == (1, 0)


async def test_replica_counts_as_down_while_its_name_stays_down(tmp_path: Path) -> None:
    sim = start(tmp_path)
    hold(sim, 20, {PRIMARY: "up", REPLICA: "down"})
    hold(sim, 70, {PRIMARY: "down"})
    hold(sim, 10, {PRIMARY: "up"})
    assert (await by_server(tmp_path, sim))[REPLICA]["down_seconds"] == pytest.approx(70, abs=2)


async def test_server_that_fails_beside_enough_others_is_down_throughout(tmp_path: Path) -> None:
    sim = start(tmp_path)
    sim.failure_text = "connection refused"
    hold(sim, 70, {PRIMARY: "up", REPLICA: "up"})
    hold(sim, 600, {REPLICA: "down"})
    row = (await by_server(tmp_path, sim))[REPLICA]
    assert row["down_seconds"] == pytest.approx(600, abs=10)
    assert [outage["ended_at"] for outage in row["recent_outages"]] == [None]


async def test_brief_failure_of_a_replica_is_an_outage(tmp_path: Path) -> None:
    sim = start(tmp_path)
    hold(sim, 20, {PRIMARY: "up", REPLICA: "down"})
    sim.failure_text = "timed out after 2 s"
    hold(sim, 30, {})
    sim.failure_text = WRONG_ROLE
    hold(sim, 20, {})
    row = (await by_server(tmp_path, sim))[REPLICA]
    assert (row["outages"], row["down_seconds"]) == (1, pytest.approx(30, abs=2))


async def test_withdrawal_time_of_a_server_that_becomes_a_spare_is_kept(tmp_path: Path) -> None:
    sim = start(tmp_path)
    hold(sim, 70, {PRIMARY: "up", REPLICA: "up"})
    hold(sim, 20, {REPLICA: "down"})
    queries = HistoryQueries(JournalArchive(tmp_path))
    rows, _ = await queries.query_availability(0, sim.now.wall)
    (row,) = (row for row in rows if row["address"] == REPLICA)
    assert row["outages"] == 1
    assert row["withdrawal_seconds"] is not None


async def test_server_that_passes_at_another_priority_is_up(tmp_path: Path) -> None:
    role_check = make_endpoint(f"tcp://{REPLICA}:8008")
    standby_check = make_endpoint(f"tcp://{REPLICA}:5432", priority=1)
    sim = start(tmp_path, make_balancer(NAME, PRIMARY, role_check, standby_check))
    hold(sim, 20, {PRIMARY: "up", role_check.monitor.url: "down", standby_check.monitor.url: "up"})
    row = (await by_server(tmp_path, sim))[REPLICA]
    assert (row["partly_down_seconds"], row["available"]) == (0, 1)
