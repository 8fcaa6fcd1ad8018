"""Building TLS contexts from files, reading names from certificates, and the errors of both."""

import os
import ssl
import threading
import time
from dataclasses import replace
from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.net import tls
from dnslb.net.listeners import PeerIdentity
from dnslb.net.tls import (
    CertificateNames,
    ReloadingContext,
    TlsError,
    TlsFiles,
    client_context,
    describe_handshake_error,
    server_context,
)
from dnslbctl.tls import Credentials
from tests.net.certificates import PAST_DATE, CertificateAuthority, encrypt_key
from tests.net.handshake import HOST, run_handshake

NO_ISSUER = "comes from an unknown CA, or lacks an intermediate certificate"


@pytest.fixture
def authority(tmp_path: Path) -> CertificateAuthority:
    return CertificateAuthority.make(tmp_path / "ours")


@pytest.fixture
def server_tls_files(authority: CertificateAuthority) -> TlsFiles:
    return authority.issue_certificate("server", HOST)


async def test_mutual_tls_handshake_yields_client_names_and_roles(
    authority: CertificateAuthority, server_tls_files: TlsFiles
) -> None:
    client_files = authority.issue_with_uris("agent1", "agent1.example.org", "urn:dnslb:role:agent")
    peer, *errors = await run_handshake(
        server_context(server_tls_files), client_context(client_files)
    )
    assert errors == ["", ""]
    cert_names = peer.certificate_names
    assert cert_names is not None
    assert cert_names.names == {"agent1", "agent1.example.org"}
    assert cert_names.roles == {"agent"}
    assert str(peer) == "'agent1' at an unnamed peer"


async def test_an_intermediate_ca_is_trusted_without_its_root(
    authority: CertificateAuthority, tmp_path: Path
) -> None:
    """curl and Go do the same."""
    intermediate_ca = CertificateAuthority(authority.ca.create_child_ca(), tmp_path / "child")
    intermediate_ca.directory.mkdir()
    intermediate_ca.ca.cert_pem.write_to_path(str(intermediate_ca.directory / "ca.pem"))
    server_tls_files, client_files = (
        intermediate_ca.issue_certificate("server", HOST),
        intermediate_ca.issue_certificate("agent1", "agent1.example.org"),
    )
    credentials = Credentials(
        *(str(path) for path in (client_files.ca, client_files.cert, client_files.key))
    )
    for context in client_context(client_files), credentials.context:
        _, *errors = await run_handshake(server_context(server_tls_files), context)
        assert errors == ["", ""]


async def test_invalid_client_certificate_is_rejected_with_reason(
    authority: CertificateAuthority, server_tls_files: TlsFiles, tmp_path: Path
) -> None:
    context = server_context(server_tls_files)
    foreign_files = replace(
        CertificateAuthority.make(tmp_path / "foreign").issue_certificate(
            "agent1", "agent1.example.org"
        ),
        ca=server_tls_files.ca,
    )
    expired_files = authority.issue_certificate("old", "old.example.org", not_after=PAST_DATE)
    for client_files, message in (
        (TlsFiles(ca=server_tls_files.ca), "the peer presented no certificate"),
        (foreign_files, f"the peer's certificate {NO_ISSUER}"),
        (expired_files, "the peer's certificate has expired"),
    ):
        peer, server_error, client_error = await run_handshake(
            context, client_context(client_files)
        )
        assert peer == PeerIdentity()
        assert server_error == message
        # TLS 1.3: the client learns of it only after its own handshake has succeeded.
        assert client_error
        assert "handshake" in client_error or "refused" in client_error


@pytest.mark.slow
async def test_invalid_server_certificate_is_rejected_with_reason(
    authority: CertificateAuthority, tmp_path: Path
) -> None:
    context = client_context(authority.issue_certificate("agent1", "agent1.example.org"))
    foreign_files = CertificateAuthority.make(tmp_path / "foreign").issue_certificate(
        "server", HOST
    )
    for files, reason in (
        (authority.issue_certificate("other", "other.example.org"), f"is not valid for {HOST}"),
        (authority.issue_certificate("old", HOST, not_after=PAST_DATE), "has expired"),
        (foreign_files, "comes from an unknown CA"),
    ):
        _peer, _server_error, client_error = await run_handshake(server_context(files), context)
        assert client_error == f"the peer's certificate {reason}"


async def test_missing_intermediate_is_named_as_a_possible_cause(
    authority: CertificateAuthority,
) -> None:
    intermediate_ca = CertificateAuthority(authority.ca.create_child_ca(), authority.directory)
    server_ctx = server_context(intermediate_ca.issue_certificate("server", HOST))
    client_ctx = client_context(authority.issue_certificate("agent1", "agent1.example.org"))
    _peer, _server_error, client_error = await run_handshake(server_ctx, client_ctx)
    assert client_error == f"the peer's certificate {NO_ISSUER}"


async def test_certificate_for_another_ip_address_is_rejected(
    authority: CertificateAuthority,
) -> None:
    client_ctx = client_context(authority.issue_certificate("agent1", "agent1.example.org"))
    server_ctx = server_context(authority.issue_certificate("server", HOST))
    _peer, _server_error, client_error = await run_handshake(server_ctx, client_ctx, "192.0.2.1")
    assert client_error == "the peer's certificate is not valid for 192.0.2.1"


async def test_revoked_client_certificate_is_rejected(
    authority: CertificateAuthority, server_tls_files: TlsFiles
) -> None:
    valid_files = authority.issue_certificate("good", "good.example.org")
    revoked_files = authority.issue_certificate("bad", "bad.example.org")
    context = server_context(replace(server_tls_files, crl=authority.write_crl(revoked_files)))
    assert (await run_handshake(context, client_context(valid_files)))[1] == ""
    assert (await run_handshake(context, client_context(revoked_files)))[1] == (
        "the peer's certificate has been revoked"
    )


async def test_no_session_is_resumed(
    authority: CertificateAuthority, server_tls_files: TlsFiles
) -> None:
    assert server_context(server_tls_files).num_tickets == 0
    assert server_context(server_tls_files).minimum_version is ssl.TLSVersion.TLSv1_2


@pytest.mark.parametrize(
    ("payload", "message"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", "the peer sent plain HTTP to a TLS port"),
        (b"junkjunkjunkjunk", "the peer does not speak TLS"),
        (b"", "the peer closed the connection during the TLS handshake"),
    ],
)
async def test_non_tls_client_gets_specific_handshake_error(
    server_tls_files: TlsFiles, payload: bytes, message: str
) -> None:
    client_end, server_end = trio.testing.memory_stream_pair()
    await client_end.send_all(payload)
    await client_end.aclose()
    stream = trio.SSLStream(server_end, server_context(server_tls_files), server_side=True)
    with pytest.raises(trio.BrokenResourceError) as exc_info:
        await stream.do_handshake()
    assert describe_handshake_error(exc_info.value) == message


def test_client_context_without_files_still_verifies_server() -> None:
    context = client_context(TlsFiles())
    assert context.verify_mode is ssl.CERT_REQUIRED
    assert context.check_hostname


# ------------------------------------------------------------------------------ files at fault


def test_missing_file_error_names_the_file(server_tls_files: TlsFiles, tmp_path: Path) -> None:
    for field_name in ("ca", "cert", "key", "crl"):
        files = replace(server_tls_files, **{field_name: tmp_path / "none"})
        with pytest.raises(TlsError, match=r"none cannot be read: No such file"):
            server_context(files)


@pytest.mark.parametrize("field_name", ["ca", "cert", "key", "crl"])
def test_non_pem_file_error_names_the_file(
    server_tls_files: TlsFiles, tmp_path: Path, field_name: str
) -> None:
    bad_file = tmp_path / "bad"
    bad_file.write_bytes(b"\x00junk")
    with pytest.raises(TlsError, match=r"bad: not a PEM file"):
        server_context(replace(server_tls_files, **{field_name: bad_file}))


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize("field_name", ["ca", "cert", "key"])
def test_byte_order_mark_error_names_the_file(
    server_tls_files: TlsFiles, tmp_path: Path, field_name: str, encoding: str
) -> None:
    bad_file = tmp_path / "bad"
    bad_file.write_text(getattr(server_tls_files, field_name).read_text(), encoding=encoding)
    with pytest.raises(TlsError, match=r"bad: begins with a byte-order mark"):
        server_context(replace(server_tls_files, **{field_name: bad_file}))


@pytest.mark.parametrize("field_name", ["ca", "cert", "key", "crl"])
def test_wrong_pem_type_error_names_the_file(
    server_tls_files: TlsFiles, tmp_path: Path, field_name: str
) -> None:
    bad_file = tmp_path / "bad"
    bad_file.write_bytes(b"-----BEGIN DH PARAMETERS-----\nAAAA\n-----END DH PARAMETERS-----\n")
    with pytest.raises(TlsError, match=r"bad: contains no (certificate|private key|x509 crl)"):
        server_context(replace(server_tls_files, **{field_name: bad_file}))


@pytest.mark.parametrize("field_name", ["ca", "cert", "key"])
def test_corrupt_pem_error_names_the_file(server_tls_files: TlsFiles, field_name: str) -> None:
    path = getattr(server_tls_files, field_name)
    lines = path.read_text().splitlines()
    path.write_text("\n".join([lines[0], *lines[2:]]))
    with pytest.raises(TlsError, match=f"{path}.*(damaged|not a usable PEM)"):
        server_context(server_tls_files)


def test_key_that_does_not_match_certificate_is_rejected(
    authority: CertificateAuthority, server_tls_files: TlsFiles
) -> None:
    other_files = authority.issue_certificate("other", "other.example.org")
    with pytest.raises(TlsError, match=r"other\.key: the key does not belong to .*server\.pem"):
        server_context(replace(server_tls_files, key=other_files.key))


def test_encrypted_key_is_rejected_without_prompting(server_tls_files: TlsFiles) -> None:
    assert server_tls_files.key is not None
    encrypt_key(server_tls_files.key)
    with pytest.raises(TlsError, match=r"server\.key: the key is encrypted"):
        server_context(server_tls_files)


def test_certificate_and_key_may_share_one_file(server_tls_files: TlsFiles) -> None:
    assert server_tls_files.cert is not None
    assert server_tls_files.key is not None
    server_tls_files.cert.write_bytes(
        server_tls_files.key.read_bytes() + server_tls_files.cert.read_bytes()
    )
    server_context(replace(server_tls_files, key=None))


def test_missing_ca_or_certificate_is_rejected(server_tls_files: TlsFiles) -> None:
    with pytest.raises(TlsError, match="CA file is required"):
        server_context(replace(server_tls_files, ca=None))
    with pytest.raises(TlsError, match="needs a certificate"):
        server_context(replace(server_tls_files, cert=None))
    with pytest.raises(TlsError, match="key was given without a certificate"):
        client_context(replace(server_tls_files, cert=None))


# ------------------------------------------------------------------------------------ reloading


def set_mtime(path: Path | None, mtime: int) -> None:
    assert path is not None
    os.utime(path, (mtime, mtime))


async def test_renewed_files_are_picked_up(
    authority: CertificateAuthority, server_tls_files: TlsFiles
) -> None:
    problems: list[TlsError] = []
    reloader = ReloadingContext(server_tls_files, server_context, on_problem=problems.append)
    old_context = reloader.context()
    assert reloader.context() is old_context

    authority.issue_certificate("server", HOST)
    set_mtime(server_tls_files.cert, 1)
    new_context = reloader.context()
    assert new_context is not old_context
    agent_context = client_context(authority.issue_certificate("agent1", "agent1.example.org"))
    assert (await run_handshake(new_context, agent_context))[1:] == ("", "")
    assert problems == []


def test_invalid_renewed_files_keep_previous_context(
    authority: CertificateAuthority, server_tls_files: TlsFiles
) -> None:
    problems: list[TlsError] = []
    assert server_tls_files.cert is not None
    reloader = ReloadingContext(server_tls_files, server_context, on_problem=problems.append)
    old_context = reloader.context()
    valid_cert = server_tls_files.cert.read_bytes()

    server_tls_files.cert.write_bytes(b"half a f")
    assert reloader.context() is old_context
    assert reloader.context() is old_context
    assert [str(problem) for problem in problems] == [f"{server_tls_files.cert}: not a PEM file"]
    assert str(reloader.problem) == str(problems[0])

    server_tls_files.cert.unlink()
    assert reloader.context() is old_context
    assert "cannot be read" in str(reloader.problem)

    server_tls_files.cert.write_bytes(valid_cert)
    assert reloader.context() is not old_context
    assert reloader.problem is None
    assert len(problems) == 2


def test_hung_file_read_blocks_event_loop_only_briefly_and_once(
    server_tls_files: TlsFiles, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This happens on a network mount whose server fails and recovers."""
    unblock_event = threading.Event()
    unblock_event.set()

    def build_context(files: TlsFiles) -> ssl.SSLContext:
        unblock_event.wait()
        return server_context(files)

    problems: list[TlsError] = []
    reloader = ReloadingContext(server_tls_files, build_context, on_problem=problems.append)
    old_context = reloader.context()
    unblock_event.clear()
    set_mtime(server_tls_files.cert, 1)
    monkeypatch.setattr(tls, "RELOAD_WAIT_S_MAX", 0.05)
    started_at = time.monotonic()
    for _ in range(1000):
        assert reloader.context() is old_context
    assert time.monotonic() - started_at < 5
    assert reloader.is_reloading
    assert reloader.problem is None  # so far: the host may be busy
    monkeypatch.setattr(tls, "FILE_S_MAX", 0.0)
    for _ in range(3):
        assert reloader.context() is old_context
    assert len(problems) == 1
    assert str(problems[0]).startswith(
        f"{server_tls_files.cert} cannot be read: file access timed out"
    )
    assert reloader.problem is problems[0]

    unblock_event.set()
    while reloader.context() is old_context:
        time.sleep(0.01)
    assert reloader.problem is None
    assert not reloader.is_reloading


def test_invalid_initial_files_raise_error(server_tls_files: TlsFiles) -> None:
    with pytest.raises(TlsError):
        ReloadingContext(replace(server_tls_files, ca=None), server_context, on_problem=print)


# ------------------------------------------------------------------------------ names and roles


def test_names_and_roles_are_read_from_certificate() -> None:
    names = CertificateNames.from_peercert(
        {
            "subject": ((("organizationName", "x"),), (("commonName", "a"),)),
            "subjectAltName": (
                ("DNS", "a.example"),
                ("IP Address", "192.0.2.1"),
                ("URI", "URN:dnslb:role:operator"),
                ("URI", "urn:dnslb:role:viewer"),
                ("URI", "urn:other:role:member"),
                ("URI", "https://example.org/urn:dnslb:role:member"),
            ),
        }
    )
    assert names.common_name == "a"
    assert names.names == {"a", "a.example"}
    assert names.roles == {"operator", "viewer"}


@pytest.mark.parametrize("certificate", [None, {}, {"subject": ()}])
def test_certificate_without_names_has_no_names_or_roles(
    certificate: dict[str, object] | None,
) -> None:
    names = CertificateNames.from_peercert(certificate)
    assert (names.names, names.roles, names.common_name) == (frozenset(), frozenset(), None)


def test_unrecognized_handshake_failure_uses_openssl_message() -> None:
    error = ssl.SSLError(1, "[SSL] something odd")
    assert describe_handshake_error(error).startswith("TLS failed: ")
    assert (
        describe_handshake_error(ConnectionResetError())
        == "the peer closed the connection during the TLS handshake"
    )


MEMBER_CERT_NAMES = CertificateNames(
    "fra-1", ("fra-2",), ("urn:dnslb:role:member", "urn:dnslb:instance:fra-1")
)


def test_certificate_with_matching_instance_id_is_accepted_as_member() -> None:
    assert MEMBER_CERT_NAMES.member_ids == {"fra-1"}
    assert MEMBER_CERT_NAMES.rejection_reason("fra-1") is None


@pytest.mark.parametrize(
    ("names", "instance_id", "reason"),
    [
        # A host name of fra-1 equals another instance's ID, which does not change its identity.
        (MEMBER_CERT_NAMES, "fra-2", "the certificate is for member 'fra-1', not for 'fra-2'"),
        (MEMBER_CERT_NAMES, "FRA-1", "the certificate is for member 'fra-1', not for 'FRA-1'"),
        (
            replace(MEMBER_CERT_NAMES, uris=("urn:dnslb:role:member",)),
            "fra-1",
            "the certificate of 'fra-1' has no member id (expected 'fra-1')",
        ),
        (
            replace(MEMBER_CERT_NAMES, uris=("urn:dnslb:role:agent", "urn:dnslb:instance:fra-1")),
            "fra-1",
            "the certificate of 'fra-1' has role agent, but the role member is required",
        ),
        (
            CertificateNames(),
            "fra-1",
            "the certificate of an unnamed peer has no role, but the role member is required",
        ),
    ],
)
def test_non_member_certificate_is_rejected_with_reason(
    names: CertificateNames, instance_id: str, reason: str
) -> None:
    assert names.rejection_reason(instance_id) == reason
