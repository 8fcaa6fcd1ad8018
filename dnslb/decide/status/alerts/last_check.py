"""Chooses the failed check that an alert quotes."""

from collections.abc import Iterable

from dnslb.model.checks.check_failure_reason import CACHE_NOTE, Reason
from dnslb.model.views.status import DownAddress


def describe_last_check(errors: Iterable[tuple[DownAddress, Reason]]) -> str:
    """Return the text to append about the latest failure, which is what has caused the alert.

    A new process may not know when the addresses failed. The last one then is still in DNS.
    """
    errors = list(errors)
    if not errors:
        return ""
    failure, reason = max(errors, key=lambda pair: (pair[0].last_up_mono, pair[0].published))
    # Agents look for a cached copy of only the first few websites of a server.
    with_note = reason._replace(detail=reason.detail + CACHE_NOTE)
    failure, reason = next((pair for pair in errors if pair[1] == with_note), (failure, reason))
    return f". Last check of {failure.address.removesuffix('.')}: {reason}"
