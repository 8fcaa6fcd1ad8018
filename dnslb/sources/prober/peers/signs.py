"""The signs of failure that a passing check can show, and how to read them from its result.

No sign is a failure by itself, because it may be normal for a name: its clients may not verify
certificates, or its website may be static. `comparison` decides that.
"""

from collections.abc import Iterator
from enum import Enum
from typing import NamedTuple

from dnslb.model.checks.check_failure_reason import EXPIRED_NOTICE, Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.service_base import TlsPass
from dnslb.sources.prober.checks.web.http import HttpSuccess
from dnslb.sources.prober.result import CheckResult


class Sign(Enum):
    """A sign of failure. Its value is the reason that is reported once it counts as one."""

    EXPIRED_CERTIFICATE = Reason("certificate-expired", ", but another server's has not")


class Observation(NamedTuple):
    """What one passing check shows about one sign. A check that cannot tell has no observation."""

    sign: Sign
    is_shown: bool


def observe(monitor: Monitor, result: CheckResult) -> Iterator[Observation]:
    """Yield what a passing check shows."""
    if isinstance(result, TlsPass):
        yield Observation(Sign.EXPIRED_CERTIFICATE, result.has_expired)
    elif isinstance(result, HttpSuccess) and monitor.kind == "website":
        yield from _observe_website(monitor, result)


def _observe_website(monitor: Monitor, success: HttpSuccess) -> Iterator[Observation]:
    # A certificate for another name is not this website's, whatever its dates.
    if monitor.unverified and success.is_https and success.reason.kind != "untrusted-name":
        yield Observation(Sign.EXPIRED_CERTIFICATE, success.reason == EXPIRED_NOTICE)
