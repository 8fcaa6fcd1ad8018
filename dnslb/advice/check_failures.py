"""Advice on HTTP checks that fail for a known cause, and on auto-detection that finds no check."""

from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from typing import assert_never

from dnslb.api.server_names import server_labels
from dnslb.api.text import and_more, join_limited
from dnslb.model.balancers.auto_checks.responses import BAD_HOST_CODES
from dnslb.model.balancers.auto_checks.results import DetectionResult
from dnslb.model.checks.check_failure_reason import LIMITER_ADVICE, FailureCause, Reason
from dnslb.model.grouping import group_pairs
from dnslb.model.names import plain_name

_FAILURES_SHOWN_MAX = 3


def client_cert_expiry_warning(path: str, expires_wall: float) -> str:
    """Return the warning for a check's client certificate that expires soon or has expired."""
    expiry = datetime.fromtimestamp(expires_wall, UTC)
    return (
        f"the client certificate {path} has the expiry date {expiry:%Y-%m-%d %H:%M}Z; after that, "
        "checks of servers that require it have no result, so those servers cannot fail over"
    )


def describe_limiter(address: str, status: int) -> str:
    """Return the warning for an address that has rejected a command's requests."""
    return (
        f"{address} seems to have a rate limit or a ban, because it rejected some requests with "
        f"HTTP {status}. The agents send it fewer than two requests a second, and slow down if it "
        "rejects those; exempt them if its limit is lower"
    )


def describe_presumed_ban(address: str, status: int) -> str:
    """Return the warning for an address that has rejected all requests of ``dnslb check``."""
    return (
        f"{address} rejected every request with HTTP {status}, so its websites may not have been "
        "reached. If that is a ban, as after an earlier run, try again in a minute. If they "
        "normally return that status, no action is needed"
    )


def cause_advice(cause: FailureCause) -> str:
    """Return how to fix a check that fails because of ``cause``."""
    match cause:
        case "client-certificate":
            return "set client-crt and client-key to a certificate that the server accepts"
        case "http2":
            return "use a port that speaks HTTP/1.1, a tcp:// or tls:// check, or an exec check"
        case "intermediate-certificate":
            return (
                "serve the full chain (fullchain.pem), or set ca to the CA that signed the "
                "certificate"
            )
        case "proxy-protocol":
            return "set proxy-protocol = true"
        case "moved":
            return "set expect = [200, 399] to accept the redirect"
        case _:
            assert_never(cause)


def describe_detection_failure(name: str, results: Iterable[DetectionResult]) -> str:
    """Return a message that explains, server by server, why auto-detection failed for ``name``."""
    # `detection_failure_advice` gives that advice once.
    by_host = group_pairs((r.host, str(r).removesuffix(f"; {LIMITER_ADVICE}")) for r in results)
    lines = [f"{host}: {', '.join(result_texts)}" for host, result_texts in by_host.items()]
    text = "; ".join(lines[:_FAILURES_SHOWN_MAX]) + and_more(len(lines) - _FAILURES_SHOWN_MAX, "; ")
    return (
        f"cannot auto-detect a health check for {name}, because no server returns a usable HTTP "
        f"response ({text})"
    )


def describe_https_failures(
    name: str, failures: Sequence[DetectionResult], server_by_address: Mapping[str, str]
) -> str:
    """Return a sentence that says on which servers HTTPS fails, and why."""
    servers = join_limited(server_labels([failure.host for failure in failures], server_by_address))
    reasons = "; ".join(dict.fromkeys(str(failure.problem) for failure in failures))
    return f"HTTPS for {plain_name(name)} fails on {servers}: {reasons}"


def describe_untrusted(
    name: str, notices: Sequence[tuple[str, Reason]], server_by_address: Mapping[str, str]
) -> str:
    """Return a sentence that says which servers pass unverified, and why."""
    servers = join_limited(server_labels([address for address, _ in notices], server_by_address))
    reasons = "; ".join(
        dict.fromkeys(notice.detail or str(Reason("certificate-name")) for _, notice in notices)
    )
    return (
        f"{plain_name(name)} is checked over HTTPS without verifying the certificate of {servers} "
        f"({reasons}), and without credentials"
    )


HTTPS_ADVICE = "serve HTTPS with a valid certificate on every server"
CA_ADVICE = 'configure the CA that signed their certificate: ca = "/path/to/ca.pem"'
_UNTRUSTED_ADVICE = f"install a valid certificate for this name on the servers, or {CA_ADVICE}"
_HTTP_ONLY_ADVICE = "if clients use only HTTP, write the endpoints as http://ADDRESS/"
_CERTIFICATE_ADVICE = {
    "certificate-name": "install a certificate for this name on the servers, or set server-name to "
    "a name in their certificate",
    "certificate-expired": "renew the servers' certificate",
    "certificate": CA_ADVICE,
}


def untrusted_advice(*, has_http: bool) -> str:
    """Return advice for a name that is checked unverified, and perhaps over HTTP too."""
    return f"{_HTTP_ONLY_ADVICE}; otherwise {_UNTRUSTED_ADVICE}" if has_http else _UNTRUSTED_ADVICE


def detection_failure_advice(results: Iterable[DetectionResult]) -> str:
    """Return advice for the operator when auto-detection has failed with these results."""
    results = tuple(results)
    for result in results:
        if result.cause is not None:
            return cause_advice(result.cause)
    if any(r.problem and r.problem.detail.endswith(LIMITER_ADVICE) for r in results):
        return LIMITER_ADVICE
    problem_kinds = {result.problem.kind for result in results if result.problem is not None}
    status_codes = {r.status or (r.problem.status if r.problem else 0) for r in results}
    if status_codes & BAD_HOST_CODES:
        return (
            "if the servers do not know this host name, add it to their configuration or set "
            "host-header; if they reject only this path, set path to one that works"
        )
    if max(status_codes, default=0) >= 500:
        return "check the servers' logs: they return an HTTP error"
    for problem_kind, advice in _CERTIFICATE_ADVICE.items():
        if problem_kind in problem_kinds:
            return advice
    if any(result.problem and result.problem.status for result in results):
        return "set path to one that works, or set expect to the status code of a healthy server"
    if any(result.is_unverifiable_response for result in results):
        return "no action is needed if a TCP check of the port is sufficient"
    host = results[0].host if results else "192.0.2.1"
    host = f"[{host}]" if ":" in host else host
    hint = "make sure that no firewall blocks the agents; " if "timeout" in problem_kinds else ""
    return (
        f"{hint}if this is not a website, replace the bare address with an endpoint URL such "
        f"as smtp://{host}, tcp://{host}:PORT or ping://{host}"
    )
