"""Hands the leadership to a member that has the active configuration, if this leader lacks it.

Such a leader holds its own configuration's changes, and does not check the names and addresses that
only the active one has (`leadership.md` 3.5). Only Raft clusters have an active configuration.
"""

import math
from collections.abc import Container, Mapping
from random import Random

from dnslb.daemon.handover.context import HandoverContext
from dnslb.daemon.handover.provider_probe import PROBE_AGE_S_MAX
from dnslb.election.interfaces import SuccessorCandidates
from dnslb.model.balancers.discovered_names import template_name
from dnslb.model.election.successor_probe_messages import ProbeRequest, ProbeTarget
from dnslb.model.views.status import ConfigView
from dnslb.net.clock import mono_s

SEARCH_INTERVAL_S = 5.0


class ActiveConfigHandover:
    """Looks for a successor with the active configuration, and tries one transfer per term."""

    def __init__(self, successors: SuccessorCandidates, context: HandoverContext) -> None:
        self._successors = successors
        self._context = context
        self._next_search_mono = -math.inf
        self._tried_term: int | None = None
        self._random = Random(0)

    async def step(self, failed_providers: Container[str], read: Mapping[str, ProbeTarget]) -> None:
        """Hand over if that is due and a member qualifies.

        ``failed_providers`` has the providers that this leader cannot reach, and ``read`` the last
        successful read at each provider.
        """
        context = self._context
        config = context.get_wanted_config()
        if config is None or config.term == self._tried_term or mono_s() < self._next_search_mono:
            return
        self._next_search_mono = mono_s() + SEARCH_INTERVAL_S
        targets = self._choose_probe_targets(config.config, read)
        minimum = max(sum(provider not in failed_providers for provider in targets), 1)
        # Only a member that has this digest, and could lead now, runs the probes.
        replies = await self._successors.request_probes(ProbeRequest(config.config.digest, targets))
        candidates = (
            m for m, reply in replies.items() if sum(map(bool, reply.successes.values())) >= minimum
        )
        if (member := next(candidates, None)) is None or context.get_wanted_config() != config:
            return
        self._tried_term = config.term
        cause = "it does not have the active configuration"
        await context.try_hand_over(self._successors, member, cause)

    def _choose_probe_targets(
        self, active_config: ConfigView, read: Mapping[str, ProbeTarget]
    ) -> dict[str, ProbeTarget]:
        """Return a name of the active configuration to probe at each provider.

        The choice varies, in case one zone is broken. A member probes only the providers that are
        marked as failing, and declines one that is marked as stalled if its own writes hung there.
        """
        settings = self._context.settings()
        names = sorted(map(template_name, active_config.names))
        self._random.shuffle(names)
        by_provider = {settings.provider_of(name).name: name for name in names}
        return {
            provider: ProbeTarget(
                name, PROBE_AGE_S_MAX, read.get(provider, ProbeTarget(name)).calls, is_stalled=True
            )
            for provider, name in by_provider.items()
        }
