"""Finds out whether a check reaches the application behind a web server, for ``dnslb init``.

The search sends the check's own request. If a file or the proxy answers ``/``, that check passes
while the application is down, so with the operator's consent the search guesses health paths.
A guess is a trial: a server gets no more of them once it has refused one, so the likeliest come
first. A path is chosen only after trying it on every server. The caller does the I/O.

A 400, 401, 403, 404, 405 or 421 is a refusal. So is a refused request for an unrelated host name,
with which ``init`` recognizes a default page.

At most four names of an address are probed at a time, each for at most `SEARCH_TIMEOUT_S`. The
search guesses at most `GUESSES_MAX` paths for a name, first below the prefixes that the web server
forwards or that the page's scripts use. It avoids words such as ``logout`` or ``delete``.

It does not look for a way past a cache. ``init`` writes no ``path`` for ``/``, so that the check
keeps its changing query, and it warns if a cache may store another path or a URL. If a rate limit
returns 503, it writes ``rise = 1`` and ``hold = false``, so that no check directly follows another.

From another machine than the web server, the search misses separate upstreams, an ``error_page``
that turns a 502 into a success, and a cache that ignores the query. It takes a login gateway for
the application if that redirects within the website and shows no sign of single sign-on, or if the
operator gives the gateway's own health path.
"""

from collections.abc import Sequence
from dataclasses import replace

import trio

from dnslb.cli.init.probes.app_path_candidates import (
    api_prefixes,
    is_read_only,
    is_safe_prefix,
    referenced_paths,
    same_origin_path,
    source_files,
)
from dnslb.cli.init.probes.app_response_detection import (
    BAD_REQUEST_CODES,
    has_application_headers,
    has_fixed_response_headers,
    is_application_login,
    is_nginx,
    is_web_server,
    requires_login,
)
from dnslb.cli.init.probes.application_check import (
    HEALTH_PATHS,
    ApplicationCheck,
    Exchange,
    LoginSource,
)
from dnslb.cli.init.probes.application_client import (
    LimiterCallback,
    RequestSender,
    SearchClient,
    SendError,
    is_outage,
    status_of,
)
from dnslb.cli.init.probes.proxied_paths import EMPTY_PROXY_CONFIG, ProxyConfig
from dnslb.model.balancers.auto_checks.responses import BAD_HOST_CODES
from dnslb.model.checks.response_origin import passed_through_cache
from dnslb.net.concurrency import gather
from dnslb.net.http.client import ClientResponse

PREFIXED_HEALTH_PATHS = ("health", "healthz", "actuator/health", "ping")
GUESSES_MAX = 20
SOURCE_FILES_MAX = 5
REDIRECTS_MAX = 3
SEARCHED_SERVERS_MAX = 3
SEARCH_TIMEOUT_S = 60.0

type _RedirectChain = Sequence[Exchange]


async def find_application_check(
    send_request: RequestSender,
    servers: Sequence[str],
    path: str = "",
    host: str = "",
    proxy: ProxyConfig = EMPTY_PROXY_CONFIG,
    on_limiter: LimiterCallback = lambda server, status: None,
    *,
    may_guess: bool = False,
) -> ApplicationCheck:
    """Search ``servers`` for a request that reaches the application, not only its web server.

    All of ``servers`` must already respond to requests for the site ``host``. ``path`` is
    the health path that the operator has chosen, if any.
    """
    client = SearchClient(send_request, on_limiter)
    search = _ApplicationSearch(client, servers, host, proxy)
    check = ApplicationCheck(custom_path=path, proxy=proxy)
    with trio.move_on_after(SEARCH_TIMEOUT_S) as scope:
        server, hops = await search.request_page(path or "/")
        if hops:
            check = await search.judge_page(check, server, hops)
        if may_guess and check.failure == "not-guessed":
            check = await search.guess_path(check, server, hops[-1])
    if scope.cancelled_caught:
        check = replace(check, failure="unfinished")
    return replace(check, is_rate_limited=client.is_rate_limited)


class _ApplicationSearch:
    """The steps of the search for one name."""

    def __init__(
        self, client: SearchClient, servers: Sequence[str], host: str, proxy: ProxyConfig
    ) -> None:
        self._client = client
        self._servers = servers
        self._host = host
        self._proxy = proxy

    async def request_page(self, path: str) -> tuple[str, _RedirectChain]:
        """Return the first server whose application is not down, and its responses to ``path``.

        Without such a server, there are no responses.
        """
        for server in self._servers[:SEARCHED_SERVERS_MAX]:
            hops = await self._follow_redirects(server, path)
            if hops and not is_outage(hops[-1].response):
                return server, hops
        return "", []

    async def _follow_redirects(self, server: str, path: str) -> _RedirectChain:
        """Request ``path``, follow redirects within the site, and return each path and response."""
        hops: list[Exchange] = []
        while len(hops) <= REDIRECTS_MAX:
            page = await self._client.get(server, path)
            if not isinstance(page, ClientResponse):
                break
            hops.append(Exchange(path, page))
            location = page.headers.get("location") if _is_redirect(page) else None
            target_path = location and same_origin_path(location, self._host, path)
            if not target_path or not is_read_only(target_path):
                break
            path = target_path
        return hops

    async def judge_page(
        self, check: ApplicationCheck, server: str, hops: _RedirectChain
    ) -> ApplicationCheck:
        """Return ``check`` with what the responses to its own request show."""
        check = replace(check, front_status=hops[0].response.status, login=self._find_login(hops))
        hop = next((hop for hop in hops if not is_web_server(hop.response)), None)
        if hop is None:
            # A website that redirects its front page to another one redirects every guess too.
            can_guess = not check.custom_path and not _is_redirect(hops[-1].response)
            return replace(check, is_static=True, failure="not-guessed" if can_guess else None)
        if hop.response.status in BAD_REQUEST_CODES and not await self._serves_host(server, hop):
            return check
        may_be_fixed = await self._may_be_fixed(server, hop)
        return replace(check, health=Exchange(check.path, hop.response, may_be_fixed))

    def _find_login(self, hops: _RedirectChain) -> LoginSource | None:
        """Return what demands a login along ``hops``, if anything does."""
        for _, page, _ in hops:
            is_static_form = page.status == 200 and is_web_server(page)
            if is_static_form or not requires_login(page):
                continue
            if self._proxy.has_auth_gateway or (page.status == 401 and is_web_server(page)):
                return "gateway"
            return "page" if is_application_login(page, hops[-1].response) else "unknown"
        return None

    async def _serves_host(self, server: str, rejection: Exchange) -> bool:
        """Return whether ``server`` rejects only the kind of request, and not the host name."""
        status = rejection.response.status
        if status in BAD_HOST_CODES and rejection.path != "/":
            status = status_of(await self._client.get(server, "/", is_trial=True))
        return 0 < status < 500 and status not in BAD_HOST_CODES

    async def _may_be_fixed(self, server: str, exchange: Exchange) -> bool:
        """Return whether a page may be the web server's, although it is no evident file.

        Examples are nginx's ``return 200``, a file after its ``ssi``, and HAProxy's ``return``.
        """
        path, page, _ = exchange
        if self._proxy.proxies_path(path) or passed_through_cache(page.headers):
            return False
        # nginx returns 304 for its own and its cached pages, but leaves the others to the upstream,
        # which needs an ETag for that. This outweighs other headers, which `add_header` can set.
        if is_nginx(page) and page.status == 200 and "etag" not in page.headers:
            return await self._client.conditional_status(server, path) == 304
        return has_fixed_response_headers(page) and not has_application_headers(page)

    async def guess_path(
        self, check: ApplicationCheck, server: str, front_page: Exchange
    ) -> ApplicationCheck:
        """Return ``check`` with the first health path that works on all servers, if any."""
        check = replace(check, failure=None)
        for path in await self._likely_paths(server, front_page):
            server, response = await self._send_guess(path)
            if response == "withheld":
                return replace(check, failure=check.failure or "refused")
            if not isinstance(response, ClientResponse) or not _is_health_response(response):
                continue
            exchange = Exchange(path, response)
            is_catch_all = response.body == front_page.response.body
            if is_catch_all or await self._may_be_fixed(server, exchange):
                continue
            check = await self._confirm_on_others(check, server, exchange)
            if check.health or check.unconfirmed_path:
                break
        return check

    async def _likely_paths(self, server: str, front_page: Exchange) -> list[str]:
        """Return the health paths to try, first where the web server or the page points."""
        routes = filter(is_safe_prefix, self._proxy.routes)
        linked_prefixes = api_prefixes(await self._read_references(server, front_page))
        paths: list[str] = []
        for prefix in (*routes, *linked_prefixes, "/"):
            directory = f"{prefix.rstrip('/')}/"
            if directory == "/":
                paths += HEALTH_PATHS
            else:
                paths += (directory + name for name in PREFIXED_HEALTH_PATHS)
        return list(dict.fromkeys(paths))[:GUESSES_MAX]

    async def _read_references(self, server: str, page: Exchange) -> list[str]:
        """Return the paths that a page and its scripts refer to."""
        paths = referenced_paths(page.response.body, self._host, page.path)
        for file in source_files(paths)[:SOURCE_FILES_MAX]:
            response = await self._client.get(server, file, is_trial=True)
            if isinstance(response, ClientResponse) and response.status == 200:
                paths += referenced_paths(response.body, self._host, page.path)
        return paths

    async def _send_guess(self, path: str) -> tuple[str, ClientResponse | SendError]:
        """Return the first server that may be asked for ``path`` and is up, and its response."""
        for server in self._servers[:SEARCHED_SERVERS_MAX]:
            response = await self._client.get(server, path, is_trial=True)
            if response != "withheld" and not is_outage(response):
                break
        return server, response

    async def _confirm_on_others(
        self, check: ApplicationCheck, server: str, exchange: Exchange
    ) -> ApplicationCheck:
        """Return ``check`` with the request that ``server`` has passed, if all others that are up
        pass it too.
        """
        others = [other for other in self._servers if other != server]
        responses = await gather(
            others, lambda s: self._client.get(s, exchange.path, is_trial=True)
        )
        if any(map(_is_different, responses)):
            return replace(check, failure="servers-differ")
        if "withheld" in responses:
            return replace(check, failure="refused", unconfirmed_path=exchange.path)
        down = (s for s, response in zip(others, responses, strict=True) if is_outage(response))
        return replace(check, health=exchange, failure=None, down_servers=tuple(down))


def _is_redirect(response: ClientResponse) -> bool:
    return 300 <= response.status < 400


def _is_health_response(response: ClientResponse) -> bool:
    is_success = 200 <= response.status < 300
    return is_success and not is_web_server(response) and not requires_login(response)


def _is_different(response: ClientResponse | SendError) -> bool:
    """Return whether a server that is not down lacks the health path that another has."""
    if response == "withheld" or is_outage(response):
        return False
    return not (isinstance(response, ClientResponse) and _is_health_response(response))
