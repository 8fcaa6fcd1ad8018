"""History queries across a restart, within an outage, and for periods without data."""

import gzip
import os
import random
from dataclasses import replace
from functools import partial, reduce
from pathlib import Path

import pytest
import trio
from msgspec import structs

from dnslb.control.history.availability import merge_health, summarize_health
from dnslb.control.history.queries import HistoryQueries
from dnslb.control.why import why_message
from dnslb.decide.events_and_actions import (
    EndpointsDiscovered,
    LeaseChanged,
    PublicationChecked,
    SettingsChanged,
    StateLoaded,
    ZoneResultBatch,
)
from dnslb.errors import HistoryUnavailable
from dnslb.journal.files import JournalFileWriter, list_journal_files
from dnslb.journal.queries import JournalArchive
from dnslb.journal.reader import read_lines
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.loadbalancer import (
    ANY_ADDRESS,
    EndpointSource,
    EndpointSpec,
    LoadBalancer,
)
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor
from dnslb.model.dns.records import Failure, RRsetKey, ServerLag, VerificationReport
from dnslb.model.election.cluster import MemberResponses
from dnslb.model.state.decision_rows import OwnedRRset
from dnslb.model.state.stored_state import State
from dnslb.model.views.status import LogEntry
from dnslb.model.votes.availability import AvailabilityStats
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.journal.recorded import attach_recorder

NAME = "www.example.org"
HEALTHY_ADDRESSES = ("192.0.2.1", "192.0.2.2", "192.0.2.3")


def start_sim(directory, previous_sim: ControllerSim | None = None) -> ControllerSim:
    """A daemon with three endpoints in DNS; it starts ten minutes after ``previous_sim``."""
    sim = ControllerSim(settings(make_balancer(NAME, *HEALTHY_ADDRESSES)))
    if previous_sim is not None:
        sim.now, sim.state, sim.records = (
            previous_sim.now.advanced_by(600),
            previous_sim.state,
            previous_sim.records,
        )
    attach_recorder(sim, directory, f"run {previous_sim is not None}").start()
    sim.vote_all("up")
    sim.wait(30)
    return sim


def read_availability(
    directory: Path, sim: ControllerSim, since_wall: float = 0.0
) -> list[AvailabilityStats]:
    records = merge_health([JournalArchive(directory).health(since_wall)], sim.now.wall)
    return [summarize_health(record, sim.now.wall) for record in records]


def history_queries_for(
    directory: Path, member: str, *peers: str, unreachable_peer: str = ""
) -> HistoryQueries:
    """Return the queries of ``member``, which reaches ``peers`` but not ``unreachable_peer``."""

    async def query_peers(path, parameters) -> MemberResponses:
        responses_by_peer = {
            peer: await history_queries_for(directory, peer).serve_peer_query(path, parameters)
            for peer in peers
        }
        return MemberResponses(
            responses_by_peer, {unreachable_peer: "it does not answer"} if unreachable_peer else {}
        )

    return HistoryQueries(JournalArchive(directory / member), query_peers)


def explain_at(archive: JournalArchive, at_wall: float):
    status, now = archive.status_at(at_wall)
    return why_message(status, status.loadbalancers[NAME], now)


@pytest.mark.slow
def test_an_outage_is_explained_with_its_votes_also_after_a_restart(tmp_path) -> None:
    sim = start_sim(tmp_path)
    sim.vote("a1", {"192.0.2.2": "down"})
    sim.vote("a2", {"192.0.2.2": "down"})
    sim.wait(7)
    outage_wall = sim.now.wall
    sim.wait(5)
    sim.vote_all("up")
    sim.wait(60)
    start_sim(tmp_path, previous_sim=sim)

    archive = JournalArchive(tmp_path)
    explanation = explain_at(archive, outage_wall)
    assert explanation["published"] == ["192.0.2.1", "192.0.2.3"]
    (failed_endpoint,) = [
        endpoint for endpoint in explanation["endpoints"] if endpoint["address"] == "192.0.2.2"
    ]
    assert failed_endpoint["state"] == "down"
    assert {name: vote["vote"] for name, vote in failed_endpoint["votes"].items()} == {
        "a1": "down",
        "a2": "down",
        "a3": "up",
    }
    assert failed_endpoint["votes"]["a1"]["message"] == "connection refused"
    assert failed_endpoint["votes"]["a1"]["age_seconds"] == 7.0
    assert explanation["term"] == 0
    assert explanation["plan_id"] == sim.applied_plans[1].id
    assert explain_at(archive, outage_wall - 10)["published"] == [*HEALTHY_ADDRESSES]


@pytest.mark.slow
def test_stale_name_server_responses_are_kept_in_history(tmp_path) -> None:
    """They also appear in a later file, although they were not reported again."""
    key = RRsetKey(NAME, "A")
    lag = ServerLag(
        "ns2", silent=False, sentence="", names=(str(key),), count=1, since_wall=0.0, overdue=True
    )
    sim = start_sim(tmp_path)
    sim.vote_all({"192.0.2.2": "down"})
    sim.feed(
        ZoneResultBatch(
            (
                PublicationChecked(
                    VerificationReport(
                        "example.org", lagging=(lag,), served_ips=((key, HEALTHY_ADDRESSES),)
                    )
                ),
            )
        )
    )
    sim.wait(5)
    sim.controller.rotate(sim.now.wall)
    sim.wait(5)
    lag_wall = sim.now.wall - 1
    sim.feed(PublicationChecked(VerificationReport("example.org")))
    sim.wait(5)

    archive = JournalArchive(tmp_path)
    explanation = explain_at(archive, lag_wall)
    assert explanation["published"] == ["192.0.2.1", "192.0.2.3"]
    assert explanation["answered"] == [*HEALTHY_ADDRESSES]
    assert "answered" not in explain_at(archive, lag_wall - 15)
    assert "answered" not in explain_at(archive, sim.now.wall)


def test_drain_author_is_kept_in_history(tmp_path) -> None:
    sim = start_sim(tmp_path)
    sim.command("drain", "192.0.2.1", user="kim", reason="disk")
    drained_wall = sim.now.wall
    sim.wait(5)
    sim.command("clear", "192.0.2.1")
    sim.wait(5)
    (endpoint, *_) = explain_at(JournalArchive(tmp_path), drained_wall)["endpoints"]
    assert endpoint["override"]["by"] == "kim"
    assert not endpoint["published"]


@pytest.mark.slow
def test_time_not_covered_by_journal_is_rejected(tmp_path) -> None:
    sim = start_sim(tmp_path)
    start_wall, end_wall = sim.now.wall - 30, sim.now.wall
    start_sim(tmp_path, previous_sim=sim)
    archive = JournalArchive(tmp_path)
    with pytest.raises(HistoryUnavailable, match="does not go back"):
        archive.status_at(start_wall - 10)
    with pytest.raises(HistoryUnavailable, match="dnslb last wrote to it at"):
        archive.status_at(end_wall + 300)


@pytest.mark.slow
def test_events_and_changes_outlive_a_restart(tmp_path) -> None:
    sim = start_sim(tmp_path)
    sim.vote_all({"192.0.2.2": "down"})
    sim.wait(5)
    start_sim(tmp_path, previous_sim=sim)
    archive = JournalArchive(tmp_path)
    messages = [entry.message for entry in archive.events(0)]
    assert sum("a1 is reporting" in message for message in messages) == 2
    assert not list(archive.events(sim.now.wall + 10_000))
    failback, withdrawal, first_change = archive.changes(0)
    assert (set(first_change.before), set(first_change.after)) == (set(), {*HEALTHY_ADDRESSES})
    assert {*withdrawal.before} - {*withdrawal.after} == {"192.0.2.2"}
    assert [change.state for change in (failback, withdrawal, first_change)] == ["applied"] * 3


@pytest.mark.slow
def test_follower_knows_leader_changes_without_leader_journal(tmp_path) -> None:
    leader_sim = start_sim(tmp_path / "m1")
    leader_sim.vote_all({"192.0.2.2": "down"})
    leader_sim.wait(5)
    leader_sim.vote_all("up")
    leader_sim.wait(30)
    member_settings = replace(leader_sim.settings, digest="all alike")
    follower_sim = ControllerSim(member_settings, now=leader_sim.now)
    attach_recorder(follower_sim, tmp_path / "m2").start(with_lease=False)
    follower_sim.vote_all("up")
    follower_sim.controller.record_entry(
        LogEntry(1.0, "election", "m1 leads now", {"leader": "m1"})
    )
    states = [follower_sim.state]
    for commit in leader_sim.commits:
        states.append(reduce(State.apply, commit.changes, states[-1]))
        follower_sim.feed(StateLoaded(states[-1], 0.0))
    assert [text for kind, text in follower_sim.log if kind == "elsewhere"] == [
        f"{NAME} A: {description}: applied by the leader"
        for description in (
            f"adds {', '.join(HEALTHY_ADDRESSES)}",
            "withdraws 192.0.2.2",
            "adds 192.0.2.2",
        )
    ]

    local_changes = trio.run(
        HistoryQueries(JournalArchive(tmp_path / "m2")).query_changes, 0.0
    ).value
    all_changes = trio.run(history_queries_for(tmp_path, "m2", "m1").query_changes, 0.0).value
    assert [change["after"] for change in local_changes] == [
        change["after"] for change in all_changes
    ]
    assert {change["reason"].partition(": ")[2] for change in local_changes} == {
        "applied by m1; see that member's journal for the reason"
    }
    assert all_changes[1]["reason"] == "withdraws 192.0.2.2: 2 of 3 addresses healthy"

    # It starts again with what it had stored, and hears the rest once more.
    restarted_sim = ControllerSim(
        member_settings, now=follower_sim.now.advanced_by(5), state=states[-4]
    )
    attach_recorder(restarted_sim, tmp_path / "m2", "again").start(with_lease=False)
    restarted_sim.feed(StateLoaded(states[-3], 0.0))
    restarted_sim.controller.record_entry(
        LogEntry(2.0, "election", "m1 leads now", {"leader": "m1"})
    )
    restarted_sim.feed(StateLoaded(states[-1], 0.0))
    assert (
        trio.run(HistoryQueries(JournalArchive(tmp_path / "m2")).query_changes, 0.0).value
        == local_changes
    )


@pytest.mark.slow
def test_write_completed_during_crash_is_reported_as_applied(tmp_path) -> None:
    sim = start_sim(tmp_path)
    sim.holds_writes = True
    sim.vote_all({"192.0.2.2": "down"})
    assert JournalArchive(tmp_path).changes(0)[0].state == "applying"
    sim.finish_writes()
    (path,) = list_journal_files(tmp_path)
    lines = path.read_bytes().splitlines(keepends=True)
    last_index = max(i for i, line in enumerate(lines) if b'"state":"applying"' in line)
    path.write_bytes(b"".join(lines[: last_index + 1]))
    sim.holds_writes = False
    start_sim(tmp_path, previous_sim=sim)
    assert [change.state for change in JournalArchive(tmp_path).changes(0)][:2] == [
        "applied",
        "applied",
    ]


@pytest.mark.slow
@pytest.mark.parametrize("was_applied", [True, False])
@pytest.mark.parametrize("is_killed", [True, False])
def test_unconfirmed_write_is_resolved_from_later_zone_contents(
    tmp_path, was_applied, is_killed
) -> None:
    """dnslb ends, or another instance leads, before it has read the zone again."""
    sim = start_sim(tmp_path)
    sim.write_failures.append(Failure("temporary", "the server is busy"))
    sim.lose_responses(was_applied)
    sim.vote_all({"192.0.2.2": "down"})
    sim.wait(0.5)
    sent_wall = sim.now.wall
    sim.refuse_reads("nobody answers")
    sim.wait(5)
    if is_killed:
        start_sim(tmp_path, previous_sim=sim)
    else:
        sim.feed(LeaseChanged(None))
        actual_rrset = OwnedRRset("example.org", 60, sim.dns(NAME))
        state = structs.replace(sim.state, owned={RRsetKey(NAME, "A"): actual_rrset})
        sim.feed(StateLoaded(state, 0.0))
    (withdrawal,) = [
        change for change in JournalArchive(tmp_path).changes(0) if len(change.after) == 2
    ]
    assert withdrawal.state == ("applied" if was_applied else "superseded")
    if was_applied:
        assert withdrawal.created_wall < withdrawal.applied_wall <= sent_wall


@pytest.mark.slow
def test_a_change_that_is_no_longer_wanted_is_not_pending(tmp_path) -> None:
    sim = start_sim(tmp_path)
    sim.command("pause")
    sim.vote_all({"192.0.2.2": "down"})
    assert JournalArchive(tmp_path).changes(0)[0].state == "pending"
    sim.vote_all("up")
    sim.wait(10)
    assert JournalArchive(tmp_path).changes(0)[0].state == "superseded"
    assert len(trio.run(HistoryQueries(JournalArchive(tmp_path)).query_changes, 0.0).value) == 1


@pytest.mark.slow
def test_availability_counts_outages_and_only_the_time_in_which_dnslb_ran(tmp_path) -> None:
    sim = start_sim(tmp_path)
    for _ in range(2):
        sim.vote_all({"192.0.2.2": "down"})
        sim.wait(50)
        sim.vote_all("up")
        sim.wait(50)
    sim = start_sim(tmp_path, previous_sim=sim)
    by_endpoint = {row.endpoint: row for row in read_availability(tmp_path, sim)}
    failed_row, healthy_row, name_row = (
        by_endpoint[endpoint_url]
        for endpoint_url in ("tcp://192.0.2.2:80", "tcp://192.0.2.1:80", "")
    )
    assert (failed_row.outages, failed_row.down_s, failed_row.longest_outage_s) == (2, 100.0, 50.0)
    assert failed_row.up_s == healthy_row.up_s - 100
    assert healthy_row.up_s == 30 + 200 + 30
    assert len(failed_row.withdrawals_s) == 2
    assert name_row.down_s == healthy_row.down_s == 0 < min(name_row.up_s, healthy_row.up_s)
    recent_rows_by_endpoint = {
        row.endpoint: row for row in read_availability(tmp_path, sim, sim.now.wall - 10)
    }
    assert recent_rows_by_endpoint["tcp://192.0.2.2:80"].up_s == pytest.approx(10)
    assert recent_rows_by_endpoint["tcp://192.0.2.2:80"].outages == 0


@pytest.mark.slow
def test_outage_counts_once_until_endpoint_is_seen_up(tmp_path) -> None:
    sim = start_sim(tmp_path)
    sim.vote_all({"192.0.2.2": "down"})
    sim.wait(50)
    stop_time = sim.now
    sim = ControllerSim(settings(make_balancer(NAME, *HEALTHY_ADDRESSES)))
    sim.now = stop_time.advanced_by(3600)
    attach_recorder(sim, tmp_path, "second").start()
    for vote, duration_s in (("down", 30), ("unknown", 20), ("down", 50)):
        sim.vote_all({"192.0.2.2": vote})
        sim.wait(duration_s)
    rows = read_availability(tmp_path, sim)
    failed_row = next(row for row in rows if row.endpoint == "tcp://192.0.2.2:80")
    assert failed_row.outages == 1
    assert failed_row.longest_outage_s == failed_row.down_s == pytest.approx(130, abs=5)


@pytest.mark.slow
def test_an_outage_no_longer_counts_when_the_endpoint_leaves_the_configuration(tmp_path) -> None:
    sim = start_sim(tmp_path)
    sim.vote_all({"192.0.2.2": "down"})
    sim.wait(50)
    sim.feed(SettingsChanged(settings(make_balancer(NAME, "192.0.2.1", "192.0.2.3"))))
    sim.wait(500)
    rows = read_availability(tmp_path, sim)
    failed_row = next(row for row in rows if row.endpoint == "tcp://192.0.2.2:80")
    assert failed_row.down_s == pytest.approx(50, abs=5)


def test_unreadable_journal_error_names_the_directory(tmp_path) -> None:
    directory = tmp_path / "journal"
    directory.write_text("a file")
    queries = HistoryQueries(JournalArchive(directory))
    for query in (
        queries.query_changes,
        partial(queries.explain_at, NAME),
        partial(queries.query_availability, 0.0),
    ):
        with pytest.raises(HistoryUnavailable, match=f"cannot be read.*{directory}"):
            trio.run(query, 1.0)


@pytest.mark.slow
def test_corrupt_file_loses_only_part_of_history(tmp_path) -> None:
    sim = start_sim(tmp_path)
    sim.controller.rotate(sim.now.wall)  # compresses the first file
    sim.vote_all({"192.0.2.2": "down"})
    sim.wait(5)
    first_file, second_file = list_journal_files(tmp_path)
    content = first_file.read_bytes()
    first_file.write_bytes(content[: len(content) // 2])
    lines = second_file.read_bytes().splitlines(keepends=True)
    lines.insert(-2, b'{"is":"lb","na\n')
    second_file.write_bytes(b"".join(lines) + b'{"is":"wo')
    archive = JournalArchive(tmp_path)
    with pytest.raises(HistoryUnavailable, match="the journal is corrupt after"):
        explain_at(archive, sim.now.wall)
    assert explain_at(archive, sim.now.wall - 5)["published"]
    assert len(archive.changes(0)) >= 1
    second_file.write_bytes(b"x" * 100 + b"\n")
    with pytest.raises(HistoryUnavailable):
        explain_at(archive, sim.now.wall)


def test_a_journal_of_a_later_release_is_left_alone(tmp_path) -> None:
    (tmp_path / "00000001.jsonl").write_text('{"is":"began","format":99,"run":"x"}\n')
    with pytest.raises(HistoryUnavailable):
        JournalArchive(tmp_path).status_at(1e10)


def test_old_files_are_pruned_by_size_and_age(tmp_path) -> None:
    writer = JournalFileWriter(tmp_path, bytes_max=3000, age_s_max=1e9)
    for seed in range(6):
        writer.rotate(0.0)
        writer.enqueue(random.Random(seed).randbytes(1000))
        writer.flush()
    kept_files = list_journal_files(tmp_path)
    assert [path.name[:8] for path in kept_files] == ["00000004", "00000005", "00000006"]
    assert gzip.decompress(kept_files[0].read_bytes())
    newest_mtime = kept_files[-1].stat().st_mtime
    for path in kept_files[:-1]:
        os.utime(path, (newest_mtime - 100, newest_mtime - 100))
    JournalFileWriter(tmp_path, 1 << 30, age_s_max=1.0).rotate(newest_mtime + 100)
    assert [path.name[:8] for path in list_journal_files(tmp_path)] == ["00000006", "00000007"]


def test_compressed_file_is_synced_before_original_is_deleted(tmp_path, monkeypatch) -> None:
    """The original goes when the other one, and its name, are on the disk."""
    writer = JournalFileWriter(tmp_path, 1 << 30, 1e9)
    writer.rotate(0.0)
    writer.enqueue(b"line\n")
    writer.flush()
    writer.sync()
    (first_file,) = list_journal_files(tmp_path)
    sync_calls, real_fsync = [], os.fsync

    def recording_fsync(descriptor: int) -> None:
        real_fsync(descriptor)
        path = Path(f"/proc/self/fd/{descriptor}").resolve()
        gzip_file = first_file.with_name(f"{first_file.name}.gz")
        sync_calls.append((path.suffix or path.name, first_file.exists(), gzip_file.exists()))

    monkeypatch.setattr(os, "fsync", recording_fsync)
    writer.rotate(0.0)
    assert sync_calls[-2:] == [
        (".part", True, False),
        (tmp_path.name, True, True),
    ]
    first_file.write_bytes(b"line\n")  # it ended before this one was deleted
    writer.rotate(0.0)
    assert [*tmp_path.glob(f"{first_file.name}*")] == [
        first_file.with_name(f"{first_file.name}.gz")
    ]


def test_no_secret_of_a_check_is_in_the_journal(tmp_path) -> None:
    secret_options = HttpOptions(
        headers=(("Authorization", SourcedValue("env:TOKEN", "Bearer hidden")),)
    )
    monitor = Monitor.from_url("http://192.0.2.1:80", http=secret_options)
    template_endpoint = EndpointSpec(replace(monitor, host=ANY_ADDRESS), ANY_ADDRESS)
    discovery_lb = LoadBalancer(
        "a.example.org", (), sources=(EndpointSource("b.example", (template_endpoint,)),)
    )
    sim = ControllerSim(
        settings(make_balancer(NAME, EndpointSpec(monitor, "192.0.2.1")), discovery_lb)
    )
    attach_recorder(sim, tmp_path).start()
    sim.feed(EndpointsDiscovered(Discovered(endpoints={"b.example": (Target("192.0.2.2"),)})))
    sim.vote_all("up")
    sim.wait(5)
    (file,) = list_journal_files(tmp_path)
    text = file.read_text()
    assert "hidden" not in text
    assert "env:TOKEN" in text
    (endpoint,) = explain_at(JournalArchive(tmp_path), sim.now.wall)["endpoints"]
    assert endpoint["votes"]["a1"]["vote"] == "up"


@pytest.mark.slow
def test_wall_clock_jump_does_not_count_toward_availability(tmp_path) -> None:
    sim = start_sim(tmp_path)
    sim.vote_all({"192.0.2.2": "down"})
    sim.wait(20)
    sim.now = sim.now._replace(wall=sim.now.wall + 3600)
    sim.controller.rotate(sim.now.wall, jumped_s=3600)
    sim.wait(20)
    sim.vote_all("up")
    by_endpoint = {row.endpoint: row for row in read_availability(tmp_path, sim)}
    assert by_endpoint["tcp://192.0.2.2:80"].down_s == pytest.approx(40)
    assert by_endpoint["tcp://192.0.2.1:80"].up_s == pytest.approx(70)


def test_a_journal_of_the_first_format_is_read_whole() -> None:
    """It was recorded before 0.2.0 was released, and must never be regenerated."""
    directory = Path(__file__).parent / "stored" / "format-1"
    (file,) = list_journal_files(directory)
    assert len(list(read_lines(file))) == len(file.read_bytes().splitlines())
    archive = JournalArchive(directory)
    explanation = explain_at(archive, 1_700_000_040)
    assert explanation["published"] == ["192.0.2.1", "192.0.2.3"]
    assert explanation["endpoints"][1]["votes"]["a1"]["message"] == "connection refused"
    assert explanation["endpoints"][2]["override"]["by"] == "kim"
    assert len(archive.changes(0)) == 4
    assert len(list(archive.events(0))) > 10
    records = [*merge_health([archive.health(0, ended=True)], 2e9)]
    assert summarize_health(records[2], 2e9).outages == 1


@pytest.mark.slow
def test_unknown_health_within_a_failure_is_not_downtime(tmp_path) -> None:
    sim = start_sim(tmp_path)
    failed_wall = sim.now.wall
    for vote in ("down", "unknown", "down"):
        sim.vote_all({"192.0.2.2": vote})
        sim.wait(10)
    endpoint_id = sim.settings.by_name[NAME].endpoints[1].id
    timeline = JournalArchive(tmp_path).health(0.0).timelines[NAME][endpoint_id]
    transitions = [(wall - failed_wall, state) for wall, state in timeline[-3:]]
    assert transitions == [(0, "down"), (10, "unknown"), (20, "down")]
