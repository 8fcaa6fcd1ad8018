"""Makes sure that a drain knows whether Cloudflare's proxy is paused for its zone.

That decides whether the operator must wait for a TTL before stopping the server.
"""

from collections.abc import Sequence

from dnslb.errors import ProviderConflict
from dnslb.model.dns.records import Plan
from dnslb.model.election.lease import FencingToken
from dnslb.providers.common.generic_provider import PlanWrite
from dnslb.providers.common.service_zone import RRsetEdit, ZoneSnapshot


class PauseCheckingWrite(PlanWrite):
    """A write that refuses to drain a proxied name unless the zone is as ``was_paused`` says."""

    def __init__(self, plan: Plan, token: FencingToken | None, *, was_paused: bool) -> None:
        super().__init__(plan, token, keeps_ttls=False)
        self._was_paused = was_paused
        self._drained_names = {
            change.key.name
            for change in plan.changes
            if change.cause == "operator" and change.withdrawals
        }

    def edits(self, snapshot: ZoneSnapshot) -> Sequence[RRsetEdit]:
        contents = snapshot.contents
        if contents.is_proxy_paused != self._was_paused and contents.proxied & self._drained_names:
            raise ProviderConflict(
                f"the zone {self.zone} was {'resumed' if self._was_paused else 'paused'} at "
                "Cloudflare since dnslb read it, so it will be read again before the update"
            )
        return super().edits(snapshot)
