"""What ``dnslb check provider`` reports about a name at a provider that has a proxy."""

from typing import Literal

from dnslb.model.balancers.loadbalancer import Policy
from dnslb.model.cname import APEX_ADVICE, MANAGED_RTYPES
from dnslb.model.dns.records import RRsetKey, ZoneReading


def proxy_finding(
    reading: ZoneReading, name: str, policy: Policy
) -> tuple[Literal["ok", "warning", "error"], str] | None:
    """Return the level and the text of the finding about the proxy setting of ``name``, if any."""
    has_records = any(RRsetKey(name, rtype) in reading.rrsets for rtype in MANAGED_RTYPES)
    if name in reading.proxied and reading.is_proxy_paused:
        return "warning", (
            "is proxied, but its zone is paused at Cloudflare, so DNS shows the addresses of your "
            "servers, and a failover waits for the TTL of 300 s"
        )
    if name in reading.proxied:
        return "ok", (
            "is behind Cloudflare's proxy, and dnslb keeps it there. Changes are verified "
            "through the API, and a failover does not wait for a TTL"
        )
    if name == reading.zone and policy.is_cname and not policy.proxied:
        return "error", f"is the apex of its zone, which cannot be a CNAME; {APEX_ADVICE}"
    if has_records and policy.proxied:
        return "warning", (
            "is not proxied, so DNS shows the addresses of your servers. dnslb applies "
            "proxied = true only when it creates a name's first record; turn the proxy on in "
            "Cloudflare's dashboard"
        )
    if not has_records and policy.proxied is None:
        return "warning", (
            "has no record yet. If the zone uses Cloudflare's proxy, dnslb will not create one "
            "until you set proxied = true or proxied = false for this name"
        )
    return None
