"""The mutations of maintenance and scheduled drains that the scorecard uses too."""

from collections.abc import Callable

from dnslb.decide.selection.context import EvaluationContext
from dnslb.model.windows import Window

MAINTENANCE_OF = "dnslb.decide.selection.context.EvaluationContext.maintenance_of"
SCHEDULE_ALERTS = "dnslb.decide.status.status_builder.schedule_alerts"
_maintenance_of = EvaluationContext.maintenance_of


def maintenance_of_any_name(context: EvaluationContext, name: str) -> Window | None:
    windows = (_maintenance_of(context, other) for other in context.operator.maintenance_by_name)
    return next(filter(None, windows), None)


def endless_maintenance() -> Callable[[EvaluationContext, str], Window | None]:
    """Return a `maintenance_of` that never forgets a name's window."""
    windows_by_name: dict[str, Window] = {}

    def maintenance_of(context: EvaluationContext, name: str) -> Window | None:
        if window := _maintenance_of(context, name):
            windows_by_name[name] = window
        return windows_by_name.get(name)

    return maintenance_of
