"""Computes when clients see the effect of a drain or clear, for commands run with ``--wait``.

A completed write is not enough: a drained server may only be stopped once no name server returns
its address and resolver caches have expired. No I/O.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from itertools import takewhile

from dnslb.advice.proxied_names import PROXY_SETTLE_S
from dnslb.api.text import join_limited
from dnslb.config.syntax.value_parsing import format_duration
from dnslb.daemon.commands.outcome import has_unconfirmed_write, why_held, why_stopped
from dnslb.decide.events_and_actions import RespondToCommand
from dnslb.decide.selection.overrides import find_override
from dnslb.decide.status import explanations
from dnslb.decide.status.change_history import DONE_MAX
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import Command, Cordon, Override
from dnslb.model.views.status import ChangeView, LoadBalancerView, Status

_LONGER_DRAIN_ADVICE = "drain it again with a longer --for"


def why_blocked(status: Status, command: Command, answer: RespondToCommand) -> str | None:
    """Return why the command cannot take effect without operator action, or None if waiting can
    help.
    """
    for view, address in _affected_addresses(status, answer):
        order, shown = _override_on(status, view, address), address.removesuffix(".")
        if command.kind == "clear" and order is not None:
            return f"{shown} is still {explanations.describe_override(order)}"
        if command.kind == "drain" and order is None:
            if (command.expires_wall or math.inf) <= status.at.wall:
                return (
                    f"the drain of {shown} in {view.name} expired before it had propagated; "
                    f"{_LONGER_DRAIN_ADVICE}"
                )
            return f"the drain of {shown} in {view.name} was cleared by another command"
        is_in, is_wanted = address in (view.published or ()), address in view.desired
        if (
            command.kind == "drain"
            and is_in
            and is_wanted
            and _is_override_evaluated(view, address)
        ):
            return f"{shown} stays in DNS for {view.name}: {view.sentence}"
        if is_in != is_wanted and (why := _why_stopped(status, view, address)) is not None:
            return f"{shown} is {'still' if is_in else 'not yet'} in DNS for {view.name}: {why}"
    return None


def is_override_active(status: Status, answer: RespondToCommand) -> bool:
    """Return whether every address that the command named still has an override."""
    return all(
        _override_on(status, view, address) for view, address in _affected_addresses(status, answer)
    )


def expiry(status: Status, command: Command, answer: RespondToCommand) -> float | None:
    """Return when the first of the overrides on the command's addresses expires, or None."""
    orders = [_override_on(status, *one) for one in _affected_addresses(status, answer)]
    if command.kind != "drain" or not all(orders):
        return command.expires_wall
    return min((one.expires_wall for one in orders if one and one.expires_wall), default=None)


def _override_on(status: Status, view: LoadBalancerView, address: str) -> Override | None:
    mine = (one.endpoint for one in view.endpoints if one.endpoint.address == address)
    orders = (find_override(status.operator, view.name, endpoint) for endpoint in mine)
    return next((order for order in orders if order is not None), None)


def _is_override_evaluated(view: LoadBalancerView, address: str) -> bool:
    """Return whether the desired records already take the address's override into account."""
    overrides = (one.override for one in view.endpoints if one.endpoint.address == address)
    return any(one and not isinstance(one, Cordon) for one in overrides)


def _why_stopped(status: Status, view: LoadBalancerView, address: str) -> str | None:
    if (why := why_stopped(status, view)) is not None:
        return why
    key = RRsetKey(view.name, rtype_of(address))
    held = (change for change in status.changes if change.state == "held" and change.key == key)
    mine = (one for one in held if (address in one.before) != (address in one.after))
    return next(map(why_held, mine), None)


def effective_wall(
    status: Status, command: Command, answer: RespondToCommand, began_wall: float
) -> float | None:
    """Return the time from which all clients see the command's effect, or None if it is not known
    yet.

    That time lies in the future if resolvers may still have the old records cached. ``began_wall``
    is the time from which the history of DNS changes is known.
    """
    found = [began_wall]
    done = [c for c in status.changes if c.state in ("applied", "published")]
    if len(done) >= DONE_MAX:
        began_wall = max(began_wall, done[-1].ended_wall)
    for view, address in _affected_addresses(status, answer):
        is_wanted = address in view.desired
        if command.kind == "clear" and not _is_healthy(view, address):
            return None
        if command.kind == "drain" and is_wanted:
            return None
        key = RRsetKey(view.name, rtype_of(address))
        mine = [change for change in done if change.key == key]
        answered = _served_since_wall(status, view, address, mine, began_wall)
        if answered is None:
            return None
        found.append(answered)
        if view.name in status.zones[view.zone or ""].proxied:
            found.append(answered + (0 if is_wanted else PROXY_SETTLE_S))
        elif not is_wanted:
            found += _cache_expiries(view, address, mine, answered)
            if (old := status.old_ttls.get(key)) is not None:
                found += (old.until_wall, answered + old.served_ttl)
    return max(found)


def _affected_addresses(
    status: Status, answer: RespondToCommand
) -> Iterator[tuple[LoadBalancerView, str]]:
    for name in answer.lbs:
        if (view := status.loadbalancers.get(name)) is not None:
            configured = {one.endpoint.address for one in view.endpoints}
            yield from ((view, address) for address in answer.addresses if address in configured)


def _is_healthy(view: LoadBalancerView, address: str) -> bool:
    return any(e.endpoint.address == address and e.counts_as == "living" for e in view.endpoints)


def _served_since_wall(
    status: Status,
    view: LoadBalancerView,
    address: str,
    changes: list[ChangeView],
    began_wall: float,
) -> float | None:
    """Return the time at which all reachable name servers began to serve the change to the address,
    or None if they do not serve it yet.

    If no name server can be queried, return the time of the write. ``changes`` is sorted newest
    first.
    """
    is_wanted, zone = address in view.desired, status.zones.get(view.zone or "")
    if zone is None or view.published is None or (address in view.published) != is_wanted:
        return None
    if has_unconfirmed_write(status, view):
        return None
    since = [*takewhile(lambda change: (address in change.after) == is_wanted, changes)]
    if seen := [one.published_wall for one in since if one.published_wall is not None]:
        return min(seen)
    if zone.unverified is not None or view.name in zone.proxied:
        return since[-1].ended_wall if since else began_wall
    if zone.is_answered and not zone.lagging:
        return status.at.wall if since else began_wall
    return None


def _cache_expiries(
    view: LoadBalancerView, address: str, changes: list[ChangeView], gone_wall: float
) -> Iterator[float]:
    """Yield the times at which cached responses that contain the address expire.

    Some of those responses may date from before the TTL was lowered.
    """
    had = [change for change in changes if address in change.before]
    yield gone_wall + (had[0].ttl_before if had else view.ttl)
    yield from (change.ended_wall + change.ttl_before for change in had)


def why_too_late(status: Status, answer: RespondToCommand, left_s: float, *, is_over: bool) -> str:
    """Return the error message for a ``--wait`` that cannot succeed, because resolvers will cache
    the address for too long.

    The cached responses expire in ``left_s``. ``is_over`` means that the drain expires before then;
    otherwise the timeout does.
    """
    user = "the proxy may use" if _all_proxied(status, answer) else "resolvers may cache"
    limit = f"the drain lasts; {_LONGER_DRAIN_ADVICE}" if is_over else "--timeout allows"
    text = (
        f"it is not yet safe to stop, because {user} the address for another "
        f"{format_duration(math.ceil(left_s))}, longer than {limit}"
    )
    unseen = next(_verification_gaps(status, answer), None)
    return text if unseen is None else f"{text}. Also, {unseen}"


def describe_propagation(
    status: Status, command: Command, answer: RespondToCommand
) -> tuple[str, ...]:
    """Return the closing lines of a successful wait: what was verified in DNS, and what could not
    be.
    """
    unseen = [*_verification_gaps(status, answer)]
    if command.kind == "drain" and not _all_proxied(status, answer):
        end = "cached responses have expired"
        what = "the address" if len(answer.addresses) == 1 else "these addresses"
        return (*unseen, end if unseen else f"no name server returns {what} any more, and {end}")
    return tuple(unseen) or ("all name servers return the updated records",)


def _verification_gaps(status: Status, answer: RespondToCommand) -> Iterator[str]:
    for name in _zones(status, answer):
        if (zone := status.zones.get(name)) is None:
            continue
        if zone.unverified is not None:
            yield (
                f"the change could not be verified on the name servers of {name}: {zone.unverified}"
            )
        elif zone.unasked:
            yield (
                f"dnslb cannot query some name servers of {name}, so the change was not "
                f"verified on them: {join_limited(zone.unasked)}"
            )
        if proxied := sorted(zone.proxied.intersection(answer.lbs)):
            yield (
                f"the change of {join_limited(proxied)} was verified through the "
                "provider's API; a proxied name does not wait for a TTL"
            )


def _all_proxied(status: Status, answer: RespondToCommand) -> bool:
    zones = (status.zones[name] for name in _zones(status, answer) if name in status.zones)
    return {name for zone in zones for name in zone.proxied}.issuperset(answer.lbs)


def lagging(status: Status, answer: RespondToCommand) -> Iterator[str]:
    """Yield a line for each name server that does not serve the written records yet."""
    for name in _zones(status, answer):
        zone = status.zones.get(name)
        yield from (f"{lag.server}: {lag.sentence}" for lag in (zone.lagging if zone else ()))


def _zones(status: Status, answer: RespondToCommand) -> Iterable[str]:
    return dict.fromkeys(view.zone or "" for view, _ in _affected_addresses(status, answer))
