"""Behind a real nginx, ``dnslb init`` warns exactly if its check misses a stopped application."""

from collections.abc import Iterator
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple

import pytest

from dnslb.cli.init.probes import web_probe
from dnslb.cli.init.probes.app_response_detection import is_web_server, may_be_filtered_file
from dnslb.cli.init.probes.proxied_paths import read_local_proxy
from dnslb.model.balancers.auto_checks import AutoCheck
from dnslb.net.http.client import ClientResponse
from tests.cli.init.probes.application_search import (
    A,
    B,
    find_check,
    is_healthy,
    make_surveyed_name,
    paths_of,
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
    "any-method": {"/": (200, "home"), "/live": (200, "ok"), "": (404, "missing")},
    "any-method-and-path": {"": (200, "home")},
    "any-method-login": {"/login": (200, LOGIN_FORM), "": (302, "/login")},
    "other-portal": {"/auth/": (200, LOGIN_FORM), "/auth/health": (200, "ok"), "": (401, "denied")},
    "other-gateway-any-method": {"/ping": (200, "OK"), "": (403, "Sign in")},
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
        if (self.command, status) == ("OPTIONS", 200) and "any-method" not in name:
            status, text = 405, "wrong method"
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

    def do_OPTIONS(self) -> None:
        self.do_GET()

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


CACHE_CONFIG = "proxy_cache pages; proxy_cache_key $host$uri; proxy_cache_valid any 1h;"
CORS_CONFIG = "if ($request_method = OPTIONS) { return 204; }"
FILTERS = {"ssi": "ssi on;", "sub-filter": "sub_filter Shop Store;"}
"""Each removes a file's ETag, Last-Modified and Content-Length."""
OPTIONS_HANDLERS = {
    "forwarded": "",
    "cors": CORS_CONFIG,
    "denied": "limit_except GET { deny all; }",
    "not-allowed": "if ($request_method != GET) { return 405; }",
}
STATIC_SITES = {
    "files": "",
    "error-page": "error_page 404 405 /index.html;",
    **{
        f"single-page-{name}": f"location / {{ {directives} try_files $uri /index.html; }}"
        for name, directives in OPTIONS_HANDLERS.items()
    },
    "own-error-page": "error_page 404 /missing.html;",
    "cache-control": "add_header Cache-Control no-cache;",
    "cookie": "userid on;",
    "language": "add_header Content-Language en;",
    "version": "add_header X-App-Version 1.4.2;",
    "powered-by": "add_header X-Powered-By PleskLin;",
    "any-method": "error_page 405 =200 $uri;",
    "expiring-any-method": "expires 5m; error_page 405 =200 $uri;",
    "single-page-any-method": "error_page 405 =200 $uri; try_files $uri /index.html;",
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
    "redirect-to-own-login": NginxLayout(
        "location = / { return 302 /login; }" + proxy_route("login")
    ),
    "given-constant": NginxLayout(proxy_route("any-method"), path="/live"),
    "constant-api": NginxLayout(proxy_route("any-method", "/api/")),
    "cached-api": NginxLayout(proxy_route("plain", "/api/", CACHE_CONFIG)),
    "pages-and-api": NginxLayout(proxy_route("other-pages") + proxy_route("any-method", "/api/")),
    "given-pages": NginxLayout(
        proxy_route("other-pages") + proxy_route("plain", "/api/"), "/api/", "/health"
    ),
    "gateway": NginxLayout(GATEWAY_CONFIG, "a gateway asks for a login"),
    "given-gateway": NginxLayout(GATEWAY_CONFIG, "a gateway asks for a login", "/api/health"),
    "proxying-gateway": NginxLayout(proxy_route("other-gateway-any-method"), "asks for a login"),
    "given-gateway-ping": NginxLayout(
        proxy_route("other-gateway-any-method"), "web server", "/ping"
    ),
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
        f"{filter_name}-application-{proxy_name}": NginxLayout(
            filter_config + proxy_route("front-page-only", "/", proxy_config)
        )
        for filter_name, filter_config in FILTERS.items()
        for proxy_name, proxy_config in OPTIONS_HANDLERS.items()
    },
    "application-without-options": NginxLayout(
        proxy_route("front-page-only", "/", OPTIONS_HANDLERS["not-allowed"])
    ),
    **{
        f"catch-all-application-{proxy_name}": NginxLayout(
            proxy_route("any-method-and-path", "/", proxy_config)
        )
        for proxy_name, proxy_config in OPTIONS_HANDLERS.items()
    },
    "expiring-catch-all-application": NginxLayout(
        proxy_route("any-method-and-path", "/", "expires 1m;" + OPTIONS_HANDLERS["not-allowed"])
    ),
    "script-without-options": NginxLayout(
        proxy_route("front-page-only", "= /", FILTERS["ssi"] + OPTIONS_HANDLERS["not-allowed"])
    ),
    "fixed": NginxLayout("add_header Content-Type text/html; return 200 ok;", "may be a fixed one"),
    "fixed-error-page": NginxLayout(
        "error_page 404 405 /missing; location = /missing { return 404 no; }", "may be a fixed one"
    ),
    "cached-api-with-cors": NginxLayout(
        proxy_route("plain", "/api/", CACHE_CONFIG + CORS_CONFIG), "cache", needs_nginx_config=True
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
    check = find_check(auto_check, name, layout.path)
    warnings = " ".join(warnings_of(make_surveyed_name(check)))
    assert layout.warning in warnings
    check_paths = paths_of(check)
    check_paths = check_paths._replace(path=check_paths.path or layout.path)
    assert is_healthy(auto_check, name, check_paths)
    monkeypatch.setattr(ApplicationHandler, "is_stopped", True)
    assert is_healthy(auto_check, name, check_paths) == bool(warnings) == bool(layout.warning), (
        warnings
    )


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

    app_check = simulate_search(send, A)
    for check in (app_check, app_check.as_single_request()):
        assert bool(warnings_of(make_surveyed_name(check))) == may_be_fixed


@pytest.mark.parametrize(
    ("cookie", "may_be_file"),
    [
        ("PHPSESSID=1; path=/", False),
        ("connect.sid=1", False),
        ("XSRF-TOKEN=1", False),
        ("uid=session; path=/session", True),
        ("SERVERID=web1", True),
    ],
)
def test_only_a_session_cookie_shows_an_application(cookie: str, may_be_file: bool) -> None:
    page = ClientResponse(200, {"content-type": "text/html", "set-cookie": cookie}, b"")
    assert may_be_filtered_file(page) == may_be_file


def test_files_and_error_pages_of_lighttpd_are_recognized() -> None:
    headers = {"server": "lighttpd/1.4.69"}
    page = b"<title>404 Not Found</title>\n </head>\n <body>\n  <h1>404 Not Found</h1>"
    assert is_web_server(ClientResponse(404, headers, page))
    assert is_web_server(ClientResponse(200, headers | {"etag": '"3817346"'}, b"home"))
    assert not is_web_server(ClientResponse(200, headers, b"home"))
