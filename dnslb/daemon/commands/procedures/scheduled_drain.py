"""The procedures of ``drain --at`` and ``clear --at``, which leave DNS as it is for now."""

from collections.abc import Iterator
from typing import override

from dnslb.advice.proxied_names import PROXY_SETTLE_S
from dnslb.daemon.commands.procedures.base import Procedure
from dnslb.daemon.commands.procedures.drain import Drain
from dnslb.daemon.commands.propagation.served import replica_cache_s
from dnslb.daemon.commands.propagation.steered_caches import steered_ttl
from dnslb.daemon.commands.routes.affected_records import Scope, affected_records
from dnslb.daemon.commands.safe_to_stop.propagation_wait import UNKNOWN_TTL_S
from dnslb.decide.overrides.schedule import ON_TIME_S
from dnslb.decide.status.explanations import format_time
from dnslb.model.operator_commands import CommandReply
from dnslb.model.views.status import ControllerStatus

_PROPAGATION_S = 30.0
"""The time that the estimate allows for the write, and for the name servers to return it."""


class ScheduleDrain(Drain):
    """Estimates when the server will be safe to stop, unless the drain has started at once."""

    @override
    async def follow(self, deadline_mono: float) -> CommandReply:
        now_wall = self.services.sources.clock.now().wall
        start_wall = self.command.start_after(now_wall)
        if start_wall == now_wall:
            return await super().follow(deadline_mono)
        cached_s = max(_cache_times_s(self.status, self.scope), default=0.0)
        safe_wall = start_wall + ON_TIME_S + _PROPAGATION_S + cached_s
        subject = self.command.subjects[0]
        advice = (
            f"{subject} should be safe to stop from {format_time(safe_wall)}; "
            "check dnslbctl servers before you stop it"
        )
        if (self.command.expires_wall or 0.0) <= safe_wall:
            advice = (
                f"warning: the drain expires before {subject} would be safe to stop, at "
                f"{format_time(safe_wall)}; repeat the command with a longer --for"
            )
        promise = "if the drain is unsafe when it is due, dnslb leaves DNS unchanged and pages you"
        return CommandReply(True, (self.sentence, advice, promise))


class CancelDrain(Procedure):
    """Needs no health check, because it returns no server to DNS."""

    awaits_all_names = False

    @override
    async def follow(self, deadline_mono: float) -> CommandReply:
        return CommandReply(True, (self.sentence,))


def _cache_times_s(status: ControllerStatus, scope: Scope) -> Iterator[float]:
    """Yield for how long clients may still get each record after its withdrawal."""
    for record in affected_records(status, scope):
        zone = status.zones.get(record.zone)
        if zone is not None and record.name in zone.proxied_lbs:
            yield PROXY_SETTLE_S
        else:
            ttl = max(record.ttl or UNKNOWN_TTL_S, steered_ttl(status, record, {}))
            yield ttl + replica_cache_s(status, record.zone)
