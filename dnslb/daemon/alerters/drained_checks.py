"""Tells whether the operator has already taken the server behind a check out of DNS."""

from dnslb.decide.selection.overrides import find_override
from dnslb.model.checks.monitor import Monitor
from dnslb.model.operator_commands import OperatorState
from dnslb.model.state.decision_settings import Settings


def is_check_drained(monitor: Monitor, settings: Settings, operator_state: OperatorState) -> bool:
    """Return whether a check has endpoints, and all are drained, cordoned or forced down."""
    are_drained = []
    for lb in settings.loadbalancers_by_monitor.get(monitor, ()):
        for endpoint in (e for e in lb.endpoints if e.monitor == monitor):
            if (override := find_override(operator_state, lb.name, endpoint)) is None:
                are_drained.append(endpoint.address in dict(lb.cordoned))
            else:
                are_drained.append(override.kind != "force-up")
    return bool(are_drained) and all(are_drained)
