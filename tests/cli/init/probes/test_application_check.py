"""``dnslb init`` searches for a check that reaches the application behind a real nginx."""

import threading
from collections import Counter
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
import trio

from dnslb.cli.init.probes import service_probe
from dnslb.cli.init.probes.application_check import ApplicationCheck
from dnslb.cli.init.probes.application_client import SendError
from dnslb.cli.init.probes.application_search import GUESSES_MAX
from dnslb.cli.init.probes.service_probe import choose_check, guess_service_path
from dnslb.cli.init.probes.web_probe import WebProber, WebProbeResult
from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.checks.monitor import HTTP_PORTS
from dnslb.net.http.client import ClientResponse
from tests.cli.init.probes.application_search import (
    A,
    B,
    describe_application_check,
    find_check,
    is_healthy,
    make_surveyed_name,
    simulate_search,
    warnings_of,
)
from tests.doubles.nginx import free_ports, running_nginx

PROXY = "proxy_pass http://app; proxy_set_header Host $host;"
CACHE_CONFIG = (
    f"{PROXY} proxy_cache pages; proxy_cache_valid any 1h; proxy_cache_key $host$request_uri;"
    "add_header X-Cache $upstream_cache_status;"
)
SPA_CONFIG = "location / { try_files $uri /index.html; }"
FRONT_FILE_CONFIG = "location = /index.html {} location = / {}"
LAYOUTS = {
    # name: nginx's locations, the application's health path
    "proxy": (f"location / {{ {PROXY} }}", "/healthz"),
    "cache": (f"location / {{ {CACHE_CONFIG} }}", "/health"),
    "front-page-file": (f"{FRONT_FILE_CONFIG} location / {{ {PROXY} }}", "/health"),
    "second-guess": (f"{FRONT_FILE_CONFIG} location / {{ {PROXY} }}", "/api/health"),
    "single-page": (f"{SPA_CONFIG} location /api/ {{ {PROXY} }}", "/api/health"),
    "single-page-without-health": (f"{SPA_CONFIG} location /api/ {{ {PROXY} }}", ""),
    "fixed-health": (
        f"{SPA_CONFIG} location = /health {{ return 200 ok; }} location = /up {{ {PROXY} }}",
        "/up",
    ),
    "static": ("", ""),
    "static-with-error-page": ("error_page 404 405 /index.html;", ""),
    "fixed-response": ("return 200 hello;", ""),
    "fixed-404": (f"{FRONT_FILE_CONFIG} location / {{ return 404 no; }}", ""),
    "redirect": ("return 301 http://www.example.net$request_uri;", ""),
    "prefix-in-script": (f"index app.html; location /shop/v3/ {{ {PROXY} }}", "/shop/v3/health"),
    "rpc": (f"location /api/ {{ {PROXY} }}", ""),
    "unknown-host": ("return 400 unknown;", ""),
    "default-page": (
        f"index welcome.html; location / {{}} location /health {{{PROXY}}}",
        "/health",
    ),
    "login": ("auth_basic x; auth_basic_user_file /dev/null;", ""),
    "login-with-exempt-path": (
        f"auth_basic x; auth_basic_user_file none; location /health {{ auth_basic off; {PROXY} }}",
        "/health",
    ),
}


class ApplicationHandler(BaseHTTPRequestHandler):
    """Has a front page and a health path. It hangs up for the hosts in ``stopped_hosts``."""

    stopped_hosts: frozenset[str] = frozenset()

    def do_GET(self) -> None:
        host = self.headers["Host"].partition(":")[0]
        if host in self.stopped_hosts:
            return
        self.path = self.path.partition("?")[0]
        status = 400 if host == "rpc" else 200 if self.path in ("/", LAYOUTS[host][1]) else 404
        # The front page is larger than what the search reads.
        body = f"{status} {self.path}".encode() * (20_000 if self.path == "/" else 1)
        self.send_response(status)
        self.send_header("Content-Type", "text/html")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *arguments: object) -> None:
        pass


@pytest.fixture(scope="module")
def auto_check(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AutoCheck]:
    directory = tmp_path_factory.mktemp("nginx")
    (directory / "html").mkdir()
    (directory / "html/index.html").write_text("<title>Shop</title>")
    (directory / "html/app.html").write_text('<script src="app.3f2a.js"></script>')
    (directory / "html/app.3f2a.js").write_text(" " * 100_000 + "fetch(`/shop/v3/items/${id}`)")
    (directory / "html/welcome.html").write_text("<title>Welcome to nginx!</title>")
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
    ("layout", "keys"),
    [
        ("proxy", {}),
        ("cache", {}),
        ("front-page-file", {"path": "/health"}),
        ("single-page", {"path": "/api/health"}),
        ("fixed-health", {"path": "/up"}),
        ("prefix-in-script", {"path": "/shop/v3/health"}),
        ("login-with-exempt-path", {"path": "/health"}),
    ],
)
def test_chosen_check_passes_until_the_application_stops(
    auto_check: AutoCheck, monkeypatch: pytest.MonkeyPatch, layout: str, keys: dict[str, str]
) -> None:
    check = find_check(auto_check, layout, may_guess=True)
    assert check.keys == keys
    assert not warnings_of(make_surveyed_name(check))
    assert is_healthy(auto_check, layout, check)
    monkeypatch.setattr(ApplicationHandler, "stopped_hosts", {layout})
    assert not is_healthy(auto_check, layout, check)
    assert is_healthy(auto_check, layout, ApplicationCheck()) == bool(keys), "/ alone misses it"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("layout", "text"),
    [
        ("static", "stopped guessing"),
        ("static-with-error-page", "stopped guessing"),
        ("single-page-without-health", "stopped guessing"),
        ("fixed-404", "stopped guessing"),
        ("redirect", "Only the web server is checked"),
        ("fixed-response", "may come from the web server itself"),
        ("login", "set user and password"),
    ],
)
def test_without_such_a_check_init_reports_that_only_the_web_server_is_checked(
    auto_check: AutoCheck, layout: str, text: str
) -> None:
    check = find_check(auto_check, layout, may_guess=True)
    assert check.keys == {}
    (warning,) = warnings_of(make_surveyed_name(check))
    assert text in warning


@pytest.mark.parametrize(("layout", "is_offered"), [("single-page", True), ("redirect", False)])
def test_guessing_is_offered_where_it_may_help(
    auto_check: AutoCheck, layout: str, is_offered: bool
) -> None:
    check = find_check(auto_check, layout)
    assert check.keys == {}
    assert make_surveyed_name(check).needs_health_path == is_offered
    assert ("--guess-paths" in describe_application_check(check)) == is_offered


def test_path_that_cannot_be_tried_on_all_servers_is_only_suggested(auto_check: AutoCheck) -> None:
    check = find_check(auto_check, "second-guess", may_guess=True)
    assert check.keys == {}
    assert "GET /api/health works on one server, but" in describe_application_check(check)


STATUS_RANGES_WITH_400 = [200, 299, 400, 400, 401, 401, 429, 429]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("layout", "path", "expected_settings"),
    [
        ("default-page", "", {"path": "/health"}),
        ("rpc", "/api/", {"path": "/api/", "expect": STATUS_RANGES_WITH_400}),
        ("unknown-host", "", {}),
        ("unknown-host", "/api/", {}),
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
        result = await prober.probe(layout, [A, B], path)
        return await prober.guess_path(layout, result) if layout == "default-page" else result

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
async def test_site_on_another_port_is_searched_in_the_same_way(
    auto_check: AutoCheck, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service_probe, "GREETING_WAIT_S", 0.0)
    port, prober = auto_check.port, WebProber({})
    check = await choose_check("single-page", [A, B], port, "", prober)
    assert check.url(A, port) == f"http://{A}:{port}/"
    check = await guess_service_path("single-page", [A, B], port, check, prober)
    assert check.url(A, port) == f"http://{A}:{port}/api/health"


@pytest.mark.slow
async def test_cache_gets_a_warning_only_if_the_check_is_sent_as_written(
    auto_check: AutoCheck, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service_probe, "GREETING_WAIT_S", 0.0)
    prober = WebProber({})
    front_page = await prober.find_app_check("cache", auto_check, [A])
    assert not warnings_of(make_surveyed_name(front_page))
    assert "does not ignore the query string" in describe_application_check(front_page)

    given_path = await prober.find_app_check("cache", auto_check, [A], "/health")
    url = (await choose_check("cache", [A], auto_check.port, "", prober)).app_check
    for check in (given_path, url):
        assert check is not None
        (warning,) = warnings_of(make_surveyed_name(check))
        assert "Exclude this path from caching" in warning


async def test_given_path_that_does_not_exist_is_not_accepted_as_healthy(
    auto_check: AutoCheck, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service_probe, "GREETING_WAIT_S", 0.0)
    check = await choose_check("proxy", [A], auto_check.port, "/helth", WebProber({}))
    assert not check.is_usable
    assert "GET /helth fails on every server" in check.warning


def test_report_names_the_request_and_claims_nothing_without_evidence(
    auto_check: AutoCheck,
) -> None:
    text = describe_application_check(find_check(auto_check, "single-page", may_guess=True))
    assert "sends GET /api/health (returns 200, text/html)" in text
    assert "application" not in text


@pytest.mark.parametrize(
    ("layout", "warning"),
    [("single-page", "it answers /health itself"), ("fixed-health", "from the web server itself")],
)
def test_given_path_that_misses_the_application_is_reported_and_kept(
    auto_check: AutoCheck, layout: str, warning: str
) -> None:
    check = find_check(auto_check, layout, "/health", may_guess=True)
    assert check.path == "/health"
    assert warning in describe_application_check(check)


# ----------------------------------------------------------- servers that differ, in simulated time


def make_response(status: int, body: str = "") -> ClientResponse:
    return ClientResponse(status, {"content-type": "text/plain", "date": "x"}, body.encode())


def site_response(path: str) -> ClientResponse:
    """Respond as a website with a static front page and a health path."""
    if path == "/":
        return make_response(200, "<title>Index of /</title>")
    return make_response(200, "ok") if path == "/health" else make_response(404, "unknown")


@pytest.mark.parametrize("response", [*map(make_response, (404, 403, 500)), "error"])
def test_health_path_that_fails_on_one_working_server_is_not_chosen(
    response: ClientResponse | SendError,
) -> None:
    async def respond(server: str, path: str) -> ClientResponse | SendError:
        return response if (server, path) == (B, "/health") else site_response(path)

    check = simulate_search(respond, A, B)
    assert check.keys == {}
    assert "The servers respond differently" in describe_application_check(check)


@pytest.mark.parametrize("outage_response", [make_response(502), make_response(503), "timeout"])
@pytest.mark.parametrize("down_server", [A, B])
def test_application_that_is_down_on_one_server_is_named_and_does_not_weaken_the_check(
    outage_response: ClientResponse | SendError, down_server: str
) -> None:
    async def respond(server: str, path: str) -> ClientResponse | SendError:
        if server != down_server or path == "/":
            return site_response(path)
        await trio.sleep(5 if outage_response == "timeout" else 0)
        return outage_response

    check = simulate_search(respond, A, B)
    assert check.keys == {"path": "/health"}
    assert f"GET /health fails on {down_server}," in describe_application_check(check)


@pytest.mark.parametrize(("status", "keys"), [(503, {"rise": 1, "hold": False}), (429, {})])
def test_extra_requests_are_turned_off_if_a_rate_limit_would_fail_them(
    status: int, keys: dict[str, object]
) -> None:
    accept_times = [-1.0e9]

    async def respond(server: str, path: str) -> ClientResponse:
        if trio.current_time() < accept_times[-1] + 1:
            return make_response(status)
        accept_times.append(trio.current_time())
        return site_response(path)

    assert simulate_search(respond, A).keys == {"path": "/health"} | keys


def test_page_with_many_links_gets_a_limited_number_of_guesses() -> None:
    request_counts: Counter[str] = Counter()
    links = "".join(f'"/api/v{number}/items" ' for number in range(50))

    async def respond(server: str, path: str) -> ClientResponse:
        request_counts[server] += 1
        return make_response(200, f"<title>Index of /</title>{links}")

    assert simulate_search(respond, A, B).keys == {}
    assert request_counts == {A: 1 + GUESSES_MAX}


def test_search_ends_in_time_when_every_response_is_slow() -> None:
    async def respond(server: str, path: str) -> ClientResponse:
        await trio.sleep(4.9)
        return site_response("/")

    assert simulate_search(respond, A).failure == "unfinished"


def test_given_path_is_never_followed_by_advice_to_set_it() -> None:
    async def respond(server: str, path: str) -> ClientResponse:
        if path == "/dav/":
            return ClientResponse(302, {"location": ".web", "date": "x"}, b"")
        return make_response(200, path)

    text = describe_application_check(simulate_search(respond, A, path="/dav/"))
    assert "GET /dav/ (returns 302" in text
    assert "set the check's path" not in text


@pytest.mark.slow
def test_search_sends_the_proxy_header_if_the_server_expects_it(
    tmp_path: Path, auto_check: AutoCheck, monkeypatch: pytest.MonkeyPatch
) -> None:
    port, closed_port = free_ports(2)
    monkeypatch.setitem(HTTP_PORTS, "http", port)
    monkeypatch.setitem(HTTP_PORTS, "https", closed_port)
    proxy_directives = (
        f"proxy_pass http://{A}:{auto_check.port}; proxy_set_header Host single-page;"
    )
    config = f"server {{ listen {A}:{port} proxy_protocol; location / {{ {proxy_directives} }} }}"

    async def probe() -> dict[str, object]:
        prober = WebProber({A: ["example.org"]})
        await prober.load_ca_certificates()
        result = await prober.probe("example.org", [A])
        return (await prober.guess_path("example.org", result)).settings

    with running_nginx(tmp_path, config):
        check_settings = trio.run(probe)
    assert check_settings == {"path": "/api/health", "proxy-protocol": True}
