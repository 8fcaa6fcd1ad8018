"""Health check results, and the translation of operating system errors into them.

The same failure always yields the same text, because a changed text is reported as a change. A lack
of local resources yields "not checked" (``healthy`` is None), never "down".
"""

import errno
import os
from functools import lru_cache
from typing import NamedTuple, Protocol

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.echoed_secrets import redact_reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.sanitize_text import sanitize_message


class CheckResult(NamedTuple):
    """The outcome of one health check."""

    healthy: bool | None
    """Whether the check succeeded; None if a local problem made it inconclusive."""
    reason: Reason

    @property
    def message(self) -> str:
        """The reason as display text."""
        return str(self.reason)

    @property
    def failure(self) -> Reason | None:
        """The reason if the check failed or was inconclusive; None if it succeeded."""
        return None if self.healthy else self.reason

    @property
    def http_status(self) -> int:
        """The status code of the HTTP response that decided the check; 0 if there is none."""
        return self.reason.status

    def redacted(self, monitor: Monitor) -> CheckResult:
        """Return this result without the secrets of ``monitor``. Call it before passing one on."""
        if self is PASS_RESULT or (reason := redact_reason(monitor, self.reason)) is self.reason:
            return self
        return CheckResult(self.healthy, reason)


class Progress:
    """The partial result of a running check."""

    failure: CheckResult | None = None
    """The result to report in place of a plain timeout, such as for a wrong response."""


class RunningCheck(Protocol):
    """A handle for a check in flight.

    ``delayed_s`` is how long the check has waited for this process, which was busy with other
    checks. ``is_connected`` is True once the endpoint has accepted the connection and only its
    response is outstanding. ``failure_so_far`` is its `Progress.failure`.
    """

    @property
    def delayed_s(self) -> float: ...

    @property
    def is_connected(self) -> bool: ...

    @property
    def failure_so_far(self) -> CheckResult | None: ...

    def cancel(self) -> None: ...


class CheckFailed(Exception):
    """Internal exception that aborts a check and carries its result."""

    def __init__(self, result: CheckResult) -> None:
        super().__init__(result.reason)
        self.result = result


def failed(text: str) -> CheckResult:
    """Return a failed result with the free-form message ``text``."""
    return CheckResult(False, Reason("other", text))


PASS_RESULT = CheckResult(True, Reason("other", "success"))
RETRY_RESULT = CheckResult(None, Reason("other", "the check will be retried"))
"""The result of a failed check that must be retried, because dnslb's own idle connection to the
server may have caused the failure.
"""
ALWAYS_HEALTHY_RESULT = CheckResult(True, Reason("other", "unknown"))
"""The result for protocol ``none``, with the message that the Go healthagent uses."""

REFUSED = Reason("refused")
_REMOTE_ERROR_RESULTS = {
    errno.ECONNREFUSED: CheckResult(False, REFUSED),
    errno.ETIMEDOUT: CheckResult(False, Reason("timeout")),
    errno.ECONNRESET: failed("connection reset"),
    errno.ECONNABORTED: failed("connection aborted"),
    errno.EPIPE: failed("connection reset"),
    errno.EHOSTUNREACH: failed("no route to host"),
    errno.EHOSTDOWN: failed("host is down"),
    errno.ENETUNREACH: failed("network is unreachable"),
    errno.EACCES: failed("rejected by a firewall on the network path"),
}
_LOCAL_ERROR_TEXTS = {
    errno.EMFILE: "this process has too many open files",
    errno.ENFILE: "this machine has too many open files",
    errno.ENOBUFS: "this machine is out of network buffer space",
    errno.ENOMEM: "this machine is out of memory",
    errno.EADDRNOTAVAIL: "this machine has no free port or source address",
    errno.EADDRINUSE: "this machine has no free port or source address",
    errno.EAGAIN: "this machine has no free port or source address",
    errno.ENETDOWN: "this machine's network is down",
    errno.ENETUNREACH: "this machine has no route to the endpoint",
    errno.EHOSTUNREACH: "this machine has no route to the endpoint",
    errno.EINVAL: "blocked by this machine's routing table",
    errno.EACCES: "blocked by this machine's firewall or routing table",
    errno.EPERM: "blocked by this machine's firewall",
    errno.EAFNOSUPPORT: "this machine does not support the address family (IPv4 or IPv6)",
}
# The only errors from `connect` itself that can come from the remote side. All others are local:
# connect(2) reports local routing, firewall and port exhaustion errors immediately, whereas errors
# from remote hosts and routers arrive later through SO_ERROR.
_IMMEDIATE_REMOTE_ERRNOS = frozenset({errno.ECONNREFUSED, errno.ECONNRESET, errno.ETIMEDOUT})
_DELAYED_LOCAL_ERRNOS = frozenset(
    {errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM, errno.EADDRNOTAVAIL, errno.ENETDOWN}
)


def immediate_error_result(code: int) -> CheckResult:
    """Return the check result for an errno raised directly by ``socket`` or ``connect``."""
    return _remote_error_result(code) if code in _IMMEDIATE_REMOTE_ERRNOS else _local_error(code)


def delayed_error_result(code: int) -> CheckResult:
    """Return the check result for an errno on a pending or established connection."""
    return _local_error(code) if code in _DELAYED_LOCAL_ERRNOS else _remote_error_result(code)


@lru_cache(64)
def timed_out(timeout_s: float) -> CheckResult:
    return CheckResult(False, Reason("timeout", f" after {timeout_s:g} s"))


def inconclusive(reason: str) -> CheckResult:
    """Return an inconclusive result, for a check that a local problem prevented."""
    return CheckResult(None, Reason("not-checked", sanitize_message(reason)))


def _remote_error_result(error_code: int) -> CheckResult:
    return _REMOTE_ERROR_RESULTS.get(error_code) or failed(os.strerror(error_code).lower())


def _local_error(error_code: int) -> CheckResult:
    return inconclusive(_LOCAL_ERROR_TEXTS.get(error_code) or os.strerror(error_code).lower())
