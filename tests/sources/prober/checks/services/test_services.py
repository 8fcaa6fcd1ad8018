"""The service, ``dns``, ``tls`` and scripted ``tcp`` checks, against scripted servers.

`RECORDED_EXCHANGES` holds what Debian 12's servers sent and accepted; test_service_checks.py
runs the servers themselves. The error responses follow each protocol's specification.
"""

import re
import socket
from collections.abc import Iterator
from contextlib import closing

import dns.flags
import dns.message
import dns.rcode
import pytest
import trio
import trustme

from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import END_OF_INPUT, Monitor
from dnslb.model.checks.service_protocols import SERVICES, TLS_SERVICES, Role, Service
from dnslb.sources.prober.checks import tcp
from dnslb.sources.prober.checks.dns import SERVFAIL_RESULT
from dnslb.sources.prober.checks.registry import CheckContext, check_once
from dnslb.sources.prober.checks.service_base import ServerStates
from dnslb.sources.prober.checks.services import mysql, ssh
from dnslb.sources.prober.checks.spoken_protocols import server_key
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import PASS_RESULT, REFUSED, CheckResult
from dnslb.sources.receiver.reason_text import decode_reason, encode_reason
from tests.patience import WAIT_TIMEOUT_S
from tests.sources.prober import endpoints, http_check_paths
from tests.sources.prober.checks.services.scripted_servers import (
    HOST,
    MYSQL_ACCESS_DENIED_PACKET,
    MYSQL_GREETING,
    MYSQL_LOGIN,
    RECORDED_EXCHANGES,
    TIMEOUT_S,
    ScriptedServer,
)
from tests.system.ports import free_port


@pytest.fixture
def server_states() -> Iterator[ServerStates]:
    with closing(ServerStates()) as server_states:
        yield server_states


async def check_service(
    service: Service, port: int, server_states: ServerStates, timeout_s: float = TIMEOUT_S
) -> CheckResult:
    monitor = Monitor("tcp", HOST, port, service=service, timeout_s=timeout_s)
    return await check_once(monitor, CheckContext(TrustStore(), server_states=server_states))


def mark_protocol_seen(server_states: ServerStates, service: Service, port: int) -> None:
    server_states.seen_protocols.add(server_key(Monitor("tcp", HOST, port, service=service)))


@pytest.mark.parametrize("service", sorted({*SERVICES} - TLS_SERVICES))
async def test_prober_repeats_the_recorded_exchange_and_closes_with_fin(service: Service) -> None:
    server = ScriptedServer(*RECORDED_EXCHANGES[service])
    async with endpoints.run_endpoint(server) as port:
        monitor = Monitor("tcp", HOST, port, service=service, timeout_s=TIMEOUT_S)
        assert await http_check_paths.check_without_task(monitor) == PASS_RESULT
        with trio.fail_after(WAIT_TIMEOUT_S):
            await server.fin_received.wait()
    assert server.received_bytes == b"".join(RECORDED_EXCHANGES[service][::2])


def postgres_error_packet(code: str, message: str) -> bytes:
    body = f"SFATAL\0C{code}\0M{message}\0\0".encode()
    return b"E" + (len(body) + 4).to_bytes(4) + body


CACHED_ERROR_PREFIX = "server login has been failing, cached error:"
"""How recent versions of PgBouncer repeat the error of their own last login."""


def mysql_error_packet(code: int, message: str, sequence_id: int = 0) -> bytes:
    body = b"\xff" + code.to_bytes(2, "little") + message.encode()
    return len(body).to_bytes(3, "little") + bytes([sequence_id]) + body


@pytest.mark.slow
@pytest.mark.parametrize(
    ("service", "response", "message"),
    [
        ("redis", b"-NOAUTH Authentication required.\r\n", "success"),
        ("redis", b"-LOADING Redis is loading\r\n", "with the error LOADING"),
        ("redis", b"-MASTERDOWN Link with MASTER is down\r\n", "with the error MASTERDOWN"),
        ("redis", b"-ERR max number of clients reached\r\n", "max number of clients"),
        ("redis", b"-ERR unknown\x1b command\r\n", 'despite the error "ERR unknown command"'),
        ("postgres", postgres_error_packet("28000", "no pg_hba.conf entry"), "success"),
        (
            "postgres",
            postgres_error_packet("57P03", "the database system is starting up"),
            "starting up",
        ),
        ("postgres", postgres_error_packet("53300", "sorry, too many clients already"), "too many"),
        ("postgres", postgres_error_packet("08P01", "no such user"), "success"),
        (
            "postgres",
            postgres_error_packet("08P01", "server login has been failing, try"),
            "failing",
        ),
        (
            "postgres",
            postgres_error_packet("08P01", f"{CACHED_ERROR_PREFIX} connect failed"),
            "connect failed",
        ),
        (
            "postgres",
            postgres_error_packet("08P01", f"{CACHED_ERROR_PREFIX} no pg_hba.conf entry"),
            "despite the",
        ),
        (
            "postgres",
            postgres_error_packet("08P01", f'{CACHED_ERROR_PREFIX} database "postgres" does'),
            "despite the",
        ),
        ("postgres", postgres_error_packet("08P01", "odd"), 'despite the error "08P01 odd"'),
        ("mysql", mysql_error_packet(1130, "Host is not allowed"), "success"),
        ("mysql", mysql_error_packet(1040, "Too many"), "1040, too many connections"),
        ("mysql", mysql_error_packet(1234, "odd"), 'despite the error 1234 "odd"'),
        ("ftp", b"421 too many users\r\n", "code 421"),
        ("ftp", b"530 not you\r\n", 'despite the error "530 not you"'),
        ("pop3", b"-ERR overloaded\r\n", "rejects connections"),
        ("smtp", b"421 4.3.2 not now\r\n", "code 421"),
        ("smtp", b"220-mail.example.org\r\n421 4.3.2 busy\r\n", "code 421"),
        ("smtp", b"554 5.7.1 client blocked\r\n", 'despite the error "554 5.7.1 client blocked"'),
        ("imap", b"* BYE overloaded\r\n", "rejects connections"),
        ("ssh", b"welcome\r\nSSH-2.0-x\r\n", "success"),
        ("ssh", b"Not allowed at this time\r\n", "success"),
        ("ldap", bytes.fromhex("308400000010 020101 618400000007 0a0130 0400 0400"), "success"),
        ("ldap", bytes.fromhex("300c 020101 6107 0a0134 0400 0400"), "unavailable"),
        ("ldap", bytes.fromhex("300c 020101 6107 0a0150 0400 0400"), "despite the error LDAP"),
        ("mqtt", b" \x02\0\x05", "success"),
        ("mqtt", b" \x02\0\x03", "unavailable"),
        ("mqtt", b" \x02\0\x01", "despite the error MQTT"),
    ],
    ids=lambda param: param[:24] if isinstance(param, str) else param[:6].hex(),
)
async def test_first_reply_decides_the_result_and_proves_the_protocol(
    monkeypatch: pytest.MonkeyPatch,
    server_states: ServerStates,
    service: Service,
    response: bytes,
    message: str,
) -> None:
    monkeypatch.setattr(ssh, "GREETING_GAP_S", 0.0)
    server = ScriptedServer(RECORDED_EXCHANGES[service][0], response)
    async with endpoints.run_endpoint(server) as port:
        result = await check_service(service, port, server_states)
        server.messages = RECORDED_EXCHANGES[service][0], b"hi\r\n" * 50
        wrong_protocol_result = await check_service(service, port, server_states)
    assert message in result.message
    assert result.healthy == message.startswith(("success", "despite"))
    assert (wrong_protocol_result.healthy, wrong_protocol_result.message[:19]) == (
        False,
        "the response is not",
    )


@pytest.mark.parametrize(
    ("code", "message", "is_healthy", "reason_kind"),
    [
        (3032, "The server is currently in offline mode", False, "other"),
        (9999, "The server is currently in offline mode since 03:00", False, "other"),
        (3159, "Connections using insecure transport are prohibited", True, "service-error"),
    ],
)
async def test_mysql_error_after_the_login_is_not_taken_for_a_missing_account(
    server_states: ServerStates, code: int, message: str, is_healthy: bool, reason_kind: str
) -> None:
    server = ScriptedServer(
        b"", MYSQL_GREETING, MYSQL_LOGIN, mysql_error_packet(code, f"#HY000{message}", 2)
    )
    async with endpoints.run_endpoint(server) as port:
        result = await check_service("mysql", port, server_states)
        assert await check_service("mysql", port, server_states) == result
    assert (result.healthy, result.reason.kind) == (is_healthy, reason_kind)
    assert (f'"{message}"' if is_healthy else "offline mode") in result.message


@pytest.mark.parametrize(
    ("code", "is_healthy", "text"),
    [(1047, False, "not ready for queries"), (1820, True, 'despite the error 1820 "no"')],
)
async def test_mysql_error_after_the_statement_does_not_delay_the_next_login(
    server_states: ServerStates, code: int, is_healthy: bool, text: str
) -> None:
    exchange = RECORDED_EXCHANGES["mysql"]
    server = ScriptedServer(*exchange[:5], mysql_error_packet(code, "#08S01no", 1))
    async with endpoints.run_endpoint(server) as port:
        result = await check_service("mysql", port, server_states)
        server.messages = exchange
        assert await check_service("mysql", port, server_states) == PASS_RESULT
    assert result.healthy is is_healthy
    assert text in result.message


async def test_tcp_check_of_the_mysql_port_is_invisible_to_the_server(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with socket.create_server((HOST, 0)) as listener:
        monitor = Monitor("tcp", HOST, listener.getsockname()[1], timeout_s=TIMEOUT_S, hold=True)
        monkeypatch.setattr(mysql, "PORT", monitor.port)
        listener.setblocking(False)
        # On a loaded machine, the kernel may complete a handshake before the check has closed.
        for _ in range(20):
            assert await http_check_paths.check_without_task(monitor) == PASS_RESULT
            try:
                listener.accept()[0].close()
            except BlockingIOError:
                break
        else:
            pytest.fail("the server saw every connection")
    assert await http_check_paths.check_without_task(monitor) == CheckResult(False, REFUSED)


async def test_tcp_check_of_the_mysql_port_finishes_a_login_that_the_server_has_begun(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    connect = tcp.connect

    async def connect_and_stall(host: str, port: int, *, is_half_open: bool) -> socket.socket:
        sock = await connect(host, port, is_half_open=is_half_open)
        await trio.lowlevel.wait_readable(sock)
        return sock

    server = ScriptedServer(b"", MYSQL_GREETING, MYSQL_LOGIN, MYSQL_ACCESS_DENIED_PACKET)
    monkeypatch.setattr(tcp, "connect", connect_and_stall)
    async with endpoints.run_endpoint(server) as port:
        assert (
            await mysql.check_port(Monitor("tcp", HOST, port, timeout_s=TIMEOUT_S)) == PASS_RESULT
        )
    assert server.received_bytes == MYSQL_LOGIN


@pytest.mark.parametrize("service", ["redis", "mysql"])
async def test_server_that_never_completed_the_exchange_stays_up_until_it_refuses(
    server_states: ServerStates, service: Service
) -> None:
    async with endpoints.run_endpoint(ScriptedServer(b"", b"\x15\x03\x03\0\x02\x02\x46\n")) as port:
        result = await check_service(service, port, server_states)
    assert (result.healthy, result.reason.kind) == (True, "connect-only")
    assert decode_reason(encode_reason(result.reason)) == result.reason
    with endpoints.refusing_port() as port:
        assert await check_service(service, port, server_states) == CheckResult(False, REFUSED)


async def test_silence_fails_only_after_a_completed_exchange(server_states: ServerStates) -> None:
    server = ScriptedServer()
    async with endpoints.run_endpoint(server) as port:
        assert (
            await check_service("redis", port, server_states, 1.0)
        ).reason.kind == "connect-only"
        server.messages = RECORDED_EXCHANGES["redis"]
        assert await check_service("redis", port, server_states) == PASS_RESULT
        server.messages = ()
        assert (await check_service("redis", port, server_states, 0.05)).reason.kind == "timeout"


REDIS_AUTH_COMMAND = b"*3\r\n$4\r\nAUTH\r\n$2\r\nme\r\n$7\r\nhunter2\r\n"
REDIS_PING_COMMAND, REDIS_ROLE_COMMAND = RECORDED_EXCHANGES["redis"][0], b"*1\r\n$4\r\nROLE\r\n"
REDIS_INFO_COMMAND = b"*2\r\n$4\r\nINFO\r\n$11\r\nreplication\r\n"
LOGIN_EXCHANGE = (REDIS_AUTH_COMMAND, b"+OK\r\n", REDIS_PING_COMMAND, b"+PONG\r\n")
REJECTED_LOGIN_EXCHANGE = (
    REDIS_AUTH_COMMAND,
    b"-ERR unknown command, args: 'hunter2'\r\n",
    REDIS_PING_COMMAND,
    b"-NOAUTH no\r\n",
)
PRIMARY_ROLE_REPLY = b"*3\r\n$6\r\nmaster\r\n:0\r\n*1\r\n*3\r\n$1\r\na\r\n$4\r\n6379\r\n$1\r\n0\r\n"
PRIMARY_PREAMBLE = (REDIS_ROLE_COMMAND, PRIMARY_ROLE_REPLY, b"*1\r\n$4\r\nINFO\r\n")


def redis_info(fields: str) -> bytes:
    info = "\r\n".join(["# Server", f"run_id:{'ab' * 20}", *fields.split(), ""]).encode()
    return b"$%d\r\n%b\r\n" % (len(info), info)


PRIMARY_EXCHANGE = (*PRIMARY_PREAMBLE, redis_info(""))


@pytest.mark.parametrize(
    ("info_reply", "message"),
    [
        (redis_info("redis_version:6.2.7 second_repl_offset:-1"), "never promoted"),
        (redis_info("redis_version:6.2.7 second_repl_offset:15"), "promoted at offset 15"),
        (
            redis_info("redis_version:7.0.15 total_net_repl_input_bytes:9 second_repl_offset:15"),
            "Redis primary with run ID abababababab, promoted at offset 15",
        ),
        (
            redis_info("redis_version:7.0.15 total_net_repl_input_bytes:0 second_repl_offset:15"),
            "never promoted",
        ),
        (redis_info("redis_version:7.0.15 cluster_enabled:1"), "success"),
        (b"-NOPERM no\r\n", '"NOPERM no"; allow INFO, or a second primary is published too'),
    ],
    ids=["6-started", "6-promoted", "7-promoted", "7-restarted", "cluster", "refused"],
)
async def test_redis_primary_reports_its_promotion(info_reply: bytes, message: str) -> None:
    server = ScriptedServer(REDIS_PING_COMMAND, b"+PONG\r\n", *PRIMARY_PREAMBLE, info_reply)
    async with endpoints.run_endpoint(server) as port:
        monitor = Monitor("tcp", HOST, port, service="redis", role="primary", timeout_s=TIMEOUT_S)
        result = await http_check_paths.check_without_task(monitor)
    assert result.healthy
    assert result.message.endswith(message)


def replica_exchange(link_state: bytes, link_down_s: int | None = None) -> tuple[bytes, ...]:
    role_reply = b"*5\r\n$5\r\nslave\r\n$1\r\na\r\n:1\r\n$%d\r\n%b\r\n:-1\r\n" % (
        len(link_state),
        link_state,
    )
    info_reply = f"role:slave\r\nmaster_link_down_since_seconds:{link_down_s}\r\n".encode()
    info_exchange = (
        ()
        if link_down_s is None
        else (REDIS_INFO_COMMAND, b"$%d\r\n%b\r\n" % (len(info_reply), info_reply))
    )
    return (*LOGIN_EXCHANGE, REDIS_ROLE_COMMAND, role_reply, *info_exchange)


@pytest.mark.parametrize(
    ("role", "messages", "is_healthy"),
    [
        pytest.param("primary", (*LOGIN_EXCHANGE, *PRIMARY_EXCHANGE), True, id="primary"),
        pytest.param(
            "primary",
            (*replica_exchange(b"connected"), PRIMARY_PREAMBLE[-1], b"-NOPERM no\r\n"),
            False,
            id="wrong-role",
        ),
        pytest.param("primary", (*LOGIN_EXCHANGE[:3], b"-LOADING\r\n"), False, id="loading"),
        pytest.param(
            "primary",
            (*REJECTED_LOGIN_EXCHANGE, REDIS_ROLE_COMMAND, b"-NOAUTH no\r\n"),
            None,
            id="wrong-password",
        ),
        pytest.param(
            "primary",
            (REDIS_AUTH_COMMAND, b"hi\r\n", REDIS_PING_COMMAND, b"hi\r\n"),
            None,
            id="not-redis",
        ),
        pytest.param("replica", replica_exchange(b"connected"), True, id="replica"),
        pytest.param("replica", replica_exchange(b"connect", 7), True, id="link-lost"),
        pytest.param("replica", replica_exchange(b"sync", -1), False, id="never-synchronized"),
        pytest.param("replica", replica_exchange(b"sync", 1_700_000_000), False, id="old-redis"),
        pytest.param(
            None, (*LOGIN_EXCHANGE[:3], b"-LOADING\r\n"), False, id="loading-without-role"
        ),
        pytest.param(None, REJECTED_LOGIN_EXCHANGE, True, id="wrong-password-without-role"),
    ],
)
async def test_redis_login_and_role_add_to_the_check(
    role: Role | None, messages: tuple[bytes, ...], is_healthy: bool | None
) -> None:
    server, credentials = (
        ScriptedServer(*messages),
        {"user": "me", "password": SourcedValue("", "hunter2")},
    )
    async with endpoints.run_endpoint(server) as port:
        monitor = Monitor(
            "tcp", HOST, port, service="redis", role=role, timeout_s=TIMEOUT_S, **credentials
        )
        result = await http_check_paths.check_without_task(monitor)
    assert result.healthy is is_healthy
    assert "hunter2" not in result.message
    assert server.received_bytes == b"".join(messages[::2])


async def test_refused_mysql_login_is_not_repeated_until_its_time(
    server_states: ServerStates,
) -> None:
    server = ScriptedServer(b"", MYSQL_GREETING, MYSQL_LOGIN, MYSQL_ACCESS_DENIED_PACKET)
    async with endpoints.run_endpoint(server) as port:
        assert [await check_service("mysql", port, server_states) for _ in range(5)] == [
            mysql.LOGIN_REFUSED_RESULT
        ] * 5
        assert server.connection_count == 1
        server_states.state_for(
            Monitor("tcp", HOST, port, service="mysql")
        ).login_refused_mono -= mysql.REFUSED_RETRY_S
        server.messages = RECORDED_EXCHANGES["mysql"]
        assert await check_service("mysql", port, server_states) == PASS_RESULT


async def test_mysql_checks_share_one_connection_while_the_server_hangs(
    server_states: ServerStates,
) -> None:
    server, resume_event = ScriptedServer(*RECORDED_EXCHANGES["mysql"]), trio.Event()

    async def serve(stream: trio.abc.Stream) -> None:
        await resume_event.wait()
        await server(stream)

    async with endpoints.run_endpoint(serve) as port:
        mark_protocol_seen(server_states, "mysql", port)
        for _ in range(3):
            assert (await check_service("mysql", port, server_states, 0.2)).reason.kind == "timeout"
        resume_event.set()
        assert await check_service("mysql", port, server_states) == PASS_RESULT
    assert server.connection_count == 1


MISMATCH_MESSAGE = "the response does not contain 'OK'; received \"VERSION 1.6\""


async def test_wrong_response_on_an_open_connection_is_not_called_a_timeout() -> None:
    async with endpoints.run_endpoint(ScriptedServer(b"", b"VERSION 1.6\r\n")) as port:
        monitor = Monitor("tcp", HOST, port, expect_text="OK", timeout_s=0.2)
        with trio.fail_after(WAIT_TIMEOUT_S):
            # A loaded machine may miss the short timeout.
            while (
                await check_once(monitor, CheckContext(TrustStore()))
            ).message != MISMATCH_MESSAGE:
                pass


@pytest.mark.parametrize(
    ("expect_text", "message"),
    [("VERSION", "success"), ("", "success"), ("OK", MISMATCH_MESSAGE)],
)
async def test_tcp_check_sends_and_expects_text(expect_text: str, message: str) -> None:
    requests: list[bytes] = []
    handler = endpoints.make_responder(
        b"VER", b"SION 1.6\r\n", requests=requests, should_close=True
    )
    async with endpoints.run_endpoint(handler) as port:
        monitor = Monitor("tcp", HOST, port, send="version\r\n\r\n", expect_text=expect_text)
        assert (await http_check_paths.check_without_task(monitor)).message == message
    assert requests == [b"version\r\n\r\n"]


@pytest.mark.parametrize(
    ("name", "reason_kind"), [("a.example", "other"), ("b.example", "certificate-name")]
)
async def test_tls_check_verifies_the_certificate(name: str, reason_kind: str) -> None:
    ca = trustme.CA()
    options = HttpOptions(ca=SourcedValue("", ca.cert_pem.bytes().decode()), server_name=name)
    async with endpoints.run_endpoint(
        endpoints.hang, endpoints.make_server_tls_context(ca.issue_cert("a.example"))
    ) as port:
        result = await http_check_paths.check_without_task(Monitor("tls", HOST, port, http=options))
    assert (result.healthy, result.reason.kind) == (name == "a.example", reason_kind)


@pytest.mark.parametrize(
    ("path", "rcode", "flags", "message"),
    [
        ("", dns.rcode.REFUSED, 0, "success"),
        ("", dns.rcode.SERVFAIL, 0, SERVFAIL_RESULT.message),
        ("/a.example", dns.rcode.NOERROR, dns.flags.AA, "success"),
        (
            "/a.example",
            dns.rcode.NOERROR,
            0,
            "the query for a.example returned only a referral to other name servers",
        ),
        ("/a.example", dns.rcode.SERVFAIL, 0, "the query for a.example returned SERVFAIL"),
    ],
)
async def test_dns_check_needs_an_answer_only_for_a_name(
    path: str, rcode: dns.rcode.Rcode, flags: int, message: str
) -> None:
    async def serve() -> None:
        query, client_addr = await sock.recvfrom(512)
        response = dns.message.make_response(dns.message.from_wire(query))
        name = f"{path[1:]}." if path else r"dnslb-[0-9a-f]{12}\.localhost\."
        assert re.fullmatch(name, response.question[0].name.to_text())
        assert bool(response.flags & dns.flags.RD) == bool(path)
        response.set_rcode(rcode)
        response.flags |= flags
        await sock.sendto(bytes([query[0] ^ 1]) + query[1:], client_addr)  # another id is ignored
        await sock.sendto(response.to_wire(), client_addr)

    with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as sock:
        await sock.bind((HOST, free_port()))
        monitor = Monitor("dns", HOST, sock.getsockname()[1], path)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(serve)
            assert (await http_check_paths.check_without_task(monitor)).message == message
    assert await http_check_paths.check_without_task(monitor) == CheckResult(False, REFUSED)


@pytest.mark.parametrize(
    ("messages", "expect_text"),
    [
        pytest.param((*RECORDED_EXCHANGES["smtp"][:2], b"QUIT\r\n"), "220", id="smtp"),
        pytest.param(RECORDED_EXCHANGES["imap"], "* OK", id="imap"),
        pytest.param(RECORDED_EXCHANGES["mqtt"], " \x02", id="mqtt"),
    ],
)
async def test_tls_check_reaches_the_service_behind_a_proxy_and_says_goodbye(
    messages: tuple[bytes, ...], expect_text: str
) -> None:
    ca, server = trustme.CA(), ScriptedServer(*messages)
    options = HttpOptions(ca=SourcedValue("", ca.cert_pem.bytes().decode()))
    tls_context = endpoints.make_server_tls_context(ca.issue_cert(HOST))

    async def serve(stream: trio.abc.Stream) -> None:
        # Send each response in one piece, as the real servers do.
        server.received_bytes = await stream.receive_some() if messages[0] else b""
        await stream.send_all(messages[1])
        server.messages = ()
        await server(stream)

    async def run_check(port: int) -> CheckResult:
        script_fields = {"send": messages[0].decode(), "expect_text": expect_text}
        url = f"tls://{HOST}:{port}"
        monitor = Monitor.from_url(url, http=options, timeout_s=TIMEOUT_S, **script_fields)
        return await http_check_paths.check_without_task(monitor)

    async def serve_without_backend(stream: trio.abc.Stream) -> None:
        await stream.send_all(b"")  # completes the handshake

    async with endpoints.run_endpoint(serve, tls_context) as port:
        assert await run_check(port) == PASS_RESULT
        with trio.fail_after(WAIT_TIMEOUT_S):
            await server.fin_received.wait()
    assert server.received_bytes == messages[0] + messages[2]
    async with endpoints.run_endpoint(serve_without_backend, tls_context) as port:
        assert (await run_check(port)).healthy is False


async def test_half_close_passes_only_if_the_server_reacts() -> None:
    server = ScriptedServer()
    async with endpoints.run_endpoint(server) as port:
        monitor = Monitor("tcp", HOST, port, send=END_OF_INPUT, timeout_s=TIMEOUT_S)
        assert await http_check_paths.check_without_task(monitor) == PASS_RESULT
    assert (server.received_bytes, server.fin_received.is_set()) == (b"", True)
    with endpoints.listening_port() as port:
        monitor = Monitor("tcp", HOST, port, send=END_OF_INPUT, timeout_s=0.05)
        assert (await check_once(monitor, CheckContext(TrustStore()))).reason.kind == "timeout"
