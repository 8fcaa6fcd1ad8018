"""Forecasts commands for a status that a test made up.

Overrides run in a real controller with the same endpoints, votes and overrides. A made-up held
change or released name cannot be rebuilt, so the results for those come from the status.
"""

from collections.abc import Sequence

from dnslb.decide.steps import run_to_completion
from dnslb.model.balancers.loadbalancer import LoadBalancer, Policy
from dnslb.model.operator_commands import Command, Cordon
from dnslb.model.state.stored_state import State
from dnslb.model.views.command_forecast import CommandForecast, CommandOutcome, NameOutcome
from dnslb.model.views.status import ControllerStatus, LoadBalancerView
from tests.decide.controller_sim import ControllerSim, settings
from tests.state_changes import set_overrides


def forecast_in(sim: ControllerSim, commands: Sequence[Command]) -> CommandForecast:
    return run_to_completion(sim.controller.forecast(commands, sim.now))


def forecast_from_status(status: ControllerStatus, commands: Sequence[Command]) -> CommandForecast:
    if commands[0].kind in ("approve", "drop", "release"):
        results = [_scripted_result(status, command) for command in commands]
        names = tuple(name for _, names in results for name in names)
        return CommandForecast(tuple(outcome for outcome, _ in results), names)
    lbs = {command.lb for command in commands}
    views = [view for name, view in status.loadbalancers.items() if lbs & {name, None}]
    return forecast_in(_sim_like(views, status), commands)


def _sim_like(views: Sequence[LoadBalancerView], status: ControllerStatus) -> ControllerSim:
    endpoint_views = [endpoint_view for view in views for endpoint_view in view.endpoints]
    overrides = [
        e.override for e in endpoint_views if e.override and not isinstance(e.override, Cordon)
    ]
    by_key = {**{override.key: override for override in overrides}, **status.operator.overrides}
    sim = ControllerSim(
        settings(*map(_to_balancer, views), adopt_existing=True),
        zones=tuple(view.name for view in views),
        state=State(pauses=status.operator.pauses, windows=status.operator.windows).apply(
            set_overrides(*by_key.values())
        ),
        now=status.at,
    )
    for view in views:
        for rtype, is_ipv6 in (("A", False), ("AAAA", True)):
            addresses = (a for a in view.published or () if (":" in a) == is_ipv6)
            sim.publish(view.name, *addresses, rtype=rtype, ttl=view.ttl)
    sim.start().vote_all({e.endpoint.monitor.host: e.verdict.state for e in endpoint_views})
    return sim


def _to_balancer(view: LoadBalancerView) -> LoadBalancer:
    overrides = [(e.endpoint.address, e.override) for e in view.endpoints]
    return LoadBalancer(
        view.name,
        tuple(endpoint_view.endpoint for endpoint_view in view.endpoints),
        Policy(ttl=view.ttl, up_after_s=0.0, min_published=view.config.min_published_count),
        cordoned=tuple((address, o.node) for address, o in overrides if isinstance(o, Cordon)),
        server_names=tuple(view.server_by_address.items()),
    )


def _scripted_result(
    status: ControllerStatus, command: Command
) -> tuple[CommandOutcome, list[NameOutcome]]:
    subject = command.subjects[0]
    accepted = CommandOutcome("accepted", changes_state=True)
    if subject in status.released_names:
        return accepted, [NameOutcome(subject, frozenset({"192.0.2.1"}), frozenset(), frozenset())]
    if any((alert.kind, alert.subject) == ("held-return", subject) for alert in status.attention):
        return accepted, []
    for change in status.changes:
        if (change.id, change.state) == (subject, "held"):
            after = frozenset(change.after)
            before = frozenset(change.before)
            accepted = accepted._replace(addresses=tuple(before - after))
            return accepted, [NameOutcome(change.key.name, before, after, after, ttl=change.ttl)]
    return CommandOutcome(f"{subject} is no longer held or released", is_refused=True), []
