"""The procedures of ``maintenance`` and ``maintenance --end``."""

from collections.abc import Iterator
from itertools import islice
from typing import override

import trio

from dnslb.api.server_names import server_list
from dnslb.api.text import is_or_are, join_limited
from dnslb.daemon.commands.procedures.base import CHECK_S_MAX, Procedure
from dnslb.model.checks.monitor import Monitor
from dnslb.model.grouping import group_pairs
from dnslb.model.operator_commands import CommandReply
from dnslb.model.views.maintenance import selects_name
from dnslb.model.views.status import ControllerStatus, LoadBalancerView
from dnslb.model.votes.health import UP

_RECHECKS_MAX = 30
"""How many checks the command waits for. The others are repeated once the maintenance has ended."""
_REPORT_DELAY_S_MAX = 1.0
"""The time allowed for a check's result to appear in the status."""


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
    """Checks the names that are down first, and warns of those that still are afterwards.

    A failed website is checked less and less often, so its last result may predate the repair.
    """

    _passing_names: frozenset[str] = frozenset()
    """The names that were down, and have just passed a check of the built-in agent."""

    @override
    async def prepare(self) -> None:
        names_by_monitor = group_pairs(islice(self._failed_checks(), _RECHECKS_MAX))
        if not names_by_monitor:
            return
        with trio.move_on_after(min(CHECK_S_MAX, self.preparation_left_s)):
            votes = await self.services.check_endpoints([*names_by_monitor], self.received_at.mono)
            passed = (monitor for monitor, vote in votes.items() if vote == UP)
            self._passing_names = frozenset(n for m in passed for n in names_by_monitor[m])
            await self._wait_for_recoveries(_REPORT_DELAY_S_MAX)

    def _failed_checks(self) -> Iterator[tuple[Monitor, str]]:
        """Yield the failed checks of the selected names that are down, each with its name."""
        if self.command.starts_wall is not None:
            return
        for view in self.status.loadbalancers.values():
            is_down = view.maintenance and view.has_outage
            if is_down and selects_name(self.command.subjects, view.config):
                failed = (e for e in view.endpoints if e.verdict.state == "down" and not e.override)
                yield from ((m, view.name) for endpoint in failed for m in endpoint.monitors)

    async def _wait_for_recoveries(self, limit_s: float) -> None:
        def have_recovered(status: ControllerStatus) -> bool:
            views = filter(None, map(status.loadbalancers.get, self._passing_names))
            return not any(view.has_outage for view in views)

        with trio.move_on_after(limit_s):
            await self.services.sources.status.wait_value(have_recovered)

    @override
    async def follow(self, deadline_mono: float) -> CommandReply:
        # The other members check the names as soon as they learn that the maintenance has ended.
        await self._wait_for_recoveries(CHECK_S_MAX)
        return await super().follow(deadline_mono)

    @override
    def describe(self, status: ControllerStatus) -> Iterator[str]:
        yield from super().describe(status)
        is_cancellation = self.command.start_after(self.received_at.wall) > self.received_at.wall
        down = [v for v in self._views(status) if v.has_outage and v.maintenance is None]
        if is_cancellation or not down:
            return
        names = [view.name for view in down]
        text = f"{join_limited(names, 3)} {is_or_are(names)} still down"
        if not all(view.state == "down" for view in down):
            text += ", at least for IPv4 clients"
        if all(view.is_capped for view in down):
            yield f"{text}; if that lasts, a warning follows"
        else:
            yield f"{text}; if that lasts, a page follows within a minute"
