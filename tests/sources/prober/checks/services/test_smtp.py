"""The ``smtp`` check: delayed greetings, and servers that greet but accept no mail."""

from __future__ import annotations

import pytest
import trio

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.registry import CheckContext, check_once
from dnslb.sources.prober.checks.services.smtp import UNFINISHED_GREETING_RESULT
from dnslb.sources.prober.checks.web.http import TrustStore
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


async def check(port: int, greeting_s: float = TIMEOUT_S) -> CheckResult:
    monitor = Monitor("tcp", HOST, port, service="smtp", timeout_s=0.01, greeting_s=greeting_s)
    return await check_once(monitor, CheckContext(TrustStore()))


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
        ((*UNTIL_MAIL, b"452 4.7.1 slow down\r\n"), True, "success"),
        ((*UNTIL_MAIL, b"550 no bounces here\r\n"), True, "success"),
        ((*UNTIL_EHLO, b"502 unknown command\r\n"), True, "success"),
        ((*UNTIL_MAIL, b"530 log in\r\n", b"STARTTLS\r\n", b"502 no\r\n"), True, "success"),
        ((*UNTIL_MAIL, b"451 4.3.0 lookup failure\r\n"), True, 'despite the error "451'),
    ],
)
async def test_only_421_and_452_fail_after_the_greeting(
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


async def test_tarpit_after_the_greeting_passes_with_a_notice() -> None:
    async with endpoints.run_endpoint(ScriptedServer(*EXCHANGE[:2])) as port:
        result = await wait_for_message(port, "after the greeting")
    assert (result.healthy, result.reason.kind) == (True, "service-error")
