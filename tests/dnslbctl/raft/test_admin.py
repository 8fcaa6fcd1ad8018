"""The ``raftadmin`` command matches the output and exit codes of Jille/raftadmin."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from dnslb.cli.certificates.ca import CertificateRequest
from dnslb.errors import CommandRefused, NoLeader
from dnslb.model.election.cluster import ClusterReply
from dnslb.net.tls import TlsFiles
from dnslbctl.raft.admin import canonical_command, quote
from tests.dnslbctl.members import CliRunner, FakeMember, Pki, running_members, tls_flags
from tests.doubles.operations import FakeOperations, make_status
from tests.patience import WAIT_TIMEOUT_S
from tests.system.ports import free_port

REPO_ROOT = Path(__file__).resolve().parents[3]
RAFT_SERVERS = [
    {"suffrage": "VOTER", "id": "a", "address": "a:3648"},
    {"suffrage": "NONVOTER", "id": "b", "address": "b:3648"},
]


def normalized_log(text: str) -> str:
    """Messages without their times, which each must have; tokens are replaced."""
    messages = re.split(r"(?m)^\d{4}/\d\d/\d\d \d\d:\d\d:\d\d ", text)
    assert messages[0] == ""
    return re.sub(r'"[0-9a-f]{40}"', "TOKEN", "".join(messages))


def set_cluster_reply(member: FakeMember, **reply_values: Any) -> None:
    member.fake_ops.cluster_reply = ClusterReply(("for people",), reply_values)


def test_membership_change_is_logged_as_two_calls_like_the_original(
    plaintext_member: FakeMember, cli: CliRunner
) -> None:
    set_cluster_reply(plaintext_member, index=3)
    exit_code, out, err = cli.raftadmin(plaintext_member.address, "add_voter", "b", "b:3648", "0")
    assert (exit_code, out) == (0, "for people\n")
    assert normalized_log(err) == (
        'Invoking AddVoter(id:  "b"\naddress:  "b:3648"\n)\n'
        "Response: operation_token:  TOKEN\n"
        "Invoking Await(operation_token:  TOKEN\n)\n"
        "Response: index:  3\n"
    )
    (command,) = plaintext_member.fake_ops.cluster_commands
    assert (command.name, command.arguments) == ("add_voter", ("b", "b:3648", "0"))


@pytest.mark.parametrize(
    ("command", "reply_values", "response"),
    [
        ("leader", {"id": "a", "address": "a:3648"}, 'address:  "a:3648"\n'),
        ("state", {"state": "FOLLOWER"}, "\n"),
        ("state", {"state": "LEADER"}, "state:  LEADER\n"),
        ("last_contact", {"unix_nano": 7}, "unix_nano:  7\n"),
        ("applied_index", {"index": 9}, "index:  9\n"),
        ("forget x", {"ok": True}, "\n"),
        (
            "get_configuration",
            {"servers": RAFT_SERVERS, "index": 3},
            (
                'servers:  {\n  id:  "a"\n  address:  "a:3648"\n}\n'
                'servers:  {\n  suffrage:  NONVOTER\n  id:  "b"\n  address:  "b:3648"\n}\n'
            ),
        ),
        (
            "stats",
            {"term": 2, "state": "Leader"},
            (
                'stats:  {\n  key:  "state"\n  value:  "Leader"\n}\n'
                'stats:  {\n  key:  "term"\n  value:  "2"\n}\n'
            ),
        ),
    ],
)
def test_responses_are_logged_in_the_original_format(
    plaintext_member: FakeMember,
    cli: CliRunner,
    command: str,
    reply_values: dict[str, Any],
    response: str,
) -> None:
    set_cluster_reply(plaintext_member, **reply_values)
    exit_code, out, err = cli.raftadmin(plaintext_member.address, *command.split())
    assert (exit_code, out) == (0, "for people\n")
    assert normalized_log(err).partition("Response: ")[2] == response


@pytest.mark.parametrize("refusal", [CommandRefused("b does not lead."), NoLeader("none leads")])
def test_refusal_is_logged_in_the_response_error_field(
    plaintext_member: FakeMember, cli: CliRunner, refusal: CommandRefused
) -> None:
    plaintext_member.fake_ops.cluster_reply = refusal
    exit_code, out, err = cli.raftadmin(plaintext_member.address, "remove_server", "b", "0")
    assert (exit_code, out) == (0, "")
    assert normalized_log(err).endswith(f'Response: error:  "{refusal}"\n')
    # There is no response that could report it.
    exit_code, out, err = cli.raftadmin(plaintext_member.address, "last_contact")
    assert (exit_code, out) == (1, "")
    assert normalized_log(err).endswith(f"rpc error: {refusal}\n")


@pytest.mark.slow
def test_permission_denied_exits_with_1(tmp_path: Path, cli: CliRunner) -> None:
    pki = Pki(tmp_path / "pki")
    viewer_options = tls_flags(pki.issue(CertificateRequest("eve", "viewer")))
    tls_files: TlsFiles = pki.issue_member_certificate("fra-1")
    member = FakeMember(tmp_path / "s", tls_files, fake_ops=FakeOperations(make_status()))
    with running_members(member):
        set_cluster_reply(member, id="fra-1", address="fra-1:3648")
        assert cli.raftadmin(*viewer_options, member.address, "leader")[0] == 0
        exit_code, _, err = cli.raftadmin(*viewer_options, member.address, "shutdown")
        assert exit_code == 1
        assert "rpc error: 'eve' at 127.0.0.1:" in err
        # Without a certificate nothing is waited for either.
        assert cli.raftadmin(member.address, "leader")[0] == 1


def test_leader_json_and_async_options_are_supported(
    plaintext_member: FakeMember, cli: CliRunner
) -> None:
    set_cluster_reply(plaintext_member, id="a", address="a:3648")
    multi_address = f"multi:///{plaintext_member.address}"
    for args in (
        ("--leader", multi_address),
        ("-leader", "--health_check_service", "Example", plaintext_member.address),
        ("-leader=true", "-health_check_service=quis.RaftLeader", multi_address),
        ("-leader=false", "--", plaintext_member.address),
    ):
        assert cli.raftadmin(*args, "leader")[0] == 0
    exit_code, out, err = cli.raftadmin("-json", plaintext_member.address, "leader")
    assert (exit_code, json.loads(out), err) == (0, {"id": "a", "address": "a:3648"}, "")
    set_cluster_reply(plaintext_member, operation_token="4a86")
    _, _, err = cli.raftadmin("-async", plaintext_member.address, "barrier")
    assert normalized_log(err) == 'Invoking Barrier()\nResponse: operation_token:  "4a86"\n'


@pytest.mark.parametrize(
    ("command_line", "expected_code", "expected_error"),
    [
        ("", 1, "Usage: raftadmin <host:port> <command> <args...>\nCommands: add_nonvoter, "),
        ("a:1", 1, "Usage: raftadmin <host:port> <command> <args...>\nCommands: add_nonvoter, "),
        ("a:1 add_voter b", 1, "Usage: raftadmin <host:port> add_voter <id> <address> <previous"),
        ("a:1 addvoter b b:1 0", 1, "Unknown command 'addvoter'"),
        ("a:1 demote_voter b x", 1, "previous_index: expected a whole number, not 'x'"),
        ("a leader", 1, "--address: invalid address 'a'"),
        ("-nonsense a:1 leader", 2, "unknown option '-nonsense'"),
        ("-leader=maybe a:1 leader", 2, "-leader: expected true or false, not 'maybe'"),
        ("-timeout x a:1 leader", 2, "--timeout: invalid duration 'x'"),
        ("-timeout", 2, "-timeout requires a value"),
        ("-ca x a:1 leader", 2, "--ca, --crt and --key must be given together"),
    ],
)
def test_invalid_arguments_give_an_error_and_exit_code(
    command_line: str, expected_code: int, expected_error: str, cli: CliRunner
) -> None:
    exit_code, out, err = cli.raftadmin(*command_line.split())
    assert (exit_code, out) == (expected_code, "")
    assert normalized_log(err).startswith(expected_error)


def test_command_names_are_normalized_and_strings_quoted() -> None:
    for spelling in ("AddVoter", "add_voter", "add-voter", "addVoter", "add.voter"):
        assert canonical_command(spelling) == "add_voter"
    assert quote('a "b"\\\n\x01é') == '"a \\"b\\"\\\\\\n\\u0001é"'


RAFTADMIN_SHELL_FUNCTION = """
set -e
raftadmin() { "$PYTHON" -c 'import sys; from dnslbctl.__main__ import raftadmin as run
sys.exit(run())' "$@"; }
"""
README_SCRIPT = f"""{RAFTADMIN_SHELL_FUNCTION}
raftadmin $A add_voter nodeB $B 0 2>&1 | grep --line-buffered -o -e Waiting -e 'Response: index: *3'
raftadmin --leader multi:///$A,$B AddVoter nodeC $C 0 2>&1 | grep -c Invoking
"""


@pytest.mark.slow
def test_script_started_before_the_member_waits_for_it(tmp_path: Path) -> None:
    """The commands in the Go program's README."""
    member = FakeMember(tmp_path / "s", fake_ops=FakeOperations(make_status()), port=free_port())
    set_cluster_reply(member, index=3)
    env_vars = {
        "A": member.address,
        "B": "127.0.0.1:2",
        "C": "127.0.0.1:3",
        "PYTHON": sys.executable,
    }
    process = subprocess.Popen(
        ["bash", "-c", README_SCRIPT],
        env={**os.environ, **env_vars, "PYTHONPATH": str(REPO_ROOT)},
        stdout=subprocess.PIPE,
        text=True,
    )
    assert process.stdout is not None
    assert process.stdout.readline() == "Waiting\n"
    with running_members(member):
        stdout, _ = process.communicate(timeout=WAIT_TIMEOUT_S)
    assert (process.returncode, stdout) == (0, "Response: index:  3\n2\n")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("redirection", "expected_count"), [("2>/dev/null", 1), ("2>&1", 0), ("&>out; cat out", 0)]
)
def test_response_appears_once_when_stdout_and_stderr_are_merged(
    plaintext_member: FakeMember, tmp_path: Path, redirection: str, expected_count: int
) -> None:
    set_cluster_reply(plaintext_member, id="a", address="a:3648")
    stdout = subprocess.run(
        [
            "bash",
            "-c",
            f"{RAFTADMIN_SHELL_FUNCTION} raftadmin {plaintext_member.address} leader {redirection}",
        ],
        cwd=tmp_path,
        env={**os.environ, "PYTHON": sys.executable, "PYTHONPATH": str(REPO_ROOT)},
        stdout=subprocess.PIPE,
        text=True,
        timeout=WAIT_TIMEOUT_S,
        check=True,
    ).stdout
    assert stdout.count("for people") == expected_count
    assert stdout.count('Response: address:  "a:3648"') == 1 - expected_count


def test_waiting_for_a_member_ends_at_the_timeout(cli: CliRunner) -> None:
    closed_address = f"127.0.0.1:{free_port()}"
    for args, expected_error, advice in (
        ((closed_address,), f"connection refused at {closed_address}", "Only Raft members"),
        (
            ("-leader", closed_address),
            f"{closed_address}: connection refused",
            "their Raft addresses",
        ),
    ):
        exit_code, _, err = cli.raftadmin("-timeout", "1", *args, "leader")
        assert exit_code == 1
        assert normalized_log(err).startswith("Waiting: cannot reach ")
        assert expected_error in err
        assert err.count(advice) == 1


@pytest.mark.parametrize("command_line", ["--help", "-leader -h"])
def test_help_prints_the_usage_on_standard_error(command_line: str, cli: CliRunner) -> None:
    exit_code, out, err = cli.raftadmin(*command_line.split())
    assert (exit_code, out) == (2, "")
    assert err.startswith("Usage: raftadmin [options] <host:port> <command> <args...>\n")
    assert "  add_voter ID ADDRESS PREVIOUS_INDEX\n" in err
