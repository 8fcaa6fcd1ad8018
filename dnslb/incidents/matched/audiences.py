"""Finds the receivers with ``match`` that a name concerns. No I/O."""

from collections.abc import Mapping
from functools import lru_cache

from dnslb.api.labels import has_labels, parse_selector
from dnslb.model.views.status import LoadBalancerView

_selector = lru_cache(maxsize=256)(parse_selector)


class Audiences:
    """The configured matches, and the names that satisfy them in one status.

    A *match* is the text of a receiver's ``match``, such as ``customer=acme``. Several receivers
    may have the same one.
    """

    def __init__(
        self,
        receiver_ids_by_match: Mapping[str, frozenset[int]],
        views: Mapping[str, LoadBalancerView],
    ) -> None:
        self.receiver_ids_by_match = receiver_ids_by_match
        self.views = views
        self._matches_by_labels: dict[tuple[tuple[str, str], ...], list[str]] = {}

    def matches_of(self, name: str) -> list[str]:
        """Return the matches that a name satisfies; none if it is not a load balancer."""
        if (view := self.views.get(name)) is None:
            return []
        labels = view.config.labels
        if labels not in self._matches_by_labels:
            self._matches_by_labels[labels] = [
                match
                for match in self.receiver_ids_by_match
                if has_labels(labels, _selector(match))
            ]
        return self._matches_by_labels[labels]


NO_AUDIENCES = Audiences({}, {})
