"""Hands the leadership over when a provider refuses writes that another member may make.

After a refused write, the leader tests its permission for it. Only if that is refused too do the
other members run the same test, so a key that all of them share never moves the leadership. A
member declines while it has failed a permission test of its own. That includes a former leader, so
the leadership cannot circle between members that each lack another permission.
"""

import math
from collections.abc import Callable, Mapping
from dataclasses import replace

import trio

from dnslb.daemon.handover.context import HandoverContext
from dnslb.daemon.handover.leader_readiness import DnsReadiness
from dnslb.daemon.handover.permission_probe import PermissionProbe, PermissionTest
from dnslb.daemon.handover.provider_probe import PROBE_AGE_S_MAX
from dnslb.decide.events_and_actions import Event, MarkerClaimEnded, WriteEnded
from dnslb.election.interfaces import SuccessorCandidates
from dnslb.election.provider_outage_handover import HandoverPolicy
from dnslb.errors import ProviderRefusal
from dnslb.model.dns.records import Failure
from dnslb.model.election.successor_probe_messages import ProbeRequest, ProbeTarget, RefusedWrite
from dnslb.net.clock import mono_s

SEARCH_INTERVAL_S = 5.0
NAMES_MAX = 20
"""The most names of a write that are tested, because the request must fit into a Lease."""


class RefusedWriteHandover:
    """Looks for a successor that may make the latest refused write."""

    def __init__(
        self,
        successors: SuccessorCandidates,
        context: HandoverContext,
        policy: HandoverPolicy,
        permissions: PermissionProbe,
        readiness: DnsReadiness,
    ) -> None:
        self._successors = successors
        self._context = context
        self._policy = policy
        self._permissions = permissions
        self._readiness = readiness
        self._untested_write: RefusedWrite | None = None
        self._own_test: PermissionTest | None = None
        self._next_search_mono = -math.inf

    def observe(self, event: Event) -> None:
        """Note a write that the provider has refused."""
        match event:
            case MarkerClaimEnded(zone, _, Failure(kind="refused")):
                self._untested_write = RefusedWrite(zone)
            case WriteEnded(outcome):
                if isinstance(outcome.result, Failure) and outcome.result.kind == "refused":
                    names = sorted({key.name for key in outcome.plan.keys})[:NAMES_MAX]
                    self._untested_write = RefusedWrite(outcome.plan.zone, tuple(names))
            case _:
                pass

    def forget(self) -> None:
        """Discard the refusals of a leadership that has ended."""
        self._untested_write = self._own_test = None

    async def step(self, get_targets: Callable[[], Mapping[str, ProbeTarget]]) -> None:
        """Hand over if that is due and a member qualifies.

        ``get_targets`` returns the name to probe at each provider.
        """
        if self._policy.is_backing_off(mono_s()) or mono_s() < self._next_search_mono:
            return
        test = self._current_test()
        if test is None or not isinstance(test.error, ProviderRefusal):
            return
        self._next_search_mono = mono_s() + SEARCH_INTERVAL_S
        member = await self._find_successor(test.write, get_targets())
        if member is None or not await self._is_still_refused(test.write):
            return
        if not self._context.is_leader():
            return
        self._policy.record_attempt(member, mono_s())
        cause = f"it may not update zone {test.write.zone}: {test.error}"
        if await self._context.try_hand_over(self._successors, member, cause):
            self._readiness.record_refusal(test.write, str(test.error))

    def _current_test(self) -> PermissionTest | None:
        if self._own_test is None or not self._own_test.is_current:
            write = self._untested_write
            self._own_test = None if write is None else self._permissions.get_or_start(write)
            if self._own_test is not None:
                self._untested_write = None
        return self._own_test

    async def _is_still_refused(self, write: RefusedWrite) -> bool:
        """Repeat the leader's test, because the refusal may have ended for all members since."""
        test = self._own_test = self._permissions.start(write)
        if test is None:
            return False
        with trio.move_on_after(PROBE_AGE_S_MAX):
            await test.done.wait()
        return isinstance(test.error, ProviderRefusal)

    async def _find_successor(
        self, write: RefusedWrite, targets: Mapping[str, ProbeTarget]
    ) -> str | None:
        """Return the best member that may make the write, and reaches what this leader reaches."""
        # A member probes only the providers that are marked as failing, and declines one that is
        # marked as stalled if its own writes hung there.
        marked_targets = {
            provider: replace(target, failing_s=PROBE_AGE_S_MAX, is_stalled=True)
            for provider, target in targets.items()
        }
        handover_count = self._policy.handover_count(mono_s())
        digest = self._context.settings().digest
        request = ProbeRequest(digest, marked_targets, handover_count, write)
        replies = await self._successors.request_probes(request)
        reachable_providers = targets.keys() - self._policy.outages.keys()
        candidates = [
            member
            for member, reply in replies.items()
            if reply.may_write and all(map(reply.successes.get, reachable_providers))
        ]
        return min(candidates, key=self._policy.last_attempt_mono, default=None)
