"""OpenSSL and dnslb's TLS code accept the certificates of ``dnslb pki``, and reject others."""

import errno
import os
import shutil
import stat
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from dnslb.cli.certificates.ca import (
    CertificateAuthority,
    CertificateFiles,
    CertificateRequest,
    create_ca,
)
from dnslb.cli.main import run
from dnslb.errors import DnslbError
from dnslb.net.clock import wall_s
from dnslb.net.tls import CertificateNames, TlsFiles, client_context, server_context
from tests.net.certificates import encrypt_key
from tests.net.handshake import HOST, run_handshake
from tests.patience import WAIT_TIMEOUT_S
from tests.programs import require_program

type Capture = pytest.CaptureFixture[str]
DAY_S = 86_400.0
MEMBER_FLAGS = ("-role", "member", "-host", HOST, "--host=[2001:db8::1]", "-host", "192.0.2.1")


@pytest.fixture
def pki_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Capture) -> Path:
    """A CA as ``dnslb pki init`` makes it, in the directory where it is looked for."""
    monkeypatch.chdir(tmp_path)
    assert run(["pki", "init"]) == 0
    capsys.readouterr()
    return tmp_path / "pki"


def issue_certificate(*args: str) -> None:
    assert run(["pki", "issue", *args]) == 0


def tls_files(pki_dir: Path, name: str) -> TlsFiles:
    return TlsFiles(
        ca=pki_dir / "ca.crt", cert=pki_dir / f"{name}.crt", key=pki_dir / f"{name}.key"
    )


def run_openssl(*args: object) -> subprocess.CompletedProcess[str]:
    openssl_path = require_program("openssl")
    return subprocess.run(
        [openssl_path, *map(str, args)],
        capture_output=True,
        text=True,
        timeout=WAIT_TIMEOUT_S,
        check=False,
    )


# --------------------------------------------------------------------------- what is accepted


@pytest.mark.parametrize(
    ("args", "purposes"),
    [
        (("fra-1", *MEMBER_FLAGS), {"sslserver", "sslclient"}),
        (("alice", "-role", "operator"), {"sslclient"}),
        (("bob", "-role", "viewer"), {"sslclient"}),
        (("agent1", "-role", "agent"), {"sslclient"}),
    ],
)
def test_openssl_verifies_each_role_for_its_purposes(
    pki_dir: Path, args: tuple[str, ...], purposes: set[str]
) -> None:
    issue_certificate(*args)
    for purpose in ("sslserver", "sslclient"):
        verify_args = ("verify", "-x509_strict", "-purpose", purpose, "-CAfile", pki_dir / "ca.crt")
        result = run_openssl(*verify_args, pki_dir / f"{args[0]}.crt")
        assert (result.returncode == 0) is (purpose in purposes), result.stdout + result.stderr


def test_certificates_have_the_expected_key_type_and_extensions(pki_dir: Path) -> None:
    issue_certificate("fra-1", *MEMBER_FLAGS)
    output = run_openssl("x509", "-in", pki_dir / "fra-1.crt", "-noout", "-text").stdout
    for text in (
        "ASN1 OID: prime256v1",
        "X509v3 Basic Constraints: critical\n                CA:FALSE\n",
        "X509v3 Key Usage: critical\n                Digital Signature\n",
        "TLS Web Server Authentication, TLS Web Client Authentication",
        f"DNS:{HOST}, IP Address:2001:DB8:0:0:0:0:0:1, IP Address:192.0.2.1, URI:urn:dnslb",
        "URI:urn:dnslb:role:member, URI:urn:dnslb:instance:fra-1",
        "X509v3 Subject Key Identifier",
        "X509v3 Authority Key Identifier",
    ):
        assert text in output
    output = run_openssl("x509", "-in", pki_dir / "ca.crt", "-noout", "-text").stdout
    assert "X509v3 Basic Constraints: critical\n                CA:TRUE, pathlen:0\n" in output
    assert "X509v3 Key Usage: critical\n                Certificate Sign, CRL Sign\n" in output


@pytest.mark.slow
async def test_member_certificates_complete_a_mutual_tls_handshake(pki_dir: Path) -> None:
    issue_certificate("fra-1", *MEMBER_FLAGS)
    issue_certificate("fra-2", *MEMBER_FLAGS)
    server_files, client_files = tls_files(pki_dir, "fra-1"), tls_files(pki_dir, "fra-2")
    for host in (HOST, "2001:db8::1", "192.0.2.1"):
        peer, *errors = await run_handshake(
            server_context(server_files), client_context(client_files), host
        )
        assert errors == ["", ""]
    certificate = peer.certificate_names
    assert certificate is not None
    assert certificate.rejection_reason("fra-2") is None
    assert certificate.rejection_reason("fra-1") == (
        "the certificate is for member 'fra-2', not for 'fra-1'"
    )


@pytest.mark.parametrize("role", ["operator", "viewer", "agent"])
async def test_other_roles_are_identified_and_cannot_act_as_members(
    pki_dir: Path, role: str
) -> None:
    issue_certificate("fra-1", *MEMBER_FLAGS)
    issue_certificate("fra-2", "-role", role)
    member_files, other_files = tls_files(pki_dir, "fra-1"), tls_files(pki_dir, "fra-2")
    peer, *errors = await run_handshake(server_context(member_files), client_context(other_files))
    assert errors == ["", ""]
    certificate = peer.certificate_names
    assert certificate is not None
    assert certificate == CertificateNames("fra-2", (), (f"urn:dnslb:role:{role}",))
    assert certificate.rejection_reason("fra-2") == (
        f"the certificate of 'fra-2' has role {role}, but the role member is required"
    )
    _, _, client_error = await run_handshake(
        server_context(other_files), client_context(member_files)
    )
    assert "certificate is not valid for this purpose" in client_error


# --------------------------------------------------------------------------- what is refused


def issue_certificate_at(directory: Path, name: str, now_wall: float) -> TlsFiles:
    CertificateAuthority(directory, now_wall).issue_to_files(
        CertificateRequest(name, "member", (HOST,), 1)
    )
    return tls_files(directory, name)


@pytest.mark.slow
async def test_a_wrong_ca_and_a_wrong_time_are_refused(tmp_path: Path) -> None:
    now = wall_s()
    own_dir, foreign_dir = tmp_path / "ours", tmp_path / "foreign"
    create_ca(own_dir, 30, now - 9 * DAY_S)
    create_ca(foreign_dir, 30, now)
    server_files = issue_certificate_at(own_dir, "server", now)
    valid_files = issue_certificate_at(own_dir, "good", now)
    assert (await run_handshake(server_context(server_files), client_context(valid_files)))[1:] == (
        "",
        "",
    )
    for client_files, reason in (
        (
            replace(issue_certificate_at(foreign_dir, "a", now), ca=own_dir / "ca.crt"),
            "comes from an unknown CA, or lacks an intermediate certificate",
        ),
        (issue_certificate_at(own_dir, "b", now - 5 * DAY_S), "has expired"),
        (issue_certificate_at(own_dir, "c", now + 2 * DAY_S), "is not valid yet; check the clocks"),
    ):
        _, server_error, client_error = await run_handshake(
            server_context(server_files), client_context(client_files)
        )
        assert server_error == f"the peer's certificate {reason}"
        _, _, client_error = await run_handshake(
            server_context(replace(client_files, ca=own_dir / "ca.crt")),
            client_context(valid_files),
        )
        assert client_error == f"the peer's certificate {reason}"


async def test_a_host_that_was_not_named_is_refused(pki_dir: Path) -> None:
    issue_certificate("fra-1", *MEMBER_FLAGS)
    files = tls_files(pki_dir, "fra-1")
    _, _, client_error = await run_handshake(
        server_context(files), client_context(files), "localhost"
    )
    assert client_error == "the peer's certificate is not valid for localhost"


# --------------------------------------------------------------------------------------- files


@pytest.fixture
def no_umask() -> Iterator[None]:
    old_umask = os.umask(0)
    yield
    os.umask(old_umask)


@pytest.mark.usefixtures("no_umask")
def test_private_keys_are_readable_only_by_their_owner(tmp_path: Path) -> None:
    directory = tmp_path / "new" / "pki"
    assert run(["pki", "init", "-dir", str(directory)]) == 0
    issue_certificate("a", "-role", "agent", "-dir", str(directory))
    mode_by_filename = {
        path.name: stat.S_IMODE(path.stat().st_mode) for path in directory.iterdir()
    }
    assert mode_by_filename == {"ca.crt": 0o644, "ca.key": 0o600, "a.crt": 0o644, "a.key": 0o600}
    assert stat.S_IMODE(directory.stat().st_mode) == 0o700


def read_files(directory: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in directory.iterdir()}


@pytest.mark.parametrize("existing_file", ["a.crt", "a.key", "ca.crt", "ca.key"])
def test_nothing_is_overwritten(pki_dir: Path, existing_file: str, capsys: Capture) -> None:
    args = ["init"] if existing_file.startswith("ca.") else ["issue", "a", "-role", "agent"]
    if args == ["init"]:
        other_file = "ca.key" if existing_file == "ca.crt" else "ca.crt"
        (pki_dir / other_file).unlink()
    (pki_dir / existing_file).write_text("precious")
    files_before = read_files(pki_dir)
    assert run(["pki", *args]) == 1
    assert f"pki/{existing_file} already exists" in capsys.readouterr().err
    assert read_files(pki_dir) == files_before


def test_a_link_is_not_followed(pki_dir: Path, capsys: Capture) -> None:
    (pki_dir / "a.key").symlink_to(pki_dir / "elsewhere")
    assert run(["pki", "issue", "a", "-role", "agent"]) == 1
    assert "already exists" in capsys.readouterr().err
    assert not (pki_dir / "elsewhere").exists()


def test_full_disk_leaves_neither_key_nor_certificate(
    pki_dir: Path, monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    files_before, synced_fds, real_fsync = read_files(pki_dir), list[int](), os.fsync

    def fsync_until_full(descriptor: int) -> None:
        synced_fds.append(descriptor)
        if len(synced_fds) == 2:
            raise OSError(errno.ENOSPC, "No space left on device")
        real_fsync(descriptor)

    monkeypatch.setattr(os, "fsync", fsync_until_full)
    assert run(["pki", "issue", "a", "-role", "agent"]) == 1
    assert (
        capsys.readouterr().err == "dnslb: pki/a.crt cannot be written: No space left on device\n"
    )
    assert len(synced_fds) == 2
    assert read_files(pki_dir) == files_before


# ------------------------------------------------------------------------------------ lifetimes


def days_until_expiry(files: CertificateFiles, now_wall: float) -> float:
    return round((files.expires_at.timestamp() - now_wall) / DAY_S, 3)


def test_certificate_lifetime_has_a_default_and_is_capped_by_the_ca(tmp_path: Path) -> None:
    now = float(int(wall_s()))
    assert days_until_expiry(create_ca(tmp_path, 1000, now), now) == 1000
    authority = CertificateAuthority(tmp_path, now)
    assert days_until_expiry(authority.issue_to_files(CertificateRequest("a", "agent")), now) == 825
    assert (
        days_until_expiry(
            authority.issue_to_files(CertificateRequest("b", "agent", valid_days=7)), now
        )
        == 7
    )
    # None outlives its CA.
    later_wall = now + 900 * DAY_S
    assert (
        days_until_expiry(
            CertificateAuthority(tmp_path, later_wall).issue_to_files(
                CertificateRequest("c", "agent")
            ),
            later_wall,
        )
        == 100
    )
    with pytest.raises(
        DnslbError, match="--days 101 exceeds the lifetime of the CA, which expires on 20"
    ):
        CertificateAuthority(tmp_path, later_wall).issue_to_files(
            CertificateRequest("d", "agent", valid_days=101)
        )


# ---------------------------------------------------------------------------------- wrong input


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ("", "'dnslb pki' needs the subcommand init or issue"),
        ("isue", "did you mean issue?"),
        ("init there", "pki init takes no name, found 'there'"),
        ("init -role member", "pki init does not take --role"),
        ("init -days 36500", "--days: expected a whole number from 1 to 3650, found '36500'"),
        ("init -dir", "-dir needs a value"),
        ("init -dir a -dir b", "-dir is given 2 times"),
        ("issue", "expected one name, found nothing"),
        ("issue a b -role agent", "expected one name, found 'b'"),
        ("issue a", "-role is missing: expected member, operator, viewer or agent"),
        ("issue a -role admin", "expected member, operator, viewer or agent, found 'admin'"),
        ("issue a -rol agent", "unknown flag '-rol'; did you mean --role?"),
        ("issue ../a -role agent", "invalid name: expected 1 to 63 letters"),
        ("issue CA -role agent", "the name 'CA' is reserved for the CA's own files"),
        (f"issue {'a' * 64} -role agent", "invalid name: expected 1 to 63 letters"),
        ("issue a -role member", "a member needs --host"),
        ("issue a -role member -host localhost:1", "--host: expected an IP address or a host"),
        ("issue a -role member -host *.example.org", "--host: expected an IP address or a host"),
        ("issue a -role member -host 10.0.0.256", "--host: expected an IP address or a host"),
        ("issue a -role member -host fe80::1%eth0", "--host: expected an IP address or a host"),
        (f"issue a -role member {'-host b ' * 65}", "--host is given 65 times; the limit is 64"),
        ("issue a -role viewer -host b", "--host is only for members"),
        ("issue a -role agent -days 0", "--days: expected a whole number from 1 to 3650"),
        ("issue a -role agent -dir none", "there is no CA in none: create one with dnslb pki init"),
    ],
)
def test_invalid_input_gives_one_error_and_changes_nothing(
    pki_dir: Path, args: str, message: str, capsys: Capture
) -> None:
    files_before = read_files(pki_dir)
    assert run(["pki", *args.split()]) == 1
    captured = capsys.readouterr()
    assert captured.out == ""
    assert message in captured.err
    assert captured.err.startswith("dnslb: ")
    assert captured.err.replace("\nusage: ", "").count("\n") == 1
    assert read_files(pki_dir) == files_before


def corrupt_ca(pki_dir: Path, corruption: str) -> None:
    match corruption:
        case "no key":
            (pki_dir / "ca.key").unlink()
        case "a key of another CA":
            create_ca(pki_dir / "other", 1, wall_s())
            shutil.copy(pki_dir / "other" / "ca.key", pki_dir / "ca.key")
        case "a key with a passphrase":
            encrypt_key(pki_dir / "ca.key")
        case "junk for a key":
            (pki_dir / "ca.key").write_text("-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n")
        case "junk for a certificate":
            (pki_dir / "ca.crt").write_text("junk")
        case "a huge file":
            (pki_dir / "ca.crt").write_bytes(b" " * 100_000)
        case "a directory":
            (pki_dir / "ca.crt").unlink()
            (pki_dir / "ca.crt").mkdir()
        case "no CA":
            issue_certificate("leaf", "-role", "agent")
            for extension in ("crt", "key"):
                shutil.copy(pki_dir / f"leaf.{extension}", pki_dir / f"ca.{extension}")


@pytest.mark.parametrize(
    ("corruption", "message"),
    [
        ("no key", "cannot read pki/ca.key (no such file or directory)"),
        (
            "a key of another CA",
            "the private key pki/ca.key does not match the CA certificate pki/ca.crt",
        ),
        ("a key with a passphrase", "pki/ca.key is encrypted; store it without a passphrase"),
        ("junk for a key", "pki/ca.key contains no valid PEM private key"),
        ("junk for a certificate", "pki/ca.crt contains no valid PEM certificate"),
        ("a huge file", "pki/ca.crt is larger than 65536 bytes: expected a PEM file"),
        ("a directory", "cannot read pki/ca.crt (is a directory)"),
        ("no CA", "pki/ca.crt is not a CA certificate"),
    ],
)
def test_issue_refuses_a_corrupt_ca(
    pki_dir: Path, corruption: str, message: str, capsys: Capture
) -> None:
    corrupt_ca(pki_dir, corruption)
    capsys.readouterr()
    assert run(["pki", "issue", "a", "-role", "agent"]) == 1
    assert capsys.readouterr().err == f"dnslb: {message}\n"
    assert not (pki_dir / "a.key").exists()


def test_issue_refuses_an_expired_ca(tmp_path: Path, capsys: Capture) -> None:
    create_ca(tmp_path, 1, wall_s() - 2 * DAY_S)
    assert run(["pki", "issue", "a", "-role", "agent", "-dir", str(tmp_path)]) == 1
    assert "ca.crt expired on 20" in capsys.readouterr().err


def test_init_reports_an_uncreatable_directory(tmp_path: Path, capsys: Capture) -> None:
    (tmp_path / "file").touch()
    assert run(["pki", "init", "-dir", str(tmp_path / "file" / "pki")]) == 1
    assert "file/pki: Not a directory" in capsys.readouterr().err


def test_world_readable_ca_key_gives_a_warning(pki_dir: Path, capsys: Capture) -> None:
    (pki_dir / "ca.key").chmod(0o644)
    issue_certificate("a", "-role", "agent")
    assert "warning: 'pki/ca.key' holds a secret but is world-readable" in capsys.readouterr().err


# ----------------------------------------------------------------------------------- messages


def test_issue_prints_the_flags_that_use_the_files(pki_dir: Path, capsys: Capture) -> None:
    for args, expected_text in (
        (
            ("fra-1", *MEMBER_FLAGS),
            "--raft-ca pki/ca.crt --raft-crt pki/fra-1.crt --raft-key pki/fra-1.key",
        ),
        (("fra-2", *MEMBER_FLAGS), "-healthd-key pki/fra-2.key"),
        (("alice", "-role", "operator"), "--ca pki/ca.crt --crt pki/alice.crt --key pki/alice.key"),
        (("agent1", "-role", "agent"), "dnslb agent --name agent1 --upstream"),
    ):
        issue_certificate(*args)
        captured = capsys.readouterr()
        assert expected_text in captured.out
        assert captured.err == ""
        assert "PRIVATE" not in captured.out


def test_help_prints_usage(capsys: Capture) -> None:
    for args in (["-h"], ["help"], ["issue", "--help"]):
        assert run(["pki", *args]) == 0
        assert capsys.readouterr().out.startswith("usage: dnslb pki ")


def test_option_without_a_value_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert run(["pki", "init", "-dir="]) == 1
    assert "-dir needs a value" in capsys.readouterr().err
    assert not (tmp_path / "pki").exists()
