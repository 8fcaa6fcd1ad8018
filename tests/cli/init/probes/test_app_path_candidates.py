"""Where ``dnslb init`` looks for an application: a site's references and local configurations."""

from pathlib import Path

import pytest

from dnslb.cli.init.probes.app_path_candidates import (
    api_prefixes,
    is_safe_prefix,
    referenced_paths,
    source_files,
)
from dnslb.cli.init.probes.proxied_paths import read_local_proxy, unchecked_paths

HOST = "www.example.org"


def page_prefixes(page: str) -> list[str]:
    return api_prefixes(referenced_paths(page.encode(), HOST, "/"))


def test_only_the_prefixes_of_an_api_are_candidates() -> None:
    page = """<img src=/img/a.png><a href="forum/">x</a><form action="/search.php">
    <script>fetch("https://www.example.org/api/v1/items?all")</script>"""
    assert page_prefixes(page) == ["/api/", "/api/v1/"]


@pytest.mark.parametrize(
    "link",
    [
        "/logout/api/",
        "/Sign-Out/api/",
        "/delete/api/7",
        "/api.php",
        "/?token=/api/",
        "/3f2a9c1b7d/api/",
        "/app.3f2a.js",
        "//example.net/api/",
        "https://www.example.org:8443/api/",
        "http://[broken/",
        "mailto:a@example.org",
    ],
)
def test_link_that_acts_may_change_or_leaves_the_site_gives_no_prefix(link: str) -> None:
    assert page_prefixes(f'<a href="{link}">') == []


def test_single_article_or_operation_is_not_a_prefix() -> None:
    assert page_prefixes('<a href="/api/hello"><a href="/app/leave">') == ["/api/", "/app/"]


def test_own_scripts_are_read_before_libraries() -> None:
    paths = ["/vendor.js", "/a.css", "/main.js", "/manifest.json"]
    assert source_files(paths) == ["/main.js", "/manifest.json", "/vendor.js"]


def test_proxied_script_or_action_is_not_requested() -> None:
    paths = ["/shop/", "/index.php", "/contact.php", "/hooks/"]
    assert list(filter(is_safe_prefix, paths)) == ["/shop/"]


NGINX_CONFIG = """\
server { server_name other.example.org; location /other/ { proxy_pass http://a; } }
server { server_name www.example.org; location / { root /srv; }
  # location /old/ { proxy_pass http://a; }
  location /files/ { root /srv; }
  location ~ ^/(one|two)/ { if ($a) { return 204; } uwsgi_pass a; } }"""
CADDY_CONFIG = "www.example.org {\n  handle_path /one/* {\n  }\n  reverse_proxy /two/* a:80\n}"
APACHE_CONFIG = 'ProxyPass /files/ !\nProxyPass "/one/" http://a/\n<Location /two/>'


@pytest.mark.parametrize(
    ("command", "include_directive", "text"),
    [
        ("nginx: master process nginx -c ", "http { include sites/*; }", NGINX_CONFIG),
        ("/usr/bin/caddy\0run\0--config\0", "import sites/*", CADDY_CONFIG),
        ("/usr/sbin/apache2\0-f\0", "IncludeOptional sites/*", APACHE_CONFIG),
        ("haproxy\0-f\0", "acl a path_beg -i /one/ /two/", ""),
    ],
    ids=["nginx", "caddy", "apache", "haproxy"],
)
def test_proxied_paths_come_from_the_configuration_of_the_running_server(
    tmp_path: Path, command: str, include_directive: str, text: str
) -> None:
    for directory in ("proc/7", "sites"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "proc/7/cmdline").write_text(f"{command}{tmp_path}/main\0")
    (tmp_path / "main").write_text(f"{include_directive}\ninclude main\ninclude missing")
    (tmp_path / "sites/www").write_text(text)
    assert list(read_local_proxy(HOST, tmp_path / "proc").routes) == ["/one/", "/two/"]


@pytest.mark.parametrize(
    ("checked_paths", "expected_paths"),
    [(["/"], ("/api", "/ws")), (["/ws/health"], ("/", "/admin/")), (["/admin/", "/api/x"], ())],
)
def test_paths_of_other_upstreams_count_as_unchecked(
    tmp_path: Path, checked_paths: list[str], expected_paths: tuple[str, ...]
) -> None:
    (tmp_path / "7").mkdir()
    (tmp_path / "7/cmdline").write_text(f"nginx: master process nginx -c {tmp_path}/main")
    (tmp_path / "main").write_text(
        "server { location @app { proxy_pass http://a:1; } location /api { proxy_pass http://a:2; }"
        " location /admin/ { proxy_pass http://a:1/x/; } location /ws { proxy_pass http://a:2/; } }"
    )
    assert unchecked_paths(read_local_proxy(HOST, tmp_path).routes, checked_paths) == expected_paths


@pytest.mark.parametrize(
    ("command", "text"),
    [
        (
            "nginx: master process nginx -c",
            r"""server { location ~ ^/index\.php(/|$) { fastcgi_pass a:1; }
            location /same/ { fastcgi_pass a:1; } location /other/ { proxy_pass http://a:2; } }""",
        ),
        (
            "caddy run --config",
            """www.example.org {
              @assets path /assets/*
              header @assets Cache-Control max-age=60
              handle_path /static/* {
                file_server
              }
              @other {
                path /other/*
              }
              handle @other {
                reverse_proxy a:2
              }
              reverse_proxy /same/* a:1 {
                flush_interval -1
              }
              reverse_proxy a:1""",
        ),
        (
            "apache2 -f",
            """<Location /server-status>
              SetHandler server-status
            </Location>
            <IfDefine ENABLE_USR_LIB_CGI_BIN>
              ScriptAlias /cgi-bin/ /usr/lib/cgi-bin/
            </IfDefine>
            <Location "/same/">
              ProxyPass "ws://a:1/same/"
            </Location>
            ProxyPass /other/ http://a:2/
            ProxyPass / http://a:1/""",
        ),
    ],
    ids=["nginx", "caddy", "apache"],
)
def test_local_paths_and_paths_of_the_checked_upstream_are_not_reported(
    tmp_path: Path, command: str, text: str
) -> None:
    (tmp_path / "7").mkdir()
    (tmp_path / "7/cmdline").write_text(f"{command} {tmp_path}/main")
    (tmp_path / "main").write_text(text)
    assert unchecked_paths(read_local_proxy(HOST, tmp_path).routes, ["/up"]) == ("/other/",)
