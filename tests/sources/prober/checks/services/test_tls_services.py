"""The checks of ``imaps://`` and the other schemes that start with a TLS handshake."""

import math
import socket
import ssl
from contextlib import suppress

import pytest
import trio
import trustme

from dnslb.model.checks.monitor import Monitor
from dnslb.model.checks.service_protocols import TLS_SERVICES, Service, service_for_scheme
from dnslb.sources.prober.agent_memory import AgentMemory
from dnslb.sources.prober.checks.buffered_connection import CLOSED
from dnslb.sources.prober.checks.unverified_tls import UpgradableConnection
from dnslb.sources.prober.one_off_check import OneOffChecker
from dnslb.sources.prober.result import PASS_RESULT, CheckResult
from tests.patience import WAIT_TIMEOUT_S
from tests.sources.prober import endpoints
from tests.sources.prober.checks.services.scripted_servers import (
    HOST,
    RECORDED_EXCHANGES,
    TIMEOUT_S,
    ScriptedServer,
)

NAME = "mail.example.org"


@pytest.fixture
def tls_context() -> ssl.SSLContext:
    """Return a server's context, with an untrusted certificate for another name."""
    return endpoints.make_server_tls_context(trustme.CA().issue_cert("other.example"))


@pytest.fixture
def checker() -> OneOffChecker:
    return OneOffChecker(AgentMemory())


async def check(
    checker: OneOffChecker, service: Service, port: int, timeout_s: float = TIMEOUT_S
) -> CheckResult:
    monitor = Monitor("tcp", HOST, port, service=service, timeout_s=timeout_s)
    return await checker.run(monitor, ["*.example.org", f"{NAME}:{port}"])


@pytest.mark.parametrize("service", sorted(TLS_SERVICES))
async def test_check_runs_the_plain_exchange_inside_unverified_tls(
    checker: OneOffChecker, tls_context: ssl.SSLContext, service: Service
) -> None:
    plain_service = service_for_scheme(service.removesuffix("s"))
    messages = RECORDED_EXCHANGES[plain_service] if plain_service else ()
    if service == "pop3s":
        messages = (*messages[:2], messages[-1])  # Inside TLS, there is no need to look for STLS.
    server_names, protocols, requests = [], [], []
    tls_context.sni_callback = lambda _socket, name, _context: server_names.append(name)
    tls_context.set_alpn_protocols(["http/1.1", "h2", "imap"])
    has_ended = trio.Event()

    async def serve(stream: trio.SocketStream) -> None:
        # This stream raises if the check closes without close_notify.
        tls = trio.SSLStream(stream, tls_context, server_side=True)
        await tls.do_handshake()
        protocols.append(tls.selected_alpn_protocol())
        for position, message in enumerate(messages):
            if position % 2:
                await tls.send_all(message)
            else:
                requests.append(await tls.receive_some() if message else b"")
        if not messages:
            assert await tls.receive_some() == b""
        has_ended.set()

    async with endpoints.run_endpoint(serve) as port:
        assert await check(checker, service, port) == PASS_RESULT
        with trio.fail_after(WAIT_TIMEOUT_S):
            await has_ended.wait()
    assert (server_names, protocols, requests) == ([NAME], [None], list(messages[::2]))


@pytest.mark.parametrize("service", sorted(TLS_SERVICES))
async def test_hung_server_fails_its_first_check(checker: OneOffChecker, service: Service) -> None:
    with endpoints.listening_port() as port:
        assert (await check(checker, service, port, 0.05)).reason.kind == "timeout"


async def test_server_without_tls_fails(checker: OneOffChecker) -> None:
    async with endpoints.run_endpoint(ScriptedServer(*RECORDED_EXCHANGES["imap"])) as port:
        assert (await check(checker, "imaps", port)).healthy is False


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
async def test_demand_for_a_client_certificate_passes_unless_the_server_has_replied(
    checker: OneOffChecker, tls_context: ssl.SSLContext, version: ssl.TLSVersion
) -> None:
    async def serve(stream: trio.SocketStream) -> None:
        def greet() -> None:
            with socket.fromfd(stream.socket.fileno(), socket.AF_INET, socket.SOCK_STREAM) as sock:
                sock.settimeout(TIMEOUT_S)
                # Unlike trio's stream, this sends the alert when the handshake fails.
                with suppress(ssl.SSLError), tls_context.wrap_socket(sock, server_side=True) as tls:
                    tls.sendall(RECORDED_EXCHANGES["imap"][1])

        await trio.to_thread.run_sync(greet)

    tls_context.maximum_version = version
    results = []
    async with endpoints.run_endpoint(serve) as port:
        for tls_context.verify_mode in (ssl.CERT_REQUIRED, ssl.CERT_NONE, ssl.CERT_REQUIRED):
            results.append(await check(checker, "imaps", port))
    assert [result.healthy for result in results] == [True, True, False]
    assert (results[0].reason.kind, results[1]) == ("service-error", PASS_RESULT)


@pytest.mark.parametrize("completes_handshake", [False, True])
async def test_close_without_close_notify_is_reported_as_a_close(
    checker: OneOffChecker, tls_context: ssl.SSLContext, completes_handshake: bool
) -> None:
    async def serve(stream: trio.SocketStream) -> None:
        if completes_handshake:
            await trio.SSLStream(stream, tls_context, server_side=True).do_handshake()
        else:
            await stream.receive_some()
        await stream.aclose()

    async with endpoints.run_endpoint(serve) as port:
        assert CLOSED.message in (await check(checker, "imaps", port)).message


async def test_goodbye_and_close_notify_are_sent_after_the_deadline(
    tls_context: ssl.SSLContext,
) -> None:
    tls_context.num_tickets = 0  # The server would send them to a closed socket.
    client_socket, server_socket = socket.socketpair()
    client_socket.setblocking(False)
    stream = trio.SocketStream(trio.socket.from_stdlib_socket(server_socket))
    with client_socket, trio.fail_after(WAIT_TIMEOUT_S):
        async with trio.SSLStream(stream, tls_context, server_side=True) as server:
            connection = UpgradableConnection(client_socket)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(server.do_handshake)
                await connection.start_tls(NAME)
            await connection.close_gracefully(b"QUIT\r\n", until=-math.inf)
            assert [await server.receive_some(), await server.receive_some()] == [b"QUIT\r\n", b""]
