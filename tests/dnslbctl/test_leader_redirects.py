"""Which members dnslbctl contacts, which redirects it follows, and which it does not trust."""

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from dnslb.errors import CommandRefused, NoLeader, NotLeader
from dnslb.model.election.cluster import ClusterReply, ClusterView
from dnslbctl import client
from tests.dnslbctl.members import CliRunner, FakeMember, running_members
from tests.doubles.operations import FakeOperations, ep, make_lb_view, make_status
from tests.patience import WAIT_TIMEOUT_S

STATUS = make_status(make_lb_view("www.example.org", ep("tcp://192.0.2.1:80")))
LEADER_REPLY = ClusterReply(('id: "fra-1"',), {"id": "fra-1"})


def follower_view(leader_address: str | None) -> ClusterView:
    return ClusterView("follower", 1, None if leader_address is None else ("x", leader_address), ())


@pytest.fixture
def three_members(tmp_path: Path) -> Iterator[list[FakeMember]]:
    members = [FakeMember(tmp_path / name, fake_ops=FakeOperations(STATUS)) for name in "abc"]
    with running_members(*members):
        for member in members:
            member.fake_ops.members = ClusterView("leader", 1, ("c", members[2].address), ())
        for member in members[:2]:
            member.fake_ops.members = follower_view(members[2].address)
        yield members


def multi_address(members: list[FakeMember]) -> str:
    return "multi:///" + ",".join(member.address for member in members)


def test_the_leader_is_found_among_members(three_members: list[FakeMember], cli: CliRunner) -> None:
    assert cli.ctl("--leader", multi_address(three_members), "sync") == (0, "done\n", "")
    # It need not be in the list, and the others need not be there.
    args = ["--leader", f"multi:///127.0.0.1:1,{three_members[0].address}", "sync"]
    assert cli.ctl(*args) == (0, "done\n", "")
    assert [len(member.fake_ops.commands) for member in three_members] == [0, 0, 2]


class SleepDrivenClock:
    """A clock that advances only during pauses, so that every member is tried on any machine.

    The first pause leaves time for one more round of a minute.
    """

    def __init__(self) -> None:
        self.now = 0.0

    def monotonic(self) -> float:
        return self.now

    def sleep(self, seconds: float) -> None:
        self.now += 60 - seconds / 2


def test_no_leader_within_the_timeout_exits_with_4(
    three_members: list[FakeMember], cli: CliRunner, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = SleepDrivenClock()
    monkeypatch.setattr(client, "time", clock)
    monkeypatch.setattr(client, "PROBE_S", WAIT_TIMEOUT_S)
    member_a, b, c = three_members
    member_a.fake_ops.members, b.fake_ops.members = follower_view(None), follower_view(c.address)
    c.fake_ops.members = follower_view(b.address)
    exit_code, stderr = cli.run_ctl_expecting_error(
        "--timeout", "60", "--leader", multi_address(three_members), "sync"
    )
    assert exit_code == 4
    assert stderr.splitlines() == [
        "dnslbctl: no leader found within 60 s:",
        f"  {member_a.address}: does not know which member is the leader (its role: follower)",
        f"  {b.address}: reports {c.address} as the leader, but that member did not confirm it",
        f"  {c.address}: reports {b.address} as the leader, but that member did not confirm it",
    ]
    assert [member.fake_ops.commands for member in three_members] == [[], [], []]


def test_all_members_unreachable_lists_each_error_and_exits_with_3(cli: CliRunner) -> None:
    args = ["--leader", "multi:///127.0.0.1:1,127.0.0.1:2", "status"]
    exit_code, stderr = cli.run_ctl_expecting_error(*args)
    assert exit_code == 3
    *lines, last_line = stderr.splitlines()
    assert lines == [
        "dnslbctl: cannot reach any cluster member:",
        "  127.0.0.1:1: connection refused",
        "  127.0.0.1:2: connection refused",
    ]
    assert "Raft addresses" in last_line
    assert "kubectl exec" in last_line


def test_not_leader_redirects_are_followed(three_members: list[FakeMember], cli: CliRunner) -> None:
    member_a, member_b, member_c = three_members
    member_a.fake_ops.cluster_reply = NotLeader("b", member_b.address)
    member_b.fake_ops.cluster_reply = NotLeader("c", member_c.address)
    member_c.fake_ops.cluster_reply = LEADER_REPLY
    assert cli.ctl("--address", member_a.address, "raft", "verify_leader") == (
        0,
        'id: "fra-1"\n',
        "",
    )
    assert [len(member.fake_ops.cluster_commands) for member in three_members] == [1, 1, 1]


def test_redirect_loop_is_aborted(three_members: list[FakeMember], cli: CliRunner) -> None:
    member_a, member_b, _ = three_members
    member_a.fake_ops.cluster_reply = NotLeader("b", member_b.address)
    member_b.fake_ops.cluster_reply = NotLeader("a", member_a.address)
    exit_code, stderr = cli.run_ctl_expecting_error(
        "--address", member_a.address, "raft", "verify_leader"
    )
    assert exit_code == 4
    assert "the members disagree on the leader" in stderr
    assert len(member_a.fake_ops.cluster_commands) + len(member_b.fake_ops.cluster_commands) == 4


def test_follower_queried_by_socket_names_the_leader(
    three_members: list[FakeMember], cli: CliRunner
) -> None:
    member_a, _, member_c = three_members
    member_a.fake_ops.cluster_reply = NotLeader("c", member_c.address)
    exit_code, stderr = cli.run_ctl_expecting_error(
        "--socket", str(member_a.socket_path), "raft", "verify_leader"
    )
    assert (exit_code, stderr) == (
        1,
        f"dnslbctl: this member is not the leader; the leader is c at {member_c.address}\n",
    )


def test_leader_errors_are_printed_with_their_exit_codes(
    three_members: list[FakeMember], cli: CliRunner
) -> None:
    for error, exit_code in ((CommandRefused("no, since"), 1), (NoLeader("none is known"), 4)):
        three_members[0].fake_ops.cluster_reply = error
        args = ["--address", three_members[0].address, "raft", "verify_leader"]
        assert cli.run_ctl_expecting_error(*args) == (exit_code, f"dnslbctl: {error}\n")


# ------------------------------------------------------------------- other servers at the address


@contextmanager
def canned_server(*chunks: bytes, connection_count: int = 1) -> Iterator[str]:
    """Run a server that sends these bytes on each of several connections, and then closes them."""
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve() -> None:
            for _ in range(connection_count):
                conn, _ = listener.accept()
                with conn:
                    conn.recv(65536)
                    for chunk in chunks:
                        conn.sendall(chunk)

        thread = threading.Thread(target=serve)
        thread.start()
        yield f"127.0.0.1:{listener.getsockname()[1]}"
        thread.join(10)


def test_metrics_port_given_as_address_gets_advice(cli: CliRunner) -> None:
    with canned_server(b"HTTP/1.1 404 Not Found\r\n\r\nThere is nothing here.\n") as address:
        exit_code, stderr = cli.run_ctl_expecting_error("--address", address, "status")
    assert exit_code == 3
    assert f"the daemon at {address} is no" in stderr.replace("is not a", "is no")
    assert "for other instances, see docs/reference/dnslbctl.md" in stderr


@pytest.mark.parametrize(
    ("response", "expected_error"),
    [
        (
            b'{"error":"x","kind":"not-leader","leader":{"address":"nowhere"}}',
            "invalid leader address",
        ),
        (b'{"error":"x","kind":"not-leader","leader":{}}', "returned an invalid leader address"),
        (b'{"error":"go on","kind":"not-leader","leader":7}', "dnslbctl: go on\n"),
        (
            b'{"error":"go there","kind":"control-socket","socket":"\\u0000abstract"}',
            "dnslbctl: go there\n",
        ),
        (
            b'{"error":"x","kind":"control-socket","socket":"/nonexistent"}',
            "socket /nonexistent does not exist",
        ),
        (b'{"error":{"a":1},"sentences":7}', "{'a': 1}"),
        (b'{"error":"","sentences":7}', "returned HTTP status 421"),
    ],
)
def test_invalid_redirect_is_an_error_without_traceback(
    response: bytes, expected_error: str, cli: CliRunner
) -> None:
    with canned_server(b"HTTP/1.1 421 X\r\n\r\n", response) as address:
        exit_code, stderr = cli.run_ctl_expecting_error("--address", address, "reload")
    assert exit_code in (1, 3)
    assert expected_error in stderr
    assert "Traceback" not in stderr


def test_slow_trickling_response_times_out(cli: CliRunner) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client_finished = threading.Event()

        def trickle_response() -> None:
            conn, _ = listener.accept()
            with conn:
                conn.sendall(b"HTTP/1.1 200 OK\r\n")
                while not client_finished.wait(0.02):
                    conn.sendall(b"x")

        thread = threading.Thread(target=trickle_response)
        thread.start()
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        exit_code, stderr = cli.run_ctl_expecting_error(
            "--timeout", "0.2", "--address", address, "status"
        )
        client_finished.set()
        thread.join(10)
    assert (exit_code, stderr) == (
        3,
        f"dnslbctl: the daemon at {address} did not respond within 0.2 s\n",
    )


def test_tcp_keepalive_is_enabled(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    sockets: list[socket.socket] = []
    real_connect = socket.create_connection
    monkeypatch.setattr(
        socket, "create_connection", lambda *args: sockets.append(real_connect(*args)) or sockets[0]
    )
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"

        def record_keepalive() -> None:
            conn, _ = listener.accept()
            with conn:
                conn.recv(1)
                keepalive_flags.append(
                    sockets[0].getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
                )

        keepalive_flags: list[int] = []
        thread = threading.Thread(target=record_keepalive)
        thread.start()
        with pytest.raises(client.Broken):
            client.RemoteClient(address, WAIT_TIMEOUT_S).get("/status")
        thread.join(WAIT_TIMEOUT_S)
    assert keepalive_flags == [1]


def test_redirect_to_a_socket_is_followed_only_from_a_local_member(
    plaintext_member: FakeMember, cli: CliRunner, monkeypatch: pytest.MonkeyPatch
) -> None:
    class RemoteSocket(socket.socket):
        def getpeername(self) -> tuple[str, int]:
            return ("192.0.2.1", 1)

    def connect(address: tuple[str, int], timeout: float) -> socket.socket:
        sock = RemoteSocket(socket.AF_INET, socket.SOCK_STREAM)
        sock.settimeout(timeout)
        sock.connect(address)
        return sock

    monkeypatch.setattr(socket, "create_connection", connect)
    exit_code, stderr = cli.run_ctl_expecting_error("--address", plaintext_member.address, "sync")
    assert exit_code == 1
    assert f"send commands through the control socket {plaintext_member.socket_path}" in stderr
    assert plaintext_member.fake_ops.commands == []
