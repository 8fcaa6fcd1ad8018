"""What ``dnslb check`` and the prober report about a real nginx and the application behind it."""

import datetime
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple
from unittest.mock import AsyncMock, Mock

import pytest
import trio
import trustme

from dnslb.advice.check_failures import describe_detection_failure, detection_failure_advice
from dnslb.cli.check.endpoints import check_endpoints_once
from dnslb.cli.check.http_diagnosis import fetch_accepted_response
from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.auto_checks.endpoints import expand_check, template_endpoint
from dnslb.model.balancers.auto_checks.responses import OK_RANGES
from dnslb.model.balancers.auto_checks.results import detection_result
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import CACHE_NOTE
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor, Protocol
from dnslb.model.votes.health import DOWN, UP, Report
from dnslb.net.dns.name_watcher import LookupResult
from dnslb.net.watchable import Watchable
from dnslb.sources.prober.checks.diagnosis.proxy_protocol_detection import expects_proxy_protocol
from dnslb.sources.prober.checks.registry import CheckContext
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.idle_connections import IdleConnectionManager
from dnslb.sources.prober.prober import Prober
from dnslb.sources.prober.request_pacer import RequestPacer
from tests.doubles.nginx import free_ports, running_nginx
from tests.patience import WAIT_TIMEOUT_S

PORT_NAMES = ("web", "app", "client", "leaf", "chain", "proxied", "proxied_tls", "apex")
CONFIG = """
proxy_cache_path cache keys_zone=pages:1m;
limit_req_zone $binary_remote_addr zone=slow:1m rate=1r/m;
limit_req_zone $server_port$uri zone=fast:1m rate=1r/s;
root .; ssl_certificate chain.pem; ssl_certificate_key key.pem;
server {{
  listen 127.0.0.1:{app};
  if (-f $document_root/down$uri) {{ return 503; }}
  return 200 "page";
}}
server {{
  listen 127.0.0.1:{web};
  location /app {{ proxy_pass http://127.0.0.1:{app}; }}
  location /maintained {{ try_files /maintenance.html @app; }}
  location @app {{ proxy_pass http://127.0.0.1:{app}; }}
  location /cached {{
    proxy_pass http://127.0.0.1:{app}; proxy_cache pages; proxy_cache_valid 200 1s;
    proxy_cache_use_stale http_503; add_header X-Cached $upstream_cache_status;
  }}
  location = / {{ try_files /placeholder.html @moved; }}
  location @moved {{ return 301 /front; }}
  location = /front {{
    proxy_pass http://127.0.0.1:{app}/front; proxy_cache pages; proxy_cache_valid 200 1h;
    add_header X-Cached $upstream_cache_status;
  }}
  location /limited {{ limit_req zone=slow; proxy_pass http://127.0.0.1:{app}; }}
  location /too-many {{ return 429; }}
  location /broken {{ limit_req zone=fast; limit_req_status 429; proxy_pass http://unix:gone; }}
  location /paced {{
    limit_req zone=fast; limit_req_status 429; proxy_pass http://127.0.0.1:{app};
  }}
  location /hang-up {{ return 444; }}
}}
server {{ listen 127.0.0.1:{client} ssl; ssl_client_certificate ca.pem; ssl_verify_client on; }}
server {{ listen 127.0.0.1:{leaf} ssl; ssl_certificate leaf.pem; ssl_certificate_key key.pem; }}
server {{
  listen 127.0.0.1:{chain} ssl;
  location /too-many {{ return 429; }}
  location /broken {{ limit_req zone=fast; limit_req_status 429; proxy_pass http://unix:gone; }}
}}
server {{
  listen 127.0.0.1:{apex} ssl; ssl_certificate apex.pem; ssl_certificate_key apex.pem;
  if ($host = example.org) {{ return 301 https://www.example.org:{apex}/; }}
  location / {{ proxy_pass http://127.0.0.1:{app}/www; }}
}}
server {{ listen 127.0.0.1:{proxied} proxy_protocol; }}
server {{ listen 127.0.0.1:{proxied_tls} ssl proxy_protocol; }}
"""


class NginxSite(NamedTuple):
    directory: Path
    ports_by_name: dict[str, int]

    def monitor(self, port: str, path: str = "/index.html", protocol: Protocol = "http") -> Monitor:
        ca_pem = SourcedValue("", (self.directory / "ca.pem").read_text())
        options = HttpOptions(ca=ca_pem) if protocol == "https" else None
        timing_kwargs = {"interval_s": 0.1, "timeout_s": 10.0}
        return Monitor(
            protocol, "127.0.0.1", self.ports_by_name[port], path, http=options, **timing_kwargs
        )


@pytest.fixture(scope="module")
def nginx_site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NginxSite]:
    directory = tmp_path_factory.mktemp("nginx")
    ports_by_name = dict(zip(PORT_NAMES, free_ports(len(PORT_NAMES)), strict=True))
    root_ca = trustme.CA()
    leaf_cert = root_ca.create_child_ca().issue_cert("127.0.0.1")
    root_ca.cert_pem.write_to_path(directory / "ca.pem")
    leaf_cert.private_key_pem.write_to_path(directory / "key.pem")
    leaf_cert.cert_chain_pems[0].write_to_path(directory / "leaf.pem")
    (directory / "chain.pem").write_bytes(
        b"".join(pem.bytes() for pem in leaf_cert.cert_chain_pems)
    )
    apex_cert = root_ca.issue_cert(
        "example.org",
        "www.example.org",
        not_after=datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=5),
    )
    apex_cert.private_key_and_cert_chain_pem.write_to_path(directory / "apex.pem")
    (directory / "index.html").write_text("static")
    (directory / "down").mkdir()
    with running_nginx(directory, CONFIG.format(**ports_by_name)):
        yield NginxSite(directory, ports_by_name)


def balancers_for(monitor: Monitor) -> list[LoadBalancer]:
    return [LoadBalancer("www.example.org", (EndpointSpec(monitor, "192.0.2.1"),))]


class ReportQueue:
    """The reports of a running prober."""

    def __init__(self) -> None:
        self.send, self._receive_channel = trio.open_memory_channel[Report](0)

    async def wait_for(self, is_wanted: Callable[[Report], object]) -> Report:
        with trio.fail_after(WAIT_TIMEOUT_S):
            while not is_wanted(report := await self._receive_channel.receive()):
                pass
        return report


@asynccontextmanager
async def running_prober(monitor: Monitor) -> AsyncIterator[tuple[Prober, ReportQueue]]:
    # The target of a redirect that fails is looked up, and has not moved.
    resolver = Mock(find_public_addresses=AsyncMock(return_value=LookupResult(("127.0.0.1",))))
    prober, reports = Prober("a", keep_alive_s=0.1, resolver=resolver), ReportQueue()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(prober.run, reports.send.send, Watchable(MonitorList((monitor,), (0,))))
        yield prober, reports
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "expected_notes"), [("/app", []), ("/index.html", ["file"]), ("/missing", ["proxy"])]
)
async def test_check_notes_what_responds_in_place_of_the_application(
    nginx_site: NginxSite, path: str, expected_notes: list[str]
) -> None:
    monitor = replace(nginx_site.monitor("web", path), expect=(200, 404))
    summary = await check_endpoints_once(balancers_for(monitor))
    assert (summary.failures, [note for _, note, _ in summary.origin_findings]) == (
        (),
        expected_notes,
    )


async def test_check_looks_at_a_404_that_auto_detection_accepts(nginx_site: NginxSite) -> None:
    monitor = replace(nginx_site.monitor("web", "/missing"), expect=OK_RANGES, kind="website")
    context = CheckContext(TrustStore())
    response = await fetch_accepted_response(monitor, await http.check(monitor), context)
    assert response is not None
    assert (response.status, response.origin_sign) == (404, "proxy")


async def test_cached_page_is_reported_as_stale_once_the_application_fails(
    nginx_site: NginxSite,
) -> None:
    monitor = nginx_site.monitor("web", "/cached")
    async with running_prober(monitor) as (_, reports):
        await reports.wait_for(lambda report: report.origins == {0: "cache"})
        (nginx_site.directory / "down/cached").touch()
        report = await reports.wait_for(lambda report: report.origins == {0: "stale"})
    assert not report.reasons
    ((_, _, message),) = (await check_endpoints_once(balancers_for(monitor))).origin_findings
    assert "is a stale copy from a cache" in message


async def test_query_gets_past_a_redirect_and_a_cache_that_replace_a_placeholder(nginx_site):
    monitor = replace(nginx_site.monitor("web", "/"), expect=OK_RANGES, kind="website")
    placeholder = nginx_site.directory / "placeholder.html"
    placeholder.write_text("coming soon")
    async with running_prober(monitor) as (prober, reports):
        await reports.wait_for(lambda _: prober.counts.passed_count >= 4)
        placeholder.unlink()
        await reports.wait_for(lambda report: not report.origins)
        passed_count = prober.counts.passed_count
        assert not (
            await reports.wait_for(lambda _: prober.counts.passed_count > passed_count + 4)
        ).origins
        assert (await http.check(monitor)).healthy  # A client's request fills the cache.
        (nginx_site.directory / "down/front").touch()
        report = await reports.wait_for(lambda report: CACHE_NOTE in str(report.reasons.get(0)))
        assert report.votes[0] == DOWN
        assert str(report.reasons[0]).endswith(f"/front: HTTP 503{CACHE_NOTE}")
        assert (await http.check(monitor)).origin_sign == "cache"
        (nginx_site.directory / "down/front").unlink()
        await reports.wait_for(lambda report: report.votes[0] == UP)
    assert not (await check_endpoints_once(balancers_for(monitor))).origin_findings


@pytest.mark.slow
async def test_check_that_accepts_a_redirect_follows_it_to_a_www_on_the_same_server(nginx_site):
    url = nginx_site.monitor("apex", protocol="https")
    server = template_endpoint("example.org", url.host, http=url.http, interval_s=0.1)
    page = expand_check(server, AutoCheck("https", 443, leads_to="https://www.example.org"))[0]
    monitor = replace(page.monitor, port=url.port, usual_statuses=())
    async with running_prober(monitor) as (_, reports):
        report = await reports.wait_for(lambda report: str(report.reasons.get(0)) == "HTTP 200")
        assert list(report.cert_expiries) == [0]
        (nginx_site.directory / "down/www").touch()
        report = await reports.wait_for(lambda report: report.votes[0] == DOWN)
        assert str(report.reasons[0]).endswith(f"//www.example.org:{url.port}/: HTTP 503")
        (nginx_site.directory / "down/www").unlink()
        await reports.wait_for(lambda report: report.votes[0] == UP)


async def test_page_that_turns_into_a_file_is_reported(nginx_site: NginxSite) -> None:
    async with running_prober(nginx_site.monitor("web", "/maintained")) as (prober, reports):
        assert not (await reports.wait_for(lambda _: prober.counts.passed_count >= 2)).origins
        (nginx_site.directory / "maintenance.html").write_text("back soon")
        report = await reports.wait_for(lambda report: report.origins)
    assert (report.origins, report.reasons) == ({0: "became-file"}, {})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("port", "protocol", "cause", "advice"),
    [
        ("client", "https", "requires a client certificate", "set client-crt"),
        ("leaf", "https", "intermediate certificate is missing", "serve the full chain"),
        ("proxied", "http", "expects the PROXY protocol", "set proxy-protocol = true"),
        ("proxied_tls", "https", "expects the PROXY protocol", "set proxy-protocol = true"),
    ],
)
async def test_failure_names_its_cause_and_the_fix(
    nginx_site: NginxSite, port: str, protocol: Protocol, cause: str, advice: str
) -> None:
    monitor = nginx_site.monitor(port, "/", protocol)
    (failure,) = (await check_endpoints_once(balancers_for(monitor))).failures
    assert cause in failure.sentence
    assert advice in failure.sentence
    async with running_prober(monitor) as (_, reports):
        report = await reports.wait_for(lambda report: advice in str(report.reasons.get(0)))
    assert str(report.reasons[0]) == failure.sentence
    async with running_prober(replace(monitor, expect=OK_RANGES, kind="website")) as (_, reports):
        report = await reports.wait_for(
            lambda report: any(r.cause for r in report.reasons.values())
        )
    results = [detection_result(EndpointSpec(monitor, "192.0.2.1"), report.reasons[0])]
    assert cause in describe_detection_failure("www.example.org", results)
    assert advice in detection_failure_advice(results)


async def test_full_chain_passes_and_a_foreign_ca_is_not_reported_as_a_missing_intermediate(
    nginx_site: NginxSite,
) -> None:
    monitor = nginx_site.monitor("chain", protocol="https")
    assert (await http.check(monitor)).healthy
    foreign_options = HttpOptions(ca=SourcedValue("", trustme.CA().cert_pem.bytes().decode()))
    reason = (await http.check(replace(monitor, http=foreign_options))).reason
    assert (reason.kind, reason.cause) == ("certificate", None)


@pytest.mark.parametrize(("port", "protocol"), [("web", "http"), ("chain", "https")])
async def test_other_hang_ups_are_not_blamed_on_the_proxy_protocol(
    nginx_site: NginxSite, port: str, protocol: Protocol
) -> None:
    assert not await expects_proxy_protocol(nginx_site.monitor(port, "/hang-up", protocol))


async def test_idle_connection_trial_does_not_fail_a_server_with_a_rate_limit(
    nginx_site: NginxSite,
) -> None:
    monitor = replace(nginx_site.monitor("web", "/limited"), interval_s=3600)
    async with running_prober(monitor) as (prober, reports):
        await reports.wait_for(lambda _: prober.counts.started >= 3)
        for _ in range(3):
            report = await reports.wait_for(lambda _: True)
            assert (report.votes, report.reasons) == (bytes([UP]), {})


@pytest.mark.parametrize(("port", "protocol"), [("web", "http"), ("chain", "https")])
@pytest.mark.parametrize(("path", "expected"), [("/too-many", True), ("/missing", False)])
async def test_idle_connection_manager_learns_whether_a_failure_may_be_a_rate_limit(
    nginx_site, monkeypatch, port, protocol, path, expected
):
    """Plain HTTP and HTTPS checks end in different code."""
    reported_values = set()
    end_request = IdleConnectionManager.end

    def record_and_end(manager, request, healthy, **options):
        if healthy is False:
            reported_values.add(options.get("may_be_rate_limit", False))
        return end_request(manager, request, healthy, **options)

    monkeypatch.setattr(IdleConnectionManager, "end", record_and_end)
    monitor = replace(nginx_site.monitor(port, path, protocol), interval_s=3600)
    async with running_prober(monitor) as (_, reports):
        await reports.wait_for(lambda report: any(r.status for r in report.reasons.values()))
    assert reported_values == {expected}


@pytest.mark.slow
@pytest.mark.parametrize(("port", "protocol"), [("web", "http"), ("chain", "https")])
@pytest.mark.parametrize(("path", "is_paced"), [("/too-many", True), ("/index.html", False)])
async def test_pass_with_status_429_starts_pacing(
    nginx_site, monkeypatch, port, protocol, path, is_paced
):
    pacer = RequestPacer()
    monkeypatch.setattr("dnslb.sources.prober.check_runner.RequestPacer", lambda: pacer)
    monitor = replace(nginx_site.monitor(port, path, protocol), expect=OK_RANGES, kind="website")
    async with running_prober(monitor) as (_, reports):
        await reports.wait_for(lambda report: report.votes[0] == UP)
    assert (monitor.host in pacer.servers) == is_paced


@pytest.mark.slow
@pytest.mark.parametrize(("port", "protocol"), [("web", "http"), ("chain", "https")])
async def test_429_of_a_rate_limit_does_not_hide_a_failed_application(nginx_site, port, protocol):
    monitor = replace(
        nginx_site.monitor(port, "/broken", protocol),
        interval_s=10,
        expect=OK_RANGES,
        kind="website",
    )
    async with running_prober(monitor) as (_, reports):
        report = await reports.wait_for(lambda report: report.votes[0] in (UP, DOWN))
    assert (report.votes[0], report.reasons[0].status) == (DOWN, 502)


@pytest.mark.slow
async def test_error_page_of_a_rate_limit_is_not_reported_as_the_origin(nginx_site):
    monitor = replace(nginx_site.monitor("web", "/paced"), expect=OK_RANGES, kind="website")
    async with running_prober(monitor) as (prober, reports):
        report = await reports.wait_for(
            lambda report: report.origins or prober.counts.passed_count >= 15
        )
    assert not report.origins
