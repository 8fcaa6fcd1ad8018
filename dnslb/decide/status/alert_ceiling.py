"""Decides a name's alert ceiling: the highest severity of the alerts about its own health.

The ceiling caps `all-down`, `family-down`, `degraded` and `unstable`, and nothing else: a blocked
failover or a held change is a failure of dnslb, and pages for every name.

A capped name counts in no shared outage and in no site's totals. It therefore neither hides the
failure of another name, nor is described in that name's page.
"""

from dnslb.decide.selection.context import EvaluationContext
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.views.status import Severity


def alert_ceiling(lb: LoadBalancer, context: EvaluationContext) -> Severity:
    """Return `LoadBalancerView.alert_ceiling`. The reason for the lowest ceiling comes first."""
    if context.maintenance_of(lb.name):
        return "info"
    if context.is_new_name:
        return "warning"  # It has never been in service, so no client depends on it.
    return lb.alerts
