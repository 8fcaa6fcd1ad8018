"""The requests that ``dnslb init`` has chosen to check the application behind a web server."""

from dataclasses import dataclass, field, replace
from typing import Literal, NamedTuple

from dnslb.cli.init.probes.app_response_detection import (
    BAD_REQUEST_CODES,
    forbids_caching,
    is_cacheable,
    is_nginx,
)
from dnslb.cli.init.probes.proxied_paths import EMPTY_PROXY_CONFIG, ProxyConfig, unchecked_paths
from dnslb.model.balancers.auto_checks import OK_RANGES
from dnslb.model.checks.http_options import Method
from dnslb.net.http.client import ClientResponse

HEALTH_PATHS = (
    "/health",  # the health path of Mastodon and Synapse
    "/healthz",
    "/readyz",
    "/healthcheck",
    "/up",  # the health path of Rails and Laravel
    "/api/health",  # the health path of Grafana and Metabase
    "/api/healthz",  # the health path of Gitea
    "/actuator/health",  # the health path of Spring Boot
    "/-/ready",  # the health path of Prometheus
    "/status.php",  # the health path of Nextcloud
    "/health_check.php",  # the health path of Magento
    "/_matrix/client/versions",
    "/minio/health/live",
    "/_health",
    "/ping",
)
API_PREFIX = "/api/"
API_ROUTES = {"/": "pages", API_PREFIX: "API"}
type Obstacle = Literal[
    "rate-limit", "servers-differ", "unfinished", "not-application", "constant", "cache"
]
type LoginSource = Literal["page", "gateway", "unknown"]
"""What demands a login: a page of the site, a gateway or the web server, or any of these."""


class Exchange(NamedTuple):
    """A request that was chosen as a check, and the response to it."""

    method: Method
    path: str
    response: ClientResponse
    may_be_fixed: bool = False
    """Whether nothing distinguishes the response from a fixed response of the web server."""


@dataclass(frozen=True, slots=True)
class ApplicationCheck:
    """The result of searching for requests that reach the application behind one DNS name.

    It has no requests if the search failed.
    """

    health: Exchange | None = None
    """The GET request that reached the application, if any. It gives the ``path`` key."""
    options: Exchange | None = None
    """The OPTIONS request that reached the application, if any.

    It gives the ``options-path`` key.
    """
    may_be_cached: bool = False
    """Whether a cache could answer the GET request in ``health``, and no OPTIONS request was found
    that would bypass the cache.
    """
    failure: Obstacle | None = None
    """Why no suitable GET or OPTIONS request was found, if the reason is known."""
    down_servers: tuple[str, ...] = ()
    """The servers whose web server responds while their application does not."""
    is_rate_limited: bool = False
    """Whether a server returns 503 if requests follow each other too closely."""
    custom_path: str = ""
    """The path that the operator chose, if any."""
    is_static: bool = False
    """Whether the front page, or the given path, evidently comes from the web server itself."""
    front_status: int = 0
    """The status of the front page; 0 if there was no response."""
    front_page_response: ClientResponse | None = field(default=None, compare=False)
    is_options_only: bool = False
    """Whether the check sends no GET request, not even for the front page."""
    login: LoginSource | None = None
    """What demands a login, if even a request for a page that does not exist needs one."""
    proxy: ProxyConfig = EMPTY_PROXY_CONFIG
    has_separate_api: bool = False
    """Whether the responses under /api/ name other software than those at the top level."""

    @property
    def chosen_requests(self) -> tuple[Exchange, ...]:
        return tuple(filter(None, (self.health, self.options)))

    @property
    def is_behind_login(self) -> bool:
        """Whether the site asks for a login, and no health endpoint is known to be exempt."""
        get_check = self.health
        if get_check is None or get_check.may_be_fixed or self.custom_path:
            return self.login is not None
        # A health endpoint under a prefix may be that of the login service.
        return self.login is not None and get_check.path.partition("?")[0] not in HEALTH_PATHS

    @property
    def unchecked_routes(self) -> tuple[str, ...]:
        """The forwarded paths whose upstream may receive no check."""
        paths = [exchange.path for exchange in self.chosen_requests]
        if self.health is None and not self.is_options_only:
            paths.append(self.custom_path or "/")
        return unchecked_paths(API_ROUTES if self.has_separate_api else self.proxy.routes, paths)

    def as_single_request(self) -> ApplicationCheck:
        """Return the result for an endpoint URL, which cannot send both GET and OPTIONS."""
        if self.options is None:
            return self
        get_check = self.health
        if get_check is None and self.custom_path:
            return replace(self, options=None)
        if get_check is None and self.front_page_response is not None and self.options.path == "/":
            get_check = Exchange("GET", "/", self.front_page_response, self.options.may_be_fixed)
        if get_check is None or self.proxy.has_cache:
            return replace(self, health=None, is_options_only=True)
        needs_header = bool(self.custom_path) or (self.is_static and get_check.path in HEALTH_PATHS)
        is_get_weaker = get_check.may_be_fixed and not self.options.may_be_fixed
        if is_get_weaker or may_hit_cache(get_check.response, needs_header=needs_header):
            return replace(self, health=None, is_options_only=True)
        # GET detects more, since OPTIONS may skip the application's handler.
        return replace(self, health=get_check, options=None)

    @property
    def expected_statuses(self) -> tuple[int, ...]:
        """The status ranges for the ``expect`` key; empty if the default suffices."""
        if self.health and self.health.path != "/":
            status = self.health.response.status
            needs_key = status == 404 or status in BAD_REQUEST_CODES
        else:
            # For the front page, auto-detection accepts the other client errors by itself.
            status = self.front_status
            needs_key = status == 400 and not self.custom_path and bool(self.health or self.options)
        return tuple(sorted((*OK_RANGES, status, status))) if needs_key else ()

    @property
    def keys(self) -> dict[str, object]:
        """The TOML keys that make the load balancer send the chosen requests."""
        settings: dict[str, object] = {}
        if self.health and self.health.path != "/":
            settings["path"] = self.health.path
        if self.expected_statuses:
            settings["expect"] = list(self.expected_statuses)
        if self.options:
            settings["options-path"] = self.options.path
        return settings | self.rate_limit_keys

    @property
    def rate_limit_keys(self) -> dict[str, object]:
        """The TOML keys that turn off extra requests, to which a rate limit would return 503.

        By default, dnslb sends a second check at once to confirm a recovery, and to test whether
        the server can spare an idle connection.
        """
        return {"rise": 1, "hold": False} if self.is_rate_limited else {}


def may_hit_cache(page: ClientResponse, *, needs_header: bool = False) -> bool:
    """Return whether a cache may answer a GET request. nginx's cache shows no sign of itself."""
    return is_cacheable(page) or (is_nginx(page) and not needs_header and not forbids_caching(page))
