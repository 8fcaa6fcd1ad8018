"""The ``smtp`` check: delayed greetings, and servers that greet but accept no mail."""

import contextlib

import pytest
import trio

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.registry import CheckContext, check_once
from dnslb.sources.prober.checks.service_base import ServerStates
from dnslb.sources.prober.checks.services.smtp import UNFINISHED_GREETING_RESULT
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import PASS_RESULT, CheckResult
from tests.patience import WAIT_TIMEOUT_S
from tests.sources.prober import endpoints
from tests.sources.prober.checks.services.scripted_servers import (
    HOST,
    RECORDED_EXCHANGES,
    TIMEOUT_S,
    ScriptedServer,
)

EXCHANGE = RECORDED_EXCHANGES["smtp"]
UNTIL_EHLO, UNTIL_MAIL = EXCHANGE[:3], EXCHANGE[:5]
UNTIL_STARTTLS = (
    *UNTIL_MAIL,
    b"530 5.7.0 Must issue a STARTTLS command first\r\n",
    b"STARTTLS\r\n",
)


async def check(
    port: int, greeting_s: float = TIMEOUT_S, states: ServerStates | None = None
) -> CheckResult:
    monitor = Monitor("tcp", HOST, port, service="smtp", timeout_s=0.01, greeting_s=greeting_s)
    return await check_once(monitor, CheckContext(TrustStore(), server_states=states))


async def wait_for_message(port: int, text: str) -> CheckResult:
    """Repeat a check with a short time limit, which a loaded machine may miss."""
    with trio.fail_after(WAIT_TIMEOUT_S):
        while text not in (result := await check(port, 0.3)).message:
            pass
    return result


async def test_unfinished_greeting_fails_without_a_command() -> None:
    server = ScriptedServer(b"", b"220-mx.example.org\r\n")
    async with endpoints.run_endpoint(server) as port:
        assert await wait_for_message(port, "did not finish") == UNFINISHED_GREETING_RESULT
    assert server.received_bytes == b""


async def test_late_last_line_passes_whatever_the_timeout() -> None:
    async def serve(stream: trio.abc.Stream) -> None:
        await stream.send_all(b"220-mx.example.org\r\n")
        await trio.sleep(0.1)
        await ScriptedServer(*EXCHANGE)(stream)

    async with endpoints.run_endpoint(serve) as port:
        assert await check(port) == PASS_RESULT


@pytest.mark.parametrize(
    ("messages", "is_healthy", "text"),
    [
        ((*UNTIL_MAIL, b"452 4.3.1 Insufficient system storage\r\n"), False, "accepts no mail"),
        ((*UNTIL_MAIL, b"421 closing\r\n"), False, "accepts no mail"),
        ((*UNTIL_EHLO, b"421 4.3.0 closing\r\n"), False, "accepts no mail"),
        ((*UNTIL_MAIL, b"421 4.7.0 too many errors\r\n"), True, "success"),
        ((*UNTIL_MAIL, b"452 4.7.1 slow down\r\n"), True, "despite"),
        ((*UNTIL_MAIL, b"550 no bounces here\r\n"), True, "success"),
        ((*UNTIL_EHLO, b"502 unknown command\r\n"), True, "success"),
        ((*UNTIL_MAIL, b"530 log in\r\n", b"STARTTLS\r\n", b"502 no\r\n"), True, "success"),
        ((*UNTIL_MAIL, b"451 4.3.0 lookup failure\r\n"), True, 'despite the error "451'),
        ((*UNTIL_MAIL, b"530 log in\r\n", b"STARTTLS\r\n", b"454 no\r\n"), True, "despite"),
        ((*UNTIL_STARTTLS, b"454 4.7.0 TLS not available\r\n"), False, "requires STARTTLS"),
        ((*UNTIL_STARTTLS, b"502 5.5.1 not implemented\r\n"), False, "requires STARTTLS"),
        ((*UNTIL_STARTTLS, b"454 4.7.0 too many new TLS sessions\r\n"), True, "success"),
        ((*UNTIL_STARTTLS, b"554 5.7.1 access denied\r\n"), True, "success"),
    ],
)
async def test_only_errors_that_affect_every_client_fail_after_the_greeting(
    messages: tuple[bytes, ...], is_healthy: bool, text: str
) -> None:
    server = ScriptedServer(*messages)
    async with endpoints.run_endpoint(server) as port:
        result = await check(port)
        with trio.fail_after(WAIT_TIMEOUT_S):
            await server.fin_received.wait()
    assert result.healthy is is_healthy
    assert text in result.message
    assert server.received_bytes == b"".join(messages[::2]) + b"QUIT\r\n"


@pytest.mark.parametrize(
    ("reply", "is_failure"),
    [
        (b"451 4.7.1 Service unavailable - try again later\r\n", True),
        (b"451 4.3.5 Server configuration problem\r\n", True),
        (b"421 4.7.0 mail.example.org Server closing connection\r\n", True),
        (b"", True),
        (b"450 4.7.1 Error: too much mail from 192.0.2.1\r\n", False),
        (b"450 4.2.0 <>: Sender address rejected: Greylisted\r\n", False),
        (b"451 4.7.1 Ratelimit exceeded\r\n", False),
        (b"451 Temporary local problem - please try later\r\n", False),
        (b"421 4.7.0 mail.example.org Error: too many errors\r\n", False),
        (b"421 4.7.1 mail.example.org Error: No client certificate presented\r\n", False),
        (b"550 5.7.1 Access denied\r\n", False),
    ],
)
async def test_deferral_or_hang_up_fails_only_a_server_that_has_accepted_the_sender(
    reply: bytes, is_failure: bool
) -> None:
    replies = iter((reply, b"250 2.1.0 Ok\r\n", reply))

    async def serve(stream: trio.abc.Stream) -> None:
        for response in UNTIL_MAIL[1::2]:
            await stream.send_all(response)
            await stream.receive_some()
        await stream.send_all(next(replies))
        await stream.aclose()

    states = ServerStates()
    async with endpoints.run_endpoint(serve) as port:
        assert (await check(port, states=states)).healthy
        assert await check(port, states=states) == PASS_RESULT
        result = await check(port, states=states)
    assert result.healthy is not is_failure
    assert ("accepts no mail" in result.message) is is_failure


@pytest.mark.parametrize(
    ("scope", "is_healthy"), [(b" from this IP address", True), (b"", False)], ids=["host", "all"]
)
async def test_exims_connection_limit_passes_only_if_it_is_for_one_host(
    scope: bytes, is_healthy: bool
) -> None:
    greeting = b"421 Too many concurrent SMTP connections%b; please try again later.\r\n" % scope
    async with endpoints.run_endpoint(ScriptedServer(b"", greeting)) as port:
        assert (await check(port)).healthy is is_healthy


async def test_tarpit_after_the_greeting_passes_with_a_notice() -> None:
    async with endpoints.run_endpoint(ScriptedServer(*EXCHANGE[:2])) as port:
        result = await wait_for_message(port, "after the greeting")
    assert (result.healthy, result.reason.kind) == (True, "service-error")


@pytest.mark.parametrize(
    ("response", "is_healthy", "text"),
    [
        (b"", False, "requires STARTTLS, which failed: the server closed the connection"),
        (b"this is not TLS\r\n", False, "requires STARTTLS, which failed: "),
        (None, False, "requires STARTTLS, which failed: no handshake in time"),
        (b"\x15\x03\x03\x00\x02\x02\x28", True, "after the greeting"),
    ],
    ids=["closed", "garbage", "hung", "alert"],
)
async def test_broken_handshake_fails_if_starttls_is_required(
    response: bytes | None, is_healthy: bool, text: str
) -> None:
    async def serve(stream: trio.abc.Stream) -> None:
        with contextlib.suppress(trio.BrokenResourceError):
            for reply in (*UNTIL_STARTTLS[1::2], b"220 go ahead\r\n"):
                await stream.send_all(reply)
                await stream.receive_some()
            if response is None:
                await trio.sleep_forever()
            else:
                await stream.send_all(response)
        await stream.aclose()

    async with endpoints.run_endpoint(serve) as port:
        result = await (wait_for_message(port, text) if response is None else check(port))
    assert result.healthy is is_healthy
    assert text in result.message
