"""Chooses a name's check from the detection results of its servers."""

from collections.abc import Container, Iterable, Sequence

from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.auto_checks.kinds import WEB_PROTOCOLS
from dnslb.model.balancers.auto_checks.results import DetectionResult
from dnslb.model.checks.monitor import (
    HTTP_PORTS,
    UNVERIFIED_STRICTEST_FIRST,
    Protocol,
    Unverified,
)


def detect_check(results: Sequence[DetectionResult]) -> AutoCheck | None:
    """Return the check that most servers pass, or None if no server responds.

    https wins a tie. Choosing by majority keeps servers from being marked down just because one of
    them was upgraded to https first. Unverified https can only add to a page over http.
    """
    http_hosts = {r.host for r in results if r.protocol == "http" and r.serves_page}
    if http_hosts:
        # With a certificate for another name, port 443 may serve another customer's website.
        results = [result for result in results if result.unverified != "any"]
    if not any(result.unverified and result.host in http_hosts for result in results):
        return _most_passed_check(results)
    check = _most_passed_check([result for result in results if not result.unverified])
    has_https = {result.host for result in results} <= set(https_hosts(results))
    if check is not None and check.protocol == "http" and check.requires_page and has_https:
        return check._replace(unverified="own-name")
    return check


def _most_passed_check(results: Sequence[DetectionResult]) -> AutoCheck | None:
    successes = {protocol: healthy_results(protocol, results) for protocol in WEB_PROTOCOLS}
    scheme = max(WEB_PROTOCOLS, key=lambda protocol: len(successes[protocol]))  # ties go to https
    if not successes[scheme]:
        ports = [HTTP_PORTS[r.protocol] for r in results if r.is_unverifiable_response]
        return AutoCheck("tcp", max(ports)) if ports else None
    statuses = [r.status for r in successes[scheme] if not (r.serves_page or r.redirect)]
    redirect_target = next((result.redirect for result in successes[scheme] if result.redirect), "")
    unverified = most_tolerant(result.unverified for result in successes[scheme])
    status = max(statuses, default=200)
    return AutoCheck(scheme, HTTP_PORTS[scheme], status, redirect_target, unverified)


def most_tolerant(values: Iterable[Unverified]) -> Unverified:
    return max(values, key=UNVERIFIED_STRICTEST_FIRST.index, default="")


def healthy_results(
    protocol: Protocol, results: Iterable[DetectionResult]
) -> list[DetectionResult]:
    """Return the detection results of the servers that count as healthy over ``protocol``.

    If at least half of the working servers return a page or a redirect, only those servers count.
    The rest usually have no site configured for the name.
    """
    successes = [result for result in results if result.protocol == protocol and result.is_working]
    if any(result.serves_page for result in successes):
        # Another server shows that these servers host the redirect's target too.
        successes = [result for result in successes if not result.is_target_down]
    page_results = [result for result in successes if result.serves_page or result.redirect]
    return page_results if 2 * len(page_results) >= len(successes) else successes


def without_misleading_http(
    results: Sequence[DetectionResult], redirecting: Container[str], down_over_https: Container[str]
) -> list[DetectionResult]:
    """Drop the http results that would hide a server's failure over https, as a cache can.

    The servers in ``redirecting`` send clients to https, though perhaps on another port if 443
    works nowhere. Those in ``down_over_https`` failed an https check that ``learn`` has discarded.
    """
    healthy_hosts = {result.host for result in healthy_results("https", results)}
    hosts = set()
    for result in results:
        if result.protocol != "https" or result.host in healthy_hosts:
            continue
        is_redirect_broken = result.host in redirecting and result.fails_for_clients
        is_server_error = result.status >= 500 or result.is_target_down
        is_https_in_use = is_server_error or bool(healthy_hosts)
        if is_https_in_use and (is_redirect_broken or result.host in down_over_https):
            hosts.add(result.host)
    return [result for result in results if result.protocol == "https" or result.host not in hosts]


def failed_hosts(results: Sequence[DetectionResult]) -> set[str]:
    """Return the servers that fail for clients over every protocol."""
    return {r.host for r in results} - {r.host for r in results if not r.fails_for_clients}


def is_https_enough(results: Sequence[DetectionResult]) -> bool:
    """Return whether all servers are healthy over https, so that no http result can beat it."""
    return len(healthy_results("https", results)) == sum(r.protocol == "https" for r in results)


def https_hosts(results: Iterable[DetectionResult]) -> list[str]:
    """Return the servers that return a page over https."""
    return [result.host for result in results if result.protocol == "https" and result.serves_page]


def https_failures(results: Sequence[DetectionResult]) -> list[DetectionResult]:
    """Return the https results of the servers that work only over http.

    An error status does not count, because it shows that the port and the certificate work.
    """
    http_hosts = {result.host for result in healthy_results("http", results)}
    return [
        result
        for result in results
        if result.protocol == "https"
        and result.host in http_hosts
        and result.problem is not None
        and result.problem.kind != "not-checked"
        and not result.problem.status
    ]
