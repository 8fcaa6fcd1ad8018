"""Postpones building a name's view until it is read, so that a write does not wait for it."""

from collections.abc import Callable
from dataclasses import dataclass

from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.views.status import Decision, LoadBalancerView


@dataclass(slots=True, eq=False)
class LazyView:
    """The findings of one evaluation, and the means to build the name's view from it.

    In a large change, most names are evaluated again after the write, before their views are read.
    The steps up to the write therefore read only ``config``, ``common`` and ``history``.
    """

    config: LoadBalancer
    common: LoadBalancerView
    """The view of the name's group. Only the fields that all its names share are valid."""
    history: tuple[Decision, ...]
    source: LoadBalancerView | Callable[[], LoadBalancerView]
    """The name's view, or a function that builds it. Its result must not depend on when it runs."""

    @classmethod
    def of(cls, view: LoadBalancerView) -> LazyView:
        """Wrap a view that is already complete."""
        return cls(view.config, view, view.history, view)

    def get(self) -> LoadBalancerView:
        """Return the name's view, which is built at the first call."""
        if callable(self.source):
            self.common = self.source = self.source()
        return self.source
