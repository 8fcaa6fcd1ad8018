"""Finds requests that reach the application behind a web server, for ``dnslb init``.

``GET /`` is often answered by a file, a cache or the proxy, and then succeeds while the application
is down. The search looks for a well-known health path, and for a path at which the application
responds to OPTIONS, which most caches forward. It looks at the top level first, and then under each
prefix where an application may run. The last resort is a GET request that no cache can answer.
A request is kept only after trying it on every server. The caller does the I/O.
"""

import secrets
from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

import trio

from dnslb.cli.init.probes.app_path_candidates import (
    is_read_only,
    is_safe_prefix,
    linked_files,
    quoted_file_paths,
    ranked_prefixes,
    read_only_scripts,
    referenced_paths,
    safe_prefixes,
    same_origin_path,
    source_files,
)
from dnslb.cli.init.probes.app_response_detection import (
    BAD_REQUEST_CODES,
    forbids_caching,
    has_application_headers,
    is_application_login,
    is_cache_hit,
    is_cacheable,
    is_catch_all,
    is_from_application,
    is_nginx,
    is_same,
    is_script_output,
    is_web_server,
    lacks_file_headers,
    lacks_front_server_headers,
    may_be_filtered_file,
    requires_login,
    server_software,
)
from dnslb.cli.init.probes.application_check import (
    API_PREFIX,
    API_ROUTES,
    HEALTH_PATHS,
    ApplicationCheck,
    Exchange,
    LoginSource,
    Obstacle,
    may_hit_cache,
)
from dnslb.cli.init.probes.application_client import (
    REQUESTS_MAX,
    LimiterCallback,
    RequestSender,
    SearchClient,
)
from dnslb.cli.init.probes.proxied_paths import EMPTY_PROXY_CONFIG, ProxyConfig, unchecked_paths
from dnslb.model.checks.response_origin import passed_through_cache
from dnslb.net.http.cache_busting import has_unique_query, with_unique_query
from dnslb.net.http.client import ClientResponse

PREFIXED_HEALTH_PATHS = ("health", "healthz", "api/health", "actuator/health", "-/ready", "ping")
MISSING_PAGE = "dnslb-check"
OPTIONS_PATHS = ("/", f"/{MISSING_PAGE}", API_PREFIX + MISSING_PAGE)
CONVENTIONAL_PREFIXES = (
    "/api/",
    "/api/v1/",
    "/v1/",
    "/v2/",
    "/graphql",
    "/rest/",
    "/app/",
    "/backend/",
    "/auth/",
    "/admin/",
    "/index.php",
    "/api.php",
    "/.well-known/openid-configuration",
    "/.well-known/caldav",
    "/.well-known/carddav",
    "/.well-known/nodeinfo",
)
PREFIXES_MAX = 16
"""The maximum number of prefixes taken from local configurations, and from the site's pages."""
SOURCE_FILES_MAX = 5
LINKED_FILES_MAX = 8
"""The maximum number of further files to read, such as workers, imports and other pages."""
SCRIPTS_MAX = 6
"""The maximum number of server-side scripts to try."""
REDIRECTS_MAX = 3
SEARCHED_SERVERS_MAX = 3
SEARCH_TIMEOUT_S = 60.0
_RESERVED_REQUEST_COUNT = 25
_IMAGE_SUFFIX = "x.gif"
"""nginx derives the Content-Type of a fixed response from the extension in the URL."""
type _RedirectChain = Sequence[tuple[str, ClientResponse]]
"""The path and the response of each request in a chain of redirects."""


type _GetAndOptionsChecks = tuple[Exchange | None, Exchange | None]


class _TrialResult(NamedTuple):
    """The result of testing whether a request is usable as a check."""

    has_passed: bool
    failure_reason: Obstacle | None = None
    down_servers: frozenset[str] = frozenset()


async def find_application_check(
    send_request: RequestSender,
    servers: Sequence[str],
    path: str = "",
    host: str = "",
    proxy: ProxyConfig = EMPTY_PROXY_CONFIG,
    on_limiter: LimiterCallback = lambda server, status: None,
) -> ApplicationCheck:
    """Search ``servers`` for requests that reach the application rather than only its web server.

    All of ``servers`` must already respond to requests for the site ``host``. ``path`` is
    the health path that the operator has chosen, if any.
    """
    client = SearchClient(send_request, servers, on_limiter)
    search = _ApplicationSearch(client, path, host, proxy)
    with trio.move_on_after(SEARCH_TIMEOUT_S):
        for server in servers[:SEARCHED_SERVERS_MAX]:
            app_check = await search.search_server(server)
            # Try the next server only if this one gave no usable check and its application seems to
            # be down. Otherwise the next server would respond in the same way.
            if app_check.health or app_check.options or server not in client.failing_servers:
                break
        return app_check
    return search.result(None, search.fallback, "unfinished")


class _ApplicationSearch:
    """The search for one name, and its findings so far.

    The ``_is_*`` predicates may send requests through the client, but never change the findings.
    """

    def __init__(
        self, client: SearchClient, custom_path: str, host: str, proxy: ProxyConfig
    ) -> None:
        self._client = client
        self._probe = client.probe
        self._custom_path = custom_path
        self._host = host
        self._proxy = proxy
        self._prefixes = [p for p in proxy.routes if p != "/" and is_safe_prefix(p)][:PREFIXES_MAX]
        self._random_path = f"/dnslb-{secrets.token_hex(6)}"
        self._failure: Obstacle | None = None
        self._is_static = False
        self._login: LoginSource | None = None
        self._has_separate_api = False
        self._front_page: ClientResponse | None = None
        # The first health path whose response may be a fixed one of the web server.
        self._fallback_get: Exchange | None = None
        # The prefixes at which an application responded to GET, but not to OPTIONS.
        self._reached_prefixes: dict[str, None] = {}
        self._down_servers: set[str] = set()
        # The best OPTIONS request so far that gets the same response as GET.
        self.fallback: Exchange | None = None

    async def search_server(self, server: str) -> ApplicationCheck:
        """Search ``server`` for requests that reach the application, and verify them on the other
        servers.
        """
        front = self._front_page = await self._probe(server, "GET", "/")
        is_static = front is not None and await self._from_web_server(server, "/", front)
        redirect_chain = await self._follow_redirects(server, self._custom_path or "/")
        static_flags = [await self._from_web_server(server, *hop) for hop in redirect_chain]
        self._is_static = bool(redirect_chain) and all(static_flags)
        self._login = await self._find_login(server, redirect_chain)
        self._has_separate_api = not self._proxy.routes and await self._is_api_separate(server)
        if self._custom_path:
            get_check = await self._try_custom_path(server, redirect_chain)
        else:
            get_check = await self._find_health_path(server, HEALTH_PATHS)
        if get_check is not None and is_static and not is_cacheable(get_check.response):
            needs_options = self._proxy.has_cache or may_hit_cache(get_check.response)
            paths = [get_check.path] if needs_options else []
            return self.result(get_check, await self._find_options_path(server, paths, get_check))
        if get_check is None and is_static and front and front.status == 401 and not self._prefixes:
            return self.result(self._fallback_get, None)  # The login covers the whole site.
        options = await self._find_options_path(server, self._options_paths(get_check), get_check)
        if get_check is None and options is None and not self._custom_path:
            get_check, options = await self._search_prefixes(server, redirect_chain)
        return await self._build_best_check(server, get_check, options)

    async def _build_best_check(
        self, server: str, get_check: Exchange | None, options: Exchange | None
    ) -> ApplicationCheck:
        """Build the check from the GET and OPTIONS requests found, or from weaker substitutes."""
        if options is not None and self._client.is_rate_limited:
            # Drop the OPTIONS check on a rate-limited server: the daemon may send both checks at
            # once, and would count the resulting 503 as a failure.
            options = None
            self._failure = "rate-limit"
        if options is None and get_check is not None and is_cacheable(get_check.response):
            get_check = await self._find_uncached_get(server, get_check.path) or get_check
        if options is None and get_check is None and not self._custom_path:
            get_check = await self._find_last_resort_get(server)
        hits_app = get_check is not None and not _may_be_cached(get_check)
        options = options or (None if hits_app or self._client.is_rate_limited else self.fallback)
        # A response that may be fixed is still a better check than the web server's own page.
        use_fallback = options is None or (options is self.fallback and options.path == "/")
        check = self.result(get_check or (self._fallback_get if use_fallback else None), options)
        return replace(check, may_be_cached=get_check is not None and not (options or hits_app))

    def result(
        self, get_check: Exchange | None, options: Exchange | None, obstacle: Obstacle | None = None
    ) -> ApplicationCheck:
        """Return the chosen requests together with what the search has learned about the site."""
        options = None if self._client.is_rate_limited else options
        known_obstacle = self._failure or ("unfinished" if self._client.is_budget_spent else None)
        return ApplicationCheck(
            get_check,
            options,
            failure=obstacle or (known_obstacle if options is None or self._custom_path else None),
            down_servers=tuple(sorted(self._down_servers)),
            is_rate_limited=self._client.is_rate_limited,
            custom_path=self._custom_path,
            is_static=self._is_static,
            front_status=self._front_page.status if self._front_page else 0,
            front_page_response=self._front_page,
            login=self._login,
            proxy=self._proxy,
            has_separate_api=self._has_separate_api,
        )

    async def _find_login(self, server: str, redirect_chain: _RedirectChain) -> LoginSource | None:
        """Return what demands a login along ``redirect_chain``, unless requests get past it.

        A gateway does not know which pages exist, so it also demands a login for a missing one.
        """
        for path, page in redirect_chain:
            if not requires_login(page):
                continue
            if self._proxy.has_auth_gateway or (page.status == 401 and is_web_server(page)):
                return "gateway"
            baseline = await self._probe(server, "GET", f"{path.rpartition('/')[0]}/{MISSING_PAGE}")
            if baseline is None or (baseline.status != 404 and requires_login(baseline)):
                if is_application_login(page, redirect_chain[-1][1]):
                    return "page"
                if page.status != 200 or not is_web_server(page):  # A static form blocks nothing.
                    return "gateway" if is_web_server(page) else "unknown"
        return None

    async def _is_api_separate(self, server: str) -> bool:
        """Return whether different software reports a missing page under / and under /api/."""
        software_names = set()
        for path in (self._random_path, API_PREFIX + MISSING_PAGE):
            page = await self._probe(server, "GET", path)
            if page is None or page.status >= 500 or is_web_server(page):
                return False
            software_names.add(server_software(page))
        return len(software_names) > 1

    async def _from_web_server(self, server: str, path: str, page: ClientResponse) -> bool:
        """Return whether ``page`` comes from the web server, which includes a file without an ETag.

        For such a file, the web server rejects OPTIONS with its own error page.
        """
        if is_web_server(page):
            return True
        if "last-modified" in page.headers or (page.status == 404 and may_be_filtered_file(page)):
            return _is_rejected_by_web_server(await self._probe(server, "OPTIONS", path))
        if page.status == 200 and lacks_file_headers(page):
            return not await self._shows_application(server, path, page)
        return False

    async def _shows_application(self, server: str, path: str, page: ClientResponse) -> bool:
        """Return whether other responses show that a page that looks like a file is not one."""
        if self._proxy.proxies_path(path):
            return True
        # nginx returns 304 for its own and its cached pages, but leaves the others to the upstream.
        # That outweighs the headers, which `add_header` can give to a file.
        is_uncached_nginx = is_nginx(page) and not passed_through_cache(page.headers)
        status = await self._client.conditional_status(server, path) if is_uncached_nginx else 0
        if status == 200 or (status != 304 and not may_be_filtered_file(page)):
            return True
        options = await self._probe(server, "OPTIONS", path)
        if options is not None and is_from_application(options) and options.body != page.body:
            return True
        if status != 304 and is_same(page, options):
            return True  # `_may_be_fixed` judges a page that ignores the method.
        # The web server may answer OPTIONS itself, so only a missing page can show an upstream.
        missing_page = await self._probe(server, "GET", f"{path.rpartition('/')[0]}/{MISSING_PAGE}")
        if missing_page is None or is_web_server(missing_page) or missing_page.body == page.body:
            return False
        # The filter edits a custom error page too.
        return not (_is_rejected_by_web_server(options) and may_be_filtered_file(missing_page))

    async def _get_from_application(self, server: str, path: str) -> ClientResponse | None:
        """Return the response to GET ``path``; None if it fails or comes from the web server."""
        page = await self._probe(server, "GET", path)
        return None if page is None or await self._from_web_server(server, path, page) else page

    def _options_paths(self, get_check: Exchange | None) -> Sequence[str]:
        """Return the paths at which to try OPTIONS, the best first.

        The pages and the API of a site are often two processes. Unless a cache evidently needs
        bypassing, OPTIONS therefore goes to the one that GET does not reach.
        """
        paths = (get_check.path, *OPTIONS_PATHS) if get_check else OPTIONS_PATHS
        page = get_check.response if get_check else self._front_page
        if self._custom_path or self._is_static or page is None or is_cacheable(page):
            return paths
        if get_check is not None and get_check.path.startswith(API_PREFIX):
            return "/", *paths
        upstreams_by_path = API_ROUTES if self._has_separate_api else self._proxy.routes
        missed_paths = unchecked_paths(upstreams_by_path, [get_check.path if get_check else "/"])
        return (
            (API_PREFIX + MISSING_PAGE, *paths)
            if {API_PREFIX, API_PREFIX[:-1]} & set(missed_paths)
            else paths
        )

    async def _follow_redirects(self, server: str, path: str) -> list[tuple[str, ClientResponse]]:
        """Request ``path``, follow redirects within the site, and return each path and response."""
        hops: list[tuple[str, ClientResponse]] = []
        while len(hops) <= REDIRECTS_MAX and (page := await self._probe(server, "GET", path)):
            hops.append((path, page))
            location = page.headers.get("location") if 300 <= page.status < 400 else None
            target_path = location and same_origin_path(location, self._host, path)
            if not target_path or not is_read_only(target_path):
                break
            path = target_path
        return hops

    async def _try_custom_path(self, server: str, hops: _RedirectChain) -> Exchange | None:
        """Return the first response to the operator's path, or to a redirect from that path, that
        does not come from the web server.
        """
        for path, page in hops:
            if not await self._from_web_server(server, path, page):
                is_constant = await self._may_be_fixed(server, path, page)
                is_constant = is_constant and not await self._is_forwarded(server, path, page)
                if page.status in BAD_REQUEST_CODES:
                    exchange = Exchange("GET", self._custom_path, page, may_be_fixed=is_constant)
                    return exchange if self._client.is_rejection(server, page) else None
                if is_constant and not is_cache_hit(page):
                    self._failure = "constant"
                    return None
                return Exchange("GET", self._custom_path, page)
        self._failure = "not-application" if hops else self._failure
        return None

    async def _find_health_path(
        self, server: str, paths: Sequence[str], prefix: str = "/"
    ) -> Exchange | None:
        front_page = await self._probe(server, "GET", prefix)
        control_path = self._random_path if prefix == "/" else prefix + MISSING_PAGE
        control_page = await self._get_from_application(server, control_path)
        for path in paths:
            response = await self._probe(server, "GET", path)
            if response is None or not 200 <= response.status < 300:
                continue
            is_generic = is_catch_all(response, front_page, control_page)
            if is_generic or await self._from_web_server(server, path, response):
                continue
            is_constant = await self._may_be_fixed(server, path, response)
            exchange = Exchange("GET", path, response, may_be_fixed=is_constant)
            if is_constant and self._fallback_get:
                continue
            self._record_trial(trial := await self._try_on_all_servers(exchange))
            if not trial.has_passed:
                continue
            if not is_constant:
                return exchange
            is_forwarded = not self._login and await self._is_forwarded(server, path, response)
            self._fallback_get = exchange._replace(may_be_fixed=not is_forwarded)
        return None

    async def _may_be_fixed(self, server: str, path: str, page: ClientResponse) -> bool:
        """Return whether a page may be a fixed response, as from nginx's ``return 200`` or
        HAProxy's ``monitor-uri``, which respond the same to every method.
        """
        # PHP scripts ignore the method too.
        if path.partition("?")[0].endswith(".php") or has_application_headers(page):
            return False
        forwarded_prefixes = (prefix for prefix in self._prefixes if self._proxy.routes[prefix])
        if page.status == 404 and any(map(path.startswith, forwarded_prefixes)):
            return False  # The web server's configuration names an upstream for this path.
        response = await self._probe(server, "OPTIONS", path)
        if response is not None and response.body and (page.status, response.status) == (404, 405):
            return page.body == response.body  # One error_page may serve both statuses.
        return is_same(page, response)

    async def _find_options_path(
        self, server: str, paths: Sequence[str], get_check: Exchange | None
    ) -> Exchange | None:
        for path in paths:
            # Send GET first, to skip static files: Apache's response to GET identifies it as the
            # web server, but its response to OPTIONS does not. GET also fills the cache, so that a
            # cache that ignores the method reveals itself.
            page = await self._get_from_application(server, path)
            if page is None:
                continue
            response = await self._probe(server, "OPTIONS", path)
            if response is None:
                continue
            is_rejection = response.status == 400 and self._client.is_rejection(server, response)
            if not (is_rejection or is_from_application(response)):
                continue
            exchange = Exchange("OPTIONS", path, response)
            self._record_trial(trial := await self._rule_out_cache(server, exchange))
            if not trial.has_passed:
                continue
            is_health_path = get_check is not None and path == get_check.path
            is_constant = not is_health_path and await self._may_be_fixed(server, path, page)
            fallback = await self._better_fallback(server, exchange, page) if is_constant else None
            if is_constant and fallback is None:
                continue
            self._record_trial(trial := await self._try_on_all_servers(exchange))
            if trial.has_passed:
                self.fallback = fallback or self.fallback
                if fallback is None or (self._has_separate_api and not fallback.may_be_fixed):
                    return exchange
        return None

    async def _better_fallback(
        self, server: str, request: Exchange, page: ClientResponse
    ) -> Exchange | None:
        """Return the OPTIONS request for a ``page`` that ignores the method, if it is the best."""
        if self.fallback is not None and not self.fallback.may_be_fixed:
            return None
        is_forwarded = await self._is_forwarded(server, request.path, page)
        if not is_forwarded and (self.fallback or await self._is_fixed(server, request.path, page)):
            return None
        return request._replace(may_be_fixed=not is_forwarded)

    async def _is_forwarded(self, server: str, path: str, page: ClientResponse) -> bool:
        """Return whether a page that ignores the method shows that it came from an upstream."""
        front = self._front_page
        if front is None or (requires_login(front) and self._custom_path):
            return False  # The path may be the health endpoint of a login gateway.
        if self._login == "page" and requires_login(page):
            return True
        if self._proxy.proxies_path(path) and _media_type(page):  # Caddy's own errors have no type.
            return True
        if lacks_front_server_headers(page):
            # Traefik names no server in its own responses, which are a 404 and /ping.
            matches_front = front.status != 404 and server_software(front) == server_software(page)
            return "server" in page.headers or matches_front
        return is_nginx(page) and await self._ignores_extension(server, path, page)

    async def _ignores_extension(self, server: str, path: str, page: ClientResponse) -> bool:
        """Return whether ``page`` keeps its Content-Type, unlike a fixed response of nginx."""
        if not page.body:
            return False
        if self._is_static and is_same(page, await self._probe(server, "GET", self._random_path)):
            return False  # An error_page keeps its Content-Type, whatever the URL.
        reply = await self._probe(server, "GET", path + _IMAGE_SUFFIX)
        if reply is None or is_web_server(reply) or _media_type(reply) != _media_type(page):
            return False
        return is_same(page, reply) or reply.status == page.status >= 400  # It may quote the URL.

    async def _is_fixed(self, server: str, path: str, page: ClientResponse) -> bool:
        """Return whether a page that ignores the method is too likely to be the web server's."""
        if page.status == 200:
            return True
        reply = await self._probe(server, "GET", path + _IMAGE_SUFFIX)
        return (
            reply is not None and is_same(page, reply) and _media_type(reply) != _media_type(page)
        )

    async def _rule_out_cache(self, server: str, exchange: Exchange) -> _TrialResult:
        """Test that a request gets a response, and not from a cache."""
        response = await self._client.retry_if_cache_miss(server, exchange)
        if response is not None and is_cache_hit(response):
            return _TrialResult(has_passed=False, failure_reason="cache")
        return _TrialResult(has_passed=response is not None)

    async def _search_prefixes(self, server: str, hops: _RedirectChain) -> _GetAndOptionsChecks:
        """Return the GET and OPTIONS requests for the first prefix with an application."""
        if self._failure == "cache" and not self._is_static:
            return None, None  # The application is at the top level, and only the cache hides it.
        references, files = await self._crawl_site(server, hops) if self._is_static else ([], [])
        if script_check := await self._find_script_check(server, read_only_scripts(files)):
            return None, script_check
        linked_prefixes = ranked_prefixes(references)[:PREFIXES_MAX]
        landing_prefixes = [prefix for path, _ in hops for prefix in safe_prefixes(path)][:1]
        prefixes = [*landing_prefixes, *self._prefixes, *linked_prefixes, *CONVENTIONAL_PREFIXES]
        control_page = await self._get_from_application(server, self._random_path)
        if control_page:
            self._reached_prefixes["/"] = None
        for prefix in dict.fromkeys(prefixes):
            if self._client.request_counts[server] > REQUESTS_MAX - _RESERVED_REQUEST_COUNT:
                break
            # A web server redirects /api to /api/, and a well-known URI to the application.
            redirects = await self._follow_redirects(server, prefix)
            app_hops = [hop for hop in redirects if not await self._from_web_server(server, *hop)]
            # Skip what the application at the top level returns for any unknown path.
            if not app_hops or (control_page and app_hops[0][1].status == control_page.status):
                continue
            path = app_hops[0][0]
            app_root = path if path == prefix else next(safe_prefixes(path), prefix)
            get_check, options_check = await self._search_prefix(server, app_root)
            if get_check or options_check:
                return get_check, options_check
            self._reached_prefixes[app_root] = None
            if self.fallback is not None and self.fallback.path.startswith(app_root):
                break
        return None, None

    async def _search_prefix(self, server: str, app_root: str) -> _GetAndOptionsChecks:
        """Return the GET and OPTIONS requests for the application at ``app_root``."""
        if _is_leaf_path(app_root):
            return None, await self._find_options_path(server, [app_root], None)
        directory = f"{app_root.rstrip('/')}/"
        health_paths = [directory + suffix for suffix in PREFIXED_HEALTH_PATHS]
        get_check = await self._find_health_path(server, health_paths, directory)
        paths = [*([get_check.path] if get_check else []), app_root, directory + MISSING_PAGE]
        return get_check, await self._find_options_path(server, paths, get_check)

    async def _crawl_site(self, server: str, hops: _RedirectChain) -> tuple[list[str], list[str]]:
        """Return the paths, and the files, that the site's static files refer to."""
        base_path, page = hops[-1]
        paths = referenced_paths(page.body, self._host, base_path)
        files = quoted_file_paths(page.body, self._host, [base_path])
        seeds = [*source_files(paths)[:SOURCE_FILES_MAX], "/robots.txt"]
        seen_paths = {base_path}
        for _ in range(len(seeds) + LINKED_FILES_MAX):
            unread_files = (f for f in (*seeds, *linked_files(files)) if f not in seen_paths)
            if (file := next(unread_files, None)) is None:
                break
            seen_paths.add(file)
            response = await self._probe(server, "GET", file)
            if response is not None and response.status == 200 and not is_same(response, page):
                paths += referenced_paths(response.body, self._host, base_path)
                files += quoted_file_paths(response.body, self._host, [base_path, file])
        return paths, files

    async def _find_script_check(self, server: str, script_paths: Sequence[str]) -> Exchange | None:
        """Return an OPTIONS request that runs one of the server-side ``script_paths``."""
        for path in script_paths[:SCRIPTS_MAX]:
            response = await self._probe(server, "OPTIONS", path)
            if response is None or not is_script_output(response, None):
                continue
            missing_path = f"{path.rpartition('/')[0]}/{MISSING_PAGE}.{path.rpartition('.')[2]}"
            exchange = Exchange("OPTIONS", path, response)
            if not is_script_output(response, await self._probe(server, "OPTIONS", missing_path)):
                continue
            trial = await self._rule_out_cache(server, exchange)
            if trial.has_passed:
                trial = await self._try_on_all_servers(exchange)
            self._record_trial(trial)
            if trial.has_passed:
                return exchange
        return None

    async def _find_last_resort_get(self, server: str) -> Exchange | None:
        """Return a GET request that reaches the application although no OPTIONS request does."""
        paths = ["/"]
        for prefix in self._reached_prefixes:
            page = await self._probe(server, "GET", prefix)
            if prefix != "/" and page is not None and self._client.is_rejection(server, page):
                paths.append(prefix)
        # Under a prefix, request a page that never exists, since any real page may be removed.
        paths += (
            prefix if _is_leaf_path(prefix) else f"{prefix.rstrip('/')}/{MISSING_PAGE}"
            for prefix in self._reached_prefixes
        )
        for path in paths:
            if path != "/" and self.fallback is not None:
                break
            if get_check := await self._find_uncached_get(server, path):
                return get_check
        return None

    async def _find_uncached_get(self, server: str, path: str) -> Exchange | None:
        """Return a GET request for ``path`` that the application answers and no cache does, with a
        unique query if the page may be stored.
        """
        page = await self._get_from_application(server, path)
        if page is None:
            return None
        has_cache_headers = is_cacheable(page) or forbids_caching(page)
        if not has_cache_headers and await self._may_be_fixed(server, path, page):
            return None
        if page.status == 404 and await self._is_fixed(server, path, page):
            return None
        for target_path in (path, with_unique_query(path))[not forbids_caching(page) :]:
            redirect_chain = await self._follow_redirects(server, target_path)
            if not redirect_chain or is_web_server(first_page := redirect_chain[0][1]):
                continue
            status = redirect_chain[-1][1].status
            is_not_found = status == first_page.status == 404 and MISSING_PAGE in path
            is_rejection = self._client.is_rejection(server, first_page)
            if not (200 <= status < 300 or status == 401 or is_not_found or is_rejection):
                continue
            exchange = Exchange("GET", target_path, first_page)
            self._record_trial(trial := await self._rule_out_cache(server, exchange))
            if not trial.has_passed:
                continue
            may_be_fixed = is_not_found and not (
                has_application_headers(first_page) or await self._is_forwarded(server, path, page)
            )
            self._record_trial(trial := await self._try_on_all_servers(exchange))
            if trial.has_passed:
                return exchange._replace(may_be_fixed=may_be_fixed)
        return None

    async def _try_on_all_servers(self, exchange: Exchange) -> _TrialResult:
        """Test that a request works on every server that is up."""
        differing_servers, down_servers = await self._client.compare_servers(exchange)
        if differing_servers:
            return _TrialResult(has_passed=False, failure_reason="servers-differ")
        return _TrialResult(has_passed=True, down_servers=frozenset(down_servers))

    def _record_trial(self, trial: _TrialResult) -> None:
        self._failure = trial.failure_reason or self._failure
        self._down_servers |= trial.down_servers


def _is_rejected_by_web_server(response: ClientResponse | None) -> bool:
    return response is not None and response.status == 405 and is_web_server(response)


def _may_be_cached(exchange: Exchange) -> bool:
    bypasses_cache = has_unique_query(exchange.path) or forbids_caching(exchange.response)
    return is_cache_hit(exchange.response) or not bypasses_cache


def _is_leaf_path(prefix: str) -> bool:
    """Return whether a prefix is one script or well-known URI, with no other paths below it."""
    return "." in prefix and not prefix.endswith("/")


def _media_type(response: ClientResponse) -> str:
    return response.headers.get("content-type", "")
