"""``dnslb init`` searches for a check that reaches the application behind a real nginx."""

import threading
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.cli.init.probes import service_probe
from dnslb.cli.init.probes.application_check import ApplicationCheck
from dnslb.cli.init.probes.application_client import REQUESTS_MAX, SendError
from dnslb.cli.init.probes.application_search import find_application_check
from dnslb.cli.init.probes.proxied_paths import ProxyConfig
from dnslb.cli.init.probes.service_probe import choose_check
from dnslb.cli.init.probes.web_probe import WebProber, WebProbeResult
from dnslb.model.balancers.auto_checks import AutoCheck
from dnslb.model.checks.http_options import Method
from dnslb.model.checks.monitor import HTTP_PORTS
from dnslb.net.http.client import ClientResponse
from tests.cli.init.probes.application_search import (
    A,
    B,
    CheckPaths,
    describe_application_check,
    find_check,
    is_healthy,
    make_surveyed_name,
    paths_of,
    simulate_search,
    warnings_of,
)
from tests.doubles.nginx import free_ports, running_nginx

PROXY = "proxy_pass http://app; proxy_set_header Host $host;"
CACHE_CONFIG = f"{PROXY} proxy_cache pages; proxy_cache_key $host$uri; proxy_cache_valid any 1h;"
SPA_CONFIG = "location / { try_files $uri /index.html; }"
LAYOUTS = {
    # name: nginx's locations, the application's health path
    "proxy": (f"location / {{ {PROXY} }}", "/healthz"),
    "cache": (f"location / {{ {CACHE_CONFIG} }}", "/health"),
    "cache-without-health": (f"location / {{ {CACHE_CONFIG} }}", ""),
    "front-page-file": (
        f"location = /index.html {{}} location = / {{}} location / {{ {PROXY} }}",
        "/up",
    ),
    "single-page": (f"{SPA_CONFIG} location /api/ {{ {PROXY} }}", "/api/health"),
    "single-page-without-health": (f"{SPA_CONFIG} location /api/ {{ {PROXY} }}", ""),
    "fixed-health": (
        f"location = /health {{ return 200 ok; }} location / {{ {CACHE_CONFIG} }}",
        "",
    ),
    "static": ("", ""),
    "static-with-error-page": ("error_page 404 405 /index.html;", ""),
    "fixed-response": ("return 200 hello;", ""),
    "fixed-404": ("location = /index.html {} location = / {} location / { return 404 no; }", ""),
    "prefix-in-page": (f"index blog.html; location /comments {{ {PROXY} }}", ""),
    "prefix-in-script": (f"index app.html; location /shop/v3/ {{ {PROXY} }}", "/shop/v3/health"),
    "well-known": (
        f"location = /.well-known/caldav {{ return 301 /dav/; }} location /dav/ {{ {PROXY} }}",
        "",
    ),
    "cors-with-query-cache": (
        (
            "if ($request_method = OPTIONS) { return 204; }"
            f"location / {{ {CACHE_CONFIG.replace('$uri', '$request_uri')}"
            " add_header X-Cache $upstream_cache_status; }"
        ),
        "",
    ),
    "script-in-worker": (
        f"index meter.html; location = /backend/empty.php {{ {PROXY} }}",
        "/backend/empty.php",
    ),
    "rpc": (
        f"location /api/ {{ if ($request_method = OPTIONS) {{ return 204; }} {PROXY} }}",
        "",
    ),
    "bad-request": (f"location / {{ {CACHE_CONFIG} }}", "/healthcheck"),
    "unknown-host": ("return 400 unknown;", ""),
    "default-page": (f"index welcome.html; location /api/ {{ {PROXY} }}", "/api/health"),
    "login": ("auth_basic x; auth_basic_user_file /dev/null;", ""),
    "login-with-exempt-path": (
        f"auth_basic x; auth_basic_user_file none; location = /up {{ auth_basic off; {PROXY} }}",
        "/up",
    ),
    "file-without-etag": (
        f"etag off; add_header Cache-Control no-store; {SPA_CONFIG} location /readyz {{{PROXY}}}",
        "/readyz",
    ),
}


class ApplicationHandler(BaseHTTPRequestHandler):
    """Has a front page and a health path. It hangs up for the hosts in ``stopped_hosts``."""

    stopped_hosts: frozenset[str] = frozenset()

    def do_GET(self) -> None:
        host = self.headers["Host"].partition(":")[0]
        if host in self.stopped_hosts:
            return
        status = 404
        self.path = self.path.partition("?")[0]
        if self.path in ("/", LAYOUTS[host][1]):
            status = 200 if self.command == "GET" or host == "file-without-etag" else 405
        if host in ("rpc", "bad-request") and self.path != LAYOUTS[host][1]:
            status = 400
        # The front page is larger than what the search reads.
        body = f"{status} {self.path}".encode() * (20_000 if self.path == "/" else 1)
        self.send_response(status)
        self.send_header("Content-Type", "text/html")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_OPTIONS(self) -> None:
        self.do_GET()

    def log_message(self, *arguments: object) -> None:
        pass


@pytest.fixture(scope="module")
def auto_check(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AutoCheck]:
    directory = tmp_path_factory.mktemp("nginx")
    (directory / "html").mkdir()
    (directory / "html/index.html").write_text("<title>Shop</title>")
    (directory / "html/blog.html").write_text('<script src="/comments/js/embed.js"></script>')
    (directory / "html/app.html").write_text('<script src="app.3f2a.js"></script>')
    (directory / "html/app.3f2a.js").write_text(" " * 100_000 + "fetch(`/shop/v3/items/${id}`)")
    (directory / "html/welcome.html").write_text("<title>Welcome to nginx!</title>")
    (directory / "html/meter.html").write_text('<script src="meter.js"></script>')
    (directory / "html/meter.js").write_text('new Worker("worker.js?r=" + r)')
    (directory / "html/worker.js").write_text('urls = ["mail.php", "backend/empty.php"]')
    (port,) = free_ports(1)
    with ThreadingHTTPServer((A, 0), ApplicationHandler) as app_server:
        threading.Thread(target=app_server.serve_forever, args=(0.01,)).start()
        config = (
            f"upstream app {{ server {A}:{app_server.server_port} max_fails=0; }}"
            "proxy_cache_path cache keys_zone=pages:1m; root html; absolute_redirect off;"
        ) + "".join(
            f"server {{ listen {A}:{port}; listen {B}:{port}; server_name {name}; {locations} }}"
            for name, (locations, _) in LAYOUTS.items()
        )
        try:
            with running_nginx(directory, config):
                yield AutoCheck("http", port)
        finally:
            app_server.shutdown()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("layout", "paths"),
    [
        ("proxy", CheckPaths("/healthz", "/healthz")),
        ("cache", CheckPaths("/health", "/health")),
        ("cache-without-health", CheckPaths("", "/")),
        ("front-page-file", CheckPaths("/up", "/up")),
        ("single-page", CheckPaths("/api/health", "/api/health")),
        ("single-page-without-health", CheckPaths("", "/api/dnslb-check")),
        ("fixed-health", CheckPaths("", "/")),
        ("prefix-in-page", CheckPaths("", "/comments/")),
        ("prefix-in-script", CheckPaths("/shop/v3/health", "/shop/v3/health")),
        ("script-in-worker", CheckPaths("", "/backend/empty.php")),
        ("well-known", CheckPaths("", "/dav/")),
        ("cors-with-query-cache", CheckPaths("/?dnslb-unique")),
        ("login-with-exempt-path", CheckPaths("/up", "/up")),
        ("file-without-etag", CheckPaths("/readyz")),
    ],
)
def test_chosen_check_passes_until_the_application_stops(
    auto_check: AutoCheck, monkeypatch: pytest.MonkeyPatch, layout: str, paths: CheckPaths
) -> None:
    check = find_check(auto_check, layout)
    assert paths_of(check) == paths
    # In that layout, the only forwarded page ignores the method, as a fixed response does.
    assert bool(warnings_of(make_surveyed_name(check))) == (layout == "file-without-etag")
    assert is_healthy(auto_check, layout, paths)
    monkeypatch.setattr(ApplicationHandler, "stopped_hosts", {layout})
    assert not is_healthy(auto_check, layout, paths)
    assert is_healthy(auto_check, layout, CheckPaths()) == (layout != "proxy"), (
        "GET / alone misses it"
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    "layout", ["static", "static-with-error-page", "fixed-response", "fixed-404", "login"]
)
def test_without_such_a_check_init_reports_that_only_the_web_server_is_checked(
    auto_check: AutoCheck, layout: str
) -> None:
    check = find_check(auto_check, layout)
    assert paths_of(check) == CheckPaths()
    text = describe_application_check(check)
    assert ("Only the web server is checked" in text) == (layout not in ("fixed-response", "login"))
    assert len(warnings_of(make_surveyed_name(check))) == 1
    assert ("set user and password" in text) == (layout == "login")


STATUS_RANGES_WITH_400 = [200, 299, 400, 400, 401, 401, 429, 429]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("layout", "path", "expected_settings"),
    [
        ("bad-request", "", {"path": "/healthcheck", "options-path": "/healthcheck"}),
        ("default-page", "", {"path": "/api/health", "options-path": "/api/health"}),
        ("rpc", "", {"path": "/api/?dnslb-unique", "expect": STATUS_RANGES_WITH_400}),
        ("rpc", "/api/", {"path": "/api/", "expect": STATUS_RANGES_WITH_400}),
        ("unknown-host", "", {}),
    ],
)
def test_search_continues_if_the_requested_page_does_not_work(
    auto_check: AutoCheck,
    monkeypatch: pytest.MonkeyPatch,
    layout: str,
    path: str,
    expected_settings: dict[str, object],
) -> None:
    monkeypatch.setitem(HTTP_PORTS, "http", auto_check.port)
    monkeypatch.setitem(HTTP_PORTS, "https", free_ports(1)[0])

    async def probe() -> WebProbeResult:
        prober = WebProber({A: [layout], B: [layout]})
        await prober.load_ca_certificates()
        return await prober.probe(layout, [A, B], path)

    result = trio.run(probe)
    assert result.settings == expected_settings
    assert (result.auto_check is not None) == bool(expected_settings)
    assert not result.lost


@pytest.mark.parametrize("path", ["", "/health"])
def test_login_is_reported_with_advice_that_ends_it(auto_check: AutoCheck, path: str) -> None:
    text = describe_application_check(find_check(auto_check, "login", path))
    assert "set user and password" in text
    assert "health endpoint" not in text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("layout", "given_path", "path", "method"),
    [
        ("single-page", "", "/api/health", None),
        ("prefix-in-script", "", "/shop/v3/health", "OPTIONS"),
        ("cache", "", "/health", "OPTIONS"),
        ("proxy", "/healthz", "/healthz", None),
    ],
)
async def test_site_on_another_port_is_searched_in_the_same_way(
    auto_check: AutoCheck,
    monkeypatch: pytest.MonkeyPatch,
    layout: str,
    given_path: str,
    path: str,
    method: str | None,
) -> None:
    monkeypatch.setattr(service_probe, "GREETING_WAIT_S", 0.0)
    check = await choose_check(layout, [A, B], auto_check.port, given_path, WebProber({}))
    assert check.url(A, auto_check.port) == f"http://{A}:{auto_check.port}{path}"
    assert check.settings.get("method") == method


async def test_given_path_that_does_not_exist_is_not_accepted_as_healthy(
    auto_check: AutoCheck, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service_probe, "GREETING_WAIT_S", 0.0)
    check = await choose_check("proxy", [A], auto_check.port, "/helth", WebProber({}))
    assert not check.is_usable
    assert "GET /helth fails on every server" in check.warning


def test_report_names_the_requests_and_claims_nothing_without_evidence(
    auto_check: AutoCheck,
) -> None:
    text = describe_application_check(find_check(auto_check, "cache"))
    assert "sends GET /health (returns 200, text/html), and OPTIONS /health (returns 405" in text
    assert "application" not in text


@pytest.mark.parametrize(
    ("layout", "warning"),
    [("single-page", "by a static file"), ("fixed-health", "same response to every HTTP method")],
)
def test_given_path_that_misses_the_application_is_reported(
    auto_check: AutoCheck, layout: str, warning: str
) -> None:
    check = find_check(auto_check, layout, "/health")
    assert check.health is None
    assert check.options is not None
    assert warning in describe_application_check(check)


# ----------------------------------------------------------- servers that differ, in simulated time


def make_response(status: int, body: str = "") -> ClientResponse:
    return ClientResponse(status, {"content-type": "text/plain"}, body.encode())


def app_response(method: Method, path: str) -> ClientResponse:
    if path not in ("/", "/health"):
        return make_response(404, "unknown")
    return make_response(200, path) if method == "GET" else make_response(405)


@pytest.mark.parametrize("status", [404, 403, 500, 503])
def test_health_path_that_fails_on_one_working_server_is_not_chosen(status: int) -> None:
    async def send(server: str, method: Method, path: str) -> ClientResponse:
        should_fail = (server, method, path) == (B, "GET", "/health")
        return make_response(status) if should_fail else app_response(method, path)

    assert paths_of(simulate_search(send, A, B)) == CheckPaths("", "/")


@pytest.mark.parametrize("response", [make_response(500), make_response(503), "error", "timeout"])
def test_options_is_not_chosen_if_one_working_server_rejects_it(
    response: ClientResponse | SendError,
) -> None:
    async def send(server: str, method: Method, path: str) -> ClientResponse | SendError:
        return response if (server, method) == (B, "OPTIONS") else app_response(method, path)

    check = simulate_search(send, A, B)
    assert paths_of(check) == CheckPaths("/health")
    assert "no cache stores /health" in describe_application_check(check)


@pytest.mark.parametrize("outage_response", [make_response(502), make_response(503), "timeout"])
@pytest.mark.parametrize("down_server", [A, B])
def test_application_that_is_down_on_one_server_is_named_and_does_not_weaken_the_check(
    outage_response: ClientResponse | SendError, down_server: str
) -> None:
    request_counts: Counter[str] = Counter()

    async def send(server: str, method: Method, path: str) -> ClientResponse | SendError:
        request_counts[server] += 1
        await trio.sleep(5 if server == down_server and outage_response == "timeout" else 0)
        is_cached = (method, path) == ("GET", "/")
        return (
            outage_response
            if server == down_server and not is_cached
            else app_response(method, path)
        )

    check = simulate_search(send, A, B)
    assert paths_of(check) == CheckPaths("/health", "/health")
    assert f"not responding on {down_server}" in describe_application_check(check)
    assert max(request_counts.values()) <= REQUESTS_MAX


@pytest.mark.parametrize(
    ("status", "paths"), [(503, CheckPaths("/health")), (429, CheckPaths("/health", "/health"))]
)
def test_second_request_is_left_out_if_a_rate_limit_would_fail_it(
    status: int, paths: CheckPaths
) -> None:
    accept_times = [-1.0e9]

    async def send(server: str, method: Method, path: str) -> ClientResponse:
        if trio.current_time() < accept_times[-1] + 1:
            return make_response(status)
        accept_times.append(trio.current_time())
        return app_response(method, path)

    check = simulate_search(send, A)
    assert paths_of(check) == paths
    assert check.is_rate_limited == (status == 503)
    assert ("would then return status 503" in describe_application_check(check)) == (status == 503)


@pytest.mark.parametrize(
    ("health_path", "paths", "unchecked_path"),
    [
        ("/api/health", CheckPaths("/api/health", "/"), "/api"),
        ("", CheckPaths("", "/api/dnslb-check"), "/"),
    ],
)
def test_pages_and_api_of_separate_upstreams_are_both_checked(
    health_path: str, paths: CheckPaths, unchecked_path: str
) -> None:
    async def send(server: str, method: Method, path: str) -> ClientResponse:
        status = 404 if path not in ("/", health_path) else 405 if method == "OPTIONS" else 200
        return ClientResponse(status, {"server": "nginx"}, path.encode())

    check = trio.run(
        find_application_check, send, [A], "", "", ProxyConfig({"/": "pages", "/api": "api"})
    )
    assert (paths_of(check), check.unchecked_routes) == (paths, ())
    assert check.as_single_request().unchecked_routes == (unchecked_path,)


def test_search_ends_in_time_when_every_response_is_slow() -> None:
    async def send(server: str, method: Method, path: str) -> ClientResponse:
        await trio.sleep(4.9)
        return make_response(404)

    assert simulate_search(send, A) == ApplicationCheck(failure="unfinished", front_status=404)


def test_cache_that_serves_options_is_bypassed_with_a_unique_query() -> None:
    cached_urls: set[str] = set()

    async def send(server: str, method: Method, path: str) -> ClientResponse:
        page_response = app_response("GET", path.partition("?")[0])
        varnish_ids = "2 1" if server + path in cached_urls else "1"
        cached_urls.add(server + path)
        return replace(page_response, headers={"x-varnish": varnish_ids})

    assert simulate_search(send, A, B).keys == {"path": "/?dnslb-unique"}


def test_response_that_may_be_fixed_is_checked_but_reported_as_uncertain() -> None:
    async def send(server: str, method: Method, path: str) -> ClientResponse:
        return make_response(
            404, "no" if path.startswith("/api/") else "<hr><center>nginx</center>"
        )

    check = simulate_search(send, A)
    assert paths_of(check) == CheckPaths("", "/api/dnslb-check")
    assert "may be a fixed one of the web server" in describe_application_check(check)


def test_given_path_is_never_followed_by_advice_to_set_it() -> None:
    async def send(server: str, method: Method, path: str) -> ClientResponse:
        if (method, path) == ("GET", "/dav/"):
            return ClientResponse(302, {"location": ".web"}, b"")
        return make_response(204 if method == "OPTIONS" else 200, path * (method == "GET"))

    check = trio.run(find_application_check, send, [A], "/dav/", "example.org")
    text = describe_application_check(check)
    assert "GET /dav/ (returns 302" in text
    assert "set the check's path" not in text


@pytest.mark.slow
def test_search_sends_the_proxy_header_if_the_server_expects_it(
    tmp_path: Path, auto_check: AutoCheck, monkeypatch: pytest.MonkeyPatch
) -> None:
    port, closed_port = free_ports(2)
    monkeypatch.setitem(HTTP_PORTS, "http", port)
    monkeypatch.setitem(HTTP_PORTS, "https", closed_port)
    proxy_directives = f"proxy_pass http://{A}:{auto_check.port}; proxy_set_header Host proxy;"
    config = f"server {{ listen {A}:{port} proxy_protocol; location / {{ {proxy_directives} }} }}"

    async def probe() -> dict[str, object]:
        prober = WebProber({A: ["example.org"]})
        await prober.load_ca_certificates()
        return (await prober.probe("example.org", [A])).settings

    with running_nginx(tmp_path, config):
        check_settings = trio.run(probe)
    assert check_settings == {
        "path": "/healthz",
        "options-path": "/healthz",
        "proxy-protocol": True,
    }
