"""The causes of the wrong cases in `record.txt`. The first four are costs that we accept."""

CAUSES = {
    "no-ipv6": (
        "IPv6-only clients lose a name while no address that may be published works over IPv6, or "
        "dnslb cannot reach any. That does not page."
    ),
    "caches": "Caches keep a fallback, or a server that fails next, for one TTL.",
    "guard": "The guard holds three of four failed servers.",
    "overload": "A failover overloads servers that cannot carry the whole load.",
    "short-outage": "An outage of 20 s pages.",
    "late-page": "dnslb pages for the loss of its own uplink after that is back.",
    "rollout": "While the members have different names, failover stops, or the odd name pages.",
    "odd-name": "The name that a rollout adds or removes gets an incident of its own.",
    "family-race": (
        "The AAAA record is deleted because checks see the families change at different times."
    ),
    "cname-ipv4": "A CNAME's target counts as healthy while only its IPv6 works.",
    "held-fallback": "The guard keeps failed servers beside the maintenance page.",
    "blind-fallback": "Without anchors, dnslb publishes the fallback when it loses its own uplink.",
    "renewals": "Certificate renewals page as an overload.",
    "standby-race": (
        "When a shared outage begins or ends, the name briefly moves to an IPv4-only standby, "
        "whose check fails later or passes sooner."
    ),
    "manual-ipv4": "IPv4 stays on the fallback until its failback is approved.",
    "slow-rotation": (
        "With 60 names, a page is checked every 80 s, so a failure of only some websites is found "
        "late."
    ),
    "min-published": (
        "With min-published, a failed or overloaded server stays in DNS without a page."
    ),
    "unstable-warnings": "Servers that keep failing in turn get a warning each, beside the page.",
    "short-stalls": "Three stalls, each failed over in time, add up to a minute without a page.",
}
