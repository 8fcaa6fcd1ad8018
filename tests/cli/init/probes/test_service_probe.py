"""``dnslb init`` chooses a service's check from its port and its responses."""

import tomllib
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
import trio
import trustme

from dnslb.cli.init.dns_queries import ExistingRecords
from dnslb.cli.init.findings import describe_findings
from dnslb.cli.init.probes import service_probe
from dnslb.cli.init.render import render_config
from dnslb.cli.init.survey import SurveyedName, choose_service_checks
from dnslb.cli.init.zone_location import ZoneLocation
from tests.cli.init.probes.application_search import warnings_of
from tests.doubles.threaded_server import serve_in_thread
from tests.sources.prober import endpoints
from tests.sources.prober.checks.services.scripted_servers import (
    MYSQL_ACCESS_DENIED_PACKET,
    MYSQL_LOGIN,
    RECORDED_EXCHANGES,
    ScriptedServer,
    make_postgres_handler,
)

pytestmark = pytest.mark.slow

ZONE_LOCATION = ZoneLocation("example.org", "", (), {"provider": "file"})
INFREQUENT_CHECK_SETTINGS = {"interval": 10, "timeout": 3}


async def survey_port(port: int, path: str = "") -> SurveyedName:
    surveyed_name = SurveyedName(
        "a.example.org", ZONE_LOCATION, ExistingRecords(("127.0.0.1",)), port, path=path
    )
    return (await choose_service_checks([surveyed_name]))[0]


@pytest.fixture
def no_greeting_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    """Skip the waits for a greeting, for servers that send none."""
    monkeypatch.setattr(service_probe, "GREETING_WAIT_S", 0.0)
    monkeypatch.setattr(service_probe, "LATE_GREETING_WAIT_S", 0.0)


def make_responder(request: bytes, response: bytes, requests: list[bytes]) -> endpoints.Serve:
    """Return a server that responds only to data that starts with ``request``."""

    async def serve(stream: trio.abc.Stream) -> None:
        requests.append(bytes(await stream.receive_some()))
        if requests[-1].startswith(request):
            await stream.send_all(response)

    return serve


def generated_check(surveyed_name: SurveyedName) -> tuple[str, dict[str, object]]:
    """Return the scheme and the keys that init writes for a name."""
    table = tomllib.loads(render_config([surveyed_name]))["lb"][surveyed_name.name]
    settings = table if isinstance(table, dict) else {"endpoints": table}
    (url,) = settings.pop("endpoints")
    return url.partition(f"://127.0.0.1:{surveyed_name.port}")[0], settings


@pytest.mark.parametrize(
    ("greeting", "scheme", "keys"),
    [
        pytest.param(RECORDED_EXCHANGES["ssh"][1], "ssh", INFREQUENT_CHECK_SETTINGS, id="ssh"),
        pytest.param(RECORDED_EXCHANGES["smtp"][1], "smtp", {"interval": 10}, id="smtp"),
        pytest.param(RECORDED_EXCHANGES["imap"][1], "imap", INFREQUENT_CHECK_SETTINGS, id="imap"),
        pytest.param(RECORDED_EXCHANGES["mysql"][1], "mysql", {}, id="mysql"),
        pytest.param(
            b"220 FTP\r\n", "tcp", {**INFREQUENT_CHECK_SETTINGS, "expect-text": "220"}, id="ftp"
        ),
        pytest.param(
            b"RFB 003.008\n",
            "tcp",
            {**INFREQUENT_CHECK_SETTINGS, "expect-text": "RFB"},
            id="other-text",
        ),
        pytest.param(
            b"\xff\xfd\x18", "tcp", {**INFREQUENT_CHECK_SETTINGS, "send": "\x04"}, id="binary"
        ),
    ],
)
async def test_greeting_selects_the_check_on_any_port(
    greeting: bytes, scheme: str, keys: dict[str, object]
) -> None:
    async with endpoints.run_endpoint(lambda stream: stream.send_all(greeting)) as port:
        surveyed_name = await survey_port(port)
    assert generated_check(surveyed_name) == (scheme, keys)
    assert (" 10 s " in describe_findings(surveyed_name)) == ("interval" in keys)
    assert bool(warnings_of(surveyed_name)) == (scheme == "mysql" or "send" in keys)


@pytest.mark.parametrize(
    "greeting",
    [b"220 a.example.org ESMTP ready\r\n", b"* OK IMAP4 ready\r\n", b"+OK POP3 ready\r\n"],
)
async def test_greeting_of_a_mail_proxy_gets_a_warning(greeting: bytes) -> None:
    async with endpoints.run_endpoint(lambda stream: stream.send_all(greeting)) as port:
        (warning,) = warnings_of(await survey_port(port))
    assert "nginx's mail proxy" in warning


@pytest.mark.parametrize(
    ("asked", "response", "scheme", "keys"),
    [
        pytest.param(b"PING", b"-NOAUTH\r\n", "redis", {}, id="redis"),
        pytest.param(*RECORDED_EXCHANGES["mqtt"][:2], "mqtt", INFREQUENT_CHECK_SETTINGS, id="mqtt"),
        pytest.param(
            b"version",
            b"?\n",
            "tcp",
            {**INFREQUENT_CHECK_SETTINGS, "send": "version\r\n"},
            id="other-text",
        ),
        pytest.param(
            b"never", b"", "tcp", {**INFREQUENT_CHECK_SETTINGS, "send": "\x04"}, id="only-closes"
        ),
    ],
)
@pytest.mark.usefixtures("no_greeting_wait")
async def test_response_selects_the_check_on_any_port_without_alarming_redis(
    asked: bytes, response: bytes, scheme: str, keys: dict[str, object]
) -> None:
    requests: list[bytes] = []
    async with endpoints.run_endpoint(make_responder(asked, response, requests)) as port:
        assert generated_check(await survey_port(port)) == (scheme, keys)
    assert not any(b"Host:" in data or b"POST" in data for data in requests)
    assert any(b"HTTP/" in data for data in requests) == (scheme == "tcp"), "HTTP is tried last"


@pytest.mark.usefixtures("no_greeting_wait")
async def test_python_http_server_gets_an_http_check(tmp_path: Path) -> None:
    """It responds to a malformed request with an HTML page that has no status line."""
    handler = partial(SimpleHTTPRequestHandler, directory=str(tmp_path))
    with serve_in_thread(ThreadingHTTPServer(("127.0.0.1", 0), handler)) as port:
        settings = {**INFREQUENT_CHECK_SETTINGS, "host-header": f"a.example.org:{port}"}
        assert generated_check(await survey_port(port)) == ("http", settings)


@pytest.mark.parametrize("rejection", [b"", b"Bad Request\n", b"<html>"])
@pytest.mark.usefixtures("no_greeting_wait")
async def test_web_server_that_rejects_junk_without_a_status_line_gets_an_http_check(
    rejection: bytes,
) -> None:
    async def serve(stream: trio.abc.Stream) -> None:
        is_http = b" HTTP/1." in await stream.receive_some()
        await stream.send_all(b"HTTP/1.1 200 OK\r\n\r\n" if is_http else rejection)

    async with endpoints.run_endpoint(serve) as port:
        assert generated_check(await survey_port(port))[0] == "http"


@pytest.mark.usefixtures("no_greeting_wait")
async def test_html_without_any_http_response_gets_no_http_check() -> None:
    async with endpoints.run_endpoint(make_responder(b"", b"<html>", [])) as port:
        assert generated_check(await survey_port(port))[0] == "tcp"


@pytest.mark.usefixtures("no_greeting_wait")
async def test_web_server_on_another_port_gets_an_http_check() -> None:
    async with endpoints.run_endpoint(make_responder(b"", b"HTTP/1.1 401 No\r\n\r\n", [])) as port:
        settings = {
            **INFREQUENT_CHECK_SETTINGS,
            "host-header": f"a.example.org:{port}",
            "expect": [200, 299, 401, 401],
        }
        assert generated_check(await survey_port(port)) == ("http", settings)


@pytest.mark.parametrize("is_ping", [True, False])
@pytest.mark.usefixtures("no_greeting_wait")
async def test_service_inside_tls_is_checked_or_reported_as_unseen(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, is_ping: bool
) -> None:
    ca = trustme.CA()
    ca.cert_pem.write_to_path(tmp_path / "ca.pem")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    serve = make_responder(b"PING" if is_ping else b"never", b"+PONG\r\n", [])
    async with endpoints.run_endpoint(
        serve, endpoints.make_server_tls_context(ca.issue_cert("a.example.org"))
    ) as port:
        surveyed_name = await survey_port(port)
    ping_settings = {"send": "PING\r\n", "expect-text": "+PONG"} if is_ping else {}
    assert generated_check(surveyed_name) == (
        "tls",
        {**INFREQUENT_CHECK_SETTINGS, **ping_settings, "server-name": "a.example.org"},
    )
    assert ("behind it would stay in DNS" in describe_findings(surveyed_name)) != is_ping


@pytest.mark.parametrize("is_pooler", [True, False])
@pytest.mark.usefixtures("no_greeting_wait")
async def test_postgres_pooler_is_reported_and_checked_less_often(is_pooler: bool) -> None:
    async with endpoints.run_endpoint(make_postgres_handler(is_pooler=is_pooler)) as port:
        surveyed_name = await survey_port(port)
    assert generated_check(surveyed_name) == (
        "postgres",
        INFREQUENT_CHECK_SETTINGS if is_pooler else {},
    )
    assert ("Patroni" in describe_findings(surveyed_name)) == is_pooler


@pytest.mark.parametrize(
    ("response", "note"),
    [
        pytest.param(
            RECORDED_EXCHANGES["mysql"][3], "with a MySQL login. The check does not", id="account"
        ),
        pytest.param(MYSQL_ACCESS_DENIED_PACKET, "for up to 5 minutes", id="refused"),
        pytest.param(b"\x17\0\0\x02\xff\x15\x04#28000ProxySQL Error", "pooler", id="proxysql"),
    ],
)
async def test_mysql_handshake_is_finished_and_decides_the_note(response: bytes, note: str) -> None:
    scripted_server = ScriptedServer(
        b"", b"", MYSQL_LOGIN, response, *RECORDED_EXCHANGES["mysql"][4:]
    )

    async def serve(stream: trio.abc.Stream) -> None:
        await stream.send_all(RECORDED_EXCHANGES["mysql"][1])
        await scripted_server(stream)

    async with endpoints.run_endpoint(serve) as port:
        assert note in describe_findings(await survey_port(port))
    assert (
        scripted_server.connection_count,
        scripted_server.received_bytes.startswith(MYSQL_LOGIN),
    ) == (1, True)


@pytest.mark.usefixtures("no_greeting_wait")
async def test_unresponsive_service_gets_no_check_because_it_may_be_a_hung_mysql(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(service_probe, "RESPONSE_S", 0.0)
    monkeypatch.setattr(service_probe, "TIMEOUT_S", 0.01)

    async def never_respond(_: trio.abc.Stream) -> None:
        await trio.sleep_forever()

    async with endpoints.run_endpoint(never_respond) as port:
        surveyed_name = await survey_port(port)
    assert surveyed_name.is_uncheckable
    assert "may be hung" in describe_findings(surveyed_name)
    assert tomllib.loads(render_config([surveyed_name]))["lb"] == {}


async def test_path_on_a_port_without_http_gets_no_check() -> None:
    async with endpoints.run_endpoint(
        lambda stream: stream.send_all(RECORDED_EXCHANGES["ssh"][1])
    ) as port:
        surveyed_name = await survey_port(port, "/health")
    assert surveyed_name.is_uncheckable
    assert "/health cannot be checked" in describe_findings(surveyed_name)


async def test_unknown_port_without_tcp_gets_no_check_and_points_to_exec() -> None:
    with endpoints.refusing_port() as port:
        surveyed_name = await survey_port(port)
    assert surveyed_name.is_uncheckable
    assert "use an exec check" in describe_findings(surveyed_name)
    assert tomllib.loads(render_config([surveyed_name]))["lb"] == {}
