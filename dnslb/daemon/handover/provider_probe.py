"""Finds out whether this member reaches a DNS provider, by reading from it. Nothing is written."""

import math
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager

import trio

from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.daemon.publish.zone_worker import READ_TIMEOUT_S
from dnslb.election.provider_outage_handover import SUCCESSES_MAX
from dnslb.errors import ProviderError, ProviderRefusal, ProviderTemporary
from dnslb.model.dns.rate_limit import Cost, RoutineCallBudget
from dnslb.model.election.successor_probe_messages import ProbeTarget
from dnslb.net.clock import mono_s
from dnslb.net.watchable import Watchable

PROBE_AGE_S_MAX = 10.0
"""A member can receive the leadership only if it has successfully probed the provider within this
many seconds.
"""
REFUSAL_BACKOFF_S = 30.0
"""The pause after a refusal by a hosted service, which may lock an account that keeps trying."""
_CONCURRENCY_MAX = 4


class ProviderProbe:
    """Probes one DNS provider and tracks whether it is reachable.

    Part of the provider's rate limit is reserved for probes, and ``member_count`` is the number of
    cluster members that share it. Probes run in ``nursery`` and are not cancelled when a caller
    stops waiting, because a read through octoDNS can outlast several probe intervals.
    """

    def __init__(self, bundle: ProviderBundle, member_count: int, nursery: trio.Nursery) -> None:
        self.bundle = bundle
        self._nursery = nursery
        limits = bundle.provider.capabilities.call_limits
        self._budget = RoutineCallBudget.for_probes(limits, member_count)
        self.has_rate_limits = limits is not None
        self._inflight = Watchable(0)
        self._not_before_mono = -math.inf
        self._success_times: deque[float] = deque(maxlen=SUCCESSES_MAX)
        """The start times of the most recent successful probes, since the last failed probe."""
        self._last_success_mono = -math.inf
        self.reached_mono = -math.inf
        """When the provider last responded, even if only with a rate-limit error."""
        self.error: str | None = None
        """Why the last probe failed; None if the provider has responded since."""
        self.unreachable_server = ""
        """The DNS server that did not respond, if that is what ``error`` reports."""

    @property
    def is_running(self) -> bool:
        return self._inflight.value > 0

    def start(self, target: ProbeTarget, *, allow_overlap: bool = False) -> None:
        """Start a probe, unless one is running or a rate limit or backoff forbids it.

        With ``allow_overlap``, start one even while earlier probes hang.
        """
        now = mono_s()
        cost = Cost(max(target.calls, 1))
        if self._nursery.cancel_scope.cancel_called:
            return
        if self._inflight.value >= (_CONCURRENCY_MAX if allow_overlap else 1):
            return
        if now < max(self._not_before_mono, self._budget.ready_mono(cost)):
            return
        self._budget.spend(cost, now)
        self._inflight.set(self._inflight.value + 1)
        self._nursery.start_soon(self._run_probe, target.name, now)

    async def wait(self) -> None:
        """Wait until no probe is running, or until one has reached the provider."""
        reached_mono = self.reached_mono
        await self._inflight.wait_value(lambda count: not count or self.reached_mono > reached_mono)

    def count_successes(self, since_mono: float) -> int:
        """Return the number of consecutive successful probes that began after ``since_mono``.

        Returns 0 if the last success is older than `PROBE_AGE_S_MAX`.
        """
        if mono_s() - self._last_success_mono > PROBE_AGE_S_MAX:
            return 0
        return sum(start_mono >= since_mono for start_mono in self._success_times)

    def record_response(self, retry_after_s: float = 0.0) -> None:
        """Record a response of the provider, to a probe or to any other call."""
        self.reached_mono = mono_s()
        self.error = None
        self.unreachable_server = ""
        self._not_before_mono = max(self._not_before_mono, self.reached_mono + retry_after_s)

    async def _run_probe(self, name: str, start_mono: float) -> None:
        try:
            await read_zone_of(self.bundle, name)
        except ProviderError as error:
            self._record_failure(error)
        else:
            self._success_times.append(start_mono)
            self._last_success_mono = mono_s()
            self.record_response()
        finally:
            self._inflight.set(self._inflight.value - 1)

    def _record_failure(self, error: ProviderError) -> None:
        self._success_times.clear()
        if isinstance(error, ProviderTemporary) and error.retry_after_s is not None:
            # Being rate-limited counts as reaching the provider. A new leader would be throttled
            # too, and a handover must not be used to evade the limit.
            self.record_response(error.retry_after_s)
            return
        self.error = str(error)
        self.unreachable_server = error.silent_server
        if isinstance(error, ProviderRefusal) and not self.bundle.is_watched:
            self._not_before_mono = mono_s() + REFUSAL_BACKOFF_S


@contextmanager
def provider_timeout() -> Iterator[None]:
    """Cancel the calls to a provider after `READ_TIMEOUT_S`, and raise `ProviderTemporary`."""
    with trio.move_on_after(READ_TIMEOUT_S) as scope:
        yield
    if scope.cancelled_caught:
        raise ProviderTemporary(f"no response within {READ_TIMEOUT_S:g} s")


async def zone_of(bundle: ProviderBundle, name: str) -> str:
    """Return the zone that contains ``name``. Raises `ProviderError`, also if there is none."""
    zone = await bundle.provider.find_zone(name)
    if zone is None:
        raise ProviderRefusal(f"the provider has no zone for {name}")
    return zone


async def read_zone_of(bundle: ProviderBundle, name: str) -> None:
    """Make the cheapest read of the zone that contains ``name``. Raises `ProviderError`."""
    with provider_timeout():
        zone = await zone_of(bundle, name)
        # With BIND and zone files, the zone lookup already proves reachability. Hosted services
        # answer it from a cached zone list, so they need a real read.
        if bundle.is_watched:
            return
        if bundle.fence is not None:
            await bundle.fence.read(zone)
        else:
            await bundle.provider.read(zone, frozenset())


class ProviderProbes:
    """The reachability probes for all providers of an instance.

    ``get_size`` returns the cluster size.
    """

    def __init__(self, bundles: Mapping[str, ProviderBundle], get_size: Callable[[], int]) -> None:
        self._bundles = bundles
        self._count_members = get_size
        self._probes: dict[str, ProviderProbe] = {}
        self.nursery: trio.Nursery | None = None

    def get(self, provider: str) -> ProviderProbe | None:
        """Return the provider's probe; None before ``nursery`` is set, or if the provider was
        removed.
        """
        bundle = self._bundles.get(provider)
        if bundle is None or self.nursery is None:
            return None
        probe = self._probes.get(provider)
        if probe is None or probe.bundle is not bundle:
            # The members share the provider's rate limit for probes. Assume at least three, because
            # the bootstrap member starts probing before the others have joined.
            member_count = max(self._count_members(), 3)
            probe = self._probes[provider] = ProviderProbe(bundle, member_count, self.nursery)
        return probe

    def for_providers(self, providers: Iterable[str]) -> dict[str, ProviderProbe]:
        """Return the probes of those ``providers`` that are open."""
        return {name: probe for name in providers if (probe := self.get(name)) is not None}
