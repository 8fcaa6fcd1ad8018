"""Behind a real nginx, ``dnslb init`` warns exactly if its check misses a stopped application."""

from collections.abc import Iterator
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple

import pytest

from dnslb.cli.init.probes import web_probe
from dnslb.cli.init.probes.app_response_detection import is_web_server
from dnslb.cli.init.probes.proxied_paths import read_local_proxy
from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.net.http.client import ClientResponse
from tests.cli.init.probes.application_search import (
    A,
    B,
    find_check,
    is_healthy,
    make_surveyed_name,
    simulate_search,
    warnings_of,
)
from tests.doubles.nginx import free_ports, running_nginx
from tests.doubles.threaded_server import serve_in_thread

LOGIN_FORM = '<input type="password">'
PAGES_BY_APPLICATION = {
    # name: the status and the body or redirect target of each path; "" is any other path
    "plain": {"/": (200, "home"), "/api/health": (200, "ok"), "": (404, "missing")},
    "front-page-only": {"/": (200, "home"), "": (404, "missing")},
    "login": {"/": (302, "/login"), "/login": (200, LOGIN_FORM), "": (404, "missing")},
    "strict-login": {"/login": (200, LOGIN_FORM), "": (302, "/login?next=http://strict-login/")},
    "token": {"/": (401, "no token"), "": (404, "missing")},
    "liveness": {"/": (200, "home"), "/live": (200, "ok"), "": (404, "missing")},
    "catch-all": {"": (200, "home")},
    "bare-login": {"/login": (200, LOGIN_FORM), "": (302, "/login")},
    "other-portal": {"/auth/": (200, LOGIN_FORM), "/auth/health": (200, "ok"), "": (401, "denied")},
    "other-gateway": {"/ping": (200, "OK"), "": (403, "Sign in")},
    "other-sso": {"/login": (200, LOGIN_FORM), "": (302, "/login?rd=http%3A%2F%2Fsso%2F")},
    "other-form": {"": (200, LOGIN_FORM)},
    "other-pages": {"/": (200, "home"), "/health": (200, "ok"), "": (404, "missing")},
}


class ApplicationHandler(BaseHTTPRequestHandler):
    """Acts as one of `PAGES_BY_APPLICATION`. Those named "other" keep running when it stops."""

    is_stopped = False

    def do_GET(self) -> None:
        name = self.headers["Host"]
        if self.is_stopped and not name.startswith("other"):
            return
        pages_by_path = PAGES_BY_APPLICATION[name]
        status, text = pages_by_path.get(self.path.partition("?")[0], pages_by_path[""])
        self.send_response(status)
        self.send_header("Content-Type", "text/html")
        if name == "front-page-only":
            self.send_header("Content-Length", str(len(text)))
        if status == 302:
            self.send_header("Location", text)
        if name == "other-pages":
            self.send_header("X-Powered-By", "Express")
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *arguments: object) -> None:
        pass


def proxy_route(name: str, path: str = "/", directives: str = "") -> str:
    upstream = "other" if name.startswith("other") else "app"
    proxy_pass = f"proxy_pass http://{upstream}; proxy_set_header Host {name};"
    return f"location {path} {{ {proxy_pass} {directives} }}"


class NginxLayout(NamedTuple):
    locations: str
    warning: str = ""
    path: str = ""
    needs_nginx_config: bool = False
    """Whether only nginx's configuration shows the problem."""
    is_false_alarm: bool = False
    """Whether the application looks like a gateway, so that init warns about a check that works."""


CACHE_CONFIG = "proxy_cache pages; proxy_cache_key $host$uri; proxy_cache_valid any 1h;"
FILTERS = {"ssi": "ssi on;", "sub-filter": "sub_filter Shop Store;"}
"""Each removes a file's ETag, Last-Modified and Content-Length."""
STATIC_SITES = {
    "files": "",
    "error-page": "error_page 404 405 /index.html;",
    "single-page": "location / { try_files $uri /index.html; }",
    "own-error-page": "error_page 404 /missing.html;",
    "cache-control": "add_header Cache-Control no-cache;",
    "cookie": "userid on;",
    "language": "add_header Content-Language en;",
    "version": "add_header X-App-Version 1.4.2;",
    "powered-by": "add_header X-Powered-By PleskLin;",
    "expiring": "expires 5m;",
}
GATEWAY_CONFIG = (
    proxy_route("other-portal", "/auth/")
    + proxy_route("plain", "/", "auth_request /auth/verify; error_page 401 = @login;")
    + "location @login { return 302 /auth/; }"
)
NGINX_LAYOUTS = {
    **{
        name: NginxLayout(proxy_route(name))
        for name in PAGES_BY_APPLICATION
        if not name.startswith("other")
    },
    "token": NginxLayout(proxy_route("token"), "If a gateway does that", is_false_alarm=True),
    "redirect-to-own-login": NginxLayout(
        "location = / { return 302 /login; }" + proxy_route("login"),
        "If a gateway does that",
        is_false_alarm=True,
    ),
    "given-constant": NginxLayout(proxy_route("liveness"), path="/live"),
    "api-without-health": NginxLayout(proxy_route("liveness", "/api/"), "Only the web server"),
    "cached-api": NginxLayout(proxy_route("plain", "/api/", CACHE_CONFIG), "stay in DNS"),
    "silently-cached": NginxLayout(proxy_route("plain", "/", CACHE_CONFIG), "cache"),
    "pages-and-api": NginxLayout(
        proxy_route("other-pages") + proxy_route("liveness", "/api/"),
        "forwards /api/",
        needs_nginx_config=True,
    ),
    "given-pages": NginxLayout(
        proxy_route("other-pages") + proxy_route("plain", "/api/"),
        "/api/",
        "/health",
        needs_nginx_config=True,
    ),
    "gateway": NginxLayout(GATEWAY_CONFIG, "asks for a login"),
    "given-gateway": NginxLayout(GATEWAY_CONFIG, "asks for a login", "/api/health"),
    "proxying-gateway": NginxLayout(proxy_route("other-gateway"), "asks for a login"),
    "sso": NginxLayout(proxy_route("other-sso"), "asks for a login"),
    "form-everywhere": NginxLayout(proxy_route("other-form"), "asks for a login"),
    **{
        f"{filter_name}-{site_name}": NginxLayout(
            f"default_type text/html; {filter_config} {site_config}", "web server"
        )
        for filter_name, filter_config in FILTERS.items()
        for site_name, site_config in STATIC_SITES.items()
    },
    **{
        f"{filter_name}-application": NginxLayout(filter_config + proxy_route("front-page-only"))
        for filter_name, filter_config in FILTERS.items()
    },
    "expiring-application": NginxLayout(proxy_route("catch-all", "/", "expires 1m;")),
    "fixed": NginxLayout("add_header Content-Type text/html; return 200 ok;", "web server itself"),
    "fixed-error-page": NginxLayout(
        "error_page 404 405 /missing; location = /missing { return 404 no; }", "web server"
    ),
    "hidden-error": NginxLayout(
        "error_page 502 504 =200 /index.html; location = /index.html {}" + proxy_route("plain"),
        "replaces status 502",
        needs_nginx_config=True,
    ),
    "other-upstream": NginxLayout(
        proxy_route("other-pages") + proxy_route("plain", "/shop/"),
        "forwards /shop/",
        needs_nginx_config=True,
    ),
}


@pytest.fixture(scope="module")
def nginx_check_and_proc_dir(
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[tuple[AutoCheck, Path]]:
    """Yield how to reach nginx, and a directory that lists it as /proc would."""
    directory = tmp_path_factory.mktemp("nginx")
    (directory / "index.html").write_text("<title>Shop</title>")
    (directory / "missing.html").write_text("<title>Shop: no such page</title>")
    (directory / "7").mkdir()
    (directory / "7/cmdline").write_text(f"nginx: master process nginx -c {directory}/nginx.conf")
    (port,) = free_ports(1)
    with serve_in_thread(ThreadingHTTPServer((A, 0), ApplicationHandler)) as upstream_port:
        config = "proxy_cache_path cache keys_zone=pages:1m; root .; absolute_redirect off;"
        for name in ("app", "other"):
            config += f"upstream {name} {{ server {A}:{upstream_port} max_fails=0; }}"
        listen_directives = f"listen {A}:{port}; listen {B}:{port};"
        for name, layout in NGINX_LAYOUTS.items():
            config += f"server {{ {listen_directives} server_name {name}; {layout.locations} }}"
        with running_nginx(directory, config):
            yield AutoCheck("http", port), directory


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "proxy_location"),
    [(name, "local") for name in NGINX_LAYOUTS]
    + [(name, "remote") for name, layout in NGINX_LAYOUTS.items() if not layout.needs_nginx_config],
)
def test_init_warns_exactly_if_the_check_misses_a_stopped_application(
    nginx_check_and_proc_dir: tuple[AutoCheck, Path],
    monkeypatch: pytest.MonkeyPatch,
    name: str,
    proxy_location: str,
) -> None:
    (auto_check, directory), layout = nginx_check_and_proc_dir, NGINX_LAYOUTS[name]
    proc_dir = directory if proxy_location == "local" else directory / "none"
    monkeypatch.setattr(web_probe, "read_local_proxy", partial(read_local_proxy, proc_dir=proc_dir))
    check = find_check(auto_check, name, layout.path, may_guess=True)
    warnings = " ".join(warnings_of(make_surveyed_name(check)))
    assert layout.warning in warnings
    if check.front_status == 403:
        auto_check = auto_check._replace(status=403)  # As detection would.
    assert is_healthy(auto_check, name, check)
    monkeypatch.setattr(ApplicationHandler, "is_stopped", True)
    assert bool(warnings) == bool(layout.warning), warnings
    assert is_healthy(auto_check, name, check) == (bool(warnings) and not layout.is_false_alarm)


@pytest.mark.parametrize(
    ("headers", "may_be_fixed"),
    [
        ({"date": "x"}, False),
        ({"date": "x", "server": "Caddy, gunicorn"}, False),
        ({"date": "x", "server": "Caddy"}, True),
        ({}, True),
    ],
)
def test_constant_response_gets_a_warning_only_with_the_headers_of_a_proxy(
    headers: dict[str, str], may_be_fixed: bool
) -> None:
    async def send(*_: str) -> ClientResponse:
        return ClientResponse(200, headers, b"hello")

    assert bool(warnings_of(make_surveyed_name(simulate_search(send, A)))) == may_be_fixed


def test_files_and_error_pages_of_lighttpd_are_recognized() -> None:
    headers = {"server": "lighttpd/1.4.69"}
    page = b"<title>404 Not Found</title>\n </head>\n <body>\n  <h1>404 Not Found</h1>"
    assert is_web_server(ClientResponse(404, headers, page))
    assert is_web_server(ClientResponse(200, headers | {"etag": '"3817346"'}, b"home"))
    assert not is_web_server(ClientResponse(200, headers, b"home"))
