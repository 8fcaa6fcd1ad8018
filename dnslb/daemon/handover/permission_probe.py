"""Tests whether this member may make a write that the provider has refused to the leader.

The test changes no record. It runs in the background, because it can outlast a probe request.
"""

import math
from dataclasses import dataclass, field

import trio

from dnslb.daemon.handover.context import HandoverContext
from dnslb.daemon.handover.provider_access import METERED_READ_INTERVAL_S
from dnslb.daemon.handover.provider_probe import ProviderProbes, provider_timeout
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.errors import ProviderError
from dnslb.model.election.successor_probe_messages import RefusedWrite
from dnslb.net.clock import mono_s

RESULT_AGE_S_MAX = 30.0
"""How long a result is used. It is also the shortest interval between two tests of a provider."""


@dataclass(slots=True)
class PermissionTest:
    """One test, whose result is known once ``done`` is set."""

    write: RefusedWrite
    started_mono: float
    done: trio.Event = field(default_factory=trio.Event)
    has_passed: bool = False
    error: ProviderError | None = None

    @property
    def is_current(self) -> bool:
        return mono_s() < self.started_mono + RESULT_AGE_S_MAX


class PermissionProbe:
    """Starts permission tests, but rarely, because providers log them and may lock an account."""

    def __init__(self, probes: ProviderProbes, context: HandoverContext) -> None:
        self._probes = probes
        self._context = context
        self._latest: PermissionTest | None = None
        self._next_mono_by_provider: dict[str, float] = {}

    def get_or_start(self, write: RefusedWrite) -> PermissionTest | None:
        """Return a current test of ``write``; None if the provider has none, or none is due."""
        if self._latest is not None and self._latest.write == write and self._latest.is_current:
            return self._latest
        provider = self._context.settings().provider_of(write.zone).name
        is_due = mono_s() >= self._next_mono_by_provider.get(provider, -math.inf)
        return self.start(write) if is_due else None

    def start(self, write: RefusedWrite) -> PermissionTest | None:
        """Start a test even if none is due; return None if the provider has none."""
        now_mono = mono_s()
        provider = self._context.settings().provider_of(write.zone).name
        bundle = self._context.bundles_by_provider.get(provider)
        nursery = self._probes.nursery
        if bundle is None or not bundle.can_rehearse:
            return None
        if nursery is None or nursery.cancel_scope.cancel_called:
            return None
        interval_s = RESULT_AGE_S_MAX if bundle.is_watched else METERED_READ_INTERVAL_S
        self._next_mono_by_provider[provider] = now_mono + interval_s
        self._latest = PermissionTest(write, now_mono)
        nursery.start_soon(_run_test, bundle, self._latest)
        return self._latest


async def _run_test(bundle: ProviderBundle, test: PermissionTest) -> None:
    try:
        with provider_timeout():
            await bundle.rehearse(test.write.zone, test.write.names)
    except ProviderError as error:
        test.error = error
    else:
        test.has_passed = True
    test.done.set()
