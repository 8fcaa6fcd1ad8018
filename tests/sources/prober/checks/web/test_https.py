"""Which certificates the https check trusts, and how it reports the others."""

from __future__ import annotations

import datetime
from pathlib import Path

import pytest
import trio
import trustme

from dnslb.model.checks.monitor import Monitor
from dnslb.net.tls import TlsFiles
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.http import TrustStore
from dnslb.sources.prober.result import CheckFailed, CheckResult
from tests.reasons import outcome
from tests.sources.prober import endpoints

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
REJECTED = "the certificate was rejected: "
AUTHORITY = trustme.CA()
STRANGER = trustme.CA()
ANSWER = endpoints.answering(OK)


@pytest.fixture(scope="module")
def trust(tmp_path_factory: pytest.TempPathFactory) -> TrustStore:
    path = tmp_path_factory.mktemp("trust") / "ca.pem"
    AUTHORITY.cert_pem.write_to_path(path)
    return TrustStore(TlsFiles(ca=path))


async def checked(
    trust: TrustStore,
    certificate: trustme.LeafCert,
    host_header: str | None = None,
    serve: endpoints.Serve = ANSWER,
) -> CheckResult:
    async with endpoints.serving(serve, endpoints.shown(certificate)) as port:
        monitor = Monitor("https", "127.0.0.1", port, host_header=host_header)
        return await http.check(monitor, trust)


async def test_certificate_for_ip_address_is_accepted(trust: TrustStore) -> None:
    result = await checked(trust, AUTHORITY.issue_cert("127.0.0.1"))
    assert outcome(result) == (True, "success")


async def test_certificate_for_host_header_is_accepted(trust: TrustStore) -> None:
    certificate = AUTHORITY.issue_cert("www.example.org")
    assert (await checked(trust, certificate, "www.example.org")).healthy
    assert (await checked(trust, certificate, "www.example.org:8443")).healthy


async def test_the_host_header_is_the_server_name_sent(trust: TrustStore) -> None:
    context = endpoints.shown(AUTHORITY.issue_cert("www.example.org", "127.0.0.1"))
    names: list[str | None] = []
    context.sni_callback = lambda _, name, __: names.append(name)
    async with endpoints.serving(endpoints.answering(OK), context) as port:
        for host_header in ("www.example.org", None):
            monitor = Monitor("https", "127.0.0.1", port, host_header=host_header)
            assert (await http.check(monitor, trust)).healthy
    assert names == ["www.example.org", None]


@pytest.mark.parametrize(
    ("certificate", "host_header", "why"),
    [
        (
            AUTHORITY.issue_cert("127.0.0.2"),
            None,
            REJECTED + "it is not valid for the server's IP address",
        ),
        (
            AUTHORITY.issue_cert("www.example.org"),
            None,
            REJECTED + "it is not valid for the server's IP address",
        ),
        (
            AUTHORITY.issue_cert("127.0.0.1"),
            "www.example.org",
            "the certificate is for another host name",
        ),
        (STRANGER.issue_cert("127.0.0.1"), None, REJECTED + "it comes from an unknown CA"),
        (
            AUTHORITY.issue_cert(
                "127.0.0.1", not_after=datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)
            ),
            None,
            "the certificate has expired",
        ),
    ],
)
async def test_invalid_certificate_fails_check_with_reason(
    trust: TrustStore, certificate: trustme.LeafCert, host_header: str | None, why: str
) -> None:
    assert outcome(await checked(trust, certificate, host_header)) == (False, why)


@pytest.mark.parametrize("wall", [0.0, 2e9])
async def test_certificate_error_with_clock_years_behind_yields_unknown(
    trust: TrustStore, wall: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a boot with an empty clock battery, every https endpoint would otherwise be down."""
    monkeypatch.setattr(http, "wall_s", lambda: wall)
    begins = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=9)
    certificate = AUTHORITY.issue_cert("127.0.0.1", not_before=begins)
    assert (await checked(trust, certificate)).healthy is (None if wall == 0 else False)


@pytest.mark.parametrize(
    ("lasted_days", "left_days", "is_soon"),
    [(60, 30, False), (80, 10, True), (3, 3, False), (5.5, 0.5, True)],
)
async def test_certificate_that_expires_soon_is_recorded(
    trust: TrustStore, lasted_days: float, left_days: float, is_soon: bool
) -> None:
    now = datetime.datetime.now(datetime.UTC)
    ends = now + datetime.timedelta(days=left_days)
    certificate = AUTHORITY.issue_cert(
        "127.0.0.1", not_before=now - datetime.timedelta(days=lasted_days), not_after=ends
    )
    assert (await checked(trust, certificate)).healthy
    assert list(trust.expiring.values()) == [int(ends.timestamp())] * is_soon
    trust.retain(())
    assert not trust.expiring


async def test_endpoint_without_tls_fails_check(trust: TrustStore) -> None:
    async def serve(stream: trio.abc.Stream) -> None:
        await stream.receive_some(10)
        await stream.send_all(b"HTTP/1.1 400 Bad Request\r\n\r\n")

    async with endpoints.serving(serve) as port:
        result = await http.check(Monitor("https", "127.0.0.1", port), trust)
    assert outcome(result) == (False, "the peer does not speak TLS")


@pytest.mark.parametrize("before_handshake", [True, False])
async def test_disconnect_before_response_fails_check(
    trust: TrustStore, before_handshake: bool
) -> None:
    certificate = AUTHORITY.issue_cert("127.0.0.1")

    async def leave(stream: trio.abc.Stream) -> None:
        if not before_handshake:
            await stream.receive_some(4096)

    result = await checked(trust, certificate, serve=leave)
    assert outcome(result) == (False, "connection closed without a response")


async def test_host_header_invalid_as_server_name_yields_unknown(trust: TrustStore) -> None:
    result = await checked(trust, AUTHORITY.issue_cert("127.0.0.1"), ".example.org")
    assert result.healthy is None
    assert result.message == "not checked: '.example.org' is not a valid TLS server name"


def test_unreadable_ca_file_yields_unknown(tmp_path: Path) -> None:
    with pytest.raises(CheckFailed) as caught:
        TrustStore(TlsFiles(ca=tmp_path / "missing.pem")).context()
    assert caught.value.result.healthy is None
    assert "missing.pem cannot be read" in caught.value.result.message


def test_empty_system_trust_store_yields_unknown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "none"))
    monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path))
    with pytest.raises(CheckFailed) as caught:
        TrustStore().context()
    assert outcome(caught.value.result) == (
        None,
        "not checked: this machine has no CA certificates",
    )


async def test_prepare_reloads_ca_files(tmp_path: Path) -> None:
    path = tmp_path / "ca.pem"
    trust = TrustStore(TlsFiles(ca=path))
    await trust.prepare()
    with pytest.raises(CheckFailed):
        trust.context()
    AUTHORITY.cert_pem.write_to_path(path)
    with pytest.raises(CheckFailed):
        trust.context()
    await trust.prepare()
    assert trust.context().cert_store_stats()["x509_ca"] == 1
