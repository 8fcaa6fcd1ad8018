"""Checks with ``proxy-protocol`` or ``client-crt``, against a real nginx and a TLS server."""

import contextlib
import json
import socket
import ssl
import struct
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

import pytest
import trio
import trustme

from dnslb.cli.check.endpoints import check_endpoints_once
from dnslb.config.tables.client_certificate import read_client_certificate
from dnslb.errors import InvalidValue
from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.auto_checks.endpoints import expand_check, template_endpoint
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.http_options import AGENT_CERTIFICATE, HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks import tls
from dnslb.sources.prober.checks.registry import CheckContext, check_once, check_type_of
from dnslb.sources.prober.checks.web import client_identity
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.receiver.codec import WireMonitors, parse_monitors
from tests.doubles.nginx import free_ports, running_nginx
from tests.patience import WAIT_TIMEOUT_S
from tests.sources.prober import endpoints

PORT_NAMES = ("http", "https", "mutual")
CONFIG = """
ssl_certificate server.pem; ssl_certificate_key server.pem;
server {{
  listen 127.0.0.1:{http} proxy_protocol; listen 127.0.0.1:{https} ssl proxy_protocol;
  location /moved {{ return 302 https://127.0.0.1:{https}/page; }}
  location /page {{ return 200 "from [$proxy_protocol_addr]"; }}
}}
server {{
  listen 127.0.0.1:{mutual} ssl; ssl_client_certificate ca.pem; ssl_verify_client on;
  location / {{ return 200 "hello $ssl_client_s_dn"; }}
}}
"""


class NginxSite(NamedTuple):
    directory: Path
    ports_by_name: dict[str, int]
    ca: trustme.CA

    def monitor(self, protocol, port, path="", *, body="", certificate=None, **monitor_fields):
        ca_pem = SourcedValue("", self.ca.cert_pem.bytes().decode())
        options = HttpOptions(ca=ca_pem, body=body, client_certificate=certificate)
        http_options = None if protocol == "tcp" else options
        port = self.ports_by_name.get(port, port)
        return Monitor(
            protocol, "127.0.0.1", port, path, timeout_s=30, http=http_options, **monitor_fields
        )


@pytest.fixture(scope="module")
def nginx_site(tmp_path_factory) -> Iterator[NginxSite]:
    directory, ca = tmp_path_factory.mktemp("nginx"), trustme.CA()
    ports_by_name = dict(zip(PORT_NAMES, free_ports(len(PORT_NAMES)), strict=True))
    ca.cert_pem.write_to_path(directory / "ca.pem")
    ca.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(
        directory / "server.pem"
    )
    with running_nginx(directory, CONFIG.format(**ports_by_name)):
        yield NginxSite(directory, ports_by_name, ca)


def issue_client_cert(ca, directory, name="checker", **options):
    leaf = ca.issue_cert("client.example.org", common_name=name, **options)
    leaf.cert_chain_pems[0].write_to_path(directory / "client.crt")
    leaf.private_key_pem.write_to_path(directory / "client.key")
    return str(directory / "client.crt"), str(directory / "client.key")


async def check(monitor, trust_store=None):
    return await check_once(monitor, CheckContext(trust_store or TrustStore()))


def as_received_by_agent(monitor):
    body = WireMonitors(MonitorList((monitor,), (0,))).rich_body
    return json.loads(body)["checks"][0], parse_monitors(body, is_rich=True).monitors.monitors[0]


@pytest.mark.slow
@pytest.mark.parametrize(("proxy_version", "address"), [("v1", "127.0.0.1"), ("v2", "")])
@pytest.mark.parametrize(
    ("protocol", "path"), [("http", "/page"), ("https", "/page"), ("http", "/moved")]
)
async def test_every_http_connection_begins_with_the_header(
    nginx_site, protocol, path, proxy_version, address
):
    monitor = nginx_site.monitor(protocol, protocol, path, body=f"from [{address}]")
    assert (await check(monitor)).healthy is False
    assert (await check(replace(monitor, proxy_protocol=proxy_version))).healthy


async def test_tls_and_scripted_checks_send_the_header(nginx_site):
    script_fields = {"send": "GET /page HTTP/1.0\r\n\r\n", "expect_text": "200 OK"}
    for monitor in (
        nginx_site.monitor("tls", "https"),
        nginx_site.monitor("tcp", "http", **script_fields),
    ):
        assert (await check(monitor)).healthy is False
        assert (await check(replace(monitor, proxy_protocol="v2"))).healthy


@pytest.mark.parametrize("service", [None, "redis", "mysql", "smtp"])
async def test_tcp_and_service_checks_send_the_header_first(service):
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    port = listener.socket.getsockname()[1]
    monitor = Monitor("tcp", "127.0.0.1", port, timeout_s=30, service=service, proxy_protocol="v1")
    async with listener, trio.open_nursery() as nursery:
        nursery.start_soon(check, monitor)
        async with await listener.accept() as stream:
            client_port = stream.socket.getpeername()[1]
            header = f"PROXY TCP4 127.0.0.1 127.0.0.1 {client_port} {port}\r\n".encode()
            assert (await stream.receive_some()).startswith(header)


@pytest.mark.parametrize("protocol", ["tcp", "http"])
def test_checks_with_a_header_avoid_the_fast_paths_which_send_none(protocol):
    assert (
        check_type_of(Monitor(protocol, "192.0.2.1", 80, proxy_protocol="v2")).runner_kind == "task"
    )


def test_every_auto_detected_check_keeps_the_header():
    template = template_endpoint("www.example.org", "192.0.2.1", proxy_protocol="v2")
    candidates = expand_check(template, AutoCheck("https", 443), "/up")
    assert [candidate.monitor.proxy_protocol for candidate in candidates] == ["v2"] * 3


async def test_renewed_client_certificate_is_used_without_a_restart(nginx_site, tmp_path):
    trust_store, cert_paths = TrustStore(), issue_client_cert(nginx_site.ca, tmp_path, "first")
    old_monitor, new_monitor = (
        nginx_site.monitor("https", "mutual", "/", body=f"CN={name}", certificate=cert_paths)
        for name in ("first", "second")
    )
    assert (await check(old_monitor, trust_store)).healthy
    issue_client_cert(nginx_site.ca, tmp_path, "second")
    with trio.fail_after(WAIT_TIMEOUT_S):
        while not (await check(new_monitor, trust_store)).healthy:
            pass  # The files are reloaded in the background.


@pytest.mark.slow
@pytest.mark.parametrize("cert_problem", ["expired", "other CA"])
async def test_rejected_client_certificate_gives_no_vote(nginx_site, tmp_path, cert_problem):
    if cert_problem == "expired":
        cert_paths = issue_client_cert(
            nginx_site.ca, tmp_path, not_after=datetime(2020, 1, 1, tzinfo=UTC)
        )
    else:
        cert_paths = issue_client_cert(trustme.CA(), tmp_path)
    # nginx rejects a certificate with an error page, and other servers with a TLS alert.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(nginx_site.directory / "server.pem")
    context.verify_mode = ssl.CERT_REQUIRED
    nginx_site.ca.configure_trust(context)
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")

    def reject_one_client():
        with (
            listener.socket.dup() as listener_copy,
            socket.socket(fileno=listener_copy.detach()) as server,
        ):
            server.settimeout(WAIT_TIMEOUT_S)
            tcp_socket, _ = server.accept()
        with (
            tcp_socket,
            context.wrap_socket(
                tcp_socket.dup(), server_side=True, do_handshake_on_connect=False
            ) as tls_socket,
        ):
            with pytest.raises(ssl.SSLCertVerificationError):
                tls_socket.do_handshake()
            with contextlib.suppress(ConnectionResetError):
                while tcp_socket.recv(4096):
                    pass

    async with listener, trio.open_nursery() as nursery:
        nursery.start_soon(trio.to_thread.run_sync, reject_one_client)
        for port in ("mutual", listener.socket.getsockname()[1]):
            result = await check(nginx_site.monitor("https", port, "/", certificate=cert_paths))
            assert result.healthy is None
            assert "rejects the check's client certificate" in result.message


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["https", "tls"])
async def test_hang_up_fails_only_if_the_client_certificate_is_known_to_be_good(
    nginx_site, tmp_path, protocol, monkeypatch
):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(nginx_site.directory / "server.pem")
    trust_store, cert_paths, responses = (
        TrustStore(),
        issue_client_cert(nginx_site.ca, tmp_path),
        [b""],
    )

    async def serve(stream):
        await stream.receive_some()
        await stream.send_all(responses[0])

    async def is_healthy(port):
        script_fields = {"send": "GET\r\n"} if protocol == "tls" else {}
        monitor = nginx_site.monitor(protocol, port, certificate=cert_paths, **script_fields)
        return (await check(monitor, trust_store)).healthy

    async with endpoints.run_endpoint(serve, context) as port:
        assert await is_healthy(port) is None
        responses[0] = b"HTTP/1.1 200 OK\r\n\r\n"
        assert await is_healthy(port) is True
        responses[0] = b""
        assert await is_healthy(port) is False
        monkeypatch.setattr(client_identity, "wall_s", lambda: 1e12)  # the certificate has expired
        assert await is_healthy(port) is None
    async with endpoints.run_endpoint(endpoints.hang_up) as port:  # before it sees the certificate
        assert await is_healthy(port) is False
    with endpoints.refusing_port() as port:
        assert await is_healthy(port) is False


async def test_alert_is_read_although_the_server_has_reset_the_connection(nginx_site, tmp_path):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(nginx_site.directory / "server.pem")
    context.verify_mode = ssl.CERT_REQUIRED
    reset_sent = trio.Event()

    def reject_one_client():
        tcp_socket, _ = server.accept()
        tcp_socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        with pytest.raises(ssl.SSLCertVerificationError):
            context.wrap_socket(tcp_socket, server_side=True)
        trio.from_thread.run_sync(reset_sent.set)

    async def exchange(connection):
        await reset_sent.wait()
        await connection.send(b"PING")
        return await connection.read(1)

    with socket.create_server(("127.0.0.1", 0)) as server, trio.fail_after(WAIT_TIMEOUT_S):
        server.settimeout(WAIT_TIMEOUT_S)
        monitor = nginx_site.monitor(
            "tls", server.getsockname()[1], certificate=issue_client_cert(nginx_site.ca, tmp_path)
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.to_thread.run_sync, reject_one_client)
            result = await tls.run(monitor, TrustStore(), None, exchange)
    assert result.healthy is None
    assert "the server rejects the check's client certificate" in result.message


@pytest.mark.slow
@pytest.mark.parametrize(("days_to_expiry", "warning_count"), [(3, 1), (30, 0), (30 * 365, 0)])
async def test_dnslb_check_warns_before_the_client_certificate_expires(
    nginx_site, tmp_path, days_to_expiry, warning_count
):
    not_after = datetime.now(UTC) + timedelta(days_to_expiry)
    cert_paths = issue_client_cert(nginx_site.ca, tmp_path, not_after=not_after)
    monitor = nginx_site.monitor("https", "mutual", "/", certificate=cert_paths)
    lb = LoadBalancer("www.example.org", (EndpointSpec(monitor, monitor.host),))
    notices = (await check_endpoints_once([lb])).notices
    text = f"{cert_paths[0]} has the expiry date {not_after:%Y-%m-%d %H:%M}Z"
    assert [text in notice.sentence for notice in notices] == [True] * warning_count


@pytest.mark.slow
async def test_agent_gets_no_paths_and_presents_its_own_certificate(nginx_site, tmp_path):
    monitor = nginx_site.monitor(
        "https", "mutual", "/", body="CN=agent", certificate=("/secret/a.crt", "/secret/a.key")
    )
    monitor_json, agent_monitor = as_received_by_agent(monitor)
    assert "/secret" not in json.dumps(monitor_json)
    assert agent_monitor.client_certificate == AGENT_CERTIFICATE
    no_cert_result = await check(agent_monitor)
    assert no_cert_result.healthy is None
    assert "--client-crt" in no_cert_result.message
    trust_store = TrustStore(agent_certificate=issue_client_cert(nginx_site.ca, tmp_path, "agent"))
    assert (await check(agent_monitor, trust_store)).healthy


async def test_missing_certificate_file_gives_no_vote(nginx_site, tmp_path):
    missing_path = str(tmp_path / "gone.pem")
    result = await check(
        nginx_site.monitor("https", "mutual", "/", certificate=(missing_path, missing_path))
    )
    assert result.healthy is None
    assert missing_path in result.message


def test_these_checks_reach_agents_but_not_the_go_agent(nginx_site):
    for monitor in (
        nginx_site.monitor("tcp", "http", proxy_protocol="v2"),
        nginx_site.monitor("https", "https", proxy_protocol="v1"),
        nginx_site.monitor("https", "mutual", certificate=AGENT_CERTIFICATE),
    ):
        _, agent_monitor = as_received_by_agent(monitor)
        assert not monitor.is_go_compatible
        assert agent_monitor == monitor


def test_unusable_certificate_files_are_refused_with_the_cause(tmp_path):
    (tmp_path / "other").mkdir()
    cert_path, key_path = map(Path, issue_client_cert(trustme.CA(), tmp_path))
    _, other_key_path = map(Path, issue_client_cert(trustme.CA(), tmp_path / "other"))
    assert read_client_certificate(cert_path, key_path) == (str(cert_path), str(key_path))
    for cert_paths, cause in (
        ((None, key_path), "client-key is set without client-crt"),
        ((cert_path, None), "contains no PEM private key; set client-key"),
        ((key_path, cert_path), "contains no PEM certificate"),
        ((cert_path, tmp_path / "gone"), "cannot read .*no such file"),
        ((cert_path, other_key_path), "does not belong to the certificate"),
    ):
        with pytest.raises(InvalidValue, match=cause):
            read_client_certificate(*cert_paths)
