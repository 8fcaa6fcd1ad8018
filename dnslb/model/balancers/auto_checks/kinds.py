"""Tells the kinds of checks apart, and what a website check requests and accepts."""

from dnslb.model.balancers.auto_checks.responses import REDIRECT_RANGE
from dnslb.model.checks.http_options import HttpOptions
from dnslb.model.checks.monitor import (
    HTTP_PORTS,
    WEBSITE_KINDS,
    Monitor,
    Protocol,
)

WEB_PROTOCOLS: tuple[Protocol, ...] = ("https", "http")


def website_host(name: str) -> str:
    """Return the host name that checks request for a DNS name, which may be a wildcard."""
    return f"www{name[1:]}" if name.startswith("*.") else name


def detection_protocols(monitor: Monitor) -> tuple[Protocol, ...]:
    """Return the protocols to try; only https if there are headers, which may hold a password."""
    return ("https",) if monitor.http is not None and monitor.http.headers else WEB_PROTOCOLS


def is_options_check(monitor: Monitor) -> bool:
    return monitor.kind == "options"


def client_url(monitor: Monitor) -> str:
    """Return the URL as clients see it (``https://www.example.org/``); "" for a non-HTTP check."""
    if monitor.protocol not in HTTP_PORTS:
        return ""
    return f"{monitor.protocol}://{monitor.host_header}{monitor.shown_path}"


def is_website_check(monitor: Monitor) -> bool:
    """Return whether ``monitor`` is an auto-detected HTTP check, not an explicit URL."""
    return monitor.kind in WEBSITE_KINDS


def may_bypass_caches(monitor: Monitor) -> bool:
    """Return whether a check gets a website's front page without a configured ``path``."""
    is_get = monitor.http is None or monitor.http.method == "GET"
    is_front_page = monitor.kind == "website" and monitor.path == "/"
    return is_front_page and is_get and monitor.bypasses_caches is None


def accepts_redirect(monitor: Monitor) -> bool:
    """Return whether detection has made a website check pass on a redirect, unfollowed."""
    is_detected = monitor.kind == "website" and not monitor.has_own_expect
    return is_detected and monitor.expect[:2] == REDIRECT_RANGE


def following_redirects(monitor: Monitor) -> Monitor:
    """Return a check that `accepts_redirect`, changed to follow the redirect instead."""
    return monitor.replace_unchecked(expect=monitor.expect[2:])


def is_paced_url(monitor: Monitor) -> bool:
    return monitor.kind == "paced-url"


def url_on_any_server(monitor: Monitor) -> tuple[str | None, int, str | None, bool]:
    """Return what the checks of one website on several servers have in common."""
    return monitor.host_header, monitor.port, monitor.path, is_options_check(monitor)


def is_port_check(monitor: Monitor) -> bool:
    return monitor.kind == "port"


def may_be_unverified(monitor: Monitor) -> bool:
    """Return whether a website check can pass without the credentials that it would omit."""
    options = monitor.http or HttpOptions()
    needs_login = bool(options.headers) and (monitor.has_own_expect or bool(options.body))
    return options.client_certificate is None and not needs_login
