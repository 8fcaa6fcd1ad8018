"""Formats the text that explains overrides, changes and lagging servers to operators.

Nothing here affects DNS.
"""

import shlex
from collections.abc import Sequence
from datetime import UTC, datetime

from dnslb.advice.many_zones import notify_rate_advice
from dnslb.api.text import join_limited
from dnslb.model.dns.records import ServerLag, serial_distance
from dnslb.model.explanation import Explanation, HealthCount
from dnslb.model.operator_commands import OVERRIDE_PARTICIPLES, Cordon, Override, Pause
from dnslb.model.state.decision_settings import Settings
from dnslb.model.windows import Window

_REASON_LENGTH_MAX = 100
RCODE_KEY_REFUSED = "KEY REFUSED"
"""The `ServerLag.rcode` of a server that rejects our TSIG key."""
_RCODE_TRUNCATED = "TRUNCATED"
"""The `ServerLag.rcode` of a server that truncates its UDP response and is unreachable over TCP."""
_IPS_SHOWN_MAX = 3
NO_MAJORITY_PREFIX = "health is unknown, because"
"""The phrase that describes an endpoint on which the agents have no majority.

``dnslb demo`` hides the events that contain this phrase.
"""


def describe_pending_failback(addresses: Sequence[str]) -> str:
    """Describe recovered addresses that await manual failback."""
    stay_verb = "stays" if len(addresses) == 1 else "stay"
    address_list = join_limited(addresses)
    return f"{address_list} recovered, but {stay_verb} out of DNS until approved (manual failback)"


def describe_override(override: Override) -> str:
    """Describe an override and its expiry, e.g. ``drained by kim until T (reason "disk swap")``."""
    text = f"{OVERRIDE_PARTICIPLES[override.kind]} by {override.by}"
    if override.expires_wall is not None:
        text += f" until {format_time(override.expires_wall)}"
    return text + _format_reason_suffix(override, override.reason)


def format_clear_command(override: Override, settings: Settings) -> str:
    """Return the command line that clears exactly this override."""
    lb_option = f" --lb {settings.unambiguous_name(override.lb)}" if override.lb else ""
    command = f"dnslbctl{lb_option} clear {shlex.quote(override.endpoint)}"
    # Without a reason, the command would end a drain together with the force above it.
    if override.is_over_drain or override.yields_to_force_up:
        command += f" --reason {shlex.quote(override.reason)}"
    return command


def describe_released_name(name: str) -> str:
    """Name a released name that keeps an address in DNS, with the step that removes it."""
    command = f"dnslbctl release {name} --delete"
    return f"{name}, which is no longer configured or declared; restore that name, or run {command}"


def describe_override_briefly(override: Override, *, has_ended: bool = False) -> str:
    """Describe an override without its expiry, to explain a DNS change.

    If ``has_ended`` is true, the text says that the override no longer applies. It then omits the
    operator and the reason, which would read as who ended it and why.
    """
    text = f"{OVERRIDE_PARTICIPLES[override.kind]} by {override.by}"
    if has_ended:
        if isinstance(override, Cordon):
            return f"no longer {text} (node {override.node})"
        return f"no longer {OVERRIDE_PARTICIPLES[override.kind]}"
    reason = override.reason
    if len(reason) > _REASON_LENGTH_MAX:
        reason = f"{reason[: _REASON_LENGTH_MAX - 1]}…"
    return text + _format_reason_suffix(override, reason)


def _format_reason_suffix(override: Override, reason: str) -> str:
    """Return ``reason`` as a suffix, in quotes if an operator typed it."""
    if not reason:
        return ""
    return f" ({reason})" if isinstance(override, Cordon) else f' (reason "{reason}")'


def describe_pause(pause: Pause) -> str:
    """Describe a pause, e.g. ``paused by kim (reason "audit")``."""
    return f"paused by {pause.by}" + (f' (reason "{pause.reason}")' if pause.reason else "")


def describe_maintenance_edge(names: Sequence[str], window: Window, *, is_start: bool) -> str:
    """Describe the scheduled start or the expiry of the maintenance of ``names``."""
    event = f"started, and lasts until {format_time(window.end_wall)}" if is_start else "ended"
    origin = f'set by {window.by}, reason "{window.reason}"'
    return f"maintenance of {join_limited(names)} {event} ({origin})"


def with_current_health(
    explanation: Explanation, n_before: int, n_now: int, total: int, gain: int = 0
) -> Explanation:
    """Bring the count of healthy addresses in a change's explanation up to date.

    ``n_before`` of the ``total`` addresses were healthy when the change was sent, and ``n_now``
    are healthy now. ``gain`` is the number of addresses that the change added, minus those that it
    withdrew. An explanation that has no count is returned unchanged.
    """
    parts = list(explanation)
    for index, part in enumerate(explanation):
        if not isinstance(part, HealthCount):
            continue
        count = part._replace(unchecked=0)  # That number may be outdated too.
        is_last = index == len(parts) - 1 and not count.others
        if count.is_cname or (count.healthy, count.total) != (n_before, total):
            parts[index] = count
        elif is_last and gain * (n_now - n_before) > 0:
            parts[index] = count._replace(healthy=n_now)
        else:
            # Only the old count explains the change, or the rest of the sentence, so it stays.
            parts[index] = count._replace(healthy_after_write=n_now)
    return tuple(parts)


STORE_NEXT_STEP = "fix the storage error; dnslb retries every 5 s"
"""The next step for any failure to write the state store."""


def describe_external_edit(
    published_addresses: Sequence[str], desired_addresses: Sequence[str], *, is_past: bool = False
) -> str:
    """Describe an external edit of an RRset, as a suffix such as `` to 198.51.100.1``.

    For a large RRset, only the addresses that differ from ``desired_addresses`` are listed.
    """
    verb = "had" if is_past else "has"
    differing_addresses = frozenset(published_addresses).symmetric_difference(desired_addresses)
    extra_addresses = [address for address in published_addresses if address in differing_addresses]
    less = [address for address in desired_addresses if address in differing_addresses]
    if not extra_addresses and not less:
        return f" (it {verb} a different TTL)"
    if not published_addresses:
        return " (it was deleted)"
    if len(published_addresses) <= _IPS_SHOWN_MAX:
        return f" to {join_limited(published_addresses)}"
    if not extra_addresses:
        return f" (it {'was' if is_past else 'is'} missing {join_limited(less, _IPS_SHOWN_MAX)})"
    missing_text = f" instead of {join_limited(less, _IPS_SHOWN_MAX)}" if less else ""
    return f" (it {verb} {join_limited(extra_addresses, _IPS_SHOWN_MAX)}{missing_text})"


def describe_lag(zone: str, lag: ServerLag) -> str:
    """Describe a lagging name server of ``zone``: its response, and since when it lags."""
    server = f"name server {lag.server}"
    since = format_time(lag.since_wall)
    if lag.was_outdated:
        return f"{server} {lag.sentence}, and last returned outdated records for {zone}"
    if lag.rcode not in ("", _RCODE_TRUNCATED, RCODE_KEY_REFUSED):
        target = lag.names[0] if lag.count == 1 else f"{lag.count} records in {zone}"
        return f"{server} {lag.sentence}, so it has not answered queries for {target} since {since}"
    if lag.silent:
        return f"{server} {lag.sentence}, so changes to {zone} cannot be verified there"
    detail = ""
    if lag.other_view:
        detail = ", as the primary does without the TSIG key, so it may be serving a different view"
    if lag.serials is not None:
        served_serial, newest_serial, newest_server = lag.serials
        if served_serial == newest_serial:
            detail = f", although it has the same serial ({newest_serial}) as {newest_server}"
        else:
            detail = f" (serial {served_serial}; {newest_server} has {newest_serial})"
    count_prefix = f"{lag.count} " if lag.count > 1 else ""
    summary = f"{server} has served {count_prefix}outdated records for {zone} since {since}"
    return f"{summary}. It {lag.sentence}{detail}"


def lag_next_step(lag: ServerLag, provider: str, zone_count: int = 1) -> str:
    """Return the next step for a lagging name server.

    ``provider`` is the provider's kind, and ``zone_count`` the number of all its zones.
    """
    if lag.rcode == _RCODE_TRUNCATED:
        return "allow DNS over TCP (port 53) through the firewall; large responses need it"
    if lag.rcode == RCODE_KEY_REFUSED:
        return (
            "make sure that server has the TSIG key from bind-key-file, and that its clock "
            "matches this host's"
        )
    if lag.rcode == "SERVFAIL":
        return "check that server's log: the zone may have failed to load, or may have expired"
    if lag.rcode and provider == "file" and lag.is_here:
        return (
            "reload the zone file on that server; if the zone is served by other servers "
            "instead, list them in verify-servers"
        )
    skip_advice = "list only the other servers in verify-servers"
    if lag.rcode:
        return (
            "allow that server to answer this host's queries for the zone. If it should not "
            f"serve the zone, remove it from the NS records. To skip it, {skip_advice}"
        )
    if lag.silent:
        return f"check that server and the network path to it; to skip it, {skip_advice}"
    if lag.other_view:
        return (
            "if that server uses views, configure it to select the view by TSIG key, as the "
            "primary does. Otherwise, check zone transfers to it (NOTIFY, TSIG, its log). To "
            f"skip it, {skip_advice}"
        )
    return _outdated_server_next_step(lag, provider, zone_count)


def _outdated_server_next_step(lag: ServerLag, provider: str, zone_count: int) -> str:
    """Return the next step for a name server that responds, but with outdated records."""
    delta = 0 if lag.serials is None else serial_distance(lag.serials.answers, lag.serials.newest)
    if provider == "file" and lag.is_here:
        if delta > 0:
            return (
                "reload the zone on that server, and make sure file-reload-command reloads "
                "it after each change. If the records are still out of date, check that the "
                "server reads the file that dnslb writes"
            )
        return (
            "if you edited the file, increase its serial and reload the zone; otherwise check "
            "which file and view the server uses"
        )
    if provider == "exec" and lag.serials is None:
        return (
            "check that the changes of exec-command reach that server; if it does not serve "
            "them, list the servers that do in verify-servers"
        )
    if lag.serials is not None and delta == 0:
        if provider == "bind":  # BIND increments the serial itself.
            return (
                "check whether that server gets the zone from a different primary or view; if "
                "not, run rndc retransfer for the zone on it"
            )
        return "increment the zone's serial on every change, or secondaries will not transfer it"
    if delta < 0:
        return (
            "that server's serial is higher than the primary's, so it ignores updates; run "
            "rndc retransfer for the zone on that server"
        )
    next_step = "check zone transfers to that server (NOTIFY, TSIG, its log)"
    rate_advice = notify_rate_advice(provider, zone_count)
    return f"{next_step}; {rate_advice}" if rate_advice else next_step


def missing_zone_next_step(name: str, provider: str | None) -> str:
    """Return the next step for a name whose zone does not exist at the provider."""
    if provider == "bind":
        return "check that bind-server is the primary server for the zone"
    if provider == "cloudflare":
        return (
            "give the API token access to the zone. If cloudflare-zones is set, add the zone to it"
        )
    if provider == "route53":
        return (
            "check that the AWS credentials belong to the zone's account. If route53-zones is "
            "set, add the zone to it"
        )
    if provider == "exec":
        return "add the zone to exec-zones"
    if provider != "file":
        return "create the zone at the provider"
    parent_domain = name.partition(".")[2]
    zone = parent_domain if "." in parent_domain else name
    files = f"{zone}.zone or db.{zone}"
    return f"put its zone file in the file-dir directory as {files}, or list the file in file-zones"


def format_time(timestamp_wall: float) -> str:
    """Format a wall-clock time as RFC 3339 in UTC, to the second."""
    return datetime.fromtimestamp(timestamp_wall, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
