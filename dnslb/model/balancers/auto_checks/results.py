"""Interprets the outcome of a detection check as the response that a client would get."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from dnslb.model.balancers.auto_checks.responses import (
    BAD_HOST_CODES,
    HTTP_NOT_FOUND,
    HTTP_TOO_MANY_REQUESTS,
    NO_SITE,
    OK_RANGES,
    is_application_failure,
    is_in_ranges,
)
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.check_failure_reason import (
    CAUSE_TEXTS,
    CERTIFICATE_ERROR_KINDS,
    FailureCause,
    Reason,
    ReasonKind,
)
from dnslb.model.checks.monitor import (
    Protocol,
    Unverified,
)

_HTTP_MOVED = 301
UNVERIFIED_BY_NOTICE: Mapping[ReasonKind, Unverified] = {
    "response": "",
    "untrusted": "own-name",
    "untrusted-name": "any",
}
"""What an https check must tolerate in order to pass, by the kind of its notice."""
_DISPUTED_REASON = Reason("other", "works for some agents but fails for others")


class DetectionResult(NamedTuple):
    """The result of one detection check: what a client gets from one server over one protocol."""

    protocol: Protocol
    host: str
    status: int = 0
    redirect: str = ""
    """The scheme and authority of a redirect to another host, if any."""
    problem: Reason | None = None
    """Why there was no usable response; None if there was one."""
    cause: FailureCause | None = None
    """A recognized reason for the failure or the status code, such as a missing client
    certificate.
    """
    target_failure: Reason | None = None
    """The 5xx response or the timeout that ``redirect`` has led to on the same server, if any."""
    unverified: Unverified = ""
    """What a check may have to tolerate in order to get this response."""

    @property
    def is_working(self) -> bool:
        """Whether a client would consider this response to come from a working server."""
        if 300 <= self.status < 400:
            return bool(self.redirect)
        return 200 <= self.status < 500 and self.status not in BAD_HOST_CODES

    @property
    def is_target_down(self) -> bool:
        return self.target_failure is not None

    @property
    def serves_page(self) -> bool:
        return is_in_ranges(OK_RANGES, self.status)

    @property
    def is_unverifiable_response(self) -> bool:
        """Whether the server responded in a way that a browser might accept but the check cannot.

        Browsers support HTTP/2 and may trust other certificates.
        """
        problem_kind = self.problem and self.problem.kind
        return problem_kind in CERTIFICATE_ERROR_KINDS or problem_kind == "not-http"

    @property
    def fails_for_clients(self) -> bool:
        """Whether no client can use the website here, whichever check suits the name.

        A 404 leaves that open, because an API may have no front page. So does a self-signed
        certificate, which clients may trust.
        """
        if self.problem is None:
            return self.status >= 500 or self.is_target_down
        if self.is_unverifiable_response or self.cause is not None:
            return False
        is_inconclusive = self.problem.kind == "not-checked" or self.problem == _DISPUTED_REASON
        return self.problem == NO_SITE or not (is_inconclusive or 0 < self.problem.status < 500)

    def __str__(self) -> str:
        if failure := self.problem or self.target_failure:
            return f"{self.protocol} {failure}"
        text = f"{self.protocol} {self.status}"
        if self.cause is not None:
            return f"{text} ({CAUSE_TEXTS[self.cause]})"
        if self.status in BAD_HOST_CODES:
            return f"{text} (the server may not be configured for this host name)"
        return f"{text} (redirect to {self.redirect})" if self.redirect else text


def detection_result(endpoint: EndpointSpec, failure: Reason | None) -> DetectionResult:
    """Convert the outcome of a detection check into the response that a client would get.

    ``failure`` is the reason why the check failed. If it passed, that is its notice or None.
    """
    result = DetectionResult(endpoint.monitor.protocol, endpoint.monitor.host)
    result = result._replace(unverified=endpoint.monitor.unverified)
    if failure is None:
        return result._replace(status=200)
    if failure.is_at_www_twin and endpoint.monitor.path == "/":
        # ``www`` may be hosted elsewhere, in which case the redirect is all that this server does.
        return result._replace(
            status=_HTTP_MOVED,
            redirect=failure.leads_to,
            target_failure=failure if is_application_failure(failure) else None,
        )
    if failure.is_notice:
        is_429 = failure.status == HTTP_TOO_MANY_REQUESTS
        unverified = UNVERIFIED_BY_NOTICE.get(failure.kind, result.unverified)
        return result._replace(status=failure.status if is_429 else 200, unverified=unverified)
    if failure.kind == "default-page":
        return result._replace(status=HTTP_NOT_FOUND, problem=NO_SITE)
    # An error status is acceptable for "/", since a site may have no front page, but not for a
    # configured path.
    if not failure.status or endpoint.monitor.path != "/":
        return result._replace(problem=failure, cause=failure.cause)
    return result._replace(status=failure.status, redirect=failure.leads_to, cause=failure.cause)


def majority_result(results: Sequence[DetectionResult], quorum: int) -> DetectionResult | None:
    """Return the majority's detection result, or None if fewer than ``quorum`` agents have
    reported.

    If there is no majority for either outcome, the result is a failure.
    """
    if len(results) < quorum:
        return None
    successes = [result for result in results if result.is_working]
    failures = [result for result in results if not result.is_working]
    for group in (successes, failures):
        if len(group) >= quorum:
            return Counter(group).most_common(1)[0][0]
    return DetectionResult(failures[0].protocol, failures[0].host, problem=_DISPUTED_REASON)
