"""Which certificates the https check trusts, and how it reports the others."""

import datetime
from pathlib import Path

import pytest
import trio
import trustme
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from dnslb.model.checks.monitor import Monitor
from dnslb.net.tls import TlsFiles
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import CheckFailed, CheckResult
from tests.reasons import health_and_message
from tests.sources.prober import endpoints

OK_RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
CERT_REJECTED_PREFIX = "the certificate was rejected: "
TRUSTED_CA = trustme.CA()
UNTRUSTED_CA = trustme.CA()
OK_HANDLER = endpoints.make_responder(OK_RESPONSE)


@pytest.fixture(scope="module")
def trust_store(tmp_path_factory: pytest.TempPathFactory) -> TrustStore:
    path = tmp_path_factory.mktemp("trust") / "ca.pem"
    TRUSTED_CA.cert_pem.write_to_path(path)
    return TrustStore(TlsFiles(ca=path))


async def run_check(
    trust_store: TrustStore,
    certificate: trustme.LeafCert,
    host_header: str | None = None,
    serve: endpoints.Serve = OK_HANDLER,
) -> CheckResult:
    async with endpoints.run_endpoint(
        serve, endpoints.make_server_tls_context(certificate)
    ) as port:
        monitor = Monitor("https", "127.0.0.1", port, host_header=host_header)
        return await http.check(monitor, trust_store)


async def test_certificate_for_ip_address_is_accepted(trust_store: TrustStore) -> None:
    result = await run_check(trust_store, TRUSTED_CA.issue_cert("127.0.0.1"))
    assert health_and_message(result) == (True, "success")


async def test_certificate_for_host_header_is_accepted(trust_store: TrustStore) -> None:
    certificate = TRUSTED_CA.issue_cert("www.example.org")
    assert (await run_check(trust_store, certificate, "www.example.org")).healthy
    assert (await run_check(trust_store, certificate, "www.example.org:8443")).healthy


async def test_the_host_header_is_the_server_name_sent(trust_store: TrustStore) -> None:
    ssl_context = endpoints.make_server_tls_context(
        TRUSTED_CA.issue_cert("www.example.org", "127.0.0.1")
    )
    server_names: list[str | None] = []
    ssl_context.sni_callback = lambda _, name, __: server_names.append(name)
    async with endpoints.run_endpoint(endpoints.make_responder(OK_RESPONSE), ssl_context) as port:
        for host_header in ("www.example.org", None):
            monitor = Monitor("https", "127.0.0.1", port, host_header=host_header)
            assert (await http.check(monitor, trust_store)).healthy
    assert server_names == ["www.example.org", None]


@pytest.mark.parametrize(
    ("certificate", "host_header", "reason"),
    [
        (
            TRUSTED_CA.issue_cert("127.0.0.2"),
            None,
            CERT_REJECTED_PREFIX + "it is not valid for the server's IP address",
        ),
        (
            TRUSTED_CA.issue_cert("www.example.org"),
            None,
            CERT_REJECTED_PREFIX + "it is not valid for the server's IP address",
        ),
        (
            TRUSTED_CA.issue_cert("127.0.0.1"),
            "www.example.org",
            "the certificate is for another host name",
        ),
        (
            UNTRUSTED_CA.issue_cert("127.0.0.1"),
            None,
            CERT_REJECTED_PREFIX
            + "it comes from an unknown CA, or lacks an intermediate certificate",
        ),
        (
            TRUSTED_CA.issue_cert(
                "127.0.0.1", not_after=datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)
            ),
            None,
            "the certificate has expired",
        ),
    ],
)
async def test_invalid_certificate_fails_check_with_reason(
    trust_store: TrustStore, certificate: trustme.LeafCert, host_header: str | None, reason: str
) -> None:
    assert health_and_message(await run_check(trust_store, certificate, host_header)) == (
        False,
        reason,
    )


@pytest.mark.parametrize("now_wall", [0.0, 2e9])
async def test_certificate_error_with_clock_years_behind_yields_unknown(
    trust_store: TrustStore, now_wall: float, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a boot with an empty clock battery, every https endpoint would otherwise be down."""
    monkeypatch.setattr(
        "dnslb.sources.prober.checks.web.connection_errors.wall_s", lambda: now_wall
    )
    not_before = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=9)
    certificate = TRUSTED_CA.issue_cert("127.0.0.1", not_before=not_before)
    assert (await run_check(trust_store, certificate)).healthy is (None if now_wall == 0 else False)


@pytest.mark.parametrize(
    ("age_days", "days_until_expiry", "expires_soon"),
    [(60, 30, False), (80, 10, True), (3, 3, False), (5.5, 0.5, True)],
)
async def test_certificate_that_expires_soon_is_recorded(
    trust_store: TrustStore, age_days: float, days_until_expiry: float, expires_soon: bool
) -> None:
    trust_store.retain_expiries(())  # The module's tests share the store.
    now = datetime.datetime.now(datetime.UTC)
    not_after = now + datetime.timedelta(days=days_until_expiry)
    certificate = TRUSTED_CA.issue_cert(
        "127.0.0.1", not_before=now - datetime.timedelta(days=age_days), not_after=not_after
    )
    assert (await run_check(trust_store, certificate)).healthy
    assert list(trust_store.expiries.values()) == [int(not_after.timestamp())] * expires_soon
    assert list(trust_store.valid_until.values()) == [int(not_after.timestamp())]
    trust_store.retain_expiries(())
    assert not trust_store.expiries
    assert not trust_store.valid_until


def test_expiry_of_the_published_name_outlasts_a_request_without_that_name() -> None:
    trust_store = TrustStore()
    monitor = Monitor("https", "127.0.0.1", 443, other_host="www.example.org")
    request = monitor.replace_unchecked(host_header="www.example.org")
    trust_store.expiries[request] = 100.0
    trust_store.adopt_named_expiry(request, monitor)
    trust_store.record_periods(monitor, [])
    assert trust_store.earliest_expiries() == {monitor: 100.0}
    trust_store.expiries[monitor] = 200.0
    assert trust_store.earliest_expiries() == {monitor: 100.0}
    trust_store.adopt_named_expiry(request, monitor)  # The name's certificate has been renewed.
    assert trust_store.earliest_expiries() == {monitor: 200.0}


async def test_endpoint_without_tls_fails_check(trust_store: TrustStore) -> None:
    async def serve(stream: trio.abc.Stream) -> None:
        await stream.receive_some(10)
        await stream.send_all(b"HTTP/1.1 400 Bad Request\r\n\r\n")

    async with endpoints.run_endpoint(serve) as port:
        result = await http.check(Monitor("https", "127.0.0.1", port), trust_store)
    assert health_and_message(result) == (False, "the peer does not speak TLS")


@pytest.mark.parametrize("closes_before_handshake", [True, False])
async def test_disconnect_before_response_fails_check(
    trust_store: TrustStore, closes_before_handshake: bool
) -> None:
    certificate = TRUSTED_CA.issue_cert("127.0.0.1")

    async def disconnect(stream: trio.abc.Stream) -> None:
        if not closes_before_handshake:
            await stream.receive_some(4096)

    result = await run_check(trust_store, certificate, serve=disconnect)
    assert health_and_message(result) == (False, "connection closed without a response")


async def test_host_header_invalid_as_server_name_yields_unknown(trust_store: TrustStore) -> None:
    result = await run_check(trust_store, TRUSTED_CA.issue_cert("127.0.0.1"), ".example.org")
    assert result.healthy is None
    assert result.message == "not checked: '.example.org' is not a valid TLS server name"


def test_unreadable_ca_file_yields_unknown(tmp_path: Path) -> None:
    with pytest.raises(CheckFailed) as exc_info:
        TrustStore(TlsFiles(ca=tmp_path / "missing.pem")).context()
    assert exc_info.value.result.healthy is None
    assert "missing.pem cannot be read" in exc_info.value.result.message


def test_empty_system_trust_store_yields_unknown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "none"))
    monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path))
    with pytest.raises(CheckFailed) as exc_info:
        TrustStore().context()
    assert health_and_message(exc_info.value.result) == (
        None,
        "not checked: this machine has no CA certificates",
    )


async def test_prepare_reloads_ca_files(tmp_path: Path) -> None:
    path = tmp_path / "ca.pem"
    trust_store = TrustStore(TlsFiles(ca=path))
    await trust_store.reload_cas()
    with pytest.raises(CheckFailed):
        trust_store.context()
    TRUSTED_CA.cert_pem.write_to_path(path)
    with pytest.raises(CheckFailed):
        trust_store.context()
    await trust_store.reload_cas()
    assert trust_store.context().cert_store_stats()["x509_ca"] == 1


def expiring_intermediate(not_after: datetime.datetime) -> tuple[trustme.CA, trustme.Blob]:
    """Return a child of the trusted CA, and a certificate for it that ends at ``not_after``."""
    child = TRUSTED_CA.create_child_ca()
    original = x509.load_pem_x509_certificate(child.cert_pem.bytes())
    builder = x509.CertificateBuilder(
        original.issuer, original.subject, original.public_key(), x509.random_serial_number()
    )
    builder = builder.not_valid_before(original.not_valid_before_utc).not_valid_after(not_after)
    for extension in original.extensions:
        builder = builder.add_extension(extension.value, extension.critical)
    key = serialization.load_pem_private_key(TRUSTED_CA.private_key_pem.bytes(), None)
    pem = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    return child, trustme.Blob(pem)


@pytest.mark.parametrize("is_issuer", [True, False])
async def test_expiring_intermediate_is_recorded_only_if_it_is_in_the_verified_chain(
    trust_store: TrustStore, is_issuer: bool
) -> None:
    not_after = datetime.datetime.now(datetime.UTC) + datetime.timedelta(hours=20)
    child, intermediate = expiring_intermediate(not_after)
    leaf = (child if is_issuer else TRUSTED_CA).issue_cert("127.0.0.1")
    chain = trustme.LeafCert(
        leaf.private_key_pem.bytes(), leaf.cert_chain_pems[0].bytes(), [intermediate.bytes()]
    )
    assert (await run_check(trust_store, chain)).healthy
    expiries = list(trust_store.expiries.values())
    trust_store.retain_expiries(())
    assert expiries == [int(not_after.timestamp())] * is_issuer


@pytest.mark.parametrize(
    ("certificate", "message"),
    [
        (TRUSTED_CA.issue_cert("www.example.org"), "success"),
        (TRUSTED_CA.issue_cert("*.example.org"), "success"),
        (TRUSTED_CA.issue_cert("other.example.org", "127.0.0.1"), "success"),
        (TRUSTED_CA.issue_cert("127.0.0.2", common_name="WWW.example.org"), "success"),
        (TRUSTED_CA.issue_cert("a.example", common_name="www.example.org"), "another host name"),
        (TRUSTED_CA.issue_cert("*.www.example.org", "example.org", "::1"), "another host name"),
        (UNTRUSTED_CA.issue_cert("www.example.org", "127.0.0.1"), "unknown CA"),
    ],
)
async def test_default_host_accepts_a_certificate_for_the_name_or_the_address(
    trust_store: TrustStore, certificate: trustme.LeafCert, message: str
) -> None:
    ssl_context = endpoints.make_server_tls_context(certificate)
    server_names: list[str | None] = []
    ssl_context.sni_callback = lambda _, name, __: server_names.append(name)
    requests: list[bytes] = []
    serve = endpoints.make_responder(OK_RESPONSE, requests=requests)
    async with endpoints.run_endpoint(serve, ssl_context) as port:
        monitor = Monitor(
            "https", "127.0.0.1", port, host_header="www.example.org", has_default_host=True
        )
        result = await http.check(monitor, trust_store)
    assert message in result.message
    assert server_names == ["www.example.org"]
    assert len(requests) == (message == "success")
