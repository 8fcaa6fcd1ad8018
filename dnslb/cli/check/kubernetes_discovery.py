"""Reads each ``k8s://`` discovery source once for ``dnslb check``."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

import trio

from dnslb.config.kubernetes_source import read_place
from dnslb.daemon.kubernetes_discovery.watch import SourceWatch
from dnslb.model.loadbalancer import KUBERNETES_ADDRESSES_MAX
from dnslb.net.kubernetes.session import is_installed

AT_ONCE_MAX = 10


async def read_sources_once(
    places: Iterable[str], kubeconfig: Path | None
) -> tuple[dict[str, int], list[str]]:
    """Return the number of endpoints that each source lists, and warnings about the sources.

    A failure is not an error, since the daemon starts anyway, and may run with other credentials.
    """
    if not is_installed():
        return {}, []  # `find_startup_problems` reports the missing package as an error.
    watches = {place: SourceWatch(read_place(place), kubeconfig) for place in places}
    limiter = trio.CapacityLimiter(AT_ONCE_MAX)

    async def read(watch: SourceWatch) -> None:
        async with limiter:
            await watch.read_once()

    async with trio.open_nursery() as nursery:
        for watch in watches.values():
            nursery.start_soon(read, watch)
    counts = {place: len(watch.listing.rows) for place, watch in watches.items()}
    problems = (watch.problem or watch.warning for watch in watches.values())
    warnings = [f"{one.sentence}; {one.step}" for one in problems if one is not None]
    warnings += [
        f"{place} lists {count} endpoints, above the limit of {KUBERNETES_ADDRESSES_MAX}, so dnslb "
        "would use none of them; select fewer nodes"
        for place, count in counts.items()
        if count > KUBERNETES_ADDRESSES_MAX
    ]
    return counts, warnings
