"""A failed HTTP check names HTTP/2 as its cause only if the server speaks nothing else."""

import pytest
import trio
import trustme

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.diagnosis.protocol_mismatch import find_mismatch
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.receiver.reason_text import decode_reason, encode_reason
from tests.sources.prober import endpoints
from tests.sources.prober.checks.diagnosis.sample_data import SETTINGS

HOST = "127.0.0.1"


async def diagnose_mismatch(monitor: Monitor) -> Reason | None:
    trust_store = TrustStore()
    return await find_mismatch(
        monitor, trust_store, (await http.check(monitor, trust_store)).reason
    )


@pytest.mark.parametrize(
    ("response", "expected_reason"),
    [(SETTINGS, Reason("not-http", cause="http2")), (b"SSH-2.0-OpenSSH\r\n", None)],
)
async def test_clear_text_http2_is_recognized(
    response: bytes, expected_reason: Reason | None
) -> None:
    async def serve(stream: trio.abc.Stream) -> None:
        await stream.receive_some()
        await stream.send_all(response)

    async with endpoints.run_endpoint(serve) as port:
        assert await diagnose_mismatch(Monitor("http", HOST, port, timeout_s=30)) == expected_reason


@pytest.mark.slow
@pytest.mark.parametrize(
    ("alpn_protocols", "cause"), [(["h2"], "http2"), (["h2", "http/1.1"], None), ([], None)]
)
async def test_http2_over_tls_is_recognized(alpn_protocols: list[str], cause: str | None) -> None:
    ca = trustme.CA()
    context = endpoints.make_server_tls_context(ca.issue_cert(HOST))
    if alpn_protocols:
        context.set_alpn_protocols(alpn_protocols)
    options = HttpOptions(ca=SourcedValue("", ca.cert_pem.bytes().decode()))

    async def hang_up_after_handshake(stream: trio.abc.Stream) -> None:
        await stream.send_all(b"")

    async with endpoints.run_endpoint(hang_up_after_handshake, context) as port:
        reason = await diagnose_mismatch(Monitor("https", HOST, port, timeout_s=30, http=options))
    assert (reason and reason.cause) == cause
    assert reason is None or decode_reason(encode_reason(reason)) == reason
