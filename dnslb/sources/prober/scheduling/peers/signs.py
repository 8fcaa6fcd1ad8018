"""The signs of failure that a passing check can show, and how to read them from its result.

No sign is a failure by itself, because it may be normal for a name: its clients may not verify
certificates, or its website may be static. `comparison` decides that.

An expired certificate of an unverified https check counts only if it covers the name. The stock 404
pages are those of nginx, Apache, HAProxy, Traefik and Caddy, which appear after a lost route.
"""

from collections.abc import Iterator
from enum import Enum
from http import HTTPStatus
from typing import NamedTuple

from dnslb.model.checks.check_failure_reason import EXPIRED_NOTICE, Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.checks.response_origin import is_empty_from_caddy
from dnslb.sources.prober.checks.service_base import TlsPass
from dnslb.sources.prober.checks.services.smtp import BrokenTlsPass
from dnslb.sources.prober.checks.web.codec import CheckResponse
from dnslb.sources.prober.checks.web.http import HttpSuccess
from dnslb.sources.prober.result import CheckResult
from dnslb.sources.prober.scheduling.variants.host_trials import HostTrials

_LEARN_ADVICE = "if that is intended, run dnslbctl learn for this name"
_TRAEFIK_NOT_FOUND = b"404 page not found"
"""Traefik's response without a route. Applications in Go may send the same."""
_STOCK_PAGE_TYPES = ("text/html", "text/plain")


class Sign(Enum):
    """A sign of failure. Its value is the reason that is reported once it counts as one."""

    EXPIRED_CERTIFICATE = Reason("certificate-expired", ", but another server's has not")
    BROKEN_STARTTLS = Reason("other", "STARTTLS is offered and fails, but works on another server")
    STATIC_FILE = Reason(
        "other", f"a static error page has replaced the application's page; {_LEARN_ADVICE}"
    )
    PROXY_ERROR_PAGE = Reason(
        "other", f"the proxy's own 404 has replaced the application's; {_LEARN_ADVICE}"
    )
    MISSING_FRONT_PAGE = Reason(
        "other", "the published name's front page returns HTTP 404, but works on another server"
    )

    @property
    def needs_change(self) -> bool:
        """Whether the sign may be one server's design, and so counts only if it is new there."""
        return self in (Sign.STATIC_FILE, Sign.PROXY_ERROR_PAGE, Sign.MISSING_FRONT_PAGE)


class Observation(NamedTuple):
    """The presence of one sign in a passing check. A check that cannot tell has none."""

    sign: Sign
    is_shown: bool
    page: CheckResponse | None = None
    """The response, if the sign depends on its text."""
    started_at: float | None = None
    """When the request began, if it may be an earlier one than the latest."""


def observe_front_page(hosts: HostTrials | None) -> Iterator[Observation]:
    """Yield what the latest named request has found. It also applies to a plain one after it."""
    if hosts is not None and (page := hosts.front_page) is not None:
        yield Observation(Sign.MISSING_FRONT_PAGE, page.is_missing, started_at=page.started_at)


def observe(monitor: Monitor, result: CheckResult) -> Iterator[Observation]:
    """Yield what a passing check shows."""
    if isinstance(result, TlsPass):
        yield Observation(Sign.EXPIRED_CERTIFICATE, result.has_expired)
        if monitor.service == "smtp":
            yield Observation(Sign.BROKEN_STARTTLS, False)
    elif isinstance(result, BrokenTlsPass):
        yield Observation(Sign.BROKEN_STARTTLS, True)
    elif isinstance(result, HttpSuccess) and monitor.kind == "website":
        yield from _observe_website(monitor, result)


def _observe_website(monitor: Monitor, success: HttpSuccess) -> Iterator[Observation]:
    # A certificate for another name is not this website's, whatever its dates.
    if monitor.unverified and success.is_https and success.reason.kind != "untrusted-name":
        yield Observation(Sign.EXPIRED_CERTIFICATE, success.reason == EXPIRED_NOTICE)
    if monitor.other_host:
        return  # For a discovered port, ``learn`` could not accept an intended change.
    if HTTPStatus.OK <= success.status < HTTPStatus.MULTIPLE_CHOICES:
        yield from _observe_page(success)
    elif success.status == HTTPStatus.NOT_FOUND:
        yield from _observe_not_found(success)


def _observe_page(success: HttpSuccess) -> Iterator[Observation]:
    origin = success.origin_sign
    if origin in ("none", "file"):
        yield Observation(Sign.STATIC_FILE, origin == "file", success.response)


def _observe_not_found(success: HttpSuccess) -> Iterator[Observation]:
    """Recognize the proxy by its page; a release may change the application's content type."""
    response = success.response
    origin = success.origin_sign
    is_traefik = response.body_prefix.strip() == _TRAEFIK_NOT_FOUND
    if origin == "proxy" or is_traefik or is_empty_from_caddy(response.headers):
        yield Observation(Sign.PROXY_ERROR_PAGE, True)
    elif origin == "none":
        # A check does not wait for the body, so a stock page may be yet to arrive.
        content_type = response.headers.get("content-type", "").lower()
        if response.body_prefix or not content_type.startswith(_STOCK_PAGE_TYPES):
            yield Observation(Sign.PROXY_ERROR_PAGE, False)
