"""Damage to a journal costs part of the history, and nothing else.

Each seed damages one place in the journals of a recorded leader and follower.
"""

import gzip
import json
import random
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from dnslb.control.history.load_recent_changes import load_recent_changes
from dnslb.control.history.queries import HistoryQueries
from dnslb.errors import HistoryUnavailable
from dnslb.journal.files import is_closed, list_journal_files, read_raw_lines
from dnslb.journal.queries import JournalArchive
from dnslb.journal.reader import readable_files
from dnslb.model.election.cluster import MemberResponses
from dnslb.model.grouping import group_by
from tests.decide.controller_sim import make_balancer, settings
from tests.journal.recorded import MemberPair

NAME = "www.example.org"
A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
WRONG_VALUES = (
    None,
    True,
    -1,
    10**30,
    1e308,
    -1e308,
    "",
    "wrong",
    "\ud800",
    [],
    [[]],
    {},
    {"a": 1},
)


@pytest.fixture(scope="module")
def recording(tmp_path_factory) -> tuple[Path, float]:
    """Return the directory with both members' journals, and the time at which they end."""
    directory = tmp_path_factory.mktemp("recording")
    pair = MemberPair(directory, settings(make_balancer(NAME, A, B, C)))
    pair.vote_all(dict.fromkeys((A, B, C), "up"))
    pair.wait(5)
    for address in (A, B):
        for vote in ("down", "up"):
            pair.vote_all({address: vote})
            pair.wait(5)
        for member in (pair.leader, pair.follower):
            member.controller.rotate(member.now.wall)
        pair.change_leader()
    pair.leader.command("drain", C)
    pair.wait(5)
    return directory, pair.leader.now.wall


def cluster_queries(directory: Path) -> HistoryQueries:
    async def query_peer(path, parameters) -> MemberResponses:
        peer = HistoryQueries(JournalArchive(directory / "b"))
        return MemberResponses({"b": await peer.serve_peer_query(path, parameters)}, {})

    return HistoryQueries(JournalArchive(directory / "a"), query_peer)


def write_lines(path: Path, lines: list[bytes]) -> None:
    data = b"".join(lines)
    path.write_bytes(gzip.compress(data) if is_closed(path) else data)


def value_positions(value: Any) -> Iterator[tuple[Any, Any]]:
    if isinstance(value, dict | list):
        for key in value if isinstance(value, dict) else range(len(value)):
            yield value, key
            yield from value_positions(value[key])


def damage_file(path: Path, rng: random.Random) -> bool:
    """Damage a file, and return whether that is certain to be detectable."""
    lines = [*read_raw_lines(path)]
    indexes_by_kind = group_by(range(len(lines) - 1), lambda i: json.loads(lines[i])["is"])
    index = rng.choice(rng.choice([*indexes_by_kind.values()]))
    line = lines[index]
    how = rng.choice(["cut", "noise", "nested", "gzip", "drop", "repeat", *["value"] * 6])
    match how:
        case "gzip" if is_closed(path):
            data = path.read_bytes()
            path.write_bytes(data[: rng.randrange(1, len(data))])
            return True
        case "cut" | "gzip":
            lines[index] = line[: rng.randrange(1, len(line) - 1)] + rng.choice([b"", b"\n"])
        case "noise":
            lines[index] = rng.randbytes(len(line)) + b"\n"
        case "nested":
            lines[index] = line[:-2] + b',"x":' + b"[" * 5000 + b"}\n"
        case "drop":
            del lines[index]
        case "repeat":
            lines.insert(rng.randrange(len(lines)), line)
        case "value":
            document = json.loads(line)
            container, key = rng.choice([*value_positions(document)])
            container[key] = rng.choice(WRONG_VALUES)
            lines[index] = json.dumps(document, separators=(",", ":")).encode() + b"\n"
    write_lines(path, lines)
    return how in ("cut", "gzip", "noise", "nested")


@pytest.mark.slow
@pytest.mark.parametrize(
    "seeds",
    [range(3), pytest.param(range(3, 200), marks=pytest.mark.slow)],
    ids=["few", "many"],
)
async def test_queries_survive_damage_and_name_the_file(recording, tmp_path, caplog, seeds) -> None:
    source, end_wall = recording
    for seed in seeds:
        rng = random.Random(seed)
        directory = shutil.copytree(source, tmp_path / f"seed-{seed}")
        path = rng.choice(list_journal_files(directory / rng.choice("ab")))
        is_detectable = damage_file(path, rng)
        queries = cluster_queries(directory)
        assert await load_recent_changes(queries, (), end_wall), seed
        rows, rows_warning = await queries.query_availability(0, end_wall)
        events, events_warning = await queries.query_events(0, [])
        assert events, seed
        assert {A, B, C} <= {row["address"] for row in rows}, seed
        if is_detectable:
            # The other member's journal fills the gap.
            outages = {row["address"]: row["outages"] for row in rows}
            assert outages == {None: 0, A: 1, B: 1, C: 0}, seed
            for warning in (rows_warning, events_warning):
                assert "the history has a gap" in warning, seed
                assert str(path) in warning, seed
        for age_s in (0, 6, 16):
            with suppress(HistoryUnavailable):
                await queries.explain_at(NAME, end_wall - age_s)
        assert not [record for record in caplog.records if record.exc_info], seed


@pytest.mark.parametrize(
    "replacement", [b'"guard_wall":-', b'"guard_wall'], ids=["checksum", "syntax"]
)
async def test_lines_after_a_damaged_one_are_used(recording, tmp_path, caplog, replacement) -> None:
    source, _ = recording
    directory = shutil.copytree(source / "a", tmp_path / "a")
    queries = HistoryQueries(JournalArchive(directory))
    intact = await queries.query_changes(0), await queries.query_events(0, [])
    path = list_journal_files(directory)[0]
    write_lines(path, [b"".join(read_raw_lines(path)).replace(b'"guard_wall":', replacement, 1)])
    damaged = await queries.query_changes(0), await queries.query_events(0, [])
    for before, after in zip(intact, damaged, strict=True):
        assert after.value == before.value
        assert "gap" not in before.missing
        assert str(path) in after.missing
    assert caplog.text.count(str(path)) == 1


async def test_file_that_cannot_be_opened_affects_only_its_period(recording, tmp_path) -> None:
    source, end_wall = recording
    directory = shutil.copytree(source / "a", tmp_path / "a")
    path = list_journal_files(directory)[1]
    path.unlink()
    path.mkdir()
    queries = HistoryQueries(JournalArchive(directory))
    rows, warning = await queries.query_availability(0, end_wall)
    assert f"{path} (Is a directory)" in warning
    assert 15 < rows[0]["up_seconds"] <= 20  # The file had 10 of the 30 s.
    assert (await queries.query_availability(end_wall - 1, end_wall)).missing == ""


async def test_unforeseen_error_ends_only_the_query(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(JournalArchive, "changes", lambda *_: {}["key"])
    with pytest.raises(HistoryUnavailable, match="cannot be interpreted: KeyError"):
        await load_recent_changes(HistoryQueries(JournalArchive(tmp_path)), (), 0.0)


async def test_file_missing_between_two_others_is_reported_as_a_gap(recording, tmp_path) -> None:
    source, end_wall = recording
    directory = shutil.copytree(source / "a", tmp_path / "a")
    first_file, middle_file, last_file = readable_files(directory)
    middle_file.path.unlink()
    queries = HistoryQueries(JournalArchive(directory))
    for result in (
        await queries.query_availability(0, end_wall),
        await queries.query_events(0, []),
        await queries.query_changes(0),
    ):
        assert "the history has a gap" in result.missing
        assert f"{middle_file.path} (the file is missing)" in result.missing
    assert not (await queries.query_events(last_file.header.wall, [])).missing
    first_file.path.unlink()  # The oldest files expire, which is no gap.
    assert "gap" not in (await queries.query_events(0, [])).missing


async def test_missing_newest_file_is_reported_as_a_gap(recording, tmp_path) -> None:
    source, end_wall = recording
    directory = shutil.copytree(source / "a", tmp_path / "a")
    last_file = readable_files(directory)[-1]
    last_file.path.unlink()
    archive = JournalArchive(directory)
    queries = HistoryQueries(archive)
    rows, warning = await queries.query_availability(0, end_wall + 100)
    assert f"{last_file.path} (the file is missing)" in warning
    assert 20 < rows[0]["up_seconds"] <= 25  # The last known state is not extended to the present.
    assert "the history has a gap" in (await queries.query_events(end_wall - 1, [])).missing
    with pytest.raises(HistoryUnavailable, match="the next journal file cannot be read"):
        archive.status_at(end_wall)


@pytest.mark.parametrize("content", [b"", gzip.compress(b"")], ids=["truncated", "compressed"])
async def test_emptied_file_is_reported_as_a_gap(recording, tmp_path, content) -> None:
    source, _ = recording
    directory = shutil.copytree(source / "a", tmp_path / "a")
    _, middle_file, last_file = readable_files(directory)
    middle_file.path.write_bytes(content)
    last_file.path.write_bytes(b"")  # The current file is empty for a moment after its creation.
    archive = JournalArchive(directory)
    warning = (await HistoryQueries(archive).query_events(0, [])).missing
    assert warning.startswith("the history has a gap")
    assert f"{middle_file.path} (the file is empty)" in warning
    assert str(last_file.path) not in warning
    with pytest.raises(HistoryUnavailable, match="the next journal file cannot be read"):
        archive.status_at(last_file.header.wall)
