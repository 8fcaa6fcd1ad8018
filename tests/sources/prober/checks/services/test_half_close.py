"""The check of ``amqp://`` and other services that only have to react to the end of their input."""

import socket

import trio

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.registry import CheckContext, check_once
from dnslb.sources.prober.checks.service_base import ServerStates
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import PASS_RESULT, CheckResult
from tests.patience import WAIT_TIMEOUT_S
from tests.sources.prober import endpoints
from tests.sources.prober.checks.services.scripted_servers import HOST, TIMEOUT_S, ScriptedServer


async def check(port: int, timeout_s: float, states: ServerStates) -> CheckResult:
    monitor = Monitor("tcp", HOST, port, service="amqp", timeout_s=timeout_s)
    return await check_once(monitor, CheckContext(TrustStore(), server_states=states))


async def test_server_that_has_reacted_before_fails_when_it_hangs() -> None:
    is_hung = False

    async def serve(stream: trio.abc.Stream) -> None:
        if is_hung:
            await trio.sleep_forever()
        await ScriptedServer()(stream)
        await stream.aclose()

    states = ServerStates()
    async with endpoints.run_endpoint(serve) as port:
        assert await check(port, TIMEOUT_S, states) == PASS_RESULT
        is_hung = True
        result = await check(port, 0.1, states)
    assert (result.healthy, result.reason.kind) == (False, "timeout")


async def test_server_that_has_never_reacted_passes_while_its_port_is_open() -> None:
    with socket.create_server((HOST, 0)) as listener, trio.fail_after(WAIT_TIMEOUT_S):
        port = listener.getsockname()[1]
        # A loaded machine may miss the short time limit.
        while not (result := await check(port, 0.3, ServerStates())).healthy:
            pass
    assert result.reason.kind == "connect-only"
