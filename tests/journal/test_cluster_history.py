"""The history that a cluster's members provide together, while one of them is down."""

import zlib
from dataclasses import replace
from functools import partial
from itertools import permutations
from pathlib import Path

import pytest
import trio

from dnslb.api import messages
from dnslb.api.codec import to_time
from dnslb.control.history.availability import merge_health, merge_timelines
from dnslb.control.history.merge import (
    MemberChanges,
    MemberEvents,
    merge_member_changes,
    merged_events,
)
from dnslb.control.history.queries import HistoryQueries
from dnslb.control.serializers import change_message
from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged, StateLoaded
from dnslb.journal.queries import JournalArchive
from dnslb.model.dns.records import RRsetKey
from dnslb.model.election.cluster import MemberResponses
from dnslb.model.views.status import ChangeView, LogEntry
from dnslb.model.votes.availability import HealthHistory
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.doubles import operations
from tests.journal.recorded import attach_recorder

NAME = "www.example.org"
FAILED_ADDRESS = "192.0.2.2"


class RecordedCluster:
    """m1 leads, m2 follows. Each has a journal."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        member_settings = replace(
            settings(make_balancer(NAME, "192.0.2.1", FAILED_ADDRESS)), digest="alike"
        )
        self.leader = attach_recorder(ControllerSim(member_settings), directory / "m1").start(
            with_lease=False
        )
        self.leader.feed(LeaseChanged(self.leader.make_lease(term=4)))
        self.start_wall = self.leader.now.wall
        self.start_follower()

    def start_follower(self) -> None:
        self.follower = ControllerSim(
            self.leader.settings, now=self.leader.now, state=self.leader.state
        )
        run_id = f"m2 at {self.leader.now.wall}"
        attach_recorder(self.follower, self.directory / "m2", run_id).start(with_lease=False)
        election_entry = LogEntry(
            self.leader.now.wall, "election", "m1 leads now", {"leader": "m1", "term": 4}
        )
        self.follower.controller.record_entry(election_entry)

    def run_for(
        self, duration_s: float, *, is_down: bool = False, with_follower: bool = True
    ) -> None:
        for sim in (self.leader, self.follower)[: 1 + with_follower]:
            sim.vote_all({FAILED_ADDRESS: "down" if is_down else "up", "192.0.2.1": "up"})
            sim.wait(8)
            if sim is self.follower:
                sim.feed(StateLoaded(self.leader.state, 0.0))
            sim.wait(duration_s - 8)

    def queries_of(self, member: str, *peers: str) -> HistoryQueries:
        """Return the history queries of ``member``, which can reach only ``peers``."""

        async def query_peers(path, parameters) -> MemberResponses:
            responses_by_peer = {
                peer: await self.queries_of(peer).serve_peer_query(path, parameters)
                for peer in peers
            }
            return MemberResponses(responses_by_peer, {} if peers else {"m1": "it does not answer"})

        return HistoryQueries(JournalArchive(self.directory / member), query_peers)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory) -> RecordedCluster:
    """m2 did not run during the second one of two outages."""
    new_cluster = RecordedCluster(tmp_path_factory.mktemp("cluster"))
    new_cluster.run_for(60)
    new_cluster.run_for(30, is_down=True)
    new_cluster.run_for(60)
    new_cluster.run_for(100, is_down=True, with_follower=False)
    new_cluster.run_for(60, with_follower=False)
    new_cluster.start_follower()
    new_cluster.run_for(60)
    return new_cluster


@pytest.mark.slow
def test_availability_covers_the_time_in_which_a_member_did_not_run(cluster) -> None:
    now_wall = cluster.leader.now.wall

    def failed_endpoint_row(*members: str) -> dict:
        result = trio.run(cluster.queries_of(*members).query_availability, 0.0, now_wall)
        assert ("could not query" in result.missing) == (len(members) == 1)
        return next(row for row in result.value if row["address"] == FAILED_ADDRESS)

    complete_row = failed_endpoint_row("m1", "m2")
    assert complete_row == failed_endpoint_row("m1")
    assert (complete_row["outages"], complete_row["down_seconds"]) == (2, 130)
    assert failed_endpoint_row("m2")["outages"] == 1
    merged_row = failed_endpoint_row("m2", "m1")
    assert merged_row["outages"] == 2
    assert merged_row["down_seconds"] == pytest.approx(130, abs=1)
    assert merged_row["withdrawal_seconds"] == pytest.approx(
        complete_row["withdrawal_seconds"], abs=0.1
    )


@pytest.mark.slow
def test_history_response_reports_start_of_coverage(cluster) -> None:
    """m3 is new, and knows nothing itself."""
    queries, start_wall = cluster.queries_of("m3", "m1"), cluster.start_wall
    now_wall = cluster.leader.now.wall
    for query in (
        partial(queries.query_availability, now_wall=now_wall),
        partial(queries.query_changes, live_changes=()),
        partial(queries.query_events, live_entries=()),
    ):
        assert to_time(start_wall) in trio.run(query, start_wall - 3600).missing
        assert not trio.run(query, start_wall).missing
    rows = trio.run(queries.query_availability, 0.0, now_wall).value
    assert rows[0]["covers_since"] == to_time(start_wall)


def test_unreadable_response_names_the_member(cluster) -> None:
    async def query_peers(path, parameters) -> MemberResponses:
        return MemberResponses({"m1": b'[{"id":"a"}]\n'}, {})

    result = trio.run(
        HistoryQueries(JournalArchive(cluster.directory / "m2"), query_peers).query_changes,
        cluster.start_wall,
    )
    assert result.value
    assert "could not query m1 (unreadable response" in result.missing


@pytest.mark.parametrize("timelines", [b'{"a.org":{"":[[0,"wrong"]]}}', b"{"])
def test_invalid_availability_response_names_the_member(cluster, timelines: bytes) -> None:
    async def query_peers(path, parameters) -> MemberResponses:
        health = b'{"timelines":%s,"drains":[],"withdrawals":[],"ipv4_timelines":{}}' % timelines
        reply = b'{"told":%s,"kept_since":0,"damage":""}' % health
        return MemberResponses({"m1": zlib.compress(reply)}, {})

    queries = HistoryQueries(JournalArchive(cluster.directory / "m2"), query_peers)
    result = trio.run(queries.query_availability, cluster.start_wall, cluster.leader.now.wall)
    assert {row["lb"] for row in result.value} == {NAME}
    assert "could not query m1 (unreadable response" in result.missing


def test_changes_of_unreachable_leader_are_known_from_another_member(cluster) -> None:
    """m3 is new."""

    def query_changes(*members: str) -> list[tuple[str, ...]]:
        result = trio.run(cluster.queries_of(*members).query_changes, 0.0)
        return [(*change["before"], "to", *change["after"]) for change in result.value]

    assert query_changes("m3", "m2") == query_changes("m2")
    assert query_changes("m3", "m1") == query_changes("m3", "m2", "m1") == query_changes("m1")


def test_events_of_all_members_are_merged_without_duplicates(cluster) -> None:
    def query_events(*members: str) -> list[LogEntry]:
        return trio.run(cluster.queries_of(*members).query_events, 0.0, ()).value

    local_entries, all_entries = query_events("m2"), query_events("m2", "m1")
    assert [entry.at_wall for entry in all_entries] == sorted(
        entry.at_wall for entry in all_entries
    )
    health_entries = [
        entry
        for entry in all_entries
        if entry.kind == "verdict" and FAILED_ADDRESS in entry.message
    ]
    assert [entry.fields.get("member") for entry in health_entries] == [None] * 3 + ["m1"] * 2 + [
        None
    ]
    assert {"elsewhere"} <= {entry.kind for entry in local_entries}
    assert "elsewhere" not in {entry.kind for entry in all_entries}
    write_times = [entry.at_wall for entry in query_events("m1") if entry.kind == "applied"]
    assert [entry.at_wall for entry in all_entries if entry.kind == "applied"] == write_times


def test_the_term_is_known_without_the_leader_but_its_plan_is_not(cluster) -> None:
    outage_wall = cluster.start_wall + 80
    result = trio.run(cluster.queries_of("m2").explain_at, NAME, outage_wall)
    assert (result.value["term"], result.value["plan_id"]) == (4, None)
    assert "could not query m1 (it does not answer)" in result.missing
    result = trio.run(cluster.queries_of("m2", "m1").explain_at, NAME, outage_wall)
    assert (result.value["term"], result.value["plan_id"]) == (
        4,
        cluster.leader.applied_plans[1].id,
    )
    assert not result.missing


@pytest.mark.parametrize(
    ("local_timeline", "peer_timeline", "expected_timeline"),
    [
        ([(0, "up"), (50, None)], [(10, "up"), (60, "down")], [(0, "up"), (60, "down")]),
        (
            [(0, "up"), (9, "unknown")],
            [(0, "unknown"), (20, "up")],
            [(0, "up"), (9, "unknown"), (20, "up")],
        ),
        # The others notice an outage a little later than the member that ends just then.
        (
            [(0, "up"), (5, "down"), (5.1, None)],
            [(0, "up"), (5.3, "down")],
            [(0, "up"), (5.3, "down")],
        ),
        ([(0, "up"), (5, None), (8, "up")], [], [(0, "up"), (5, None), (8, "up")]),
        # The peer's change is unused at first, and applies once the local state is unknown.
        ([(0, "up"), (50, "unknown")], [(0, "up"), (20, "down")], [(0, "up"), (50, "down")]),
    ],
)
def test_merged_timeline_prefers_member_that_knows_the_state(
    local_timeline, peer_timeline, expected_timeline
) -> None:
    assert merge_timelines([local_timeline, peer_timeline]) == expected_timeline


@pytest.mark.parametrize(
    ("endpoint_id", "address"),
    [
        ("", ""),
        ("ping://192.0.2.1", "192.0.2.1"),
        ("http://192.0.2.1:80/ready", "192.0.2.1"),
        ("http://192.0.2.1:80/ready?full=1", "192.0.2.1"),
        ("http://192.0.2.1:80/ready=192.0.2.2", "192.0.2.2"),
        ("tcp://192.0.2.1:80=2001:db8::1", "2001:db8::1"),
        ("tcp://[2001:db8::1]:80", "2001:db8::1"),
        ("tcp://192.0.2.1.example.org.:80", "192.0.2.1.example.org."),
        ("exec://192.0.2.1/bin/check -H {host}", "192.0.2.1"),
    ],
)
def test_health_record_has_the_published_address(endpoint_id: str, address: str) -> None:
    history = HealthHistory({"a.org": {endpoint_id: [(0.0, "up")]}})
    assert [record.address for record in merge_health([history], 9.0)] == [address]


def change(
    at_wall: float, old_values: str, new_values: str, plan_id: str | None = None
) -> messages.Change:
    """Build a change with addresses as letters. Without a plan, it is another writer's."""
    key = RRsetKey(NAME, "A")
    change_view = ChangeView(
        "", "", key, (*old_values,), (*new_values,), 60, "", "health", "applied", at_wall, plan_id
    )
    return change_message(replace(change_view, applied_wall=at_wall))


@pytest.mark.parametrize("delay_s", [0.2, 1.5])
def test_rapid_changes_are_deduplicated_across_members(delay_s) -> None:
    steps = [(10.0, "abc", "bc"), (10.9, "bc", "bcd"), (11.5, "bcd", "bc"), (12.2, "bc", "bcd")]
    leader_changes = [change(*step, plan_id="p") for step in steps]
    peer_changes = [change(at_wall + delay_s, *values) for at_wall, *values in steps]
    peer_changes.append(change(9.9, "abc", "ab"))  # was stored, and replaced before it was written
    unmatched_changes = [change(60.0, "bcd", "b"), change(60.4, "b", "bcd")]
    member_changes = [
        MemberChanges(leader_changes, []),
        *(MemberChanges([], [*peer_changes, *unmatched_changes]) for _ in range(2)),
    ]
    for ordered_members in permutations(member_changes):
        assert merge_member_changes(ordered_members) == [
            *reversed(leader_changes + unmatched_changes)
        ]


def test_stall_events_are_kept_per_member() -> None:
    stall_entry = LogEntry(5.0, "stall", "the event loop stood still", {})
    local_events, peer_events = (
        MemberEvents([(0.0, None)], [stall_entry]),
        MemberEvents([(0.0, 9.0)], [stall_entry]),
    )
    all_entries = merged_events(local_events, {"m2": peer_events})
    assert [entry.fields for entry in all_entries] == [{}, {"member": "m2"}]


@pytest.mark.slow
def test_history_includes_changes_another_member_cached_from_leader(cluster) -> None:
    """m3 is new, m2 ran but was not yet a member, and the leader that wrote it is unreachable."""
    applied_change = change_message(
        operations.make_change("done", state="applied", applied_wall=operations.NOW_WALL)
    )
    pending_change = change_message(operations.make_change("waits"))

    async def query_peers(path, parameters) -> MemberResponses:
        response = await HistoryQueries(JournalArchive(cluster.directory / "m2")).serve_peer_query(
            path, parameters, [applied_change, pending_change]
        )
        return MemberResponses({"m2": response}, {"m1": "it does not answer"})

    result = trio.run(
        HistoryQueries(JournalArchive(cluster.directory / "m3"), query_peers).query_changes, 0.0
    )
    change_ids = {change["id"] for change in result.value}
    assert "done" in change_ids
    assert "waits" not in change_ids


def test_placeholder_name_used_before_state_load_has_no_availability() -> None:
    known_timelines, unknown_timelines = (
        {"": [(0.0, "unknown"), (1.0, "up")]},
        {"": [(0.0, "unknown")]},
    )
    timelines_by_lb = {
        "a.org@out": unknown_timelines,
        "a.org": known_timelines,
        "a.org@in": known_timelines,
        "b.org": unknown_timelines,
    }
    assert [row.lb for row in merge_health([HealthHistory(timelines_by_lb)], 9.0)] == [
        "a.org",
        "a.org@in",
        "b.org",
    ]


@pytest.mark.slow
@pytest.mark.parametrize("member", ["m1", "m2"])
def test_journal_names_the_zone_of_a_removed_load_balancer(tmp_path: Path, member: str) -> None:
    cluster = RecordedCluster(tmp_path)
    cluster.run_for(20, is_down=True)
    for sim in (cluster.leader, cluster.follower):
        sim.feed(SettingsChanged(settings()))
        sim.controller.rotate(sim.now.wall)
    assert JournalArchive(tmp_path / member).managed_zones() == {"example.org"}
