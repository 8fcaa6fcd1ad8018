"""Reads the discovery sources for ``dnslb check``, and counts their targets against the limit.

Kubernetes sources are only listed (`kubernetes_discovery`), and count as one target.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from dnslb.api.text import plural
from dnslb.discovery.kubernetes.source_url import K8S
from dnslb.errors import InvalidValue, Problem
from dnslb.model.balancers.endpoint_count import EndpointCount
from dnslb.model.balancers.host_names import SRV
from dnslb.model.balancers.limits import ENDPOINTS_MAX
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.balancers.merge_discovered_endpoints import DiscoveredTargets, ListedTarget, Target
lazy from dnslb.cli.check.host_lookups import resolve_entries
lazy from dnslb.cli.framework.async_runner import run_async
lazy from dnslb.discovery.file_sd.targets import read_targets

TARGETS_WARNINGS_MAX = 20
_KEY = "endpoints-from"


class Listing(NamedTuple):
    """The targets that the discovery sources list now."""

    targets: DiscoveredTargets
    """The targets by source. Empty if nothing may be looked up."""
    errors: tuple[Problem, ...]
    warnings: tuple[str, ...]


def list_targets(lbs: Sequence[LoadBalancer], *, is_offline: bool) -> Listing:
    """Read the targets files, and look up host names unless ``is_offline``.

    A missing or invalid file is no error, since another program may write it later. Offline, too
    many targets are none either, because that mode tests whether the daemon can start, and it can.
    """
    count = EndpointCount(lbs)
    entries: dict[str, Sequence[ListedTarget]] = {}
    warnings: list[str] = []
    for source in sorted(count.uses_by_source):
        if source.startswith("/"):
            entries[source], file_warnings = _read_targets_file(source)
            warnings += file_warnings
        elif source.startswith(SRV):
            entries[source] = ()
        elif not source.startswith(K8S):
            entries[source] = [ListedTarget(source, Target("", name=source.removesuffix(".")))]
    targets = {} if is_offline else _resolve(entries)
    sizes = {s: max(len(listed), len(targets.get(s, ()))) for s, listed in entries.items()}
    excesses = tuple(Problem(_KEY, text) for text in _describe_excesses(count, sizes))
    warnings = [str(Problem(_KEY, text)) for text in warnings]
    if is_offline:
        return Listing(targets, (), (*map(str, excesses), *warnings))
    return Listing(targets, excesses, tuple(warnings))


def _resolve(entries: Mapping[str, Sequence[ListedTarget]]) -> DiscoveredTargets:
    has_host_name = any(entry.name for listed in entries.values() for entry in listed)
    if has_host_name or any(source.startswith(SRV) for source in entries):
        return run_async(partial(resolve_entries, entries))
    return {source: tuple(entry.target for entry in listed) for source, listed in entries.items()}


def _describe_excesses(count: EndpointCount, sizes: Mapping[str, int]) -> Iterator[str]:
    """Yield a message for each source that no longer fits into the limit."""
    total = count.written
    for source in sorted(count.uses_by_source):
        size = sizes.get(source, 1)
        new_total = total + count.of_source(source, size)
        if new_total > ENDPOINTS_MAX:
            yield count.describe_excess(source, size, new_total)
        else:
            total = new_total


def _read_targets_file(path: str) -> tuple[Sequence[ListedTarget], list[str]]:
    """Return a file's entries, and why it is unusable or else its first warnings."""
    skip_msgs: list[str] = []
    other_warnings: list[str] = []
    try:
        entries = read_targets(
            path, lambda w: (skip_msgs if w.is_ignored else other_warnings).append(w.text)
        )
    except InvalidValue as error:
        return (), [str(error)]
    warnings = list(dict.fromkeys(skip_msgs + other_warnings))
    if (omitted_count := len(warnings) - TARGETS_WARNINGS_MAX) > 0:
        warnings[TARGETS_WARNINGS_MAX:] = [f"{path}: {plural(omitted_count, 'more warning')}"]
    return entries, warnings
