"""The causes of the wrong cases in `record.txt`. The first four are costs that we accept."""

CAUSES = {
    "no-ipv6": (
        "IPv6-only clients lose a name while no address that may be published works over IPv6, or "
        "dnslb cannot reach any. That does not page."
    ),
    "caches": "Caches keep a fallback, or a server that fails next, for one TTL.",
    "guard": "The guard holds three of four failed servers.",
    "overload": "A failover overloads servers that cannot carry the whole load.",
    "url-burst": (
        "Ten URL checks that confirm a failure together trip a limiter, which then delays the rest."
    ),
    "late-page": "A page is retried after dnslb's own uplink is back, but before the checks pass.",
    "odd-name": (
        "A name that is added while most of its servers are down gets a warning of its own, after "
        "their incident has ended."
    ),
    "held-fallback": "Without an HTTP 5xx, the guard keeps failed servers beside the fallback.",
    "standby-race": (
        "When a shared outage begins or ends, the name briefly moves to an IPv4-only standby, "
        "whose check fails later or passes sooner."
    ),
    "slow-rotation": (
        "With 60 names, a page is checked every 80 s, so a failure of only some websites is found "
        "late."
    ),
    "min-published": (
        "With min-published, a failed or overloaded server stays in DNS without a page."
    ),
    "unstable-warnings": "Servers that keep failing in turn get a warning each, beside the page.",
    "lost-links": (
        "When dnslb loses all its links, the servers and the name server are two incidents."
    ),
    "short-stalls": "Three stalls, each failed over in time, add up to a minute without a page.",
    "last-ipv6": (
        "A name's last IPv6 address is withdrawn 15 s later than others, which is too late for "
        "dual-stack clients if it hangs. IPv6-only clients then lose the name."
    ),
}
