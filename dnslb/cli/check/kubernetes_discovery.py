"""Reads each ``k8s://`` discovery source once for ``dnslb check``."""

from collections.abc import Iterable, Sequence
from pathlib import Path

import trio

from dnslb.api.text import plural
from dnslb.discovery.kubernetes.source_url import parse_url
from dnslb.discovery.kubernetes.watch import SourceWatch
from dnslb.model.balancers.loadbalancer import KUBERNETES_ADDRESSES_MAX, LoadBalancer
from dnslb.net.kubernetes.kubeconfig_choice import KubeconfigSelector
from dnslb.net.kubernetes.session import is_kubernetes_installed

CONCURRENCY_MAX = 10


async def read_sources_once(
    sources: Iterable[str], lbs: Sequence[LoadBalancer], kubeconfig: Path | None
) -> tuple[dict[str, str], list[str]]:
    """Return a summary of what each source lists, and warnings about the sources.

    A failure is not an error, since the daemon starts anyway, and may run with other credentials.
    """
    if not is_kubernetes_installed():
        return {}, []  # `find_startup_problems` reports the missing package as an error.
    kubeconfigs = KubeconfigSelector(kubeconfig)
    watches_by_source = {source: SourceWatch(parse_url(source), kubeconfigs) for source in sources}
    limiter = trio.CapacityLimiter(CONCURRENCY_MAX)

    async def read_source(watch: SourceWatch) -> None:
        watch.set_loadbalancers(lbs)
        async with limiter:
            await watch.read_once()

    async with trio.open_nursery() as nursery:
        for watch in watches_by_source.values():
            nursery.start_soon(read_source, watch)
    summary_by_source = {}
    warnings = []
    for source, watch in watches_by_source.items():
        count = len(watch.listing.rows)
        spec = watch.effective_source
        problems = [watch.problem] if watch.problem else watch.warnings(watches_by_source)
        warnings += [f"{p.sentence}; {p.step}" for p in problems if p.severity != "info"]
        if count > KUBERNETES_ADDRESSES_MAX:
            warnings.append(
                f"{source} lists {count} endpoints, above the limit of {KUBERNETES_ADDRESSES_MAX}, "
                "so dnslb would use none of them; select fewer nodes"
            )
        parts = [plural(count, "endpoint")] if count else []
        parts += [f"context {spec.context} of {spec.kubeconfig}"] if spec.context else []
        parts += [p.sentence.removeprefix(f"{source}: ") for p in problems if p.severity == "info"]
        summary_by_source[source] = "; ".join(parts)
    return summary_by_source, warnings
