"""The warning of ``dnslb check`` about a CNAME load balancer at the apex of a zone."""

from collections.abc import Sequence
from contextlib import suppress

import trio

from dnslb.net.dns.name_watcher import LookupFailed
from dnslb.net.dns.resolver import SystemResolver

LOOKUP_S_MAX = 3.0
LOOKUPS_MAX = 20
APEX_WARNING = (
    "the name is a zone apex (according to this machine's resolver) and cannot be a CNAME, so "
    'dnslb would not update it; remove record = "CNAME" to publish addresses instead'
)


async def find_apexes(names: Sequence[str], resolver: SystemResolver | None = None) -> list[str]:
    """Return the names that are the apex of a zone, according to the resolver."""
    client = resolver or SystemResolver()
    limiter = trio.Semaphore(LOOKUPS_MAX)
    apexes = set[str]()

    async def record_if_apex(name: str) -> None:
        # A failed lookup is no finding: the provider's readiness check refuses an apex anyway.
        with suppress(LookupFailed):
            async with limiter:
                if (await client.find_zone(name))[0] == name:
                    apexes.add(name)

    with trio.move_on_after(LOOKUP_S_MAX):
        async with trio.open_nursery() as nursery:
            for name in names:
                nursery.start_soon(record_if_apex, name)
    return [name for name in names if name in apexes]
