"""dnslbctl and the control server together, over real sockets and TLS."""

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
from dnslbctl.connection.session import parse_members
from tests.dnslbctl.members import CliRunner, FakeMember, Pki, running_members, tls_flags
from tests.doubles.operations import FakeOperations, ep, make_lb_view, make_status
from tests.net.certificates import encrypt_key

STATUS = make_status(make_lb_view("www.example.org", ep("tcp://192.0.2.1:80")))
LEADER_REPLY = ClusterReply(('id: "fra-1"',), {"id": "fra-1"})


@pytest.fixture(scope="module")
def pki(tmp_path_factory: pytest.TempPathFactory) -> Pki:
    return Pki(tmp_path_factory.mktemp("pki"))


@pytest.fixture
def member(tmp_path: Path, pki: Pki) -> Iterator[FakeMember]:
    """One member with TLS, which leads."""
    if not (pki.directory / "fra-1.crt").exists():
        pki.issue_member_certificate("fra-1", "127.0.0.1", "localhost")
    tls_files = TlsFiles(*(pki.directory / name for name in ("ca.crt", "fra-1.crt", "fra-1.key")))
    new_member = FakeMember(
        tmp_path / "s", tls_files, fake_ops=FakeOperations(STATUS, cluster_reply=LEADER_REPLY)
    )
    with running_members(new_member):
        yield new_member


def issue_cert_flags(pki: Pki, role: Role, name: str = "") -> list[str]:
    """Options with a certificate of that role."""
    name = name or f"a-{role}"
    tls_files = TlsFiles(*(pki.directory / f for f in ("ca.crt", f"{name}.crt", f"{name}.key")))
    if tls_files.cert is not None and not tls_files.cert.exists():
        pki.issue(CertificateRequest(name, role, ("127.0.0.1",) if role == "member" else ()))
    return tls_flags(tls_files)


# ------------------------------------------------------------------------------ with certificates


@pytest.mark.slow
def test_operator_role_can_read_and_send_commands(
    member: FakeMember, pki: Pki, cli: CliRunner
) -> None:
    flags = ["--address", member.address, *issue_cert_flags(pki, "operator", "alice")]
    code, out, err = cli.ctl(*flags, "--json", "status")
    assert (code, json.loads(out)["instance_id"], err) == (0, "here", "")
    assert cli.ctl(*flags, "endpoints")[1].count("192.0.2.1") == 1
    assert cli.ctl(*flags, "events")[0] == 0
    assert cli.ctl(*flags, "sync") == (0, "done\n", "")
    assert cli.ctl(*flags, "--yes", "raft", "remove_server", "b", "0")[:2] == (
        0,
        'id: "fra-1"\n',
    )
    assert [command.by for command, _ in member.fake_ops.commands] == ["alice"]
    assert [command.by for command in member.fake_ops.cluster_commands] == ["alice"]
    assert member.refusals == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("role", "may_read"), [("viewer", True), ("member", True), ("agent", False)]
)
def test_other_roles_have_read_only_or_no_access(
    member: FakeMember, pki: Pki, cli: CliRunner, role: Role, may_read: bool
) -> None:
    flags = ["--address", member.address, *issue_cert_flags(pki, role)]
    for args in (["status"], ["raft", "leader"]):
        assert cli.ctl(*flags, *args)[0] == (0 if may_read else 1)
    for args in (["sync"], ["--yes", "raft", "shutdown"]):
        code, err = cli.run_ctl_expecting_error(*flags, *args)
        assert code == 1
        assert f"'a-{role}' at 127.0.0.1:" in err
        assert ("has read-only access" if may_read else "has no access") in err
        assert f"its certificate has role {role}, but this request requires operator" in err
    assert member.fake_ops.commands == []
    assert len(member.fake_ops.cluster_commands) == int(may_read)


@pytest.mark.slow
def test_client_certificate_rejected_by_the_member_is_reported(
    member: FakeMember, pki: Pki, cli: CliRunner, tmp_path: Path
) -> None:
    trusted_ca = pki.directory / "ca.crt"
    untrusted_cert = Pki(tmp_path / "foreign").issue(
        CertificateRequest("eve", "operator"), trusted_ca=trusted_ca
    )
    old_pki = Pki(tmp_path / "old", age_days=9)
    expired_cert = old_pki.issue(CertificateRequest("bob", "operator", valid_days=1))
    for tls_files, reason in (
        (untrusted_cert, "it rejected the client certificate: unknown CA"),
        (replace(expired_cert, ca=trusted_ca), "it rejected the client certificate: unknown CA"),
    ):
        for args in (["status"], ["sync"]):
            code, err = cli.run_ctl_expecting_error(
                "--address", member.address, *tls_flags(tls_files), *args
            )
            assert code == 3
            assert err.startswith(
                f"dnslbctl: cannot reach the daemon at {member.address}: {reason}"
            )
            assert "may or may not" not in err
    assert member.fake_ops.commands == []


@pytest.mark.slow
def test_expired_client_or_server_certificate_is_reported(cli: CliRunner, tmp_path: Path) -> None:
    old_pki = Pki(tmp_path / "old", age_days=9)
    server_cert = old_pki.issue(CertificateRequest("fra-1", "member", ("127.0.0.1",)))
    expired_client_cert = old_pki.issue(CertificateRequest("bob", "operator", valid_days=1))
    expired_server_cert = old_pki.issue(
        CertificateRequest("fra-2", "member", ("127.0.0.1",), valid_days=1)
    )
    with running_members(
        valid_member := FakeMember(tmp_path / "a", server_cert),
        expired_member := FakeMember(tmp_path / "b", expired_server_cert),
    ):
        code, err = cli.run_ctl_expecting_error(
            "--address", valid_member.address, *tls_flags(expired_client_cert), "sync"
        )
        assert code == 3
        assert err.endswith(
            f"at {valid_member.address}: it rejected the client certificate: expired\n"
        )
        code, err = cli.run_ctl_expecting_error(
            "--address", expired_member.address, *tls_flags(server_cert), "status"
        )
        assert code == 3
        assert err.endswith(f"at {expired_member.address}: its certificate has expired\n")


@pytest.mark.slow
def test_untrusted_member_certificate_is_rejected(
    member: FakeMember, pki: Pki, cli: CliRunner, tmp_path: Path
) -> None:
    untrusted_pki = Pki(tmp_path / "foreign")
    operator_cert = untrusted_pki.issue(CertificateRequest("alice", "operator"))
    code, err = cli.run_ctl_expecting_error(
        "--address", member.address, *tls_flags(operator_cert), "status"
    )
    assert code == 3
    assert "its certificate was not issued by the CA in --ca" in err
    wrong_host_cert = pki.issue(
        CertificateRequest("elsewhere", "member", ("192.0.2.1", "fra-9.example.org"))
    )
    agent_cert = pki.issue(CertificateRequest("stand-in", "agent"))
    for tls_files, reason in (
        (wrong_host_cert, "is not valid for that IP address"),
        (agent_cert, "is not a member certificate"),
    ):
        with running_members(
            other_member := FakeMember(tmp_path / f"{tls_files.cert}"[-9:], tls_files)
        ):
            flags = ["--address", other_member.address, *issue_cert_flags(pki, "operator", "alice")]
            code, err = cli.run_ctl_expecting_error(*flags, "sync")
        assert code == 3
        assert f"its certificate {reason}" in err
        assert other_member.fake_ops.commands == []


@pytest.mark.slow
def test_tls_close_without_close_notify_is_a_dropped_connection(pki: Pki, cli: CliRunner) -> None:
    context = server_context(pki.issue_member_certificate("cut-off"))
    response = b"HTTP/1.1 200 OK\r\nDnslb-Version: 1\r\nDnslb-Time: 2026-01-01T00:00:00Z\r\n\r\n[]"

    def serve(listener: socket.socket) -> None:
        for sends_close_notify in (True, False):
            conn, _ = listener.accept()
            with context.wrap_socket(conn, server_side=True) as stream:
                stream.recv(65536)
                stream.sendall(response)
                with contextlib.suppress(OSError):  # the client hears it, and hangs up
                    if sends_close_notify:
                        stream.unwrap()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve, args=(listener,))
        thread.start()
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        flags = ["--address", address, *issue_cert_flags(pki, "viewer")]
        assert cli.ctl(*flags, "--json", "members") == (0, "[]\n", "")
        code, err = cli.run_ctl_expecting_error(*flags, "--json", "members")
        thread.join(10)
    assert code == 3
    assert f"the daemon at {address} dropped the connection" in err


def test_error_names_the_invalid_tls_file(pki: Pki, cli: CliRunner, tmp_path: Path) -> None:
    valid_files = pki.issue(CertificateRequest("carol", "operator"))
    other_files = pki.issue(CertificateRequest("dave", "operator"))
    junk_file, encrypted_key = tmp_path / "junk", tmp_path / "locked"
    junk_file.write_text("junk")
    assert valid_files.key is not None
    encrypted_key.write_bytes(valid_files.key.read_bytes())
    encrypt_key(encrypted_key)
    assert valid_files.ca is not None
    bom_files = [tmp_path / encoding for encoding in ("utf-8-sig", "utf-16")]
    for file in bom_files:
        file.write_text(valid_files.ca.read_text(), encoding=file.name)
    corrupt_file = tmp_path / "damaged"
    corrupt_file.write_text("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n")
    for tls_files, reason in (
        (replace(valid_files, ca=tmp_path / "none"), "none cannot be read: No such file"),
        (
            replace(valid_files, cert=junk_file),
            f"--crt {junk_file}: expected a PEM file with a certificate",
        ),
        *((replace(valid_files, ca=file), "starts with a byte-order mark") for file in bom_files),
        (replace(valid_files, key=valid_files.cert), "expected a PEM file with a private key"),
        (
            replace(valid_files, ca=corrupt_file),
            f"--ca {corrupt_file}: the file is corrupt or not a certificate",
        ),
        (replace(valid_files, cert=corrupt_file), "are corrupt or do not match"),
        (
            replace(valid_files, key=other_files.key),
            f"--key {other_files.key} does not match --crt {valid_files.cert}",
        ),
        (replace(valid_files, key=encrypted_key), f"--key {encrypted_key}: the key is encrypted"),
    ):
        code, err = cli.run_ctl_expecting_error(
            "--address", "127.0.0.1:1", *tls_flags(tls_files), "status"
        )
        assert (code, err.count("\n")) == (1, 1)
        assert reason in err


@pytest.mark.slow
def test_world_readable_key_gives_one_warning(member: FakeMember, pki: Pki, cli: CliRunner) -> None:
    flags = ["--address", member.address, *issue_cert_flags(pki, "viewer", "erin")]
    key_file = pki.directory / "erin.key"
    key_file.chmod(0o644)
    code, _, err = cli.ctl(*flags, "endpoints")
    assert (code, err.count("\n")) == (0, 1)
    assert f"--key: {key_file} is world-readable; fix it with chmod o-r" in err
    key_file.chmod(0o640)
    assert cli.ctl(*flags, "endpoints")[2] == ""


# ------------------------------------------------------------------------------------ without TLS


def test_without_tls_commands_are_redirected_to_the_control_socket(
    plaintext_member: FakeMember, cli: CliRunner
) -> None:
    flags = ["--address", plaintext_member.address]
    assert cli.ctl(*flags, "status")[0] == 0
    assert cli.ctl(*flags, "raft", "leader") == (0, 'id: "fra-1"\n', "")
    assert cli.ctl(*flags, "sync") == (0, "done\n", "")
    assert cli.ctl(*flags, "raft", "add_voter", "b", "b:1", "0")[0] == 0
    # Who steered is known by the socket: there is a user, where the port knows an address.
    assert "127.0.0.1" not in plaintext_member.fake_ops.commands[0][0].by
    assert [command.name for command in plaintext_member.fake_ops.cluster_commands] == [
        "leader",
        "add_voter",
    ]


def test_without_tls_command_fails_if_the_control_socket_is_missing(
    plaintext_member: FakeMember, cli: CliRunner
) -> None:
    plaintext_member.socket_path.unlink()
    code, err = cli.run_ctl_expecting_error("--address", plaintext_member.address, "sync")
    assert code == 3
    assert f"socket {plaintext_member.socket_path} does not exist" in err
    assert plaintext_member.fake_ops.commands == []


def test_tls_to_a_plaintext_member_suggests_trying_without_tls(
    plaintext_member: FakeMember, pki: Pki, cli: CliRunner
) -> None:
    flags = ["--address", plaintext_member.address, *issue_cert_flags(pki, "operator", "alice")]
    code, err = cli.run_ctl_expecting_error(*flags, "sync")
    assert code == 3
    assert "it closed the connection; see its log, or try without TLS" in err


def test_plaintext_to_a_tls_member_suggests_the_certificate_flags(
    member: FakeMember, cli: CliRunner
) -> None:
    code, err = cli.run_ctl_expecting_error("--address", member.address, "status")
    assert code == 3
    assert "if it uses TLS (--raft-ca), pass --ca, --crt and --key" in err


# ------------------------------------------------------------------------------- words and usage


@pytest.mark.parametrize(
    ("args", "expected_error"),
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
def test_invalid_connection_options_are_usage_errors(
    args: str, expected_error: str, cli: CliRunner
) -> None:
    code, err = cli.run_ctl_expecting_error(*args.split())
    assert code == 2
    assert expected_error in err


def test_addresses_and_member_lists_are_parsed() -> None:
    assert split_address("[2001:db8::1]:3648") == ("2001:db8::1", 3648)
    assert split_address("m1.STRAẞE.example:1") == ("m1.xn--strae-oqa.example", 1)
    assert parse_members("multi:///a:1,b:2,a:1") == ["a:1", "b:2"]
    with pytest.raises(ValueError, match="expected host:port"):
        parse_members("multi:///a:1,b")


def test_destructive_commands_require_yes_without_a_terminal(
    plaintext_member: FakeMember, cli: CliRunner
) -> None:
    for args in (["remove_server", "b", "0"], ["demote_voter", "b", "0"], ["shutdown"]):
        code, err = cli.run_ctl_expecting_error(
            "--address", plaintext_member.address, "raft", *args
        )
        assert (code, err) == (
            1,
            f"dnslbctl: {args[0]} requires --yes when not run from a terminal\n",
        )
    assert plaintext_member.fake_ops.cluster_commands == []
