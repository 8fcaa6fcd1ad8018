"""Examines the HTTP results of ``dnslb check``, to find out whether the application itself
responded, and why a server closed the connection.
"""

from dataclasses import replace

from dnslb.advice.response_origin import PassingCheck
from dnslb.model.balancers.auto_checks.kinds import is_website_check
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.monitor import HTTP_PROTOCOLS, Monitor
from dnslb.sources.prober.checks.diagnosis.protocol_mismatch import find_mismatch
from dnslb.sources.prober.checks.registry import CheckContext, check_once
from dnslb.sources.prober.checks.web.http import HttpSuccess
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import CheckResult


async def diagnose(monitor: Monitor, result: CheckResult, trust_store: TrustStore) -> CheckResult:
    """Return ``result``, or a more exact one if the server expects another protocol."""
    if result.healthy is False and monitor.protocol in HTTP_PROTOCOLS and monitor.cname is None:
        mismatch = await find_mismatch(monitor, trust_store, result.reason)
        return CheckResult(False, mismatch or result.reason)
    return result


async def fetch_accepted_response(
    monitor: Monitor, result: CheckResult, context: CheckContext
) -> HttpSuccess | None:
    """Return the details of an HTTP response that counts as healthy, or None if there is none.

    During auto-detection, a 404 or a redirect counts as a failure, although auto-detection may
    later accept that status. Such a check is repeated here with the status allowed, to get the
    response.
    """
    status = result.reason.status
    if 300 <= status < 500 and is_website_check(monitor) and not monitor.has_own_expect:
        result = await check_once(replace(monitor, expect=(status, status)), context)
    return result if isinstance(result, HttpSuccess) else None


def to_passing_check(endpoint: EndpointSpec, response: HttpSuccess) -> PassingCheck:
    note = None if response.origin_sign == "none" else response.origin_sign
    return PassingCheck(endpoint.address, endpoint.monitor, note, response.status)
