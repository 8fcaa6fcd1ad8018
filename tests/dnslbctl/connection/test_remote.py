"""dnslbctl and the control server together, over real sockets and TLS."""

from __future__ import annotations

import contextlib
import json
import socket
import threading
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from dnslb.cli.certificates.ca import CertificateRequest
from dnslb.cli.framework.certificate_roles_lifetimes import Role
from dnslb.model.election.cluster import ClusterReply
from dnslb.net.tls import TlsFiles, server_context
from dnslbctl.client import split_address
from dnslbctl.connection.session import split_members
from tests.dnslbctl.members import CliRunner, Member, Pki, options, running_members
from tests.doubles.operations import FakeOperations, ep, lb, make_status
from tests.net.certificates import encrypt_key

STATUS = make_status(lb("www.example.org", ep("tcp://192.0.2.1:80")))
LEADER = ClusterReply(('id: "fra-1"',), {"id": "fra-1"})


@pytest.fixture(scope="module")
def pki(tmp_path_factory: pytest.TempPathFactory) -> Pki:
    return Pki(tmp_path_factory.mktemp("pki"))


@pytest.fixture
def member(tmp_path: Path, pki: Pki) -> Iterator[Member]:
    """One member with TLS, which leads."""
    if not (pki.directory / "fra-1.crt").exists():
        pki.member("fra-1", "127.0.0.1", "localhost")
    files = TlsFiles(*(pki.directory / name for name in ("ca.crt", "fra-1.crt", "fra-1.key")))
    found = Member(tmp_path / "s", files, fake_ops=FakeOperations(STATUS, cluster_reply=LEADER))
    with running_members(found):
        yield found


def person(pki: Pki, role: Role, name: str = "") -> list[str]:
    """Options with a certificate of that role."""
    name = name or f"a-{role}"
    files = TlsFiles(*(pki.directory / f for f in ("ca.crt", f"{name}.crt", f"{name}.key")))
    if files.cert is not None and not files.cert.exists():
        pki.issue(CertificateRequest(name, role, ("127.0.0.1",) if role == "member" else ()))
    return options(files)


# ------------------------------------------------------------------------------ with certificates


def test_operator_role_can_read_and_send_commands(member: Member, pki: Pki, cli: CliRunner) -> None:
    there = ["--address", member.address, *person(pki, "operator", "alice")]
    code, out, err = cli.ctl(*there, "--json", "status")
    assert (code, json.loads(out)["instance_id"], err) == (0, "here", "")
    assert cli.ctl(*there, "endpoints")[1].count("192.0.2.1") == 1
    assert cli.ctl(*there, "events")[0] == 0
    assert cli.ctl(*there, "sync") == (0, "done\n", "")
    assert cli.ctl(*there, "--yes", "raft", "remove_server", "b", "0")[:2] == (
        0,
        'id: "fra-1"\n',
    )
    assert [command.by for command, _ in member.fake_ops.commands] == ["alice"]
    assert [command.by for command in member.fake_ops.cluster_commands] == ["alice"]
    assert member.refusals == []


@pytest.mark.parametrize(("role", "looks"), [("viewer", True), ("member", True), ("agent", False)])
def test_other_roles_have_read_only_or_no_access(
    member: Member, pki: Pki, cli: CliRunner, role: Role, looks: bool
) -> None:
    there = ["--address", member.address, *person(pki, role)]
    for words in (["status"], ["raft", "leader"]):
        assert cli.ctl(*there, *words)[0] == (0 if looks else 1)
    for words in (["sync"], ["--yes", "raft", "shutdown"]):
        code, err = cli.ctl_error(*there, *words)
        assert code == 1
        assert f"'a-{role}' at 127.0.0.1:" in err
        assert ("has read-only access" if looks else "has no access") in err
        assert f"its certificate has role {role}, but this request requires operator" in err
    assert member.fake_ops.commands == []
    assert len(member.fake_ops.cluster_commands) == int(looks)


def test_client_certificate_rejected_by_the_member_is_reported(
    member: Member, pki: Pki, cli: CliRunner, tmp_path: Path
) -> None:
    trusted_ca = pki.directory / "ca.crt"
    foreign = Pki(tmp_path / "foreign").issue(
        CertificateRequest("eve", "operator"), trusted_ca=trusted_ca
    )
    old = Pki(tmp_path / "old", age_days=9)
    expired = old.issue(CertificateRequest("bob", "operator", days=1))
    for files, why in (
        (foreign, "it rejected the client certificate: unknown CA"),
        (replace(expired, ca=trusted_ca), "it rejected the client certificate: unknown CA"),
    ):
        for words in (["status"], ["sync"]):
            code, err = cli.ctl_error("--address", member.address, *options(files), *words)
            assert code == 3
            assert err.startswith(f"dnslbctl: cannot reach the daemon at {member.address}: {why}")
            assert "may or may not" not in err
    assert member.fake_ops.commands == []


def test_expired_client_or_server_certificate_is_reported(cli: CliRunner, tmp_path: Path) -> None:
    old = Pki(tmp_path / "old", age_days=9)
    server = old.issue(CertificateRequest("fra-1", "member", ("127.0.0.1",)))
    expired = old.issue(CertificateRequest("bob", "operator", days=1))
    late = old.issue(CertificateRequest("fra-2", "member", ("127.0.0.1",), days=1))
    with running_members(
        one := Member(tmp_path / "a", server), two := Member(tmp_path / "b", late)
    ):
        code, err = cli.ctl_error("--address", one.address, *options(expired), "sync")
        assert code == 3
        assert err.endswith(f"at {one.address}: it rejected the client certificate: expired\n")
        code, err = cli.ctl_error("--address", two.address, *options(server), "status")
        assert code == 3
        assert err.endswith(f"at {two.address}: its certificate has expired\n")


def test_untrusted_member_certificate_is_rejected(
    member: Member, pki: Pki, cli: CliRunner, tmp_path: Path
) -> None:
    foreign = Pki(tmp_path / "foreign")
    alice = foreign.issue(CertificateRequest("alice", "operator"))
    code, err = cli.ctl_error("--address", member.address, *options(alice), "status")
    assert code == 3
    assert "its certificate was not issued by the CA in --ca" in err
    elsewhere = pki.issue(
        CertificateRequest("elsewhere", "member", ("192.0.2.1", "fra-9.example.org"))
    )
    agent = pki.issue(CertificateRequest("stand-in", "agent"))
    for files, why in (
        (elsewhere, "is not valid for that IP address"),
        (agent, "is not a member certificate"),
    ):
        with running_members(other := Member(tmp_path / f"{files.cert}"[-9:], files)):
            there = ["--address", other.address, *person(pki, "operator", "alice")]
            code, err = cli.ctl_error(*there, "sync")
        assert code == 3
        assert f"its certificate {why}" in err
        assert other.fake_ops.commands == []


def test_tls_close_without_close_notify_is_a_dropped_connection(pki: Pki, cli: CliRunner) -> None:
    context = server_context(pki.member("cut-off"))
    answer = b"HTTP/1.1 200 OK\r\nDnslb-Version: 1\r\nDnslb-Time: 2026-01-01T00:00:00Z\r\n\r\n[]"

    def serve(listener: socket.socket) -> None:
        for announced in (True, False):
            conn, _ = listener.accept()
            with context.wrap_socket(conn, server_side=True) as stream:
                stream.recv(65536)
                stream.sendall(answer)
                with contextlib.suppress(OSError):  # the client hears it, and hangs up
                    if announced:
                        stream.unwrap()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve, args=(listener,))
        thread.start()
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        there = ["--address", address, *person(pki, "viewer")]
        assert cli.ctl(*there, "--json", "members") == (0, "[]\n", "")
        code, err = cli.ctl_error(*there, "--json", "members")
        thread.join(10)
    assert code == 3
    assert f"the daemon at {address} dropped the connection" in err


def test_error_names_the_invalid_tls_file(pki: Pki, cli: CliRunner, tmp_path: Path) -> None:
    good = pki.issue(CertificateRequest("carol", "operator"))
    other = pki.issue(CertificateRequest("dave", "operator"))
    junk, locked = tmp_path / "junk", tmp_path / "locked"
    junk.write_text("junk")
    assert good.key is not None
    locked.write_bytes(good.key.read_bytes())
    encrypt_key(locked)
    assert good.ca is not None
    marked = [tmp_path / encoding for encoding in ("utf-8-sig", "utf-16")]
    for file in marked:
        file.write_text(good.ca.read_text(), encoding=file.name)
    damaged = tmp_path / "damaged"
    damaged.write_text("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")
    for files, why in (
        (replace(good, ca=tmp_path / "none"), "none cannot be read: No such file"),
        (replace(good, cert=junk), f"--crt {junk}: expected a PEM file with a certificate"),
        *((replace(good, ca=file), "starts with a byte-order mark") for file in marked),
        (replace(good, key=good.cert), "expected a PEM file with a private key"),
        (replace(good, ca=damaged), f"--ca {damaged}: the file is corrupt or not a certificate"),
        (replace(good, cert=damaged), "are corrupt or do not match"),
        (replace(good, key=other.key), f"--key {other.key} does not match --crt {good.cert}"),
        (replace(good, key=locked), f"--key {locked}: the key is encrypted"),
    ):
        code, err = cli.ctl_error("--address", "127.0.0.1:1", *options(files), "status")
        assert (code, err.count("\n")) == (1, 1)
        assert why in err


def test_world_readable_key_gives_one_warning(member: Member, pki: Pki, cli: CliRunner) -> None:
    there = ["--address", member.address, *person(pki, "viewer", "erin")]
    key = pki.directory / "erin.key"
    key.chmod(0o644)
    code, _, err = cli.ctl(*there, "endpoints")
    assert (code, err.count("\n")) == (0, 1)
    assert f"--key: {key} is world-readable; fix it with chmod o-r" in err
    key.chmod(0o640)
    assert cli.ctl(*there, "endpoints")[2] == ""


# ------------------------------------------------------------------------------------ without TLS


def test_without_tls_commands_are_redirected_to_the_control_socket(
    plain: Member, cli: CliRunner
) -> None:
    there = ["--address", plain.address]
    assert cli.ctl(*there, "status")[0] == 0
    assert cli.ctl(*there, "raft", "leader") == (0, 'id: "fra-1"\n', "")
    assert cli.ctl(*there, "sync") == (0, "done\n", "")
    assert cli.ctl(*there, "raft", "add_voter", "b", "b:1", "0")[0] == 0
    # Who steered is known by the socket: there is a user, where the port knows an address.
    assert "127.0.0.1" not in plain.fake_ops.commands[0][0].by
    assert [command.name for command in plain.fake_ops.cluster_commands] == ["leader", "add_voter"]


def test_without_tls_command_fails_if_the_control_socket_is_missing(
    plain: Member, cli: CliRunner
) -> None:
    plain.socket.unlink()
    code, err = cli.ctl_error("--address", plain.address, "sync")
    assert code == 3
    assert f"socket {plain.socket} does not exist" in err
    assert plain.fake_ops.commands == []


def test_tls_to_a_plaintext_member_suggests_trying_without_tls(
    plain: Member, pki: Pki, cli: CliRunner
) -> None:
    there = ["--address", plain.address, *person(pki, "operator", "alice")]
    code, err = cli.ctl_error(*there, "sync")
    assert code == 3
    assert "it closed the connection; see its log, or try without TLS" in err


def test_plaintext_to_a_tls_member_suggests_the_certificate_flags(
    member: Member, cli: CliRunner
) -> None:
    code, err = cli.ctl_error("--address", member.address, "status")
    assert code == 3
    assert "if it uses TLS (--raft-ca), pass --ca, --crt and --key" in err


# ------------------------------------------------------------------------------- words and usage


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("--address a:1 --leader multi:///a:1 status", "--address and --leader cannot be combined"),
        ("availability --csv --json", "--csv and --json cannot be combined"),
        ("--socket s --address a:1 status", "--socket and --address cannot be combined"),
        ("--ca a --crt b --key c status", "--ca requires --address or --leader"),
        ("--socket s --ca a status", "--ca requires --address or --leader"),
        ("--address a:1 --ca a status", "--ca, --crt and --key must be given together"),
        ("--address a status", "--address: invalid address 'a'"),
        ("--address ::1:1 status", "--address: invalid address '::1:1'"),
        ("--address a:0 status", "the port must be from 1 to 65535"),
        ("--leader a:1 status", "--leader: invalid value 'a:1'; expected multi:///A,B,C"),
        ("--leader multi:///a:1, status", "expected multi:///A,B,C"),
        ("raft --timeout x leader", "--timeout: invalid duration 'x'"),
        ("raft --ca a leader", "--ca requires --address or --leader"),
    ],
)
def test_invalid_connection_options_are_usage_errors(words: str, said: str, cli: CliRunner) -> None:
    code, err = cli.ctl_error(*words.split())
    assert code == 2
    assert said in err


def test_addresses_and_member_lists_are_parsed() -> None:
    assert split_address("[2001:db8::1]:3648") == ("2001:db8::1", 3648)
    assert split_address("m1.STRAẞE.example:1") == ("m1.xn--strae-oqa.example", 1)
    assert split_members("multi:///a:1,b:2,a:1") == ["a:1", "b:2"]
    with pytest.raises(ValueError, match="expected host:port"):
        split_members("multi:///a:1,b")


def test_destructive_commands_require_yes_without_a_terminal(plain: Member, cli: CliRunner) -> None:
    for words in (["remove_server", "b", "0"], ["demote_voter", "b", "0"], ["shutdown"]):
        code, err = cli.ctl_error("--address", plain.address, "raft", *words)
        assert (code, err) == (
            1,
            f"dnslbctl: {words[0]} requires --yes when not run from a terminal\n",
        )
    assert plain.fake_ops.cluster_commands == []
