"""Finds which paths the web servers on this machine forward to an application, and how.

The configuration files of running nginx, Caddy, Apache and HAProxy processes are read directly.
Running ``nginx -T`` instead would execute a program that any local user can name, perhaps as root.
The paths are only candidates, which ``dnslb init`` tries on the servers, so parsing is approximate
and a file that cannot be read is skipped.
"""

import glob
import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from dnslb.net.system import processes

CONFIG_FILES_MAX = 500
FILE_BYTES_MAX = 1024 * 1024
_COMMENT_PATTERN = re.compile(r"(?:^|(?<=\s))#.*", re.MULTILINE)
_INCLUDE_PATTERN = re.compile(
    r"""\b(?:include|includeoptional|import)[ \t]+["']?([^\s;"']+)["']?""", re.IGNORECASE
)
_NGINX_TOKEN_PATTERN = re.compile(r""""[^"]*"|'[^']*'|[{};]|[^\s{};]+""")
_URL_ORIGIN_RE = re.compile(r"\A(\w+://(?!unix:)[^/$]+).*")
_LITERAL_PREFIX_PATTERN = re.compile(r"\^?(/[\w./-]*)(?:\((?:\?:)?([\w./|-]+)\))?", re.ASCII)
_PHP_LOCATION_PATTERN = re.compile(r"(?!\^?/[\w-]+/).*\\\.php")
_CADDY_MATCHER_RE = re.compile(r"(@\S+)\s+(?:\{[^}]*?)?\bpath((?:[ \t]+/\S*)+)")
_APACHE_ROUTE_RE = re.compile(
    r"""^[ \t]*(?:ProxyPass(?:Match)?|(?:WSGI)?ScriptAlias|JkMount|<Location(?:Match)?"""
    r"""|RewriteRule(?=.*[\[,]P[,\]]))[ \t]+"?([^\s">]+)(?!.*!$)"""
    r"""(?:"?(?:>[^<]*?ProxyPass)?[ \t]+"?\w+://([^\s/"$]+))?""",
    re.IGNORECASE | re.MULTILINE,
)
_APACHE_LOCAL_BLOCK = re.compile(
    r"<Location(?:(?!proxy|cgi|wsgi|jk|passenger)[^<])*</Location", re.IGNORECASE
)
_HAPROXY_RE = re.compile(r"\bpath(?:_beg|_dir|_reg)?(?:[ \t]+-(?:i|m \w+))*((?:[ \t]+\^?/\S*)+)")
_CACHE_DIRECTIVE_RE = re.compile(
    r"\b(?:proxy|fastcgi|uwsgi|scgi)_cache\s+(?!off\b)|\bCacheEnable\s|\bcache-use\s"
)
_KEY_WITHOUT_QUERY_RE = re.compile(r"_cache_key\s(?![^;]*(?:request_uri|args|query_string))")
_AUTH_DIRECTIVE_RE = re.compile(r"\b(?:auth_request|forward_auth)\s+(?!off\b)")
_MASKED_502_PATTERN = re.compile(r"\berror_page\s[\d\s]*\b502\s[\d\s]*=(?:[23]\d\d|\s+/\S+\.html)")
_FIXED_RESPONSE_RE = re.compile(
    r"\breturn\s+(?:2\d\d|[45]\d\d\s+[^\s;])|\b(?:respond|redir|js_content|monitor-uri)\b"
    r"|_by_lua|\bErrorDocument\s|\bhttp-request\s+return\b"
)


class ProxyConfig(NamedTuple):
    """The proxy settings of this machine's web servers for one site."""

    routes: Mapping[str, str] = {}
    """The upstream of each forwarded path; "" if it is not known."""
    has_cache: bool = False
    cache_ignores_query: bool = False
    has_auth_gateway: bool = False
    """Whether another service has to authorize requests."""
    hides_errors: bool = False
    """Whether status 502 is replaced with a success or a redirect."""
    may_answer_directly: bool = True
    """False if the configuration names the site, and defines no fixed response for it."""

    def proxies_path(self, path: str) -> bool:
        """Return whether ``path`` has an upstream, and cannot get a fixed response instead."""
        return not self.may_answer_directly and bool(self.routes.get(_route_for(self.routes, path)))


EMPTY_PROXY_CONFIG = ProxyConfig()


class _Site(NamedTuple):
    """A part of a web server's configuration: a virtual host, or else the whole configuration."""

    hostnames_text: str
    """Text that contains the site's host names."""
    routes: Mapping[str, str]
    """The upstream of each forwarded path prefix or regular expression; "" if it is not known."""
    text: str


def _parse_nginx_sites(text: str) -> Iterator[_Site]:
    for server in re.split(r"\bserver\s*\{", text)[1:]:
        routes: dict[str, str] = {}
        location_stack: list[str] = []
        words: list[str] = []
        for token in _NGINX_TOKEN_PATTERN.findall(server):
            if token == "{":
                location_stack.append(words[-1] if words[:1] == ["location"] else "")
            elif token == "}":
                del location_stack[-1:]
            elif token != ";":
                words.append(token.strip("\"'"))
                continue
            elif len(words) > 1 and words[0].endswith("_pass") and any(location_stack):
                location = [block for block in location_stack if block][-1]
                upstream = _URL_ORIGIN_RE.sub(r"\1", words[1])
                # These locations usually receive whatever is not a file, through try_files.
                if location.startswith("@") or _PHP_LOCATION_PATTERN.match(location):
                    routes.setdefault("/", upstream)
                else:
                    routes[location] = upstream
            words = []
        yield _Site(" ".join(re.findall(r"\bserver_name\s([^;]*)", server)), routes, server)


def _parse_caddy_sites(text: str) -> Iterator[_Site]:
    for site_config in re.split(r"^\}", text, flags=re.MULTILINE):
        yield _Site(site_config, _parse_caddy_routes(site_config), site_config)


def _parse_caddy_routes(site_config: str) -> dict[str, str]:
    paths_by_name = dict(_CADDY_MATCHER_RE.findall(site_config))
    routes: dict[str, str] = {}
    path_stack = [["/"]]  # the paths to which each open block applies
    for directive, *args in filter(None, map(str.split, site_config.splitlines())):
        matcher = args.pop(0) if args and args[0][0] in "/@*" else ""
        own_paths = [matcher] if matcher.startswith("/") else paths_by_name.get(matcher, "").split()
        paths = own_paths or path_stack[-1]
        if directive in ("reverse_proxy", "php_fastcgi"):
            routes |= dict.fromkeys(paths, " ".join(args).removesuffix("{").strip())
        elif directive in ("handle", "handle_path", "route"):
            routes |= {path: routes.get(path, "") for path in own_paths}  # It may import a proxy.
        elif directive in ("file_server", "respond", "redir", "error", "abort"):
            routes = {path: dest for path, dest in routes.items() if dest or path not in paths}
        if args[-1:] == ["{"]:
            path_stack.append(paths)
        elif directive == "}" and path_stack[1:]:
            path_stack.pop()
    return routes


def _parse_apache_sites(text: str) -> Iterator[_Site]:
    for site in re.split(r"</VirtualHost>", text, flags=re.IGNORECASE):
        # Debian's stock configuration has a ScriptAlias in an <IfDefine> that is usually false.
        config = re.sub(r"(?s)<IfDefine ENABLE_USR_LIB_CGI_BIN>.*?</IfDefine>", "", site)
        yield _Site(site, dict(_APACHE_ROUTE_RE.findall(_APACHE_LOCAL_BLOCK.sub("", config))), site)


def _parse_haproxy_sites(text: str) -> Iterator[_Site]:
    yield _Site(text, dict.fromkeys(" ".join(_HAPROXY_RE.findall(text)).split(), ""), text)


class _WebServer(NamedTuple):
    """A web server program, and how to find and read its configuration."""

    command_pattern: str
    """A regular expression for the start of the process's command line."""
    config_flag_pattern: str
    """A regular expression for the flag that selects another configuration."""
    default_config_paths: tuple[str, ...]
    parse_sites: Callable[[str], Iterator[_Site]]


_NGINX_CONFIG_PATHS = (
    "/etc/nginx/nginx.conf",
    "/usr/local/nginx/conf/nginx.conf",
    "/usr/local/openresty/nginx/conf/nginx.conf",
)
_APACHE_CONFIG_PATHS = (
    "/etc/apache2/apache2.conf",
    "/etc/httpd/conf/httpd.conf",
    "/usr/local/apache2/conf/httpd.conf",
)
_WEB_SERVERS = (
    _WebServer("nginx: master", "-c", _NGINX_CONFIG_PATHS, _parse_nginx_sites),
    _WebServer(r"(\S*/)?caddy ", "--?config|-c", ("Caddyfile",), _parse_caddy_sites),
    _WebServer(r"(\S*/)?(apache2|httpd) ", "-f", _APACHE_CONFIG_PATHS, _parse_apache_sites),
    _WebServer(r"(\S*/)?haproxy ", "-f", ("/etc/haproxy/haproxy.cfg",), _parse_haproxy_sites),
)


def read_local_proxy(host: str, proc_dir: Path = processes.PROC_DIR) -> ProxyConfig:
    """Return what local web servers do for ``host``, or for any name if none mentions ``host``."""
    sites: list[_Site] = []
    seen_configs: set[str] = set()
    for process_dir in processes.process_directories(proc_dir):
        try:
            command = os.fsdecode((process_dir / "cmdline").read_bytes()).replace("\0", " ")
        except OSError:
            continue  # the process has exited
        for server in _WEB_SERVERS:
            if re.match(server.command_pattern, command):
                config_args = re.findall(rf" (?:{server.config_flag_pattern})[ =](\S+)", command)
                for name in config_args or server.default_config_paths:
                    if (text := _read_configuration(process_dir, name)) not in seen_configs:
                        seen_configs.add(text)
                        sites += _parse_once(server.parse_sites, text)
    host_pattern = re.compile(rf"(?<![\w.-]){re.escape(host)}(?![\w.-])", re.IGNORECASE)
    matching_sites = [site for site in sites if host_pattern.search(site.hostnames_text)]
    sites = matching_sites or sites
    upstreams_by_path: dict[str, str] = {}
    for pattern, upstream in (route for site in sites for route in site.routes.items()):
        for path in _literal_paths(pattern):
            upstreams_by_path.setdefault(path, upstream)
    text = "\n".join(site.text for site in sites)
    return ProxyConfig(
        upstreams_by_path,
        has_cache=bool(_CACHE_DIRECTIVE_RE.search(text)),
        cache_ignores_query=bool(_KEY_WITHOUT_QUERY_RE.search(text)),
        has_auth_gateway=bool(_AUTH_DIRECTIVE_RE.search(text)),
        hides_errors=bool(_MASKED_502_PATTERN.search(text)),
        may_answer_directly=not matching_sites or bool(_FIXED_RESPONSE_RE.search(text)),
    )


@lru_cache(maxsize=8)
def _parse_once(parse_sites: Callable[[str], Iterable[_Site]], text: str) -> tuple[_Site, ...]:
    """Parse a configuration once, although each of its thousands of sites may be probed."""
    return tuple(parse_sites(text))


def unchecked_paths(routes: Mapping[str, str], checked_paths: Iterable[str]) -> tuple[str, ...]:
    """Return the forwarded paths whose upstream may receive no request for ``checked_paths``."""
    prefixes = {_route_for(routes, path) for path in checked_paths}
    upstreams = {routes.get(path) for path in prefixes} - {""}
    return tuple(path for path in routes if path not in prefixes and routes[path] not in upstreams)


def _route_for(upstreams_by_path: Mapping[str, str], path: str) -> str:
    return max(filter(path.startswith, upstreams_by_path), key=len, default="")


def _literal_paths(pattern: str) -> Iterator[str]:
    """Yield the paths with which a pattern such as ``/api/*`` or ``^/(api|auth)/`` starts."""
    if match := _LITERAL_PREFIX_PATTERN.match(pattern):
        trailing_slash = "/" if pattern[match.end() :].startswith("/") else ""
        for alternative in (match[2] or "").split("|"):
            yield f"{match[1]}{alternative}{trailing_slash}".rstrip(".")


def _read_configuration(pid_dir: Path, name: str) -> str:
    """Return a configuration without comments, and with the included files in place."""
    # A process in a container has its own root directory, which only its owner and root can read.
    root = f"{pid_dir}/root" if os.path.isdir(pid_dir / "root") else ""
    main_file = f"{root}{name}" if name.startswith("/") else f"{pid_dir}/cwd/{name}"
    directory = os.path.dirname(main_file)
    # Also resolve relative includes against the parent directory: on Red Hat, Apache's main file is
    # in conf/, but its includes are relative to the directory above.
    bases = (directory, os.path.dirname(directory))
    files_left = CONFIG_FILES_MAX

    def expand_include(match: re.Match[str], parents: tuple[str, ...]) -> str:
        patterns = [root + match[1]] if match[1][0] == "/" else [f"{b}/{match[1]}" for b in bases]
        files = next(filter(None, map(glob.glob, patterns)), [])
        return "\n".join(read_expanded(file, parents) for file in sorted(files))

    def read_expanded(file: str, parents: tuple[str, ...]) -> str:
        nonlocal files_left
        if files_left <= 0 or file in parents or len(parents) > 8 or not os.path.isfile(file):
            return ""
        files_left -= 1
        try:
            with open(file, encoding="utf-8", errors="replace") as stream:
                text = _COMMENT_PATTERN.sub("", stream.read(FILE_BYTES_MAX))
        except OSError:
            return ""
        return _INCLUDE_PATTERN.sub(lambda match: expand_include(match, (*parents, file)), text)

    return read_expanded(main_file, ())
