"""Reports the status of a passing website check where detection needs it.

A vote says only that a check passes. Detection must also know if it passes with a 403 or 429, with
a page although it accepts less, or with a trusted certificate although it tolerates others; see
`dnslb.decide.stronger_checks`. Most passes need no notice, which keeps the reports small.
"""

from dnslb.model.balancers.auto_checks.responses import (
    HTTP_FORBIDDEN,
    HTTP_TOO_MANY_REQUESTS,
    OK_RANGES,
    is_page_status,
)
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.result import CheckResult


def with_notice(monitor: Monitor, result: CheckResult) -> CheckResult:
    """Return the result for the vote, with the notice that it needs."""
    if not result.healthy or monitor.kind != "website":
        return result
    status = result.http_status
    if result.reason.is_notice:
        return CheckResult(True, result.reason._replace(status=status))
    is_verified_now = monitor.unverified and monitor.protocol == "https"
    if is_verified_now or _is_news(monitor, status):
        return CheckResult(True, Reason("response", status=status))
    return result


def _is_news(monitor: Monitor, status: int) -> bool:
    if monitor.has_own_expect:
        return False
    if monitor.usual_statuses is None:
        return status in (HTTP_FORBIDDEN, HTTP_TOO_MANY_REQUESTS)
    accepts_less = bool(monitor.usual_statuses) or monitor.expect != OK_RANGES
    return accepts_less and is_page_status(status)
