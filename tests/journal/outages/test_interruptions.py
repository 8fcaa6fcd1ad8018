"""A crash, a restart, a leader change or a clock jump neither loses nor doubles an outage."""

import os
import shutil
from dataclasses import replace

import pytest

from dnslb.journal.files import list_journal_files
from dnslb.journal.outages.store import OutageStore
from dnslb.model.current_time import Now
from dnslb.model.dns.records import Failure
from dnslb.model.votes.conditions import Month
from tests.decide.controller_sim import make_balancer, make_endpoint, settings
from tests.journal.outages.reports import (
    API,
    SETTINGS,
    WWW,
    A,
    B,
    C,
    expire_closed_files,
    fail,
    hold,
    outages_in,
    report_of,
    start,
)
from tests.journal.recorded import MemberPair, restart_sim

pytestmark = pytest.mark.slow

REFUSED = "connection refused"


async def test_outage_lasts_through_a_crash_that_cuts_the_journal(journal) -> None:
    sim = start(journal)
    hold(sim, 40, {C: "down"})
    with list_journal_files(journal)[-1].open("ab") as file:
        file.write(b'{"is":"lb","wall":17')
    sim = restart_sim(sim, journal, "second", 15)
    sim.wait(2)
    hold(sim, 20, {A: "up", B: "up", C: "down"})
    hold(sim, 10, "up")
    expire_closed_files(journal)
    assert outages_in(await report_of(sim, journal)) == [(API, "down", 60, REFUSED)]
    assert outages_in(await report_of(sim, journal, kind="server")) == [(C, "down", 60, REFUSED)]


async def test_partial_outage_lasts_through_a_restart(journal) -> None:
    sim = start(journal)
    sim.command("pause")
    hold(sim, 40, {B: "down"})
    sim = restart_sim(sim, journal, "second", 5)
    hold(sim, 2, {A: "up"})
    fail(sim, 40, B)
    assert outages_in(await report_of(sim, journal)) == [
        (WWW, "partly-down", 80, f"{B}: {REFUSED}")
    ]


@pytest.mark.parametrize("completed_writes", [0, 1, 2])
async def test_crash_while_storing_is_repaired_at_the_next_start(
    journal, monkeypatch, completed_writes
) -> None:
    """The first file spans two months, so storing it takes two writes; the next file takes one."""
    sim = start(journal, now=Now(1000.0, 1000.0, Month(2027, 2).start_wall - 100))
    for _ in range(2):
        fail(sim, 60, C)
        sim.controller.rotate(sim.now.wall)
    expected = await report_of(sim, journal)
    assert outages_in(expected) == [(API, "down", 60, REFUSED)] * 2
    replace_file = os.replace
    outcomes = iter([True] * completed_writes)

    def replace_or_crash(source, target) -> None:
        if not next(outcomes, False):
            raise SystemExit
        replace_file(source, target)

    monkeypatch.setattr(os, "replace", replace_or_crash)
    with pytest.raises(SystemExit):
        OutageStore(journal).store_closed_files()
    monkeypatch.undo()
    assert await report_of(sim, journal) == expected
    OutageStore(journal).store_closed_files()
    assert await report_of(sim, journal) == expected
    expire_closed_files(journal)
    assert await report_of(sim, journal) == expected
    line_counts = [p.read_text().count("\n") for p in sorted(journal.parent.glob("outages/*"))]
    assert line_counts == [1, 2]


async def test_leader_change_during_an_outage_leaves_one_row_on_each_member(tmp_path) -> None:
    pair = MemberPair(tmp_path, SETTINGS)
    pair.vote_all({A: "up", B: "up", C: "up"})
    pair.wait(40)
    pair.vote_all({B: "down", C: "down"})
    pair.wait(40)
    pair.change_leader()
    pair.vote_all({})
    pair.wait(20)
    pair.vote_all({B: "up", C: "up"})
    pair.wait(10)
    journals = tmp_path / "a", tmp_path / "b"
    for members in (journals, journals[::-1], journals[:1], journals[1:]):
        assert outages_in(await report_of(pair.leader, *members)) == [(API, "down", 60, REFUSED)]


async def test_follower_records_that_a_failed_address_stayed_in_dns(tmp_path) -> None:
    pair = MemberPair(tmp_path, SETTINGS)
    pair.vote_all({A: "up", B: "up", C: "up"})
    pair.wait(40)
    pair.leader.refuse_writes(Failure("temporary", "no"))
    pair.vote_all({B: "down"})
    pair.wait(40)
    expected = [(WWW, "partly-down", 40, f"{B}: {REFUSED}")]
    assert outages_in(await report_of(pair.follower, tmp_path / "b")) == expected


async def test_other_members_store_fills_the_time_of_a_stopped_member(tmp_path) -> None:
    own_journal, peer_journal = tmp_path / "m1/journal", tmp_path / "m2/journal"
    own, peer = start(own_journal), start(peer_journal)
    fail(peer, 60, C)
    own = restart_sim(own, own_journal, "second", 130)
    hold(own, 10, "up")
    hold(peer, 10, "up")
    peer.controller.rotate(peer.now.wall)
    expire_closed_files(peer_journal)
    report = await report_of(own, own_journal, peer_journal, since_wall=own.now.wall - 200)
    assert (outages_in(report), report["no_data"]) == ([(API, "down", 60, REFUSED)], [])


@pytest.mark.parametrize("jump_s", [-3600.0, -100.0, 3600.0])
async def test_clock_jump_keeps_each_outage_and_its_duration(journal, jump_s) -> None:
    sim = start(journal)
    fail(sim, 60, C)
    sim.now = sim.now._replace(wall=sim.now.wall + jump_s)
    sim.controller.rotate(sim.now.wall, jumped_s=jump_s)
    fail(sim, 20, C)
    sim.controller.rotate(sim.now.wall)
    expire_closed_files(journal)
    assert [seconds for _, _, seconds, _ in outages_in(await report_of(sim, journal))] == [60, 20]


async def test_deleted_journal_keeps_the_stored_outages(journal) -> None:
    sim = start(journal)
    fail(sim, 60, C)
    sim.controller.rotate(sim.now.wall)
    OutageStore(journal).store_closed_files()
    shutil.rmtree(journal)
    sim = restart_sim(sim, journal, "second", 5)
    hold(sim, 10, "up")
    fail(sim, 20, C)
    sim.controller.rotate(sim.now.wall)
    expire_closed_files(journal)
    assert [seconds for _, _, seconds, _ in outages_in(await report_of(sim, journal))] == [60, 20]


@pytest.mark.parametrize("other_address", [C, "2001:db8::3"])
async def test_server_is_not_down_because_its_failed_check_is_the_first_after_a_restart(
    journal, other_address
) -> None:
    failing = make_endpoint(f"tcp://{C}:8080")
    server_names = ((C, "web3"), (other_address, "web3"))
    config = settings(
        replace(make_balancer(API, failing), server_names=server_names),
        replace(make_balancer(WWW, other_address), server_names=server_names),
    )
    sim = start(journal, config)
    hold(sim, 40, {failing.monitor.url: "down"})
    sim = restart_sim(sim, journal, "second", 5)
    hold(sim, 2, {failing.monitor.url: "down"})
    hold(sim, 20, {config.by_name[WWW].endpoints[0].monitor.url: "up"})
    report = await report_of(sim, journal, kind="server")
    assert [row[:3] for row in outages_in(report)] == [("web3", "partly-down", 60)]
    assert report["uptime"][0]["available"] == 1
