"""The procedures of ``pause`` and ``resume``."""

from collections.abc import Iterator
from typing import override

from dnslb.daemon.commands.procedures.base import Procedure
from dnslb.daemon.commands.procedures.sync import selected_zones
from dnslb.model.operator_commands import ANY_SCOPE
from dnslb.model.views.status import ControllerStatus


class Pause(Procedure):
    """Waits until no write is in flight."""

    awaits_all_names = False

    @override
    def is_settled(self, status: ControllerStatus) -> bool:
        selector = self.command.subjects[0] if self.command.subjects else ANY_SCOPE
        zones = selected_zones(status, selector)
        return not any(status.zones[zone].is_in_flight for zone in zones)

    @override
    def describe(self, status: ControllerStatus) -> Iterator[str]:
        if not self.is_settled(status):
            yield "a write that started before the pause is still in progress"


class Resume(Procedure):
    """Lists the DNS changes that will be written now."""

    awaits_all_names = False

    @override
    def describe(self, status: ControllerStatus) -> Iterator[str]:
        for change in status.changes:
            pauses = status.pauses_covering(change.zone, change.key.name)
            if change.state in ("pending", "applying") and not pauses:
                new_values = ", ".join(value.removesuffix(".") for value in change.after)
                yield f"{change.key} will be {f'set to {new_values}' if new_values else 'deleted'}"
