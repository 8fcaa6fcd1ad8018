"""Marks the names whose present state is newer than their history. No I/O.

The state arrives at once through the watch stream, and the history only with the next report.
"""

from dataclasses import replace

from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.web.days import DAY_KINDS, DAY_S, Day, History
from dnslbctl.web.public_names import health_for_clients

_OUTAGE_HEALTH = frozendict({"down": "down", "planned": "down", "partly-down": "partly-down"})


def mark_outdated(history: History, model: ViewModel) -> History:
    """Mark the last day of each name whose outage has begun or ended since the report.

    Returns ``history`` itself if there is no such name.
    """
    now_s = model.now_s()
    is_same_day = now_s // DAY_S == history.until_s // DAY_S
    marked: dict[str, tuple[Day, ...]] = {}
    for lb in model.lbs.values():
        health = health_for_clients(lb, now_s)
        window = lb.head.get("maintenance")
        is_planned = bool(window and window["active"])
        if is_planned and health == "partly-down":
            health = "operational"  # The report lists no partial outage during maintenance.
        days = history.days_of(lb.name)
        day = days[-1]
        if health in ("unknown", _last_health(day)):
            continue
        kind = day.kind
        if is_same_day and health != "operational":
            kind = min(kind, "planned" if is_planned else health, key=DAY_KINDS.index)
        marked[lb.name] = (*days[:-1], day._replace(kind=kind, is_outdated=True))
    return replace(history, days_by_name={**history.days_by_name, **marked}) if marked else history


def _last_health(day: Day) -> str:
    ongoing = (_OUTAGE_HEALTH[outage.kind] for outage in day.outages if outage.is_ongoing)
    return next(ongoing, "operational")
