"""Tells the controller in which names a cleared address has to stay out of DNS for now.

The server returns to the names that have passed in one DNS update every 15 s. A name does not wait
for its check if it needs the address: if a published one fails or is drained, for
``min-published``, or for a missing A or AAAA record.
"""

import math
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager

from dnslb.decide.events_and_actions import UncheckedNamesChanged
from dnslb.model.balancers.auto_checks.rates import needs_turns
from dnslb.model.checks.monitor import Monitor
from dnslb.model.grouping import group_pairs

BATCH_S = 15.0
"""Names that have passed return together at this interval, since providers limit the writes."""
RARE_INTERVAL_S = 60.0
"""Only a website with a longer check interval is withheld, as on a server with over 40 of them.

A smaller server returns at once, since all its websites are checked within about that time anyway.
"""

type Pair = tuple[str, str]
"""A name and one of its addresses."""


def is_rare_website_check(monitor: Monitor) -> bool:
    """Return whether a cleared address has to pass this check before it returns to the name."""
    return needs_turns(monitor) and monitor.interval_s > RARE_INTERVAL_S


class WithheldNames:
    """The unchecked names, as far as the controller knows them. They are not stored."""

    def __init__(self, post_event: Callable[[UncheckedNamesChanged], None]) -> None:
        self._post_event = post_event
        self.pairs: frozenset[Pair] = frozenset()
        """What the last event has listed."""
        self._tracked: frozenset[Pair] = frozenset()
        self._pending_clears: list[Collection[Pair]] = []
        self._updated_mono = -math.inf

    def update(self, pairs: frozenset[Pair], now_mono: float, *, is_urgent: bool) -> None:
        """Take the current unchecked names. Those that have passed may wait for the next batch."""
        if is_urgent or not pairs <= self._tracked or now_mono >= self._updated_mono + BATCH_S:
            self._tracked = pairs
            self._updated_mono = now_mono
            self._post()

    @contextmanager
    def during_clear(self, pairs: Collection[Pair]) -> Iterator[None]:
        """Withhold these too, from before a clear ends the override until its names are tracked."""
        self._pending_clears.append(pairs)
        self._post()
        try:
            yield
        finally:
            self._pending_clears.remove(pairs)
            self._post()

    def _post(self) -> None:
        pairs = self._tracked.union(*self._pending_clears)
        if pairs != self.pairs:
            self.pairs = pairs
            names = group_pairs((address, name) for name, address in sorted(pairs))
            self._post_event(UncheckedNamesChanged({a: tuple(n) for a, n in names.items()}))
