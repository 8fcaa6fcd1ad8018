"""Lists the checks of a name's bare addresses before and after detection."""

from collections.abc import Sequence
from dataclasses import replace

from dnslb.model.balancers.auto_checks.detected import AutoCheck, StoredAutoCheck, as_https
from dnslb.model.balancers.auto_checks.endpoints import (
    detection_checks,
    expand_check,
    tcp_checks,
    with_unverified,
)
from dnslb.model.balancers.auto_checks.kinds import WEB_PROTOCOLS, detection_protocols
from dnslb.model.balancers.loadbalancer import AutoCheckSet, EndpointSpec
from dnslb.model.caches import clearable_cache
from dnslb.model.checks.monitor import (
    HTTP_PORTS,
)

_NO_AUTO_CHECKS = AutoCheckSet()


@clearable_cache(256)
def _shared_addresses(addresses: frozenset[str]) -> frozenset[str]:
    """Return the same object for all names with these addresses; even an empty set is large."""
    return addresses


def checks_before_detection(
    servers: Sequence[EndpointSpec],
    options_path: str = "",
    page_checks: Sequence[EndpointSpec] = (),
) -> AutoCheckSet:
    """Return the checks to run for a name whose auto-detection has not finished.

    Besides the detection checks, this includes the TCP checks that will be needed afterwards.
    Agents fetch the monitor list only periodically, so they would otherwise lack those checks when
    detection finishes. A caller that already has the `detection_checks` passes ``page_checks``.
    """
    if not servers:
        return _NO_AUTO_CHECKS
    never_passed = _shared_addresses(frozenset(endpoint.address for endpoint in servers))
    page_checks = tuple(page_checks) or detection_checks(servers)
    port_checks = tcp_checks(servers, WEB_PROTOCOLS)
    return AutoCheckSet(tuple(servers), page_checks, port_checks, never_passed, options_path)


def checks_after_learn(
    servers: Sequence[EndpointSpec], discarded: StoredAutoCheck, options_path: str
) -> AutoCheckSet:
    """Return the detection checks, under which the servers that were down stay down.

    They tolerate the same certificates as an https check did. Otherwise detection would first
    choose a port check, which those servers may pass.
    """
    was_https = discarded.check.port == HTTP_PORTS["https"]
    unverified = discarded.check.unverified if was_https else ""
    pages = [
        with_unverified(page, unverified if page.monitor.protocol == "https" else "")
        for page in detection_checks(servers)
    ]
    check_set = checks_before_detection(servers, options_path, pages)
    return replace(check_set, unseen=check_set.never_passed.difference(discarded.passed_addresses))


def checks_after_detection(
    servers: Sequence[EndpointSpec], result: StoredAutoCheck, options_path: str
) -> AutoCheckSet:
    """Return the detected checks, and those that would show that a stronger one works."""
    addresses = frozenset(server.address for server in servers)
    return AutoCheckSet(
        tuple(servers),
        tuple(e for server in servers for e in expand_check(server, result.check, options_path)),
        _stronger_checks(servers, result),
        _shared_addresses(addresses.difference(result.passed_addresses)),
        options_path,
        result.failed_addresses,
    )


def _stronger_checks(
    servers: Sequence[EndpointSpec], stored: StoredAutoCheck
) -> tuple[EndpointSpec, ...]:
    """Return the checks that might replace the stored one; see `dnslb.decide.stronger_checks`."""
    check = stored.check
    if check.adds_https:
        return ()
    if check.protocol == "tcp":
        pages = (
            with_unverified(page, "any") if page.monitor.protocol == "https" else page
            for page in detection_checks(servers)
        )
        return *pages, *tcp_checks(servers, ("http", "https"))
    if check.protocol == "http":
        over_https = as_https(check)
        pages = (expand_check(server, over_https)[0] for server in servers)
        return *pages, *tcp_checks(servers, ("https",))
    may_use_http = check.unverified == "any" or (
        check.unverified and not stored.redirecting_address
    )
    if may_use_http and "http" in detection_protocols(servers[0].monitor):
        pages = (expand_check(server, AutoCheck("http", 80))[0] for server in servers)
        return *pages, *tcp_checks(servers, ("http",))
    return ()
