"""On the submission port, the ``smtp`` check tries STARTTLS whenever it is offered."""

from contextlib import suppress

import pytest
import trio
import trustme

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.services import smtp
from dnslb.sources.prober.one_off_check import OneOffChecker
from dnslb.sources.prober.scheduling.peers.signs import Sign, observe
from tests.sources.prober import endpoints
from tests.sources.prober.checks.services.scripted_servers import HOST, TIMEOUT_S

OFFER = b"250-mail.example.org\r\n250-STARTTLS\r\n250 SIZE\r\n"
READY, HANGS_UP = b"220 Ready\r\n", b"220 Ready, but not for long\r\n"


async def check(monkeypatch, ehlo: bytes, starttls: bytes, *, is_submission: bool = True):
    """Return the result, whether it shows the sign, and the commands that the server got."""
    context = endpoints.make_server_tls_context(trustme.CA().issue_cert("mail.example.org"))
    replies = {b"EHLO": ehlo, b"STAR": starttls, b"QUIT": b"221 Bye\r\n"}
    commands = []

    async def serve(stream) -> None:
        with suppress(trio.BrokenResourceError):
            await stream.send_all(b"220 mail.example.org\r\n")
            while command := bytes(await stream.receive_some())[:4]:
                commands.append(command)
                await stream.send_all(reply := replies.get(command, b"250 Ok\r\n"))
                if reply == READY:
                    stream = trio.SSLStream(stream, context, server_side=True)
                elif reply == HANGS_UP or command == b"QUIT":
                    break
            await stream.aclose()

    async with endpoints.run_endpoint(serve) as port:
        if is_submission:
            monkeypatch.setattr(smtp, "_SUBMISSION_PORT", port)
        monitor = Monitor("tcp", HOST, port, service="smtp", timeout_s=TIMEOUT_S)
        result = await OneOffChecker().run(monitor, ["mail.example.org"])
    shown = [o.is_shown for o in observe(monitor, result) if o.sign is Sign.BROKEN_STARTTLS]
    return result, shown, commands


@pytest.mark.parametrize(
    ("starttls", "expected"),
    [
        (READY, [False]),
        (b"454 4.7.0 TLS not available due to local problem\r\n", [True]),
        (HANGS_UP, [True]),
        (b"454 4.7.0 Error: too many new TLS sessions from 192.0.2.9\r\n", []),
    ],
)
async def test_offered_starttls_passes_and_shows_whether_it_works(
    monkeypatch, starttls: bytes, expected: list[bool]
) -> None:
    result, shown, commands = await check(monkeypatch, OFFER, starttls)
    assert (result.healthy, shown) == (True, expected)
    assert ("at STARTTLS" in result.message) == any(expected)
    assert commands[:4] == [b"EHLO", b"MAIL", b"RSET", b"STAR"]


@pytest.mark.parametrize(("ehlo", "is_submission"), [(b"250 SIZE\r\n", True), (OFFER, False)])
async def test_starttls_is_not_tried_unless_the_submission_port_offers_it(
    monkeypatch, ehlo: bytes, is_submission: bool
) -> None:
    result, shown, commands = await check(monkeypatch, ehlo, READY, is_submission=is_submission)
    assert (result.message, shown) == ("success", [])
    assert b"STAR" not in commands
