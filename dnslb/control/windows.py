"""Converts maintenance, scheduled drains and acknowledgements into API messages. No I/O."""

from collections.abc import Iterator

from dnslb.api import messages
from dnslb.api.codec import to_time
from dnslb.model.acknowledgements import acks_by_incident
from dnslb.model.grouping import group_by
from dnslb.model.views.maintenance import maintenance_windows
from dnslb.model.views.status import ControllerStatus, LoadBalancerView
from dnslb.model.windows import Window

_GROUPS_SHOWN_MAX = 20
_NAMES_SHOWN_MAX = 20


def window_entries(status: ControllerStatus) -> Iterator[messages.StandingOrder]:
    """Yield the entry of each window in the list of overrides, the earliest first.

    A scheduled drain is listed beyond its end, because it has then been missed. An acknowledgement
    is listed only while it applies.
    """
    acks = acks_by_incident(status, status.at.wall).values()
    windows = status.operator.windows.values()
    for window in sorted(windows, key=lambda w: (w.start_wall, w.end_wall, w.kind, w.subject)):
        if window.kind != "drain" and window.has_ended(status.at.wall):
            continue
        if window.kind == "ack" and window not in acks:
            continue
        yield {
            "kind": "scheduled-drain" if window.kind == "drain" else window.kind,
            "subject": window.subject,
            "lb": window.scope or None,
            "endpoint": None,
            "reason": window.reason,
            "by": window.by,
            "created_at": to_time(window.start_wall),
            "starts_at": to_time(window.start_wall),
            "expires_at": to_time(window.end_wall),
        }


def _maintenance_message(window: Window, *, is_active: bool) -> messages.Maintenance:
    return {
        "reason": window.reason,
        "by": window.by,
        "starts_at": to_time(window.start_wall),
        "expires_at": to_time(window.end_wall),
        "active": is_active,
    }


def current_or_next_maintenance(view: LoadBalancerView) -> messages.Maintenance | None:
    """Return a name's active maintenance, or else its next one, or None."""
    if (window := view.maintenance or view.next_maintenance) is None:
        return None
    return _maintenance_message(window, is_active=window is view.maintenance)


def maintenance_messages(status: ControllerStatus, name: str) -> list[messages.Maintenance]:
    """Return each of a name's active and future windows."""
    now_wall = status.at.wall
    windows = maintenance_windows(status.operator, name, now_wall)
    return [_maintenance_message(w, is_active=w.is_active(now_wall)) for w in windows]


def maintenance_summary(status: ControllerStatus) -> messages.MaintenanceSummary:
    """Sum up the active and the scheduled maintenance of all names."""
    now_wall = status.at.wall
    names = sorted(status.operator.maintenance_by_name)
    windows = (w for name in names for w in maintenance_windows(status.operator, name, now_wall))
    groups = sorted(group_by(windows, lambda w: (w.start_wall, w.end_wall, w.reason, w.by)).items())
    views = status.loadbalancers.values() if groups else ()
    states = [view.state for view in views if view.maintenance]
    return {
        "names": len(states),
        "degraded": states.count("degraded"),
        "down": states.count("down"),
        "windows": [
            {
                **_maintenance_message(group[0], is_active=group[0].is_active(now_wall)),
                "names": [window.subject for window in group[:_NAMES_SHOWN_MAX]],
                "names_total": len(group),
            }
            for _, group in groups[:_GROUPS_SHOWN_MAX]
        ],
        "windows_total": len(groups),
    }
