"""Builds the alerts about pauses, and about overrides that expire soon or may be forgotten."""

import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from dnslb.api.alert_kinds import Kind
from dnslb.api.server_names import (
    server_labels,
)
from dnslb.api.text import is_or_are, join_limited
from dnslb.decide.overrides.reach import override_key
from dnslb.decide.selection.overrides import find_pause
from dnslb.decide.status import explanations
from dnslb.model.current_time import Now
from dnslb.model.grouping import group_by
from dnslb.model.operator_commands import ANY_SCOPE, OperatorState, Override, Pause
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import AlertFacts, LoadBalancerView, Severity, StatusAlert

_SHOWN_MAX = 3
_NO_EXPIRY_WARNING_S = 3600.0
"""An override or pause without an expiry becomes a warning after this many seconds."""
_NO_EXPIRY_DRAIN_WARNING_S = 7 * 86400.0
"""A drain without an expiry becomes a warning only after a week, since long drains are normal."""
_EXPIRY_WARNING_SHARE = 0.1
_EXPIRY_WARNING_S_MIN = 45.0
_EXPIRY_WARNING_S_MAX = 3600.0
"""The shortest and the longest time before an override's expiry during which an alert warns of it.

The warning lasts for the final tenth of the override's duration, up to the maximum. If that tenth
is less than the minimum, there is no warning: there would be no time to act, and the operator who
set so short an override still remembers it.
"""


def pause_alerts(
    pauses: Mapping[str, Pause], views: Iterable[LoadBalancerView], settings: Settings, now: Now
) -> list[StatusAlert]:
    """Return an alert for each pause. Of overlapping ones, the widest reports a failed address."""
    if not pauses:
        return []
    kept_by_scope: dict[str, dict[str, set[str]]] = {scope: {} for scope in pauses}
    for view in views:
        if view.zone is not None and (addresses := _awaiting_withdrawal(view)):
            provider = settings.provider_of(view.zone).name
            if pause := find_pause(pauses, view.zone, view.name, provider):
                kept_by_scope[pause.scope][view.name] = addresses
    return [
        _pause_alert(pause, kept_by_scope[scope], settings, now) for scope, pause in pauses.items()
    ]


def _awaiting_withdrawal(view: LoadBalancerView) -> set[str]:
    """Return the failed addresses that are in DNS although they are no longer selected."""
    if view.is_unserved or not view.published:
        return set()
    failed = {*view.failing_since, *view.removed_down_since}
    return failed.intersection(view.published).difference(view.desired)


def _pause_alert(
    pause: Pause, kept_by_name: Mapping[str, set[str]], settings: Settings, now: Now
) -> StatusAlert:
    """Return the alert of a pause that keeps the failed addresses ``kept_by_name`` in DNS."""
    subject = pause.scope or "everything"
    scope_suffix = f" for {pause.scope}" if pause.scope else ""
    text = f"DNS updates{scope_suffix} are {explanations.describe_pause(pause)}"
    next_step = f"dnslbctl resume {pause.scope}".strip()
    if not kept_by_name:
        is_forgotten = pause.expires_wall is None and now.wall >= _warning_time_wall(pause)
        severity: Severity = "warning" if is_forgotten else "info"
        return StatusAlert.new(severity, Kind.PAUSED, subject, text, next_step)
    addresses = tuple(sorted(set().union(*kept_by_name.values())))
    labels = server_labels(addresses, settings.server_by_address)
    text = (
        f"{join_limited(labels, _SHOWN_MAX)} failed but {is_or_are(labels)} still in DNS for "
        f"{join_limited(sorted(kept_by_name), _SHOWN_MAX)}, because {text}"
    )
    facts = AlertFacts(failed=addresses)
    return StatusAlert.new("warning", Kind.PAUSED, subject, text, next_step, facts)


def override_alerts(
    operator_state: OperatorState, settings: Settings, now: Now
) -> list[StatusAlert]:
    """Return alerts for the overrides that expire soon or may be forgotten."""
    alerts = []
    # A suspended drain keeps nothing out of DNS, and extending it would overrule the force-up.
    due = (
        override
        for override in operator_state.all_overrides
        if _needs_warning(override, now) and not operator_state.is_suspended(override)
    )
    for subject, override in dict.fromkeys(_by_server_name(due, settings)):
        scope_label = f" in {override.lb}" if override.lb else ""
        display_name = settings.display_name(override.lb, override.endpoint)
        text = f"{display_name}{scope_label} is {explanations.describe_override(override)}"
        facts = AlertFacts(name=settings.unambiguous_name(override.lb) if override.lb else "")
        lb_option = f" --lb {facts.name}" if facts.name else ""
        endpoint_arg = shlex.quote(override.endpoint)
        if override.expires_wall is None:
            kind = Kind(f"endless-{override.kind}")
            text = f"{text}; this override has no expiry"
            next_step = explanations.format_clear_command(override, settings)
        else:
            kind = Kind(f"ending-{override.kind}")
            text = f"{text}; this override expires soon"
            # With another reason, the command would add a second drain.
            reason = shlex.quote(override.reason) if override.kind == "drain" else "TEXT"
            arguments = f"{endpoint_arg} --reason {reason} --for 1h"
            command = f"dnslbctl{lb_option} {override.kind} {arguments}"
            next_step = f"to extend the override, run {command}"
        alerts.append(StatusAlert.new("warning", kind, subject, text, next_step, facts))
    return alerts


def _needs_warning(override: Override, now: Now) -> bool:
    warning_wall = _warning_time_wall(override)
    # A short override gets no warning, not even between its expiry and its removal.
    return now.wall >= warning_wall and warning_wall != override.expires_wall


def _by_server_name(
    overrides: Iterable[Override], settings: Settings
) -> Iterator[tuple[str, Override]]:
    """Yield each override's subject, and the override as its alert words it.

    That has the server's name if the command covers the whole server in the load balancer, and no
    load balancer if it does so in all. A suggested command then has the reach of the original one.
    """
    names = settings.server_by_address
    commands = group_by(overrides, lambda o: (names.get(o.target), o.kind, o.created_wall))
    for (server, _, _), group in commands.items():
        is_whole_by_lb = _coverage(server, group, settings) if server else {}
        is_everywhere = all(is_whole_by_lb.values())
        for override in group:
            if server and is_whole_by_lb.get(override.lb):
                shown = replace(group[0], lb=ANY_SCOPE) if is_everywhere else override
                yield override.endpoint, replace(shown, endpoint=server)
            else:
                yield override.endpoint, override


def _coverage(server: str, overrides: Sequence[Override], settings: Settings) -> dict[str, bool]:
    """Return, for each load balancer of a server, whether all its endpoints are overridden."""
    keys = {override.key for override in overrides}
    return {
        lb.name: all(override_key(lb, endpoint) in keys for endpoint in endpoints)
        for lb in settings.loadbalancers
        if (endpoints := [e for e in lb.endpoints if lb.server_by_address.get(e.address) == server])
    }


def _warning_time_wall(override: Override | Pause) -> float:
    """Return the wall-clock time at which an override or pause starts to raise a warning.

    That is shortly before it expires or, if it has no expiry, once it has been active for so long
    that it may have been forgotten.
    """
    if override.expires_wall is not None:
        duration_s = override.expires_wall - override.created_wall
        notice_s = min(_EXPIRY_WARNING_S_MAX, _EXPIRY_WARNING_SHARE * duration_s)
        return override.expires_wall - (notice_s if notice_s >= _EXPIRY_WARNING_S_MIN else 0.0)
    is_drain = isinstance(override, Override) and override.kind == "drain"
    delay_s = _NO_EXPIRY_DRAIN_WARNING_S if is_drain else _NO_EXPIRY_WARNING_S
    return override.created_wall + delay_s


def next_override_warning_s(operator: OperatorState, now: Now) -> float | None:
    """Return the seconds until the next override or pause becomes a warning, or None."""
    overrides: list[Override | Pause] = [*operator.all_overrides, *operator.pauses.values()]
    delays_s = [_warning_time_wall(override) - now.wall for override in overrides]
    return min((delay_s for delay_s in delays_s if delay_s > 0), default=None)
