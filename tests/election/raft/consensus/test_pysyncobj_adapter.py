"""The pysyncobj adapter: which library code must never run, and what the adapter replaces.

The tests of the unmodified library show that its defects are real. If one of them fails with a
newer pysyncobj, that release has fixed the defect.
"""

import subprocess
import sys
from typing import Any

import pytest
from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.journal import MemoryJournal
from pysyncobj.node import Node
from pysyncobj.transport import Transport

from dnslb.election.raft.consensus import pysyncobj_adapter
from dnslb.election.raft.consensus.log import RaftInvariantError
from dnslb.election.raft.consensus.pysyncobj_adapter import EngineClock, SyncObjEngine
from tests.election.raft.member_harness import MemberHarness, fill_log, raft_entry
from tests.leaks import ProcessSnapshot

# ------------------------------------------------------------------------- the box around it


def test_append_that_conflicts_with_a_committed_entry_stops_the_member() -> None:
    harness = MemberHarness("abc")
    fill_log(harness, 5)
    harness.deliver_append("b", 1, 5, 1, commit_index=5)
    harness.connect("c")
    with pytest.raises(RaftInvariantError):
        harness.deliver_append("c", 2, 3, 1, raft_entry(4, 2))


def test_two_leaders_of_one_term_stop_the_member() -> None:
    harness = MemberHarness("abc")
    harness.connect("b", "c")
    harness.deliver_append("b", 1, 2, 0)
    with pytest.raises(RaftInvariantError, match="c and b are both the leader of term 1"):
        harness.deliver_append("c", 1, 2, 0)


@pytest.mark.parametrize("name", pysyncobj_adapter.OVERRIDDEN_METHODS)
def test_missing_private_pysyncobj_method_fails_the_import_check(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(SyncObj, name)
    with pytest.raises(ImportError, match=name):
        pysyncobj_adapter.check_pysyncobj()


def test_unsupported_pysyncobj_version_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pysyncobj_adapter, "VERSION", "0.3.18")
    with pytest.raises(ImportError, match=r"requires pysyncobj 0\.3\.17; .* is 0\.3\.18"):
        pysyncobj_adapter.check_pysyncobj()


def test_missing_private_pysyncobj_attribute_fails_member_creation(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setitem(SyncObjEngine.__annotations__, "_SyncObj__raftGone", "int")
    with pytest.raises(ImportError, match=r"pysyncobj 0\.3\.17 lacks _SyncObj__raftGone"):
        MemberHarness("abc")


def test_adapter_starts_no_thread_and_opens_no_file() -> None:
    snapshot = ProcessSnapshot()
    harnesses = [MemberHarness("abc") for _ in range(3)]
    harnesses[0].become_leader("b")
    assert not snapshot.new_threads()
    assert not snapshot.new_descriptors()


# ------------------------------------------------------------------- pysyncobj without the box


class RecordingTransport(Transport):  # type: ignore[misc]  # pysyncobj has no types
    def __init__(self) -> None:
        super().__init__(None, None, None)
        self.sent: list[tuple[str, dict[str, Any]]] = []

    def send(self, node: Any, message: dict[str, Any]) -> bool:
        self.sent.append((node.id, message))
        return True

    def receive(self, peer: str, **message: Any) -> None:
        self._onMessageReceived(Node(peer), message)


class UpstreamNode:
    """The unmodified pysyncobj as member ``a``, on the adapter's clock."""

    def __init__(self, peer_ids: str) -> None:
        self.mono = 1000.0
        self.transport = RecordingTransport()
        self.at(0)
        conf = SyncObjConf(
            autoTick=False,
            useFork=False,
            dynamicMembershipChange=True,
            journalFile=MemoryJournal(),
            commandsWaitLeader=False,
        )
        self.raft = SyncObj(
            Node("a"), [Node(peer) for peer in peer_ids], conf, transport=self.transport
        )

    def at(self, elapsed_s: float) -> None:
        self.mono += elapsed_s
        EngineClock.mono = self.mono

    def get(self, name: str) -> Any:
        return getattr(self.raft, f"_SyncObj__{name}")

    def stand(self) -> int:
        self.transport._onNodeConnected(Node("b"))
        self.at(10)
        self.raft.doTick(0.0)
        return int(self.get("raftCurrentTerm"))

    def entries(self, first_index: int, last_index: int) -> list[tuple[bytes, int, int]]:
        return [(b"\x01", index, 1) for index in range(first_index, last_index + 1)]

    def call(self, **message: Any) -> None:
        message = {"term": 1, "commit_index": 1, "prevLogIdx": 1, "prevLogTerm": 0, **message}
        self.transport.receive("b", type="append_entries", **message)


def test_upstream_accepts_concurrent_membership_changes() -> None:
    """Defect 1 of pysyncobj."""
    upstream = UpstreamNode("")
    for _ in range(3):
        upstream.at(10)
        upstream.raft.doTick(0.0)
    for peer in "bcd":
        upstream.raft.addNodeToCluster(Node(peer))
    upstream.raft.doTick(0.0)
    assert len(upstream.raft.otherNodes) == 3


def test_upstream_truncates_acknowledged_entries() -> None:
    """Defect 2 of pysyncobj."""
    upstream = UpstreamNode("bcde")
    upstream.call(entries=upstream.entries(2, 20))
    assert upstream.transport.sent[-1][1]["next_node_idx"] == 21
    upstream.call(entries=upstream.entries(2, 5))
    assert upstream.get("raftLog")[-1][1] == 5


def test_upstream_counts_replies_of_any_term() -> None:
    """Defect 3 of pysyncobj."""
    upstream = UpstreamNode("bc")
    upstream.transport.receive("b", type="response_vote", term=upstream.stand())
    last_index = upstream.get("raftLog")[-1][1]
    upstream.transport.receive(
        "b", type="next_node_idx", next_node_idx=last_index + 1, reset=False, success=True
    )
    upstream.raft.doTick(0.0)
    assert upstream.raft.raftCommitIndex == last_index


def test_upstream_counts_one_vote_twice() -> None:
    """Defect 8 of pysyncobj."""
    upstream = UpstreamNode("bcde")
    term = upstream.stand()
    for _ in range(2):
        upstream.transport.receive("b", type="response_vote", term=term)
    assert upstream.get("raftState") == pysyncobj_adapter.LEADER


def test_upstream_does_not_reply_to_a_stale_leader() -> None:
    """Defect 9 of pysyncobj."""
    upstream = UpstreamNode("bc")
    upstream.call(term=5, entries=[])
    sent_count = len(upstream.transport.sent)
    upstream.call(term=4, entries=[])
    assert len(upstream.transport.sent) == sent_count


def test_upstream_crashes_on_a_reply_from_an_unknown_member() -> None:
    """Defect 17 of pysyncobj."""
    upstream = UpstreamNode("bc")
    upstream.transport.receive("b", type="response_vote", term=upstream.stand())
    with pytest.raises(KeyError):
        upstream.transport.receive(
            "z", type="next_node_idx", next_node_idx=2, reset=False, success=True
        )


@pytest.mark.slow
def test_adapter_does_not_load_the_cryptography_library() -> None:
    module_name = "dnslb.election.raft.consensus.pysyncobj_adapter"
    script = f"import sys, {module_name}; print('cryptography' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", script], text=True) == "False\n"
