"""Failover times, and withdrawn addresses that resolvers may still have cached. No I/O."""

from collections.abc import Iterable, Mapping

from dnslb.api.codec import from_time, time_key
from dnslb.api.server_names import (
    NO_SERVER_NAMES,
    server_list,
)
from dnslbctl.text.output import format_time_left, record_value, sanitize
lazy from dnslb.api import messages

FAILOVER_SAMPLES_MAX = 15


def failover_times_s(changes: Iterable[messages.Change]) -> list[float]:
    """Return the latest failover times as the daemon measured them, the newest last."""
    samples = sorted(
        (time_key(change["applied_at"]), seconds)
        for change in changes
        if (seconds := change["failover_seconds"]) is not None
    )
    return [seconds for _, seconds in samples[-FAILOVER_SAMPLES_MAX:]]


def describe_cached_failures(
    changes: Iterable[messages.Change],
    now_s: float,
    server_by_address: Mapping[str, str] = NO_SERVER_NAMES,
    *,
    is_cut: bool,
) -> str:
    """Describe the failed addresses that left DNS less than a TTL ago; "" if there are none.

    With ``is_cut``, earlier changes may be missing.
    """
    expiries_s: dict[tuple[str, str], float] = {}
    withdrawn_keys: set[tuple[str, str]] = set()
    replica_cached_names: set[str] = set()
    applied_changes = (change for change in changes if change["applied_at"])
    for change in sorted(applied_changes, key=lambda change: time_key(change["applied_at"])):
        name = change["name"]
        expiry = change["cached_until"]
        # Keep the latest expiry: a response cached before an earlier change may have had a longer
        # TTL.
        for key in ((name, address) for address in change["before"]):
            expiries_s[key] = max(expiries_s.get(key, 0.0), from_time(expiry) if expiry else 0.0)
        if change.get("replica_cache_seconds"):
            replica_cached_names.add(name)
        if change["failover_seconds"] is not None:
            withdrawn_keys.update((name, address) for address in change["before"])
        withdrawn_keys.difference_update((name, address) for address in change["after"])
    entries = sorted((expiries_s[key], key) for key in withdrawn_keys if expiries_s[key] > now_s)
    if not entries:
        return ""
    last_expiry_s, (name, address) = entries[-1]
    wait_text = format_time_left(last_expiry_s - now_s)
    number = f"at least {len(entries):,}" if is_cut else f"{len(entries):,}"
    subject = f"{number} withdrawn addresses" if len(entries) > 1 else record_value(address)
    addresses = sorted({address for _, (_, address) in entries})
    if not server_by_address.keys().isdisjoint(addresses):
        subject = sanitize(server_list(addresses, server_by_address, 3))
    cause = f"TTL of {sanitize(name)}"
    if name in replica_cached_names:
        cause += ", and the name servers' caches"
    return f"resolvers may still return {subject} for up to {wait_text} ({cause})"
