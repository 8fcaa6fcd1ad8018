"""The ``ssh`` check reads few greetings, and still follows a server's failures and recoveries."""

import socket
from collections.abc import Iterator
from contextlib import closing

import pytest
import trio

from dnslb.model.checks.monitor import Monitor
from dnslb.net.clock import mono_s
from dnslb.sources.prober.checks.registry import CheckContext, check_once
from dnslb.sources.prober.checks.service_base import ServerStates
from dnslb.sources.prober.checks.services import ssh
from dnslb.sources.prober.checks.spoken_protocols import server_key
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import PASS_RESULT, REFUSED, CheckResult
from tests.patience import WAIT_TIMEOUT_S
from tests.sources.prober import endpoints
from tests.sources.prober.checks.services.scripted_servers import (
    HOST,
    RECORDED_EXCHANGES,
    TIMEOUT_S,
    ScriptedServer,
)

_, GREETING, IDENTIFICATION = RECORDED_EXCHANGES["ssh"]


class Agent:
    """Checks a port that the test serves by hand, on a clock that the test can advance."""

    def __init__(self, listener: socket.socket, states: ServerStates) -> None:
        self.listener = listener
        self.port = listener.getsockname()[1]
        self.skipped_s = 0.0
        self._states = states

    def monitor(self, timeout_s: float = TIMEOUT_S, port: int = 0) -> Monitor:
        return Monitor("tcp", HOST, port or self.port, service="ssh", timeout_s=timeout_s)

    async def check(
        self, timeout_s: float = TIMEOUT_S, *, name: str = "git.example.org", port: int = 0
    ) -> CheckResult:
        context = CheckContext(TrustStore(), (name,), server_states=self._states)
        return await check_once(self.monitor(timeout_s, port), context)

    async def check_with_response(self, response: bytes) -> CheckResult:
        """Run a check that must connect, and close its connection after ``response``."""

        async def respond() -> None:
            with await self.accept() as connection:
                connection.sendall(response)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(respond)
            return await self.check()

    async def time_out(self) -> socket.socket:
        """Cancel a check that has connected, as its timeout does, and return the server side."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.check)
            connection = await self.accept()
            while self._states.state_for(self.monitor()).unfinished_session is None:
                await trio.lowlevel.checkpoint()
            nursery.cancel_scope.cancel()
        return connection

    async def accept(self) -> socket.socket:
        with trio.fail_after(WAIT_TIMEOUT_S):
            await trio.lowlevel.wait_readable(self.listener)
        return self.listener.accept()[0]


@pytest.fixture
def agent(monkeypatch: pytest.MonkeyPatch) -> Iterator[Agent]:
    """An agent that has seen the server speak SSH before its start."""
    with socket.create_server((HOST, 0)) as listener, closing(ServerStates()) as states:
        listener.setblocking(False)
        agent = Agent(listener, states)
        states.seen_protocols.add(server_key(agent.monitor()))
        monkeypatch.setattr(ssh, "mono_s", lambda: mono_s() + agent.skipped_s)
        yield agent


async def test_names_on_one_server_share_its_greeting(agent: Agent) -> None:
    async def check(name: str) -> None:
        assert await agent.check(name=name, port=port) == PASS_RESULT

    server = ScriptedServer(b"", GREETING)
    async with endpoints.run_endpoint(server) as port:
        async with trio.open_nursery() as nursery:
            for number in range(20):
                nursery.start_soon(check, f"n{number}.example.org")
        await server.fin_received.wait()
    assert server.received_bytes == IDENTIFICATION


async def test_server_sees_no_connection_between_greetings(agent: Agent) -> None:
    assert await agent.check_with_response(GREETING) == PASS_RESULT
    # On a loaded machine, the kernel may complete a handshake before the check has closed.
    for _ in range(20):
        assert await agent.check() == PASS_RESULT
        try:
            agent.listener.accept()[0].close()
        except BlockingIOError:
            return
    pytest.fail("the server saw every connection")


async def test_closed_port_fails_between_greetings(agent: Agent) -> None:
    assert await agent.check_with_response(GREETING) == PASS_RESULT
    agent.listener.close()
    assert await agent.check() == CheckResult(False, REFUSED)


@pytest.mark.parametrize("response", [b"", b"HTTP/1.1 400 Bad Request\r\n" * 50], ids=len)
async def test_failed_greeting_is_retried_by_the_next_check(agent: Agent, response: bytes) -> None:
    for _ in range(2):
        assert (await agent.check_with_response(response)).healthy is False
    assert await agent.check_with_response(GREETING) == PASS_RESULT


async def test_hung_server_gets_one_connection_and_recovers_on_it(agent: Agent) -> None:
    assert await agent.check_with_response(GREETING) == PASS_RESULT
    agent.skipped_s = ssh.GREETING_GAP_S
    with await agent.time_out() as connection:
        assert {(await agent.check(0.02)).reason.kind for _ in range(3)} == {"timeout"}
        with pytest.raises(BlockingIOError):
            agent.listener.accept()
        connection.sendall(GREETING)
        assert await agent.check() == PASS_RESULT
        assert connection.recv(100) == IDENTIFICATION


async def test_restart_of_a_hung_server_is_noticed_without_a_wait(agent: Agent) -> None:
    (await agent.time_out()).close()
    assert (await agent.check()).healthy is False
    assert await agent.check_with_response(GREETING) == PASS_RESULT


async def test_connection_that_stays_silent_is_replaced(agent: Agent) -> None:
    with await agent.time_out():
        agent.skipped_s = ssh.GREETING_GAP_S
        assert await agent.check_with_response(GREETING) == PASS_RESULT


async def test_shared_greeting_makes_another_server_of_the_name_fail(agent: Agent) -> None:
    assert await agent.check_with_response(GREETING) == PASS_RESULT
    assert await agent.check(name="other.example.org") == PASS_RESULT
    async with endpoints.run_endpoint(ScriptedServer(b"", b"no\r\n" * 50)) as port:
        assert (await agent.check(name="other.example.org", port=port)).healthy is False
