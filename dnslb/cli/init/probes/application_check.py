"""The request that ``dnslb init`` has chosen to check the application behind a web server."""

from dataclasses import dataclass
from typing import Literal, NamedTuple

from dnslb.cli.init.probes.app_response_detection import BAD_REQUEST_CODES
from dnslb.cli.init.probes.proxied_paths import EMPTY_PROXY_CONFIG, ProxyConfig, unchecked_paths
from dnslb.model.balancers.auto_checks.responses import OK_RANGES
from dnslb.net.http.client import ClientResponse

# No script is among these, because the jail apache-noscript counts each missing one.
HEALTH_PATHS = (
    "/health",  # the health path of Mastodon and Synapse
    "/api/health",  # the health path of Grafana and Metabase
    "/healthz",
    "/readyz",
    "/healthcheck",
    "/up",  # the health path of Rails and Laravel
    "/actuator/health",  # the health path of Spring Boot
    "/-/ready",  # the health path of Prometheus
    "/_health",
    "/ping",
    "/api/healthz",  # the health path of Gitea
    "/_matrix/client/versions",
    "/minio/health/live",
)
type Obstacle = Literal["not-guessed", "refused", "servers-differ", "unfinished"]
"""Why no health path was found. ``not-guessed``: guessing may help, but needs consent."""
type LoginSource = Literal["page", "gateway", "unknown"]
"""What demands a login: a page of the site, a gateway or the web server, or any of these."""


class Exchange(NamedTuple):
    """A GET request that was chosen as a check, and the response to it."""

    path: str
    response: ClientResponse
    may_be_fixed: bool = False
    """Whether nothing distinguishes the response from a fixed response of the web server."""


@dataclass(frozen=True, slots=True)
class ApplicationCheck:
    """The result of searching for a request that reaches the application behind one DNS name."""

    health: Exchange | None = None
    """The request that seems to reach the application, if any. It gives the ``path`` key."""
    failure: Obstacle | None = None
    """Why there is no such request, if the reason is known."""
    unconfirmed_path: str = ""
    """A health path that one server has, and that another could not be asked for."""
    down_servers: tuple[str, ...] = ()
    """The servers on which the chosen health path shows that the application is down."""
    is_rate_limited: bool = False
    """Whether a server returns 503 if requests follow each other too closely."""
    custom_path: str = ""
    """The path that the operator chose, if any."""
    is_static: bool = False
    """Whether the front page, or the given path, evidently comes from the web server itself."""
    is_url: bool = False
    """Whether the check becomes an endpoint URL, rather than an auto-detected check."""
    front_status: int = 0
    """The status of the front page, or of the given path; 0 if there was no response."""
    login: LoginSource | None = None
    """What demands a login on the front page, or on the given path."""
    proxy: ProxyConfig = EMPTY_PROXY_CONFIG

    @property
    def path(self) -> str:
        """The path that the check requests."""
        return self.health.path if self.health else self.custom_path or "/"

    @property
    def has_changing_query(self) -> bool:
        """Whether the daemon adds the query that bypasses caches, as for an auto-detected ``/``."""
        return self.path == "/" and not (self.custom_path or self.is_url)

    @property
    def is_behind_login(self) -> bool:
        """Whether the site asks for a login, and no health endpoint is known to be exempt."""
        # A health endpoint under a prefix may be that of the login service.
        return self.login is not None and (bool(self.custom_path) or self.path not in HEALTH_PATHS)

    @property
    def unchecked_routes(self) -> tuple[str, ...]:
        """The forwarded paths whose upstream may receive no check."""
        return unchecked_paths(self.proxy.routes, [self.path])

    @property
    def expected_statuses(self) -> tuple[int, ...]:
        """The status ranges for the ``expect`` key; empty if the default suffices."""
        if self.health is None or not self.custom_path:
            return ()
        status = self.health.response.status
        return tuple(sorted((*OK_RANGES, status, status))) if status in BAD_REQUEST_CODES else ()

    @property
    def keys(self) -> dict[str, object]:
        """The TOML keys that make the load balancer send the chosen request."""
        settings: dict[str, object] = {}
        # `path = "/"` would turn off the changing query.
        if self.health and self.health.path != "/":
            settings["path"] = self.health.path
        if self.expected_statuses:
            settings["expect"] = list(self.expected_statuses)
        return settings | self.rate_limit_keys

    @property
    def rate_limit_keys(self) -> dict[str, object]:
        """The TOML keys that turn off extra requests, to which a rate limit would return 503.

        By default, dnslb sends a second check at once to confirm a recovery, and to test whether
        the server can spare an idle connection.
        """
        return {"rise": 1, "hold": False} if self.is_rate_limited else {}
