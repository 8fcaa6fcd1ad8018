"""Describes the result of an operator command: whether it took effect, and what is in DNS now.

It compares the status from before the command with the latest one, and reports on each address that
the command names. An address is only reported as withdrawn or published after the provider has
accepted the write. No I/O.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import join_limited, plural
from dnslb.decide.events_and_actions import RespondToCommand
from dnslb.decide.status.alerts.changes import SINGLE_NAME_KINDS
from dnslb.decide.status.zone_view import TRANSIENT_BLOCK_TEXTS
from dnslb.errors import InvalidValue
from dnslb.model.balancers.site_names import site_in
from dnslb.model.names import longest_zone, to_qualified_name
from dnslb.model.operator_commands import ANY_SCOPE, Command
from dnslb.model.views.status import (
    ChangeView,
    EndpointView,
    LoadBalancerView,
    Status,
    StatusAlert,
    ZoneView,
)

AddressesByLb = Mapping[str, tuple[str, ...] | None]
"""The addresses in DNS for each load balancer; None while they are unknown."""


def published_addresses(status: Status) -> AddressesByLb:
    return {name: view.published for name, view in status.loadbalancers.items()}


def is_settled(
    status: Status,
    command: Command,
    reply: RespondToCommand,
    since_wall: float,
    timeout_s: float = math.inf,
) -> bool:
    """Return whether the command has taken effect or is blocked, so that further waiting is
    pointless.

    The command was given at ``since_wall``, and its client waits for ``timeout_s``.
    """
    if command.kind == "pause":
        scope = command.subjects[0] if command.subjects else ANY_SCOPE
        return not any(status.zones[zone].in_flight for zone in _zones_of(status, scope))
    if command.kind == "sync":
        zones = [status.zones[name] for name in _synced_zones(status, command)]
        is_read = all(_has_sync_finished(zone, since_wall) for zone in zones)
        return is_read and _IN_PROGRESS_TEXT not in _sync_obstacles(status, command)
    if command.kind == "release" and command.delete:
        pending_names = [name for name in reply.lbs if name in status.released]
        return all(why_not_deleted(status, name) for name in pending_names)
    if command.kind == "clear" and any(
        entry.verdict.state == "up" and (entry.settles_wall or math.inf) < since_wall + timeout_s
        for entry in endpoints_awaiting_recovery(status, reply)
    ):
        return False
    return all(_why_out_of_sync(status, name) != _IN_PROGRESS_TEXT for name in reply.lbs)


def endpoints_awaiting_recovery(status: Status, reply: RespondToCommand) -> Iterator[EndpointView]:
    """Yield the cleared endpoints that are still unpublished because they do not count as healthy
    yet.
    """
    for name in reply.lbs:
        view = status.loadbalancers.get(name)
        if view is None or view.frozen is not None:
            continue
        for entry in view.endpoints:
            is_targeted = entry.endpoint.address in reply.addresses and entry.override is None
            if is_targeted and not entry.published and entry.counts_as in ("dead", "unknown"):
                yield entry


def describe_result(
    dns_before: AddressesByLb,
    status: Status,
    command: Command,
    reply: RespondToCommand,
    since_wall: float = math.inf,
) -> tuple[str, ...]:
    """Return the detail lines of a command's reply, such as one per load balancer and address.

    A sync reports the external changes that it is reverting, or that were reverted since
    ``since_wall``.
    """
    if command.kind == "pause":
        if not is_settled(status, command, reply, 0.0):
            return ("a write that started before the pause is still in progress",)
        return ()
    if command.kind == "sync":
        return tuple(_describe_sync(status, command, since_wall))
    if command.kind == "resume":
        return tuple(_describe_resumed(status))
    if command.kind == "release":
        deleted_names = [name for name in reply.lbs if name not in status.released]
        pending_names = [name for name in reply.lbs if name in status.released]
        return (
            *(f"the records of {name} were deleted" for name in deleted_names),
            *(
                f"the records of {name} are not deleted yet: "
                f"{why_not_deleted(status, name) or _IN_PROGRESS_TEXT}"
                for name in pending_names
            ),
        )
    if command.kind in _OVERRIDE_COMMANDS and site_in(command.subjects[0]) is not None:
        return tuple(_describe_site(dns_before, status, reply))
    return tuple(
        sentence
        for name in reply.lbs
        for address in reply.addresses
        if (sentence := _describe_address(dns_before, status, command, name, address)) is not None
    )


# ---------------------------------------------------------------------------------- addresses

_IN_PROGRESS_TEXT = "the change is in progress"
_OVERRIDE_COMMANDS = ("drain", "force-up", "force-down", "clear")


def _describe_address(
    old_dns: AddressesByLb, status: Status, command: Command, name: str, address: str
) -> str | None:
    view = status.loadbalancers.get(name)
    was, withdraws = address in (old_dns.get(name) or ()), command.kind in ("drain", "force-down")
    is_listed = view is not None and any(e.endpoint.address == address for e in view.endpoints)
    if view is None or not (is_listed or (was and withdraws)):
        return None
    if view.published is None:
        return f"the current DNS records of {name} are not known yet{_reason(status, name)}"
    label, is_desired = address.removesuffix("."), address in view.desired
    if has_unconfirmed_write(status, view) and is_desired == (address in view.published):
        return (
            f"dnslb cannot confirm yet whether {label} is in DNS for {name}{_reason(status, name)}"
        )
    if address in view.published:
        if not is_desired:
            return f"{label} is still in DNS for {name}{_reason(status, name)}"
        return _describe_selected(view, command, address, was_published=was)
    if is_desired:
        return f"{label} is not yet in DNS for {name}{_reason(status, name)}"
    if was:
        return f"{label} was withdrawn from DNS for {name}"
    if withdraws:
        state_phrase = "is" if old_dns.get(name) is None else "was already"
        return f"{label} {state_phrase} out of DNS for {name}"
    return f"{label} stays out of DNS for {name}: {_why_not_desired(view, address)}"


def _describe_selected(
    view: LoadBalancerView, command: Command, address: str, *, was_published: bool
) -> str:
    """Describe an address that is in DNS, and is meant to be."""
    label, name = address.removesuffix("."), view.name
    if command.kind in ("drain", "force-down"):
        reason = view.sentence
        if view.rule == "keep":
            reason = "every endpoint is down or drained, so it is the last resort"
        reason += _switch_advice(view)
        return f"{label} stays in DNS for {name} despite the {command.kind}: {reason}"
    text = f"{label} {'is still' if was_published else 'is now'} in DNS for {name}"
    matches = (entry for entry in view.endpoints if entry.endpoint.address == address)
    if all(entry.counts_as == "dead" for entry in matches):
        return f"{text}, although it is down; see dnslbctl why {name}"
    return text


def _switch_advice(view: LoadBalancerView) -> str:
    """Return the command that moves a CNAME to a standby of unknown health; "" if there is none."""
    standbys = [
        entry.endpoint
        for entry in view.endpoints
        if entry.endpoint.monitor.cname and entry.counts_as == "unknown" and entry.override is None
    ]
    if not standbys:
        return ""
    target = min(standbys, key=lambda standby: standby.priority).address.removesuffix(".")
    return f"; to switch without a check, run dnslbctl force-up {target} --reason REASON --for 1h"


def _describe_site(before: AddressesByLb, status: Status, reply: RespondToCommand) -> Iterable[str]:
    """Yield the result of a site-wide command: how many addresses changed, and where DNS still
    differs.
    """
    site = frozenset(reply.addresses)
    counts: Counter[tuple[bool, str]] = Counter()
    names_by_reason: dict[str, list[str]] = {}
    for name in reply.lbs:
        view = status.loadbalancers.get(name)
        if view is None:
            continue
        old_addresses, now = set(before.get(name) or ()), set(view.published or ())
        # The command can also change other addresses, such as a standby or a last resort.
        is_known = before.get(name) is not None and view.published is not None
        for address in old_addresses ^ now if is_known else (old_addresses ^ now) & site:
            counts[address in site, "added to" if address in now else "withdrawn from"] += 1
        if reason := _why_out_of_sync(status, name):
            names_by_reason.setdefault(reason, []).append(name)
    for (is_of_site, action), count in sorted(counts.items(), reverse=True):
        suffix = "" if is_of_site else " outside this site"
        yield f"{plural(count, 'address', 'addresses')}{suffix} {action} DNS"
    if not (counts or names_by_reason):
        yield "no DNS change was needed"
    for reason, names in names_by_reason.items():
        yield f"DNS has not been updated for {join_limited(names)}: {reason}"


def _why_not_desired(view: LoadBalancerView, address: str) -> str:
    """Explain why one of the load balancer's addresses is not among its desired records."""
    endpoint_view = next(e for e in view.endpoints if e.endpoint.address == address)
    if endpoint_view.override is None or endpoint_view.override.kind != "force-up":
        return endpoint_view.reason
    if endpoint_view.counts_as != "living" and endpoint_view.endpoint.monitor.cname is not None:
        return "force-up applies only to a target that the agents can resolve"
    return view.sentence


def _reason(status: Status, name: str) -> str:
    reason = _why_out_of_sync(status, name)
    return f": {reason}" if reason else ""


def _why_out_of_sync(status: Status, name: str) -> str | None:
    """Return why the records of ``name`` differ from the desired ones, or None if they match."""
    view = status.loadbalancers.get(name)
    if view is None:
        return None
    is_in_sync = view.published is not None and set(view.published) == set(view.desired)
    if is_in_sync and not has_unconfirmed_write(status, view):
        return None
    if (reason := why_stopped(status, view)) is not None:
        return reason
    change = _blocking_change(status, view)
    if change is not None and change.state == "held":
        return why_held(change)
    zone = status.zones.get(view.zone or "")
    if zone is not None and zone.error is not None and _is_affected(zone, view):
        return zone.error
    if change is not None and change.state == "failed" and not (zone and name in zone.refused):
        return change.error or "the write failed"
    if status.gate is not None:
        return status.gate
    if view.zone is None:
        return "dnslb has not found the name's zone at the provider"
    return _unmanaged_reason(status, name) or _IN_PROGRESS_TEXT


def _is_affected(zone: ZoneView, view: LoadBalancerView) -> bool:
    """Return whether the zone's error holds up all changes of the load balancer."""
    if view.name not in zone.refused or view.name in zone.unconfirmed_names:
        return not zone.refused
    published, desired = set(view.published or ()), set(view.desired)
    # A withdrawal is tried first; other addresses may not have had their turn yet.
    next_change = published - desired or desired - published
    return next_change <= zone.refused_addresses.get(view.name, next_change)


def has_unconfirmed_write(status: Status, view: LoadBalancerView) -> bool:
    """Return whether a write with an unknown outcome may still change this name's records."""
    zone = status.zones.get(view.zone or "")
    return zone is not None and view.name in zone.unconfirmed_names


def why_stopped(status: Status, view: LoadBalancerView) -> str | None:
    """Return why the load balancer is frozen or paused, or None if it is neither."""
    if view.frozen is not None:
        return f"the load balancer is frozen ({view.frozen})"
    return _why_paused(status, view.zone or "", view.name)


def why_held(change: ChangeView) -> str:
    """Return why a held change is not applied: it was rejected, or it awaits approval."""
    if change.dropped:
        return f"an operator rejected change {change.id}; see dnslbctl changes"
    return f"change {change.id} is held for approval; see dnslbctl changes"


def why_not_deleted(status: Status, name: str) -> str | None:
    """Return what blocks the deletion of a released name's records, or None if nothing does."""
    if (reason := _unmanaged_reason(status, name)) is not None:
        return reason
    zone = status.zones.get(longest_zone(name, status.zones) or "")
    if zone is None:
        return "dnslb has not found the name's zone at the provider"
    if zone.error is not None:
        return zone.error
    return _why_paused(status, zone.name, name)


def _unmanaged_reason(status: Status, name: str) -> str | None:
    alerts = (alert for alert in status.attention if alert.kind in SINGLE_NAME_KINDS)
    return next(
        (alert.sentence for alert in alerts if alert.subject.partition(" ")[0] == name), None
    )


def _why_paused(status: Status, zone: str, name: str) -> str | None:
    if not (pauses := status.pauses_on(zone, name)):
        return None
    pause = pauses[0]
    step = f"dnslbctl resume {pause.scope}".strip()
    return f'updates are paused by {pause.by} (reason "{pause.reason}"); to resume, run {step}'


def _blocking_change(status: Status, view: LoadBalancerView) -> ChangeView | None:
    """Return the newest held change, or else the newest failed one, that blocks the desired
    records.

    Changes that add an address that is not yet desired are ignored.
    """
    candidates = [
        change
        for change in status.changes
        if change.key.name == view.name
        and frozenset(change.after).difference(change.before).issubset(view.desired)
    ]
    for state in ("held", "failed"):
        matches = [change for change in candidates if change.state == state]
        if matches:
            return max(matches, key=lambda change: change.created_wall)
    return None


# -------------------------------------------------------------------------------------- zones

_REPAIRS_MAX = 10
_REPORTED_KINDS = SINGLE_NAME_KINDS | {Kind.ZONE_ERROR}
"""The kinds of alerts whose cause the result of a zone's sync already gives."""


def _synced_zones(status: Status, command: Command) -> list[str]:
    return sorted({zone for s in command.subjects or ("",) for zone in _zones_of(status, s)})


def is_sync_clean(status: Status, command: Command) -> bool:
    """Return whether the synced zones have the desired records, and no critical problem."""
    has_error = any(status.zones[zone].error is not None for zone in _synced_zones(status, command))
    return not (has_error or _sync_obstacles(status, command) or _critical_alerts(status, command))


def _sync_obstacles(status: Status, command: Command) -> set[str]:
    """Return the reasons why names in the synced zones differ from their desired records."""
    zones = frozenset(_synced_zones(status, command))
    names = (name for name, view in status.loadbalancers.items() if view.zone in zones)
    return {reason for name in names if (reason := _why_out_of_sync(status, name))}


def _critical_alerts(status: Status, command: Command) -> list[StatusAlert]:
    """Return the critical alerts, except those about zones that ``command`` does not sync."""
    other_zones = status.zones.keys() - _synced_zones(status, command)
    return [
        alert
        for alert in status.attention
        if alert.severity == "critical"
        and longest_zone(alert.subject.partition(" ")[0], status.zones) not in other_zones
    ]


def _has_sync_finished(zone: ZoneView, since_wall: float) -> bool:
    """Return whether the zone has been synced, or has failed to sync, since ``since_wall``.

    A failure from before the command says nothing about the command's result.
    """
    if (zone.failed_wall or 0.0) >= since_wall:
        return True
    is_read = (zone.last_read_wall or 0.0) >= since_wall
    return is_read and (zone.error is None or zone.blocked not in (None, *TRANSIENT_BLOCK_TEXTS))


def _zones_of(status: Status, subject: str) -> list[str]:
    """Return the zones that ``subject`` selects: a zone, a load balancer's zone, or all zones if it
    is empty.
    """
    if subject == ANY_SCOPE:
        return list(status.zones)
    try:
        scope = to_qualified_name(subject)
    except InvalidValue:
        return []
    if zones := status.matching_names(scope, status.zones):
        return zones
    views = (
        status.loadbalancers[name] for name in status.matching_names(scope, status.loadbalancers)
    )
    return [view.zone for view in views if view.zone is not None and view.zone in status.zones]


def _describe_sync(status: Status, command: Command, since_wall: float) -> Iterator[str]:
    """Yield the results of all synced zones, without scanning all names and changes for each."""
    views: defaultdict[str | None, list[LoadBalancerView]] = defaultdict(list)
    for view in status.loadbalancers.values():
        views[view.zone].append(view)
    drifts: defaultdict[str, list[ChangeView]] = defaultdict(list)
    for change in status.changes:
        if change.cause == "drift" and change.before != change.after:
            drifts[change.zone].append(change)
    for name in _synced_zones(status, command):
        yield from _describe_zone(status, status.zones[name], views[name], drifts[name], since_wall)
    alerts = _critical_alerts(status, command)
    alerts = [alert for alert in alerts if not (alert.part_of or alert.kind in _REPORTED_KINDS)]
    yield from (f"critical: {alert.sentence}" for alert in alerts[:_REPAIRS_MAX])
    if len(alerts) > _REPAIRS_MAX:
        yield f"{len(alerts)} critical alerts in all; see dnslbctl status"


def _describe_zone(
    status: Status,
    zone: ZoneView,
    views: Iterable[LoadBalancerView],
    drifts: Iterable[ChangeView],
    since_wall: float,
) -> Iterator[str]:
    """Yield the result of a zone's sync, and what happens to the names that are out of sync.

    ``views`` has the zone's load balancers, and ``drifts`` its changes that revert external ones.
    """
    if zone.error is not None:
        yield f"the sync of zone {zone.name} failed: {zone.error}"
        return
    names_by_reason: dict[str, list[str]] = {}
    for view in views:
        if reason := _why_out_of_sync(status, view.name):
            names_by_reason.setdefault(reason, []).append(view.name)
    updating_names = set(names_by_reason.pop(_IN_PROGRESS_TEXT, ()))
    repairs = [
        change
        for change in drifts
        if (change.applied_wall or 0.0) >= since_wall
        or (change.state in ("pending", "applying") and change.key.name in updating_names)
    ]
    sync_note = " and is now in sync" if repairs else " and is in sync"
    yield f"zone {zone.name} was re-read{'' if names_by_reason or updating_names else sync_note}"
    yield from map(_describe_repair, repairs[:_REPAIRS_MAX])
    if len(repairs) > _REPAIRS_MAX:
        yield f"{len(repairs)} records in all were changed outside dnslb; see dnslbctl changes"
    if other_names := sorted(updating_names - {change.key.name for change in repairs}):
        yield f"dnslb is updating {join_limited(other_names)} to the desired records"
    for reason, names in names_by_reason.items():
        if reason == _unmanaged_reason(status, names[0]):
            yield reason  # an alert's message, which includes the name
        else:
            yield f"DNS has not been updated for {join_limited(names)}: {reason}"


def _describe_repair(change: ChangeView) -> str:
    """Describe how dnslb restores a record that was changed externally."""
    additions = [value.removesuffix(".") for value in change.after if value not in change.before]
    withdrawals = [value.removesuffix(".") for value in change.before if value not in change.after]
    is_done = change.applied_wall is not None
    add_verb, withdraw_verb = ("added", "withdrew") if is_done else ("adding", "withdrawing")
    actions = ((add_verb, additions), (withdraw_verb, withdrawals))
    steps = "; ".join(f"{action} {join_limited(values)}" for action, values in actions if values)
    text = f"{change.key} was changed outside dnslb; {'restored' if is_done else 'restoring'} it"
    return f"{text} ({steps})" if steps else text


def _describe_resumed(status: Status) -> Iterable[str]:
    """Yield a line for each DNS change that will be written now that the pause has ended."""
    for change in status.changes:
        is_paused = status.pauses_on(change.zone, change.key.name)
        if change.state in ("pending", "applying") and not is_paused:
            new_values = ", ".join(value.removesuffix(".") for value in change.after)
            yield f"{change.key} will be {f'set to {new_values}' if new_values else 'deleted'}"
