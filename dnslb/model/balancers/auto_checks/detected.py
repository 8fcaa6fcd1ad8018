"""The check that was detected for a name, and what is stored with it."""

from collections.abc import Mapping
from typing import NamedTuple

from dnslb.model.balancers.auto_checks.kinds import detection_protocols, may_be_unverified
from dnslb.model.balancers.auto_checks.responses import HTTP_NOT_FOUND, NO_SITE
from dnslb.model.balancers.auto_checks.results import DetectionResult
from dnslb.model.checks.monitor import (
    HTTP_PORTS,
    Monitor,
    Protocol,
    Unverified,
)


class AutoCheck(NamedTuple):
    """The health check that dnslb auto-detected for the servers of one DNS name.

    The protocol is ``tcp`` if the servers respond, but their HTTP responses do not show whether
    they are healthy.
    """

    protocol: Protocol
    port: int
    status: int = 200
    """The HTTP status seen during detection: 200 if the healthy servers returned a page, and
    otherwise the highest status code that they returned.
    """
    leads_to: str = ""
    """The target of the servers' redirect to another host, if any."""
    unverified: Unverified = ""
    """Which rejected certificates the check tolerates. With ``http``, see `adds_https`."""

    @property
    def adds_https(self) -> bool:
        """Whether the servers must pass unverified https in addition to http.

        Port 443 may serve something else, such as a panel with a self-signed wildcard certificate.
        """
        return self.protocol == "http" and bool(self.unverified)

    @property
    def protocols(self) -> tuple[Protocol, ...]:
        return ("http", "https") if self.adds_https else (self.protocol,)

    def over(self, protocol: Protocol) -> AutoCheck:
        """Return this check with another web protocol, on its standard port."""
        return self._replace(protocol=protocol, port=HTTP_PORTS[protocol])

    @property
    def requires_page(self) -> bool:
        return self.status == 200 and not self.leads_to

    def accepts(self, result: DetectionResult) -> bool:
        """Return whether a server with this result over the check's protocol passes it."""
        if result.problem == NO_SITE:
            return self.status == HTTP_NOT_FOUND
        if result.redirect:
            return bool(self.leads_to)
        return result.serves_page or (result.is_working and self.status != 200)


UNDETECTED = AutoCheck("none", 0)
"""The stored check of a name between ``learn`` and the end of its new detection.

It has the port and the tolerance of the check that ``learn`` has discarded.
"""


class StoredAutoCheck(NamedTuple):
    """The stored result of auto-detection for one name."""

    check: AutoCheck
    passed_addresses: tuple[str, ...] = ()
    """The addresses that have passed the check at least once, or were down at ``learn``.

    For these, a failure of the check means down, and not unknown.
    """
    redirecting_address: str = ""
    """For an http check, an address that redirected it to https when it last passed, if any.

    For an unverified https check, one that has done so, which shows that clients use https.
    """
    failed_addresses: tuple[str, ...] = ()
    """The addresses that failed for clients over every protocol during detection, or that have a
    certificate which no client accepts (`dnslb.decide.refused_certificates`).

    An address leaves this list when it passes, or responds in a way that clients may accept.
    """
    detected_wall: float = 0.0
    """Since when the check has accepted its status; 0 if an earlier release detected it."""
    usual_statuses: tuple[int, ...] | None = None
    """`Monitor.usual_statuses`. For an earlier release's check, None until the servers pass it."""
    generation: int = 0
    """`Monitor.generation`."""
    http_only_addresses: tuple[str, ...] = ()
    """For an http check, the addresses that have lacked HTTPS while another address had it.

    Their failure must not move the name to HTTPS, which they could not pass on their return.
    """


type AutoChecks = Mapping[str, StoredAutoCheck]
"""The auto-detection results by load balancer name."""


def as_https(check: AutoCheck) -> AutoCheck:
    """Return the most tolerant https check that may replace an http check.

    If HTTP serves a page, a certificate for another name suggests another customer's website.
    """
    unverified: Unverified = "own-name" if check.requires_page else "any"
    return check.over("https")._replace(unverified=unverified)


def is_applicable(check: AutoCheck, monitor: Monitor) -> bool:
    """Return whether a stored check can be used with the name's current settings."""
    if check.unverified and not may_be_unverified(monitor):
        return False
    return check.protocol in ("tcp", *detection_protocols(monitor))
