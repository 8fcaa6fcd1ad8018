"""Counts discovered endpoints against the limit, without building them. No I/O.

A source's targets count once for each load balancer that uses it, as the same list does in
``[servers]``.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sized

from dnslb.model.balancers.limits import ENDPOINTS_MAX
from dnslb.model.balancers.loadbalancer import LoadBalancer


class EndpointCount:
    """The endpoints that some load balancers list, and their uses of each source."""

    def __init__(self, lbs: Iterable[LoadBalancer]) -> None:
        self.written = 0
        self.uses_by_source: Counter[str] = Counter()
        for lb in lbs:
            self.written += len(lb.written_endpoints) - len(lb.found)
            self.uses_by_source.update(source.place for source in lb.sources)

    def of_source(self, source: str, target_count: int) -> int:
        """Return the endpoints that a source yields. A fallback's addresses count once."""
        return target_count * max(1, self.uses_by_source[source])

    def total(self, targets: Mapping[str, Sized]) -> int:
        return self.written + sum(self.of_source(s, len(listed)) for s, listed in targets.items())

    def describe_excess(self, source: str, target_count: int, total: int) -> str:
        """Return why a source with ``target_count`` targets is ignored."""
        text = (
            f"the endpoint list from {source} is ignored: it would bring the total to {total} "
            f"endpoints, above the limit of {ENDPOINTS_MAX}"
        )
        if (use_count := self.uses_by_source[source]) <= 1:
            return text
        return f"{text}, because each of {use_count} names counts its {target_count} targets"


def names_beyond_limit(
    lbs: tuple[LoadBalancer, ...], targets: Mapping[str, Sized]
) -> Iterator[str]:
    """Yield the load balancers whose stored targets no longer fit, as after a reload adds names."""
    room = ENDPOINTS_MAX - sum(len(lb.written_endpoints) for lb in lbs)
    for lb in lbs:
        count = sum(len(targets.get(source.place, ())) for source in lb.sources)
        if count > max(room, 0):
            yield lb.name
        else:
            room -= count
