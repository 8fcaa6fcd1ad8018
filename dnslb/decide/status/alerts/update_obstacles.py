"""Words what keeps failed addresses in DNS, whichever addresses dnslb has selected."""

from collections.abc import Collection, Mapping, Set as AbstractSet
from dataclasses import dataclass
from functools import cached_property

from dnslb.decide.changes.held_changes import HeldChange
from dnslb.decide.selection.overrides import find_pause
from dnslb.decide.status.change_history import build_held_view
from dnslb.decide.status.obstacles import Condition, Held, UpdateFacts, ZoneFailure, find_obstacles
from dnslb.model.grouping import group_by
from dnslb.model.operator_commands import Pause
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import ChangeView, LoadBalancerView


@dataclass(frozen=True)
class UpdateObstacles:
    """The obstacles to DNS updates at one instant."""

    settings: Settings
    pauses: Mapping[str, Pause]
    held_changes: Collection[HeldChange]
    failures_by_zone: Mapping[str, ZoneFailure]
    has_store_error: bool

    def describe(self, view: LoadBalancerView, addresses: AbstractSet[str]) -> str:
        """Return why none of a name's ``addresses`` can be withdrawn now, as a clause, or ""."""
        if view.zone is None:
            return ""
        provider = self.settings.provider_of(view.zone).name
        facts = UpdateFacts(
            view.name,
            addresses=addresses,
            next_addresses=addresses,
            pause=find_pause(self.pauses, view.zone, view.name, provider),
            has_store_error=self.has_store_error,
            zone_failure=self.failures_by_zone.get(view.zone),
            changes=self._changes_by_name.get(view.name, ()),
        )
        match next(find_obstacles(facts), None):
            case Pause():
                return "DNS updates are paused"
            case Condition.STORE_ERROR:
                return "dnslb cannot save its state"
            case Condition.ZONE_ERROR:
                return "dnslb cannot update the zone"
            case Condition.REFUSED:
                return "the provider refuses the update"
            case Held(change) if change.dropped:
                return "an operator rejected a change to the record"
            case Held():
                return "a change to the record is held for approval"
            case _:
                return ""

    @cached_property
    def _changes_by_name(self) -> Mapping[str, list[ChangeView]]:
        """The held changes, apart from the withdrawals, which outages count separately."""
        holds = (hold for hold in self.held_changes if hold.kind != "withdrawal")
        changes = (build_held_view(hold, hold.change.created_wall) for hold in holds)
        return group_by(changes, lambda change: change.key.name)
