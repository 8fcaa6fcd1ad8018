"""Finds out whether a discovered host name resolves through a wildcard that dnslb publishes.

Such a name returns only what is published, so a withdrawn address would never be discovered again.

A wildcard also answers for the names below those that it answers for. Below a name that exists, it
answers for none (RFC 4592 3.3.1). A query for an unused name below the host tells the two apart.
"""

from collections.abc import Iterable
from typing import Literal

from dnslb.model.names import plain_name
from dnslb.net.clock import Clock
from dnslb.net.dns.name_watcher import LookupFailed, Resolver

type ResponseOrigin = Literal["wildcard", "other", "unclear"]
"""What answers for a host name."""
RECHECK_INTERVAL_S = 10.0
_UNUSED_LABEL = "dnslb-wildcard-test"
WILDCARD_ADVICE = (
    "give that host name address records of its own, or list the servers' addresses in endpoints "
    "instead"
)


def covering_wildcard(host: str, lb_names: Iterable[str]) -> str | None:
    """Return the closest wildcard among ``lb_names`` that may answer for a host."""
    wildcards = (plain_name(name) for name in lb_names if name.startswith("*."))
    matches = (wildcard for wildcard in wildcards if host.removesuffix(".").endswith(wildcard[1:]))
    return max(matches, key=len, default=None)


class WildcardDetector:
    """Tests, at most every `RECHECK_INTERVAL_S`, whether ``wildcard`` answers for ``host``."""

    def __init__(self, host: str, wildcard: str, resolver: Resolver, clock: Clock) -> None:
        self.wildcard = wildcard
        self._host = host.removesuffix(".")
        self._resolver = resolver
        self._clock = clock
        self._due_mono = float("-inf")
        self.response_origin: ResponseOrigin = "other"
        """The result of the last test."""

    async def refresh(self) -> None:
        if self._clock.now().mono >= self._due_mono:
            self.response_origin = await self._test()
            self._due_mono = self._clock.now().mono + RECHECK_INTERVAL_S

    @property
    def problem(self) -> str:
        """A description of `response_origin`, unless that is "other"."""
        text = f"dnslb's own wildcard {self.wildcard}"
        if self.response_origin == "wildcard":
            return f"the host name {self._host} is skipped, because it resolves through {text}"
        return f"cannot tell whether {self._host} resolves through {text}, so no address is removed"

    async def _test(self) -> ResponseOrigin:
        try:
            if not (host_addresses := await self._addresses_below(self._host)):
                return "other"
            wildcard_addresses = await self._addresses_below(self.wildcard.removeprefix("*."))
        except LookupFailed:
            return "unclear"
        # A difference may come from a closer wildcard, or from a cache.
        return "wildcard" if host_addresses == wildcard_addresses else "unclear"

    async def _addresses_below(self, name: str) -> set[str]:
        return set((await self._resolver.find_addresses(f"{_UNUSED_LABEL}.{name}.")).records)
