"""The procedures of ``maintenance`` and ``maintenance --end``."""

from collections.abc import Iterator
from typing import override

from dnslb.api.server_names import server_list
from dnslb.api.text import is_or_are, join_limited
from dnslb.daemon.commands.procedures.base import Procedure
from dnslb.model.grouping import group_pairs
from dnslb.model.views.status import ControllerStatus, LoadBalancerView


class Maintenance(Procedure):
    """Reports the addresses that have left or entered DNS, such as a held withdrawal."""

    @override
    def describe(self, status: ControllerStatus) -> Iterator[str]:
        moves = ((move, view.name) for view in self._views(status) for move in self._moves_in(view))
        for move, names in group_pairs(moves).items():
            yield f"{move} {join_limited(names, 3)}"

    def _views(self, status: ControllerStatus) -> list[LoadBalancerView]:
        return [*filter(None, map(status.loadbalancers.get, self.scope.lbs))]

    def _moves_in(self, view: LoadBalancerView) -> Iterator[str]:
        before = self.old_dns.get(view.name)
        if before is None or view.published is None:
            return
        if withdrawn := sorted(set(before).difference(view.published)):
            yield f"{server_list(withdrawn, view.server_by_address)} left DNS for"
        if added := sorted(set(view.published).difference(before)):
            yield f"{server_list(added, view.server_by_address)} entered DNS for"


class EndMaintenance(Maintenance):
    """Also warns of the names that are still down, and no longer in maintenance."""

    @override
    def describe(self, status: ControllerStatus) -> Iterator[str]:
        yield from super().describe(status)
        down = [v for v in self._views(status) if v.has_outage and v.maintenance is None]
        if down and self.command.start_after(self.received_at.wall) <= self.received_at.wall:
            names = [view.name for view in down]
            text = f"{join_limited(names, 3)} {is_or_are(names)} still down"
            if not all(view.state == "down" for view in down):
                text += " for IPv4 clients"
            if any(view.is_capped for view in down):
                yield f"{text}; alerts apply again"
            else:
                yield f"{text}, which raises a critical alert now, and pages within a minute"
