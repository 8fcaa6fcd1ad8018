"""The procedure of ``sync``."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import override

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import join_limited
from dnslb.daemon.commands.obstacles import IN_PROGRESS_TEXT, out_of_sync_reason, unmanaged_reason
from dnslb.daemon.commands.outcome import DETAIL_LINES_MAX
from dnslb.daemon.commands.procedures.base import Procedure
from dnslb.decide.status.alerts.changes import SINGLE_NAME_KINDS
from dnslb.decide.status.zone_view import TRANSIENT_BLOCK_TEXTS
from dnslb.errors import InvalidValue
from dnslb.model.names import most_specific_zone, parse_qualified_name
from dnslb.model.operator_commands import ANY_SCOPE, Command, CommandReply
from dnslb.model.views.status import (
    ChangeView,
    ControllerStatus,
    LoadBalancerView,
    StatusAlert,
    ZoneView,
)

_REPORTED_KINDS = SINGLE_NAME_KINDS | {Kind.ZONE_ERROR}
"""The kinds of alerts whose cause the result of a zone's sync already gives."""


class Sync(Procedure):
    """Waits until the zones have been read again, and reports the reverted external changes."""

    @override
    async def prepare(self) -> None:
        for zone in _synced_zones(self.status, self.command):
            self.services.refresh_zone(zone)

    @override
    async def follow(self, deadline_mono: float) -> CommandReply:
        reply = await super().follow(deadline_mono)
        return replace(reply, clean=is_sync_clean(self.status, self.command))

    @override
    def is_settled(self, status: ControllerStatus) -> bool:
        zones = [status.zones[name] for name in _synced_zones(status, self.command)]
        is_finished = all(_has_sync_finished(zone, self.received_at.wall) for zone in zones)
        return is_finished and IN_PROGRESS_TEXT not in _sync_blockers(status, self.command)

    @override
    def describe(self, status: ControllerStatus) -> Iterator[str]:
        return _describe_sync(status, self.command, self.received_at.wall)

    @override
    def reply_after_timeout(self) -> CommandReply:
        return replace(super().reply_after_timeout(), clean=False)


def _synced_zones(status: ControllerStatus, command: Command) -> list[str]:
    """Return the zones that a ``sync`` selects."""
    return sorted({zone for s in command.subjects or ("",) for zone in selected_zones(status, s)})


def is_sync_clean(status: ControllerStatus, command: Command) -> bool:
    """Return whether the synced zones have the desired records, and no critical problem."""
    has_error = any(status.zones[zone].error is not None for zone in _synced_zones(status, command))
    return not (has_error or _sync_blockers(status, command) or _critical_alerts(status, command))


def _sync_blockers(status: ControllerStatus, command: Command) -> set[str]:
    """Return the reasons why names in the synced zones differ from their desired records."""
    zones = frozenset(_synced_zones(status, command))
    names = (name for name, lb_view in status.loadbalancers.items() if lb_view.zone in zones)
    return {reason for name in names if (reason := out_of_sync_reason(status, name))}


def _critical_alerts(status: ControllerStatus, command: Command) -> list[StatusAlert]:
    """Return the critical alerts, except those about zones that ``command`` does not sync."""
    other_zones = status.zones.keys() - _synced_zones(status, command)
    return [
        alert
        for alert in status.attention
        if alert.severity == "critical"
        and most_specific_zone(alert.key.name, status.zones) not in other_zones
    ]


def _has_sync_finished(zone: ZoneView, since_wall: float) -> bool:
    """Return whether the zone has been synced, or has failed to sync, since ``since_wall``.

    A failure from before the command says nothing about the command's result.
    """
    if (zone.failed_wall or 0.0) >= since_wall:
        return True
    was_reread = (zone.last_read_wall or 0.0) >= since_wall
    return was_reread and (zone.error is None or zone.blocked not in (None, *TRANSIENT_BLOCK_TEXTS))


def selected_zones(status: ControllerStatus, selector: str) -> list[str]:
    """Return what ``selector`` selects: a zone, a load balancer's zone, or all zones if it
    is empty.
    """
    if selector == ANY_SCOPE:
        return list(status.zones)
    try:
        scope = parse_qualified_name(selector)
    except InvalidValue:
        return []
    if zones := status.matching_names(scope, status.zones):
        return zones
    lb_names = status.matching_names(scope, status.loadbalancers)
    lb_views = (status.loadbalancers[name] for name in lb_names)
    return [lb.zone for lb in lb_views if lb.zone is not None and lb.zone in status.zones]


def _describe_sync(status: ControllerStatus, command: Command, since_wall: float) -> Iterator[str]:
    """Yield the results of all synced zones, without scanning all names and changes for each."""
    lbs: defaultdict[str | None, list[LoadBalancerView]] = defaultdict(list)
    for lb_view in status.loadbalancers.values():
        lbs[lb_view.zone].append(lb_view)
    drifts: defaultdict[str, list[ChangeView]] = defaultdict(list)
    for change in status.changes:
        if change.cause == "drift" and change.before != change.after:
            drifts[change.zone].append(change)
    for name in _synced_zones(status, command):
        yield from _describe_zone(status, status.zones[name], lbs[name], drifts[name], since_wall)
    alerts = _critical_alerts(status, command)
    alerts = [alert for alert in alerts if not (alert.part_of or alert.kind in _REPORTED_KINDS)]
    yield from (f"critical: {alert.sentence}" for alert in alerts[:DETAIL_LINES_MAX])
    if len(alerts) > DETAIL_LINES_MAX:
        yield f"{len(alerts)} critical alerts in all; see dnslbctl status"


def _describe_zone(
    status: ControllerStatus,
    zone: ZoneView,
    lb_views: Iterable[LoadBalancerView],
    drift_changes: Iterable[ChangeView],
    since_wall: float,
) -> Iterator[str]:
    """Yield the result of a zone's sync, and what happens to the names that are out of sync.

    ``lb_views`` has the zone's load balancers, and ``drift_changes`` its changes that revert
    external ones.
    """
    if zone.error is not None:
        yield f"the sync of zone {zone.name} failed: {zone.error}"
        return
    names_by_reason: dict[str, list[str]] = {}
    for lb_view in lb_views:
        if reason := out_of_sync_reason(status, lb_view.name):
            names_by_reason.setdefault(reason, []).append(lb_view.name)
    updating_names = set(names_by_reason.pop(IN_PROGRESS_TEXT, ()))
    repairs = [
        change
        for change in drift_changes
        if (change.applied_wall or 0.0) >= since_wall
        or (change.state in ("pending", "applying") and change.key.name in updating_names)
    ]
    sync_note = " and is now in sync" if repairs else " and is in sync"
    yield f"zone {zone.name} was re-read{'' if names_by_reason or updating_names else sync_note}"
    yield from map(_describe_repair, repairs[:DETAIL_LINES_MAX])
    if len(repairs) > DETAIL_LINES_MAX:
        yield f"{len(repairs)} records in all were changed outside dnslb; see dnslbctl changes"
    if other_names := sorted(updating_names - {change.key.name for change in repairs}):
        yield f"dnslb is updating {join_limited(other_names)} to the desired records"
    for reason, names in names_by_reason.items():
        if reason == unmanaged_reason(status, names[0]):
            yield reason  # an alert's message, which includes the name
        else:
            yield f"DNS has not been updated for {join_limited(names)}: {reason}"


def _describe_repair(change: ChangeView) -> str:
    """Describe how dnslb restores a record that was changed externally."""
    additions = [value.removesuffix(".") for value in change.after if value not in change.before]
    withdrawals = [value.removesuffix(".") for value in change.before if value not in change.after]
    is_applied = change.applied_wall is not None
    add_verb, withdraw_verb = ("added", "withdrew") if is_applied else ("adding", "withdrawing")
    actions = ((add_verb, additions), (withdraw_verb, withdrawals))
    summary = "; ".join(f"{action} {join_limited(values)}" for action, values in actions if values)
    text = f"{change.key} was changed outside dnslb; {'restored' if is_applied else 'restoring'} it"
    return f"{text} ({summary})" if summary else text
