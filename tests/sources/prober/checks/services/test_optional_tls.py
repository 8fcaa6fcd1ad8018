"""``imap://`` and ``pop3://`` read the certificate behind STARTTLS, and pass if that fails."""

from datetime import UTC, datetime

import pytest
import trio
import trustme

from dnslb.model.checks.monitor import Monitor
from dnslb.model.checks.service_protocols import Service
from dnslb.sources.prober.one_off_check import OneOffChecker
from dnslb.sources.prober.scheduling.peers.signs import Observation, Sign, observe
from tests.patience import WAIT_TIMEOUT_S
from tests.sources.prober import endpoints
from tests.sources.prober.checks.services.scripted_servers import HOST, TIMEOUT_S

NAME = "mail.example.org"
IMAP_OFFER = (b"", b"* OK [CAPABILITY IMAP4rev1 STARTTLS] ready\r\n", b"s STARTTLS\r\n")
IMAP_LATE_OFFER = (
    *(b"", b"* OK ready\r\n"),
    *(b"c CAPABILITY\r\n", b"* CAPABILITY IMAP4rev1 STARTTLS\r\nc OK done\r\n"),
    b"s STARTTLS\r\n",
)
POP3_OFFER = (b"", b"+OK ready\r\n", b"CAPA\r\n", b"+OK\r\nUIDL\r\nSTLS\r\n.\r\n", b"STLS\r\n")


async def play(stream: trio.abc.Stream, messages: tuple[bytes, ...]) -> None:
    for request, response in zip(messages[::2], messages[1::2], strict=True):
        if request:
            assert await stream.receive_some() == request
        await stream.send_all(response)


async def check(service: Service, port: int) -> tuple[bool | None, str, list[Observation]]:
    monitor = Monitor("tcp", HOST, port, service=service, timeout_s=TIMEOUT_S)
    result = await OneOffChecker().run(monitor, [NAME])
    return result.healthy, result.message, list(observe(monitor, result))


@pytest.mark.parametrize("has_expired", [False, True])
@pytest.mark.parametrize(
    ("service", "messages", "goodbye"),
    [
        ("imap", (*IMAP_OFFER, b"s OK begin\r\n"), b"a LOGOUT\r\n"),
        ("imap", (*IMAP_LATE_OFFER, b"s OK begin\r\n"), b"a LOGOUT\r\n"),
        ("pop3", (*POP3_OFFER, b"+OK begin\r\n"), b"QUIT\r\n"),
    ],
)
async def test_check_reads_the_certificate_and_quits_inside_tls(
    service: Service, messages: tuple[bytes, ...], goodbye: bytes, has_expired: bool
) -> None:
    expiry = datetime(2020, 1, 1, tzinfo=UTC) if has_expired else None
    context = endpoints.make_server_tls_context(trustme.CA().issue_cert(NAME, not_after=expiry))
    context.num_tickets = 0  # The server could send them to a closed socket.
    has_quit = trio.Event()

    async def serve(stream: trio.SocketStream) -> None:
        await play(stream, messages)
        assert await trio.SSLStream(stream, context, server_side=True).receive_some() == goodbye
        has_quit.set()

    async with endpoints.run_endpoint(serve) as port:
        healthy, _, signs = await check(service, port)
        with trio.fail_after(WAIT_TIMEOUT_S):
            await has_quit.wait()
    assert (healthy, signs) == (True, [Observation(Sign.EXPIRED_CERTIFICATE, has_expired)])


@pytest.mark.parametrize(
    ("service", "messages", "error"),
    [
        ("imap", (*IMAP_OFFER, b"s NO no key\r\n"), '"NO no key" at STARTTLS'),
        ("imap", (*IMAP_OFFER, b"* BYE no key\r\n"), '"* BYE no key" at STARTTLS'),
        ("imap", (*IMAP_OFFER, b"s OK begin\r\n"), 'closed the connection" at STARTTLS'),
        ("imap", (b"", b"* OK ready\r\n"), "success"),
        ("imap", (b"", b"* PREAUTH [CAPABILITY STARTTLS] ready\r\n"), "success"),
        ("pop3", (*POP3_OFFER, b"-ERR no key\r\n"), '"-ERR no key" at STARTTLS'),
        ("pop3", (*POP3_OFFER[:3], b"-ERR unknown command\r\n"), "success"),
    ],
)
async def test_server_passes_if_starttls_fails_or_is_not_offered(
    service: Service, messages: tuple[bytes, ...], error: str
) -> None:
    async def serve(stream: trio.SocketStream) -> None:
        await play(stream, messages)
        await stream.aclose()

    async with endpoints.run_endpoint(serve) as port:
        healthy, message, signs = await check(service, port)
    assert (healthy, signs) == (True, [])
    assert message.endswith(error)
