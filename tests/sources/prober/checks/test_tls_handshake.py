"""What checks offer in a TLS handshake, and how a ``tls`` check ends its session."""

import ssl
from pathlib import Path

import pytest
import trio
import trustme

from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor, Protocol
from dnslb.net.tls import TlsFiles
from dnslb.sources.prober.checks.registry import CheckContext, check_once
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import PASS_RESULT, CheckResult
from tests.sources.prober import endpoints

CA = trustme.CA()
OK_RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"


@pytest.fixture
def trust_store(tmp_path: Path) -> TrustStore:
    CA.cert_pem.write_to_path(tmp_path / "ca.pem")
    return TrustStore(TlsFiles(ca=tmp_path / "ca.pem"))


@pytest.fixture(params=["default", "ca", "client certificate"])
def options(request: pytest.FixtureRequest, tmp_path: Path) -> HttpOptions:
    """Provide the options for each kind of TLS context."""
    if request.param == "ca":
        return HttpOptions(ca=SourcedValue("ca.pem", CA.cert_pem.bytes().decode()))
    if request.param == "client certificate":
        path = tmp_path / "client.pem"
        CA.issue_cert("client").private_key_and_cert_chain_pem.write_to_path(path)
        return HttpOptions(client_certificate=(str(path), str(path)))
    return HttpOptions()


async def run_check(
    protocol: Protocol, port: int, trust_store: TrustStore, options: HttpOptions | None = None
) -> CheckResult:
    monitor = Monitor(protocol, "127.0.0.1", port, timeout_s=30, http=options)
    return await check_once(monitor, CheckContext(trust_store))


async def test_only_https_checks_offer_http(trust_store: TrustStore, options: HttpOptions) -> None:
    context = endpoints.make_server_tls_context(CA.issue_cert("127.0.0.1"))
    context.set_alpn_protocols(["http/1.1"])
    send_protocol, selected_protocols = trio.open_memory_channel[str | None](1)

    async def serve(stream: trio.abc.Stream) -> None:
        assert isinstance(stream, trio.SSLStream)
        await stream.do_handshake()
        await send_protocol.send(stream.selected_alpn_protocol())
        await endpoints.make_responder(OK_RESPONSE)(stream)

    async with endpoints.run_endpoint(serve, context) as port:
        assert await run_check("tls", port, trust_store, options) == PASS_RESULT
        assert await selected_protocols.receive() is None
        assert await run_check("https", port, trust_store, options) == PASS_RESULT
        assert await selected_protocols.receive() == "http/1.1"


@pytest.mark.parametrize("protocol", ["tls", "https"])
async def test_server_with_old_ciphers_passes(
    protocol: Protocol, trust_store: TrustStore, options: HttpOptions
) -> None:
    context = endpoints.make_server_tls_context(CA.issue_cert("127.0.0.1"))
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers("ECDHE-ECDSA-AES128-SHA")
    async with endpoints.run_endpoint(endpoints.make_responder(OK_RESPONSE), context) as port:
        assert await run_check(protocol, port, trust_store, options) == PASS_RESULT


async def test_tls_check_sends_close_notify(trust_store: TrustStore) -> None:
    context = endpoints.make_server_tls_context(CA.issue_cert("127.0.0.1"))
    # Some versions of Python set this option, which hides a missing close_notify.
    send_outcome, outcomes = trio.open_memory_channel[bytes | trio.BrokenResourceError](1)

    async def serve(stream: trio.abc.Stream) -> None:
        try:
            await send_outcome.send(bytes(await stream.receive_some()))
        except trio.BrokenResourceError as error:
            await send_outcome.send(error)

    async with endpoints.run_endpoint(serve, context) as port:
        assert await run_check("tls", port, trust_store) == PASS_RESULT
        assert await outcomes.receive() == b""
