"""A scripted provider that blocks or fails on demand, and records its calls in order.

Unlike `memory_provider` it stores no records; it is for testing a provider's callers.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

import trio

from dnslb.errors import ProviderError
from dnslb.model.dns.records import Capabilities, Plan, RRsetKey, WriteReceipt, ZoneReading
from dnslb.model.election.lease import FencingToken, Takeover


@dataclass
class ScriptedProvider:
    """A provider with scripted errors and delays.

    ``calls`` records the calls in order. The deques hold the errors to raise, or None for success.
    ``*_s`` is each call's duration, and ``after_prepare`` runs at the end of each `prepare`.
    """

    capabilities: Capabilities = field(default_factory=Capabilities)
    zones: tuple[str, ...] = ("example.org",)
    calls: list[str] = field(default_factory=list)
    sent_plans: list[Plan] = field(default_factory=list)
    tokens: list[FencingToken] = field(default_factory=list)
    close_count: int = 0
    find_errors: deque[ProviderError | None] = field(default_factory=deque)
    read_errors: deque[ProviderError | None] = field(default_factory=deque)
    prepare_errors: deque[ProviderError | None] = field(default_factory=deque)
    send_errors: deque[ProviderError | None] = field(default_factory=deque)
    read_delay_s: float = 0.0
    prepare_delay_s: float = 0.0
    send_delay_s: float = 0.0
    after_prepare: Callable[[], None] = lambda: None
    on_send: Callable[[], None] = lambda: None

    async def find_zone(self, name: str) -> str | None:
        self.calls.append(f"find {name}")
        await trio.lowlevel.checkpoint()
        _raise_next_error(self.find_errors)
        return next((z for z in self.zones if name.endswith(z)), None)

    async def read(
        self,
        zone: str,
        names: frozenset[str],
        *,
        scan: bool = False,
        configured: frozenset[RRsetKey] = frozenset(),
    ) -> ZoneReading:
        self.calls.append(f"scan {zone}" if scan else f"read {zone}")
        await trio.sleep(self.read_delay_s)
        _raise_next_error(self.read_errors)
        return ZoneReading(zone, names, {})

    async def prepare(self, plan: Plan, token: FencingToken) -> ScriptedWrite:
        self.calls.append(f"prepare {plan.zone}")
        self.tokens.append(token)
        await trio.sleep(self.prepare_delay_s)
        _raise_next_error(self.prepare_errors)
        self.after_prepare()
        return ScriptedWrite(self, plan)


@dataclass
class ScriptedFence:
    """A scripted fence. ``taken_tokens`` records the tokens in order."""

    taken_tokens: list[FencingToken] = field(default_factory=list)
    take_errors: deque[ProviderError | None] = field(default_factory=deque)
    read_errors: deque[ProviderError | None] = field(default_factory=deque)
    take_delay_s: float = 0.0

    async def read(self, zone: str) -> FencingToken | None:
        await trio.lowlevel.checkpoint()
        _raise_next_error(self.read_errors)
        return self.taken_tokens[-1] if self.taken_tokens else None

    async def take(
        self, zone: str, token: FencingToken, how: Takeover = Takeover()
    ) -> tuple[str, ...]:
        await trio.sleep(self.take_delay_s)
        _raise_next_error(self.take_errors)
        self.taken_tokens.append(token)
        return ()

    async def reset(self, zone: str, *, only: FencingToken | None = None) -> None:
        await trio.lowlevel.checkpoint()
        self.taken_tokens.clear()


@dataclass
class ScriptedWrite:
    provider: ScriptedProvider
    plan: Plan

    async def send(self) -> WriteReceipt:
        self.provider.calls.append(f"send {self.plan.zone}")
        self.provider.sent_plans.append(self.plan)
        self.provider.on_send()
        await trio.sleep(self.provider.send_delay_s)
        _raise_next_error(self.provider.send_errors)
        rrsets = tuple(change.after for change in self.plan.changes if change.after is not None)
        return WriteReceipt(rrsets, basis=f"after write {len(self.provider.sent_plans)}")

    async def aclose(self) -> None:
        self.provider.close_count += 1
        await trio.lowlevel.checkpoint()


def _raise_next_error(errors: deque[ProviderError | None]) -> None:
    if errors and (error := errors.popleft()) is not None:
        raise error
