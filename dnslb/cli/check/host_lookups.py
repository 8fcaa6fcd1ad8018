"""Looks up the host names and SRV records of discovery sources once, for ``dnslb check``."""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress

import trio

from dnslb.model.balancers.host_names import SRV
from dnslb.model.balancers.merge_discovered_endpoints import ListedTarget, Target
from dnslb.net.dns.name_watcher import LookupFailed
from dnslb.net.dns.resolver import SystemResolver

LOOKUP_S_MAX = 3.0
LOOKUPS_MAX = 20


async def resolve_entries(
    entries_by_source: Mapping[str, Sequence[ListedTarget]],
) -> dict[str, tuple[Target, ...]]:
    """Return the targets of each source. A lookup that fails or is too slow yields none.

    That is no finding, because the daemon may run on a machine with another resolver.
    """
    lookups = _Lookups()
    entries = dict(entries_by_source)
    with trio.move_on_after(LOOKUP_S_MAX):
        async with trio.open_nursery() as nursery:
            for source in entries:
                if source.startswith(SRV):
                    nursery.start_soon(lookups.find_services, source)
    entries.update(lookups.entries_by_source)
    with trio.move_on_after(LOOKUP_S_MAX):
        async with trio.open_nursery() as nursery:
            for name in {entry.name for listed in entries.values() for entry in listed} - {""}:
                nursery.start_soon(lookups.find_addresses, name)
    return {source: lookups.targets_of(listed) for source, listed in entries.items()}


class _Lookups:
    """Keeps each result as it arrives, because the time limit may cancel the others."""

    def __init__(self) -> None:
        self.entries_by_source: dict[str, list[ListedTarget]] = {}
        self._addresses_by_name: dict[str, Collection[str]] = {}
        self._resolver = SystemResolver()
        self._limiter = trio.Semaphore(LOOKUPS_MAX)

    async def find_services(self, source: str) -> None:
        with suppress(LookupFailed):
            async with self._limiter:
                result = await self._resolver.find_services(source.removeprefix(SRV))
            self.entries_by_source[source] = [
                ListedTarget(f"{srv.host}.", Target("", srv.port, name=srv.host))
                for srv in result.records
            ]

    async def find_addresses(self, name: str) -> None:
        with suppress(LookupFailed):
            async with self._limiter:
                self._addresses_by_name[name] = (await self._resolver.find_addresses(name)).records

    def targets_of(self, entries: Sequence[ListedTarget]) -> tuple[Target, ...]:
        targets = []
        for name, target in entries:
            hosts = self._addresses_by_name.get(name, ()) if name else (target.host,)
            targets += [target._replace(host=host) for host in hosts]
        return tuple(targets)
