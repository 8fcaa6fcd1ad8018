"""Names what keeps failed addresses in DNS, whichever addresses dnslb has selected."""

from collections.abc import Collection, Container, Mapping, Set as AbstractSet
from dataclasses import dataclass
from functools import cached_property

from dnslb.decide.changes.held_changes import HeldChange
from dnslb.decide.selection.overrides import find_pause
from dnslb.model.grouping import group_by
from dnslb.model.operator_commands import Pause
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import LoadBalancerView


@dataclass(frozen=True)
class UpdateObstacles:
    """The obstacles to DNS updates at one instant."""

    settings: Settings
    pauses: Mapping[str, Pause]
    held_changes: Collection[HeldChange]
    unwritable_zones: Container[str]
    refused_ips_by_zone: Mapping[str, Mapping[str, AbstractSet[str]]]
    """By zone and name, the addresses whose withdrawal or addition the provider has refused."""
    has_store_error: bool

    def describe(self, view: LoadBalancerView, addresses: AbstractSet[str]) -> str:
        """Return why none of a name's ``addresses`` can be withdrawn now, as a clause, or ""."""
        if view.zone is None:
            return ""
        provider = self.settings.provider_of(view.zone).name
        if find_pause(self.pauses, view.zone, view.name, provider):
            return "DNS updates are paused"
        if self.has_store_error:
            return "dnslb cannot save its state"
        if view.zone in self.unwritable_zones:
            return "dnslb cannot update the zone"
        for hold in self._holds_by_name.get(view.name, ()):
            if all(_keeps(hold, address) for address in addresses):
                if hold.dropped_by is not None:
                    return "an operator rejected a change to the record"
                return "a change to the record is held for approval"
        refused_ips = self.refused_ips_by_zone.get(view.zone, {}).get(view.name, frozenset())
        return "the provider refuses the update" if addresses <= refused_ips else ""

    @cached_property
    def _holds_by_name(self) -> Mapping[str, list[HeldChange]]:
        return group_by(self.held_changes, lambda hold: hold.lb)


def _keeps(hold: HeldChange, address: str) -> bool:
    """Return whether a held change keeps an address. Outages count held withdrawals separately."""
    if hold.kind in ("first-contact", "drift"):  # These leave the whole RRset unchanged.
        return address in hold.change.before
    return hold.kind == "configuration" and address in hold.addresses
