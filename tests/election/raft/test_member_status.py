"""Each member's view of its peers' contact with the leader."""

import math
from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.election.raft.consensus.log import RaftServer
from dnslb.election.raft.network import peer_messages
from dnslb.election.raft.network.peer_messages import ClusterProgressMessage, MemberProgress
from dnslb.election.raft.status.connectivity import (
    REPORT_AGE_S_MAX,
    PeerContact,
    disconnected_pairs,
    irreplaceable_voters,
)
from dnslb.errors import InvalidValue
from tests.election.raft.daemons import RaftDaemon, raft_cluster

type Clock = trio.testing.MockClock


@pytest.mark.slow
async def test_every_member_shows_the_reachability_and_lag_of_all_members(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        daemon_b = cluster.daemons_by_name["b"]
        await trio.sleep(1.5)

        def reachability_and_lag(daemon: RaftDaemon, name: str) -> tuple[bool | None, int | None]:
            member = next(m for m in daemon.member.view().members if m.id == name)
            return member.reached, member.lag

        assert [reachability_and_lag(daemon_b, name) for name in "abc"] == [
            (True, None),
            (True, 0),
            (True, 0),
        ]
        last_contact_s = next(
            m for m in daemon_b.member.view().members if m.id == "c"
        ).last_contact_s
        assert last_contact_s is not None
        assert last_contact_s < 2
        await cluster.kill(cluster.daemons_by_name["c"])
        await trio.sleep(1.0)
        assert reachability_and_lag(daemon_a, "c")[0], "an election takes longer than this"
        await trio.sleep(2.0)
        for daemon in (daemon_a, daemon_b):
            assert reachability_and_lag(daemon, "c")[0] is False
        await cluster.kill(daemon_a)
        await trio.sleep(5.0)
        assert daemon_b.member.view().leader is None
        assert [reachability_and_lag(daemon_b, name)[0] for name in "abc"] == [False, True, False]


@pytest.mark.slow
async def test_peer_with_an_open_but_silent_connection_is_not_shown_as_reachable(
    autojump_clock: Clock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A process that was stopped keeps its streams, and nothing comes from them."""
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        daemon_b = cluster.daemons_by_name["b"]
        await trio.sleep(1.5)
        await cluster.kill(cluster.daemons_by_name["c"])
        monkeypatch.setattr(daemon_a.member.node.transport, "send", lambda *frame: None)
        await trio.sleep(8.0)
        assert daemon_b.member.view().leader is None
        assert "a" in daemon_b.member.node.transport.peers
        is_reachable_by_id = {
            member.id: member.reached for member in daemon_b.member.view().members
        }
        assert is_reachable_by_id == {"a": None, "b": True, "c": False}


@pytest.mark.slow
async def test_without_a_leader_responding_peers_are_shown_as_reachable(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c", "d", "e") as (cluster, _):
        daemon_b = cluster.daemons_by_name["b"]
        await trio.sleep(1.5)
        for name in "cde":
            await cluster.kill(cluster.daemons_by_name[name])
        await trio.sleep(8.0)
        assert daemon_b.member.view().leader is None
        is_reachable_by_id = {
            member.id: member.reached for member in daemon_b.member.view().members
        }
        assert is_reachable_by_id == {"a": True, "b": True, "c": False, "d": False, "e": False}


@pytest.mark.slow
async def test_without_a_progress_report_from_the_leader_direct_contact_is_shown(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, _):
        daemon_b = cluster.daemons_by_name["b"]
        await trio.sleep(1.5)
        liveness = daemon_b.member.status.liveness
        assert liveness.contact_of("c").lag_entries == 0
        liveness.receive("c", ClusterProgressMessage(9, (MemberProgress("c", 60.0, 1, False),)))
        assert liveness.contact_of("c") == PeerContact(is_reachable=True), "c does not lead"
        await trio.sleep(1.5)
        assert liveness.contact_of("c").lag_entries == 0
        liveness._progress_received_mono -= REPORT_AGE_S_MAX
        assert liveness.contact_of("c") == PeerContact(is_reachable=True), (
            "its word is old, and c speaks to b, too"
        )


@pytest.mark.parametrize("age_s", [-1.0, math.nan, math.inf])
def test_progress_message_with_an_invalid_age_is_rejected(age_s: float) -> None:
    wire_bytes = peer_messages.encode_peer_message(
        ClusterProgressMessage(1, (MemberProgress("a", age_s, 1, True),))
    )
    with pytest.raises(InvalidValue):
        peer_messages.decode_peer_message(wire_bytes)


@pytest.mark.slow
async def test_disconnected_followers_raise_a_zero_failure_tolerance_alert(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        alert_key = "raft-no-reserve", "cluster"
        await trio.sleep(15.0)
        assert alert_key not in daemon_a.alerts_by_key
        cluster.undialable_names |= {"b", "c"}
        cluster.daemons_by_name["b"].member.node.transport.disconnect("c")
        await trio.sleep(5.0)
        assert alert_key not in daemon_a.alerts_by_key, "a restart takes as long"
        await trio.sleep(10.0)
        assert (
            "If a fails, the cluster loses its quorum (2 of 3 voters)"
            in daemon_a.alerts_by_key[alert_key]
        )
        assert daemon_a.alerts_by_key[alert_key].startswith(
            "failure tolerance 0: b is unreachable from c. "
        )
        cluster.undialable_names.clear()
        await trio.sleep(5.0)
        assert alert_key not in daemon_a.alerts_by_key
        await cluster.kill(cluster.daemons_by_name["c"])
        await trio.sleep(15.0)
        assert daemon_a.alerts_by_key[alert_key].startswith(
            "failure tolerance 0: c is unreachable from a and b. If a or b fails"
        )


@pytest.mark.parametrize(
    ("voters", "broken_links", "expected_voters"),
    [
        ("a", "", "a"),
        ("ab", "", "ab"),
        ("abc", "", ""),
        ("abc", "bc", "a"),
        ("abc", "ac bc", "ab"),
        ("abcd", "", ""),
        ("abcd", "cd", ""),
        ("abcd", "bc bd cd", "a"),
        ("abcde", "bc bd be", ""),
        ("abcde", "bc bd be cd ce", "a"),
        ("abcde", "ae be ce de", ""),
        ("abcde", "ae be ce de ad bd cd", "abc"),
    ],
)
def test_irreplaceable_voters_are_derived_from_pairwise_connectivity(
    voters: str, broken_links: str, expected_voters: str
) -> None:
    assert (
        "".join(irreplaceable_voters(voters, [*map(frozenset, broken_links.split())]))
        == expected_voters
    )


def test_pair_is_disconnected_if_either_side_reports_it_but_not_without_reports() -> None:
    assert disconnected_pairs("abc", {}) == frozenset()
    assert disconnected_pairs("abc", {"a": {"b", "c"}}) == frozenset()
    assert disconnected_pairs("abc", {"b": {"a"}}) == {frozenset("bc")}
    assert disconnected_pairs("abc", {"b": {"a"}, "c": {"a", "b"}}) == {frozenset("bc")}


@pytest.mark.slow
async def test_new_member_has_time_to_respond_before_it_is_reported(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with raft_cluster(tmp_path, "b", "c") as (cluster, daemon_a):
        await trio.sleep(60)
        node = daemon_a.member.node
        await node.propose_configuration(
            node.member.configuration.with_member(RaftServer("d", "d:1", "nonvoter", "dd"))
        )
        await trio.sleep(3)
        assert ("raft-silent", "d") not in daemon_a.alerts_by_key
        for daemon in (daemon_a, cluster.daemons_by_name["b"]):
            assert next(m for m in daemon.member.view().members if m.id == "d").lag is None
        await trio.sleep(10)
        assert ("raft-silent", "d") in daemon_a.alerts_by_key
