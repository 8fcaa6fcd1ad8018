"""Chooses the failed check that an alert quotes."""

from collections.abc import Iterable

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.views.status import DownAddress


def describe_last_check(errors: Iterable[tuple[DownAddress, Reason]]) -> str:
    """Return the text to append about the latest failure, which is what has caused the alert.

    A new process may not know when the addresses failed. The last one then is still in DNS.
    """
    latest = max(errors, key=lambda pair: (pair[0].last_up_mono, pair[0].published), default=None)
    if latest is None:
        return ""
    failure, reason = latest
    return f". Last check of {failure.address.removesuffix('.')}: {reason}"
