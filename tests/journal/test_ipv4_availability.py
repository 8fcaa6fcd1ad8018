"""`availability` shows the time for which a dual-stack name had no working IPv4 address."""

from pathlib import Path

import pytest

from dnslb.api import messages
from dnslb.control.history.queries import HistoryQueries
from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.journal.queries import JournalArchive
from dnslb.model.election.cluster import MemberResponses
from dnslbctl.render.availability import availability_page
from dnslbctl.text.output import Terminal
from tests.decide.controller_sim import ControllerSim
from tests.decide.dual_stack import PRIMARY, PRIMARY_V4, PRIMARY_V6, STANDBY, settings_of
from tests.journal.recorded import attach_recorder


def recorded_sim(directory: Path, *priorities: tuple[str, ...]) -> ControllerSim:
    sim = attach_recorder(ControllerSim(settings_of(*priorities)), directory).start()
    sim.vote_all("up")
    sim.wait(30)
    return sim


def fail_for_15_s(sim: ControllerSim, *addresses: str) -> None:
    sim.vote_all(dict.fromkeys(addresses, "down"))
    sim.wait(15)
    sim.vote_all("up")
    sim.wait(30)


async def report(directory: Path, sim: ControllerSim) -> list[messages.Availability]:
    rows, _ = await HistoryQueries(JournalArchive(directory)).query_availability(0, sim.now.wall)
    return rows


@pytest.mark.slow
async def test_ipv4_outage_has_its_own_row_and_changes_no_other_figure(tmp_path: Path) -> None:
    sim = recorded_sim(tmp_path, PRIMARY)
    fail_for_15_s(sim, PRIMARY_V4)
    name, *endpoints = rows = await report(tmp_path, sim)
    assert (name["available"], name["outages"], name["ipv4_down_seconds"]) == (1, 0, 15)
    assert [[*row] for row in endpoints] == [[*name]] * 2
    lines = availability_page(rows, Terminal(width=100, colour=False, unicode=True))
    assert lines[2].split()[:7] == ["over", "IPv4", "79.166", "%", "1", "15s", "15s"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("priorities", "failed", "down_s"),
    [
        ([PRIMARY], PRIMARY, 15),
        ([PRIMARY], [PRIMARY_V6], 0),
        ([PRIMARY, STANDBY], [PRIMARY_V4], 0),
        ([(PRIMARY_V4,)], [PRIMARY_V4], None),
    ],
)
async def test_only_time_without_any_ipv4_address_of_a_dual_stack_name_counts(
    tmp_path: Path, priorities: list[tuple[str, ...]], failed: list[str], down_s: float | None
) -> None:
    sim = recorded_sim(tmp_path, *priorities)
    fail_for_15_s(sim, *failed)
    assert (await report(tmp_path, sim))[0]["ipv4_down_seconds"] == down_s


async def test_drain_counts_until_the_name_lists_no_ipv4_address(tmp_path: Path) -> None:
    sim = recorded_sim(tmp_path, PRIMARY)
    assert sim.command("drain", PRIMARY_V4, is_confirmed=True).ok
    sim.wait(15)
    sim.settings = settings_of([PRIMARY_V6])
    sim.feed(SettingsChanged(sim.settings))
    sim.wait(30)
    assert (await report(tmp_path, sim))[0]["ipv4_down_seconds"] == 15


@pytest.mark.slow
async def test_outage_that_only_another_member_recorded_counts(tmp_path: Path) -> None:
    sim = recorded_sim(tmp_path / "peer", PRIMARY)
    fail_for_15_s(sim, PRIMARY_V4)
    attach_recorder(ControllerSim(sim.settings, now=sim.now), tmp_path / "own").start()
    peer = HistoryQueries(JournalArchive(tmp_path / "peer"))

    async def query_peer(path, parameters) -> MemberResponses:
        return MemberResponses({"peer": await peer.serve_peer_query(path, parameters)}, {})

    queries = HistoryQueries(JournalArchive(tmp_path / "own"), query_peer)
    rows, _ = await queries.query_availability(0, sim.now.wall)
    assert rows[0]["ipv4_down_seconds"] == 15


@pytest.mark.slow
@pytest.mark.parametrize(
    ("unknown", "duration_s", "cells"),
    [([PRIMARY_V4], 30, ["33s"]), ([PRIMARY_V4], 2, []), ([PRIMARY_V6], 30, []), (PRIMARY, 30, [])],
)
async def test_time_in_which_only_ipv4_was_unknown_gets_the_row(
    tmp_path: Path, unknown: list[str], duration_s: float, cells: list[str]
) -> None:
    sim = recorded_sim(tmp_path, PRIMARY)
    sim.vote_all(dict.fromkeys(unknown, "unknown"))
    sim.wait(duration_s)
    rows = await report(tmp_path, sim)
    lines = availability_page(rows, Terminal(width=100, colour=False, unicode=True))
    # The time includes the 3 s before the first results.
    assert [line.split()[-1] for line in lines if "over IPv4" in line] == cells
