"""The result of a check, and the one place where operating system errors become results.

The same failure always has the same text, because a changed text is reported as a change. A
resource that this machine lacks gives "not checked" (``healthy`` None), never "down".
"""

from __future__ import annotations

import errno
import os
from functools import lru_cache
from typing import NamedTuple, Protocol

from dnslb.model.bounded_text import bounded_message
from dnslb.model.reason import Reason


class CheckResult(NamedTuple):
    """``healthy`` None: the check proves nothing, for a reason that lies with us."""

    healthy: bool | None
    reason: Reason

    @property
    def message(self) -> str:
        """The text for operators."""
        return str(self.reason)

    @property
    def failure(self) -> Reason | None:
        """The reason, unless the check succeeded."""
        return None if self.healthy else self.reason


class RunningCheck(Protocol):
    """A check under way, as its starter holds it. ``delayed_s``: for how long its answer has lain
    here unread, since other checks kept us busy. ``is_connected``: whether the endpoint has taken
    the connection, so that only its answer is missing."""

    @property
    def delayed_s(self) -> float: ...

    @property
    def is_connected(self) -> bool: ...

    def cancel(self) -> None: ...


class CheckFailed(Exception):
    """Carries the result of a check that cannot go on, inside this package."""

    def __init__(self, result: CheckResult) -> None:
        super().__init__(result.reason)
        self.result = result


SUCCESS = CheckResult(True, Reason("other", "success"))
AGAIN = CheckResult(None, Reason("other", "to be made again"))
"""A check that failed while a connection was held, which may have taken its place (`held`)."""
NOTHING_ASKED = CheckResult(True, Reason("other", "unknown"))
"""Protocol ``none``, in healthagent's word."""

REFUSED = Reason("refused")
_WORDS = {
    errno.ECONNRESET: "connection reset",
    errno.ECONNABORTED: "connection aborted",
    errno.EPIPE: "connection reset",
    errno.EHOSTUNREACH: "no route to host",
    errno.EHOSTDOWN: "host is down",
    errno.ENETUNREACH: "network is unreachable",
    errno.EACCES: "refused by a firewall on the way",
}
_REMOTE = {
    errno.ECONNREFUSED: CheckResult(False, REFUSED),
    errno.ETIMEDOUT: CheckResult(False, Reason("timeout")),
    **{code: CheckResult(False, Reason("other", text)) for code, text in _WORDS.items()},
}
_LOCAL_WORDS = {
    errno.EMFILE: "this process has no file descriptor left",
    errno.ENFILE: "this machine has no file descriptor left",
    errno.ENOBUFS: "this machine has no network buffer left",
    errno.ENOMEM: "this machine has no memory left",
    errno.EADDRNOTAVAIL: "this machine has no local port or address left",
    errno.EADDRINUSE: "this machine has no local port or address left",
    errno.EAGAIN: "this machine has no local port or address left",
    errno.ENETDOWN: "this machine's network is down",
    errno.ENETUNREACH: "this machine has no route to it",
    errno.EHOSTUNREACH: "this machine has no route to it",
    errno.EINVAL: "this machine's routes forbid it",
    errno.EACCES: "this machine's firewall or routes forbid it",
    errno.EPERM: "this machine's firewall forbids it",
    errno.EAFNOSUPPORT: "this machine does not speak that kind of address",
}
# What the other side can make of an attempt before `connect` returns. All else that fails there
# never left this machine: connect(2) reports our routes, filters and lack of ports at once, and
# what a host or router on the way says only later, through SO_ERROR.
_REMOTE_AT_ONCE = frozenset({errno.ECONNREFUSED, errno.ECONNRESET, errno.ETIMEDOUT})
_LOCAL_LATER = frozenset(
    {errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM, errno.EADDRNOTAVAIL, errno.ENETDOWN}
)


def failed_at_once(code: int) -> CheckResult:
    """For an errno of ``socket`` or of ``connect`` itself."""
    return _remote(code) if code in _REMOTE_AT_ONCE else _local(code)


def failed_later(code: int) -> CheckResult:
    """For an errno of a connection under way or made."""
    return _local(code) if code in _LOCAL_LATER else _remote(code)


def failed(text: str) -> CheckResult:
    """Return a failure of a kind that no decision depends on."""
    return CheckResult(False, Reason("other", text))


@lru_cache(64)
def timed_out(timeout_s: float) -> CheckResult:
    return CheckResult(False, Reason("timeout", f" after {timeout_s:g} s"))


def not_checked(why: str) -> CheckResult:
    return CheckResult(None, Reason("not-checked", bounded_message(why)))


def _remote(code: int) -> CheckResult:
    return _REMOTE.get(code) or failed(os.strerror(code).lower())


def _local(code: int) -> CheckResult:
    return not_checked(_LOCAL_WORDS.get(code) or os.strerror(code).lower())
