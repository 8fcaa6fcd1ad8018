"""The history of one name equals that name's part of the whole history, and costs less."""

from pathlib import Path

import pytest

from dnslb.control.history.queries import HistoryQueries
from dnslb.control.why import why_message
from dnslb.journal import reader
from dnslb.journal.files import list_journal_files
from dnslb.journal.queries import JournalArchive
from dnslb.model.election.cluster import MemberResponses
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.journal.recorded import attach_recorder, run_random_faults

# The first name is also a part of the next two.
NAMES = ("www.example.org", "a.www.example.org", "www.example.org.example.org", "b.example.org")
FAILED_ADDRESS = "192.0.2.1"


def start_recording(directory: Path) -> ControllerSim:
    lbs = [make_balancer(n, FAILED_ADDRESS, f"192.0.2.{i}") for i, n in enumerate(NAMES, 2)]
    sim = attach_recorder(ControllerSim(settings(*lbs)), directory).start()
    sim.vote_all("up")
    sim.wait(30)
    sim.vote_all({FAILED_ADDRESS: "down"})
    sim.wait(10)
    return sim


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
async def test_availability_of_a_name_is_the_same_from_this_member_and_a_peer(tmp_path, seed):
    now_wall = run_random_faults(start_recording(tmp_path), tmp_path, 30, seed).now.wall
    local = HistoryQueries(JournalArchive(tmp_path))

    async def query_peer(path, parameters) -> MemberResponses:
        return MemberResponses({"peer": await local.serve_peer_query(path, parameters)}, {})

    remote = HistoryQueries(JournalArchive(tmp_path / "none"), query_peer)
    all_rows, _ = await local.query_availability(0, now_wall)
    for name in NAMES:
        expected = [row for row in all_rows if row["lb"] == name]
        assert len(expected) == 3
        for queries in (local, remote):
            assert (await queries.query_availability(0, now_wall, name)).value == expected


@pytest.mark.parametrize("name", NAMES)
def test_past_explanation_needs_no_lines_of_other_names(tmp_path, name):
    at_wall = start_recording(tmp_path).now.wall
    archive = JournalArchive(tmp_path)
    of_one, of_all = (
        why_message(status, status.loadbalancers[name], now)
        for status, now in (archive.status_at(at_wall, name), archive.status_at(at_wall))
    )
    assert of_one == of_all
    assert of_one["changes"]


def test_status_and_changes_of_other_names_are_not_decoded(tmp_path, monkeypatch):
    at_wall = start_recording(tmp_path).now.wall
    decoded = []
    decode = reader.from_bytes
    monkeypatch.setattr(reader, "from_bytes", lambda line: decoded.append(line) or decode(line))
    archive = JournalArchive(tmp_path)
    assert [*archive.health(0, "b.example.org").timelines] == ["b.example.org"]
    archive.status_at(at_wall, "b.example.org")
    assert [*archive.events(0)]
    lines = [line for line in decoded if line.startswith((b'{"is":"lb"', b'{"is":"change"'))]
    assert lines
    assert all(b"b.example.org" in line for line in lines)


def test_zeroed_block_between_lines_of_other_names_is_reported(tmp_path):
    start_recording(tmp_path)
    (path,) = list_journal_files(tmp_path)
    data = bytearray(path.read_bytes())
    start = data.rindex(b'"name":"a.www.example.org"')
    end = data.rindex(b'"name":"www.example.org.example.org"')
    start, end = sorted((start, end))
    data[start:end] = bytes(end - start)
    path.write_bytes(data)
    archive = JournalArchive(tmp_path)
    archive.health(0, "b.example.org")
    assert [*archive.damage] == [str(path)]
