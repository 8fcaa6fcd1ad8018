"""Finds the paths that the web servers on this machine forward to an application.

The configuration files of running nginx, Caddy, Apache and HAProxy processes are read directly.
Running ``nginx -T`` instead would execute a program that any local user can name, perhaps as root.
The paths are only candidates, which ``dnslb init`` tries on the servers, so parsing is approximate
and a file that cannot be read is skipped.
"""

from __future__ import annotations

import glob
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

FILES_MAX = 500
FILE_BYTES_MAX = 1024 * 1024
_COMMENT = re.compile(r"(?:^|(?<=\s))#.*", re.MULTILINE)
_INCLUDE = re.compile(
    r"""\b(?:include|includeoptional|import)[ \t]+["']?([^\s;"']+)["']?""",
    re.IGNORECASE,
)
_NGINX_TOKEN = re.compile(r""""[^"]*"|'[^']*'|[{};]|[^\s{};]+""")
_URL_PATH = re.compile(r"\A(\w+://(?!unix:)[^/$]+).*")
_LEADING_WORDS = re.compile(r"\^?(/[\w./-]*)(?:\((?:\?:)?([\w./|-]+)\))?", re.ASCII)
_CADDY_PATHS = re.compile(
    r"\b(?:reverse_proxy|php_fastcgi|handle|handle_path|route|path)((?:[ \t]+/\S*)+)"
)
_APACHE_PATHS = re.compile(
    r"""^[ \t]*(?:ProxyPass(?:Match)?|(?:WSGI)?ScriptAlias|JkMount|<Location(?:Match)?"""
    r"""|RewriteRule(?=.*[\[,]P[,\]]))[ \t]+"?([^\s">]+)(?!.*!$)""",
    re.IGNORECASE | re.MULTILINE,
)
_HAPROXY_PATHS = re.compile(r"\bpath(?:_beg|_dir|_reg)?(?:[ \t]+-(?:i|m \w+))*((?:[ \t]+\^?/\S*)+)")


class _Site(NamedTuple):
    """A part of a web server's configuration: a virtual host, or else the whole configuration."""

    names: str
    """Text that contains the site's host names."""
    routes: Mapping[str, str]
    """The upstream of each forwarded path prefix or regular expression; "" if it is not known."""


def _nginx_sites(text: str) -> Iterator[_Site]:
    for server in re.split(r"\bserver\s*\{", text)[1:]:
        routes: dict[str, str] = {}
        blocks: list[str] = []
        words: list[str] = []
        for token in _NGINX_TOKEN.findall(server):
            if token == "{":
                blocks.append(words[-1] if words[:1] == ["location"] else "")
            elif token == "}":
                del blocks[-1:]
            elif token != ";":
                words.append(token.strip("\"'"))
                continue
            elif len(words) > 1 and words[0].endswith("_pass") and any(blocks):
                location = [one for one in blocks if one][-1]
                # A named location usually receives whatever is not a file, through try_files.
                path = "/" if location.startswith("@") else location
                routes[path] = _URL_PATH.sub(r"\1", words[1])
            words = []
        yield _Site(" ".join(re.findall(r"\bserver_name\s([^;]*)", server)), routes)


def _caddy_sites(text: str) -> Iterator[_Site]:
    for site in re.split(r"^\}", text, flags=re.MULTILINE):
        yield _Site(site, dict.fromkeys(" ".join(_CADDY_PATHS.findall(site)).split(), ""))


def _apache_sites(text: str) -> Iterator[_Site]:
    for site in re.split(r"</VirtualHost>", text, flags=re.IGNORECASE):
        yield _Site(site, dict.fromkeys(_APACHE_PATHS.findall(site), ""))


def _haproxy_sites(text: str) -> Iterator[_Site]:
    yield _Site(text, dict.fromkeys(" ".join(_HAPROXY_PATHS.findall(text)).split(), ""))


class _WebServer(NamedTuple):
    """A web server program, and how to find and read its configuration."""

    command: str
    """A regular expression for the start of the process's command line."""
    flag: str
    """A regular expression for the flag that selects another configuration."""
    defaults: tuple[str, ...]
    sites: Callable[[str], Iterator[_Site]]


_WEB_SERVERS = (
    _WebServer(
        "nginx: master",
        "-c",
        (
            "/etc/nginx/nginx.conf",
            "/usr/local/nginx/conf/nginx.conf",
            "/usr/local/openresty/nginx/conf/nginx.conf",
        ),
        _nginx_sites,
    ),
    _WebServer(r"(\S*/)?caddy ", "--?config|-c", ("Caddyfile",), _caddy_sites),
    _WebServer(
        r"(\S*/)?(apache2|httpd) ",
        "-f",
        (
            "/etc/apache2/apache2.conf",
            "/etc/httpd/conf/httpd.conf",
            "/usr/local/apache2/conf/httpd.conf",
        ),
        _apache_sites,
    ),
    _WebServer(r"(\S*/)?haproxy ", "-f", ("/etc/haproxy/haproxy.cfg",), _haproxy_sites),
)


def find_proxied_paths(host: str, proc: Path = Path("/proc")) -> dict[str, str]:
    """Return the paths that local web servers forward for ``host``, or for any name if no
    configuration mentions ``host``. Each has its upstream, or "" if that is not known.
    """
    sites: list[_Site] = []
    seen: set[str] = set()
    for process in sorted(proc.glob("[0-9]*")):
        try:
            command = os.fsdecode((process / "cmdline").read_bytes()).replace("\0", " ")
        except OSError:
            continue  # the process has exited
        for server in _WEB_SERVERS:
            if re.match(server.command, command):
                given = re.findall(rf" (?:{server.flag})[ =](\S+)", command)
                for name in given or server.defaults:
                    if (text := _read_configuration(process, name)) not in seen:
                        seen.add(text)
                        sites += server.sites(text)
    mention = re.compile(rf"(?<![\w.-]){re.escape(host)}(?![\w.-])", re.IGNORECASE)
    sites = [site for site in sites if mention.search(site.names)] or sites
    routes: dict[str, str] = {}
    for pattern, upstream in (route for site in sites for route in site.routes.items()):
        for path in _literal_paths(pattern):
            routes.setdefault(path, upstream)
    return routes


def unchecked_paths(routes: Mapping[str, str], checked: Iterable[str]) -> tuple[str, ...]:
    """Return the forwarded paths whose upstream may receive none of the ``checked`` requests."""
    used = {max(filter(path.startswith, routes), key=len, default="") for path in checked}
    upstreams = {routes.get(path) for path in used} - {""}
    return tuple(path for path in routes if path not in used and routes[path] not in upstreams)


def _literal_paths(pattern: str) -> Iterator[str]:
    """Yield the paths with which a pattern such as ``/api/*`` or ``^/(api|auth)/`` starts."""
    if match := _LEADING_WORDS.match(pattern):
        slash = "/" if pattern[match.end() :].startswith("/") else ""
        for word in (match[2] or "").split("|"):
            yield f"{match[1]}{word}{slash}".rstrip(".")


def _read_configuration(process: Path, name: str) -> str:
    """Return a configuration without comments, and with the included files in place."""
    # A process in a container has its own root directory, which only its owner and root can read.
    root = f"{process}/root" if os.path.isdir(process / "root") else ""
    main = f"{root}{name}" if name.startswith("/") else f"{process}/cwd/{name}"
    directory = os.path.dirname(main)
    # Also resolve relative includes against the parent directory: on Red Hat, Apache's main file is
    # in conf/, but its includes are relative to the directory above.
    bases = (directory, os.path.dirname(directory))
    files_left = FILES_MAX

    def include(match: re.Match[str], parents: tuple[str, ...]) -> str:
        patterns = [root + match[1]] if match[1][0] == "/" else [f"{b}/{match[1]}" for b in bases]
        files = next(filter(None, map(glob.glob, patterns)), [])
        return "\n".join(read(file, parents) for file in sorted(files))

    def read(file: str, parents: tuple[str, ...]) -> str:
        nonlocal files_left
        if files_left <= 0 or file in parents or len(parents) > 8 or not os.path.isfile(file):
            return ""
        files_left -= 1
        try:
            with open(file, encoding="utf-8", errors="replace") as opened:
                text = _COMMENT.sub("", opened.read(FILE_BYTES_MAX))
        except OSError:
            return ""
        return _INCLUDE.sub(lambda match: include(match, (*parents, file)), text)

    return read(main, ())
