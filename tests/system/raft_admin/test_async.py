"""``--async``, ``await`` and ``forget`` on the command line, against real members."""

import json
import re
from collections.abc import Callable

import pytest

from tests.patience import poll_attempts
from tests.system.raft.harness import Cluster

pytestmark = pytest.mark.slow

UNKNOWN_TOKEN_HINT = "A token is valid only on the member that issued it"


class RaftCli:
    """A command line that was run at a member, and its output."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster

    def run(self, name: str, *args: str) -> str:
        return self.cluster.raft(name, *args)

    def refused(self, name: str, *args: str, code: int = 1) -> str:
        result = self.cluster.ctl(name, "raft", *args)
        assert (result.returncode, result.stdout) == (code, ""), result.stderr
        assert "Traceback" not in result.stderr
        return result.stderr

    def token(self, name: str, *args: str) -> str:
        match = re.fullmatch(r'operation_token: "([0-9a-f]{16})"\n', self.run(name, *args))
        assert match is not None
        return match[1]


def test_async_command_result_can_be_awaited_later(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster()
    cli, (m1, m2, m3) = RaftCli(cluster), cluster.hosts_by_name.values()
    cluster.start("m1", "-raft-bootstrap")
    for name in ("m2", "m3"):
        cluster.start(name)
    cluster.wait_ready("m1", "m2", "m3")
    cluster.leader()
    add_token = cli.token("m1", "--async", "add_voter", "m2", m2.address, "0")
    await_output = cli.run("m1", "await", add_token)
    assert re.fullmatch(r"index: \d+\n", await_output)
    assert cluster.ctl_json("m1", "raft", "await", add_token) == {
        "index": int(await_output.split()[1])
    }
    # From any member, and until it is forgotten.
    assert cli.run("m2", "await", add_token) == await_output
    assert cli.run("m2", "forget", add_token) == "ok\n"
    for args in (("await", add_token), ("forget", add_token)):
        assert f"unknown operation token '{add_token}'" in cli.refused("m1", *args)
    result = cluster.raftadmin("--async", m1.address, "add_voter", "m3", m3.address, "0")
    (m3_token,) = re.findall(r'operation_token:  "([0-9a-f]{16})"', result.stderr)
    assert cluster.raftadmin(m2.address, "await", m3_token).returncode == 0
    assert {m["suffrage"] for m in cluster.ctl_json("m1", "members")} == {"voter"}
    check_failed_operation(cli)
    check_usage_errors(cli)
    check_after_transfer(cli)


def check_failed_operation(cli: RaftCli) -> None:
    token = cli.token("m1", "--async", "add_voter", "m9", "localhost:1", "0")
    for _ in range(2):
        assert "m9 at localhost:1 cannot be reached" in cli.refused("m2", "await", token)
    assert cli.run("m1", "forget", token) == "ok\n"
    # A dangerous command needs confirmation, with or without --async.
    assert "requires --yes" in cli.refused("m1", "--async", "remove_server", "m3", "0")


def check_usage_errors(cli: RaftCli) -> None:
    for command in ("await", "forget"):
        assert "unknown operation token" in cli.refused("m1", command, "0123456789abcdef")
        assert "unknown operation token ''" in cli.refused("m1", command, "")
        assert "without control characters" in cli.refused("m1", command, "\x1b[31m")
        assert "at most 1000 characters" in cli.refused("m1", command, "f" * 5000)
        assert f"Usage: dnslbctl raft {command} " in cli.refused("m1", command, code=2)
        assert f"Usage: dnslbctl raft {command} " in cli.refused("m1", command, "a", "b", code=2)
        assert "does not support --async" in cli.refused("m1", "--async", command, "a")
    for command in ("leader", "state", "verify_leader"):
        assert "does not support --async" in cli.refused("m1", "--async", command)
    result = cli.cluster.ctl("m1", "status", "--async")
    assert result.returncode == 2
    assert "unknown option '--async' for status" in result.stderr


def check_after_transfer(cli: RaftCli) -> None:
    """A new leader reports that it does not know its predecessor's tokens, which that one still
    has.
    """
    cluster = cli.cluster
    leader, old_token = commit_command(cli)
    successor, follower = sorted(cluster.hosts_by_name.keys() - {leader})
    args = ("--async", "leadership_transfer_to_server", successor, cluster[successor].address)
    transfer_token = cli.token(leader, *args)
    assert cli.run(leader, "await", transfer_token).startswith(f'id: "{successor}"\n')
    assert cluster.ctl_json(leader, "raft", "leader")["id"] == successor
    assert cli.run(leader, "await", old_token).startswith("index: ")
    for name in (successor, follower):
        assert UNKNOWN_TOKEN_HINT in cli.refused(name, "await", old_token)
    result = cluster.raftadmin("--leader", cluster.multi_address(), "await", transfer_token)
    assert result.returncode == 1
    assert UNKNOWN_TOKEN_HINT in result.stderr
    assert cli.run(leader, "forget", old_token) == "ok\n"
    assert UNKNOWN_TOKEN_HINT in cli.refused(leader, "await", old_token)
    lines = cluster.ctl(leader, "--json", "events").stdout.splitlines()
    assert "raft-refused" in {json.loads(line)["kind"] for line in lines}


def commit_command(cli: RaftCli) -> tuple[str, str]:
    """Return the leader, and the token of a committed command.

    On a busy machine the leadership may be lost meanwhile, and the token then reports that
    permanently.
    """
    for has_time_left in poll_attempts():
        leader = cli.cluster.leader()
        token = cli.token(leader, "--async", "barrier")
        result = cli.cluster.ctl(leader, "raft", "await", token)
        if result.returncode == 0:
            return leader, token
        assert has_time_left, result.stderr
    raise AssertionError
