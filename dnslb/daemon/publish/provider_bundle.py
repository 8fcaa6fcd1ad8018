"""A DNS provider with everything that belongs to it, as `registry` makes it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from typing import TYPE_CHECKING

import trio

from dnslb.config.config import Config
from dnslb.model.readiness import Caveat
from dnslb.model.records import Plan, TakeBack
from dnslb.ports import Alerts, Fence, Provider, ZoneNews

if TYPE_CHECKING:
    from dnslb.net.dns.wire import Signer

Rehearse = Callable[[str, Collection[str]], Awaitable[str]]
NameServers = Callable[[str], Awaitable[tuple[str, ...]]]


async def _nothing_to_close() -> None:
    await trio.lowlevel.checkpoint()


@dataclass(frozen=True, slots=True)
class Publication:
    """Where DNS is written, with all that belongs to it.

    ``fence``: None if no marker is kept. ``rehearse``: (zone, names) → a sentence that says whether
    writes of these would be allowed, without writing; raises `ProviderError` if not.
    ``clock_skew_s``: how far the provider's clock was ahead at its last answer, if known.
    ``name_servers``: zone → the host names of its name servers; None if the provider does not know
    them. ``addresses``: host → its addresses; None if it is in no zone of the provider.
    ``serials``: zone → the first serial that its file is known to have had, and the newest; None
    where there is no file. ``primary``: the name server that is written to, if it is one. ``key``:
    the TSIG key that it knows. ``run``: background work, until it is cancelled. ``watch``: notices
    what others change in the zones, until it is cancelled; None if that would cost too much.
    ``is_watched``: that takes seconds and not minutes. ``review``: a plan that was written → what
    the name servers refuse of it. ``reload``: uses what a running provider can change of a new
    configuration; it also tries again what was refused before. ``aclose``: called when nothing
    reads or writes any more. ``finds_at_once``: so many names may be asked for at the same time.
    ``end_requests``: refuses new ones, and waits for those that run.
    """

    provider: Provider
    fence: Fence | None = None
    rehearse: Rehearse | None = None
    caveat: Callable[[str], Awaitable[Caveat | None]] | None = None
    """Returns what only a write can show about a zone. Raises `ProviderError` if an earlier write
    has shown that a failover would not work."""
    clock_skew_s: Callable[[], float | None] = lambda: None
    name_servers: NameServers | None = None
    addresses: Callable[[str], Awaitable[tuple[str, ...] | None]] | None = None
    serials: Callable[[str], tuple[int, int] | None] = lambda zone: None
    primary: Callable[[], tuple[str, int] | None] = lambda: None
    key: Callable[[], Signer | None] = lambda: None
    run: Callable[[Alerts], Awaitable[None]] | None = None
    watch: Callable[[ZoneNews], Awaitable[None]] | None = None
    is_watched: bool = False
    review: Callable[[Plan], Awaitable[TakeBack | None]] | None = None
    reload: Callable[[Config], None] = lambda config: None
    aclose: Callable[[], Awaitable[None]] = _nothing_to_close
    finds_at_once: int = 8
    end_requests: Callable[[], Awaitable[None]] = _nothing_to_close
