"""Builds the alerts about pauses, and about overrides that expire soon or may be forgotten."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import join_limited
from dnslb.decide.selection.overrides import find_pause
from dnslb.decide.status import explanations
from dnslb.model.current_time import Now
from dnslb.model.operator_commands import OperatorState, Override, Pause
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
    return [_pause_alert(pause, kept_by_scope[scope], now) for scope, pause in pauses.items()]


def _awaiting_withdrawal(view: LoadBalancerView) -> set[str]:
    """Return the failed addresses that are in DNS although they are no longer selected."""
    if view.is_unserved or not view.published:
        return set()
    failed = {*view.failing_since, *view.removed_down_since}
    return failed.intersection(view.published).difference(view.desired)


def _pause_alert(pause: Pause, kept_by_name: Mapping[str, set[str]], now: Now) -> StatusAlert:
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
    verb = "is" if len(addresses) == 1 else "are"
    text = (
        f"{join_limited(addresses, _SHOWN_MAX)} failed but {verb} still in DNS for "
        f"{join_limited(sorted(kept_by_name), _SHOWN_MAX)}, because {text}"
    )
    facts = AlertFacts(failed=addresses)
    return StatusAlert.new("warning", Kind.PAUSED, subject, text, next_step, facts)


def override_alerts(
    operator_state: OperatorState, settings: Settings, now: Now
) -> list[StatusAlert]:
    """Return alerts for the overrides that expire soon or may be forgotten."""
    alerts = []
    for override in operator_state.all_overrides:
        warning_wall = _warning_time_wall(override)
        # A short override gets no warning, not even between its expiry and its removal.
        if now.wall < warning_wall or warning_wall == override.expires_wall:
            continue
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
            command = f"dnslbctl{lb_option} {override.kind} {endpoint_arg} --reason TEXT --for 1h"
            next_step = f"to extend the override, run {command}"
        alerts.append(StatusAlert.new("warning", kind, override.endpoint, text, next_step, facts))
    return alerts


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
