"""Validates operators' commands, and turns them into changes of the stored state.

A command takes effect once its changes are durable. This runs only on the lease holder.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass

from dnslb.compat.overrides import decode_subject, encode_subject
from dnslb.decide import phrases
from dnslb.decide.approvals import Question
from dnslb.decide.balancer import Balancer, override_of, pause_on
from dnslb.decide.state.inherited_drains import providers_by_name
from dnslb.errors import CommandRefused, InvalidValue
from dnslb.model.decision_settings import Settings
from dnslb.model.draining import rest_of
from dnslb.model.instant import Now
from dnslb.model.loadbalancer import Endpoint
from dnslb.model.names import plain_name, to_shown_name, ways_to_say
from dnslb.model.normalize import read_called
from dnslb.model.operator_commands import (
    ANY_SCOPE,
    Approval,
    Approve,
    ClearOverrides,
    ClearPauses,
    Command,
    Drop,
    OperatorState,
    Override,
    OverrideKind,
    Pause,
    RequestDeletion,
    SetOverrides,
    SetPause,
    Settle,
)
from dnslb.model.records import RRsetKey
from dnslb.model.sites import site_in, to_subject
from dnslb.model.stored_state import Owned, Precedent, PutInForce, RecordWays, StateChange

_REASON_LENGTH_MAX = 200
_OVERRIDES_MAX = 20_000
_HELD_ID = re.compile("[0-9a-f]{8}")
Target = tuple[Balancer, Endpoint]


@dataclass(frozen=True, slots=True)
class LiveState:
    """A read-only view of the controller's state, against which commands are validated."""

    balancers: Mapping[str, Balancer]
    zones: frozenset[str]
    operator: OperatorState
    held: Mapping[str, Question]
    owned: Mapping[RRsetKey, Owned]
    in_force_with: Callable[[Iterable[str]], Precedent]
    """Returns the active configuration as it would be after approving the given names."""
    given_up: Iterable[str]
    """The names that were released earlier."""
    settings: Settings

    def meant(self, said: str, names: Iterable[str]) -> list[str]:
        """Return those of ``names`` that the operator's input ``said`` refers to.

        A name without a provider suffix matches that name at every provider.
        """
        plain = plain_name(said)
        alike = (name for name in names if plain_name(name) == plain)
        return sorted(name for name in alike if said in self._ways_to_say(name))

    def _ways_to_say(self, name: str) -> tuple[str, ...]:
        return ways_to_say(name, self.settings.provider_of(name).name)


@dataclass(frozen=True, slots=True)
class Accepted:
    """A validated command: the state changes to commit, and the response once they are durable."""

    changes: tuple[StateChange, ...]
    sentence: str
    lbs: tuple[str, ...] = ()
    """The load balancers that the command affects."""
    addresses: tuple[str, ...] = ()
    """The addresses that the command affects."""
    forget: tuple[str, ...] = ()
    """The names that dnslb stops owning."""
    reread: frozenset[str] = frozenset()
    """The zones, or names in them, to read again."""


def judge(command: Command, live: LiveState, now: Now) -> Accepted:
    """Validate a command and return its effects, or raise `CommandRefused` with the reason."""
    try:
        return _judge(command, live, now)
    except InvalidValue as e:
        raise CommandRefused(str(e)) from e


def _judge(command: Command, live: LiveState, now: Now) -> Accepted:
    if len(command.reason) > _REASON_LENGTH_MAX:
        raise CommandRefused(f"the reason is longer than {_REASON_LENGTH_MAX} characters")
    if command.expires_wall is not None and command.expires_wall <= now.wall:
        raise CommandRefused("the expiry time is in the past")
    match command.kind:
        case "drain" | "force-up" | "force-down":
            return _override(command, command.kind, live, now)
        case "clear":
            return _clear(command, live)
        case "pause":
            return _pause(command, live, now)
        case "resume":
            return _resume(command, live)
        case "approve":
            return _approve(command, live, now)
        case "drop":
            return _drop(command, live, now)
        case "release":
            return _release(command, live, now)
        case "sync":
            return _sync(command, live)
        case "learn":
            return _learn(command, live)


def _only_subject(command: Command, expected: str) -> str:
    if len(command.subjects) != 1:
        raise CommandRefused(f"expected {expected}")
    return command.subjects[0]


def _reason(command: Command) -> str:
    if reason := command.reason.strip():
        return reason
    raise CommandRefused(f"{command.kind} requires --reason, so that others know why")


def _until(command: Command) -> str:
    """Return the suffix `` until TIME``, or "" if the command has no expiry."""
    wall = command.expires_wall
    return "" if wall is None else f" until {phrases.instant(wall)}"


def _loadbalancers(subject: str, live: LiveState) -> list[str]:
    """Return the load balancers that ``subject`` names; refuse the command if there are none."""
    name = to_shown_name(subject)
    if not (found := live.meant(name, live.balancers)):
        raise CommandRefused(f"unknown load balancer {name}; see dnslbctl endpoints")
    return found


def _targets(command: Command, live: LiveState) -> list[Target]:
    """Return the endpoints that the command names, in all load balancers or in that of ``--lb``."""
    wanted = _only_subject(command, "exactly one endpoint")
    called = read_called(wanted)
    lbs = live.balancers
    if command.lb is not None:
        lbs = {name: lbs[name] for name in _loadbalancers(command.lb, live)}
    found = [
        (balancer, endpoint)
        for _, balancer in sorted(lbs.items())
        for endpoint in balancer.lb.endpoints
        if endpoint.is_called(called)
    ]
    if not found:
        where = f" in {command.lb}" if command.lb else ""
        raise CommandRefused(f"no endpoint{where} matches {wanted}; see dnslbctl endpoints")
    return found


def _override(command: Command, kind: OverrideKind, live: LiveState, now: Now) -> Accepted:
    _reason(command)
    found = _targets(command, live)
    if (site := site_in(command.subjects[0])) is not None:
        return _override_site(command, kind, site, found, live, now)
    if len(live.operator.overrides) + len(found) > _OVERRIDES_MAX:
        raise CommandRefused(f"too many overrides (limit {_OVERRIDES_MAX}); clear some first")
    if kind == "drain":
        _check_drains(found, command.insist, live)
    called = dict(_called(balancer, endpoint) for balancer, endpoint in found)
    overrides = _overrides(command, kind, called, live, now)
    labels = phrases.listed([f"{spoken} in {lb}" for (lb, _), spoken in called.items()])
    sentence = f"{labels} {phrases.are(called)} {phrases.DONE[kind]}{_until(command)}"
    return Accepted((SetOverrides(overrides),), sentence, *_concerned(found))


def _overrides(
    command: Command,
    kind: OverrideKind,
    keys: Collection[tuple[str, str]],
    live: LiveState,
    now: Now,
) -> tuple[Override, ...]:
    """Build an override for each (load balancer, subject), noting the providers of its name."""
    reason, until = _reason(command), command.expires_wall
    found = providers_by_name(live.settings, (lb for lb, _ in keys))
    providers = {name: tuple(sorted(present)) for name, present in found.items()}
    return tuple(
        Override(lb, subject, kind, reason, command.by, now.wall, until, providers[plain_name(lb)])
        for lb, subject in keys
    )


def _called(balancer: Balancer, endpoint: Endpoint) -> tuple[tuple[str, str], str]:
    """Return the key for an override of this endpoint, and the endpoint's display name.

    With an auto-detected check, the key is the address, because the check may change.
    """
    if endpoint in balancer.lb.visits.checks:
        return (balancer.lb.name, endpoint.address), endpoint.address
    # The id that stands for an address in stored state would be read back as that address.
    return (balancer.lb.name, decode_subject(endpoint.id)), endpoint.spoken


def _override_site(
    command: Command, kind: OverrideKind, site: str, found: list[Target], live: LiveState, now: Now
) -> Accepted:
    """Create one override for all endpoints of a site, including those configured later."""
    leaving = _by_balancer(found)
    lbs = [] if command.lb is None else [balancer.lb.name for balancer, _ in leaving]
    if kind == "drain" and not command.insist:
        few = [
            balancer.lb.name
            for balancer, addresses in leaving
            if balancer.living & addresses
            and 0 < len(balancer.living - addresses) < balancer.lb.least
        ]
        if few:
            raise CommandRefused(
                f"{phrases.listed(few)} would have fewer healthy addresses than min-published; "
                "use --yes to drain the site anyway"
            )
    keys = [(lb, to_subject(site)) for lb in lbs or [ANY_SCOPE]]
    orders = _overrides(command, kind, keys, live, now)
    size = f"{phrases.plural(len(found), 'endpoint')} of {phrases.plural(len(leaving), 'name')}"
    where = f" in {phrases.listed(lbs)}" if lbs else ""
    sentence = f"site {site}{where} ({size}) is {phrases.DONE[kind]}{_until(command)}"
    stay = [b.lb.name for b, addresses in leaving if b.living and b.living <= addresses]
    if kind == "drain" and stay:
        sentence += (
            f"; its addresses still serve {phrases.listed(stay)}, where no other address is healthy"
        )
    return Accepted((SetOverrides(orders),), sentence, *_concerned(found))


def _by_balancer(found: list[Target]) -> list[tuple[Balancer, set[str]]]:
    """Group the addresses of the given endpoints by load balancer."""
    addresses: dict[str, tuple[Balancer, set[str]]] = {}
    for balancer, endpoint in found:
        addresses.setdefault(balancer.lb.name, (balancer, set()))[1].add(endpoint.address)
    return list(addresses.values())


def _concerned(found: list[Target]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the names of the affected load balancers, and the affected addresses."""
    lbs = tuple(dict.fromkeys(b.lb.name for b, _ in found))
    return lbs, tuple(dict.fromkeys(e.address for _, e in found))


def _check_drains(found: list[Target], insist: bool, live: LiveState) -> None:
    """Run `_check_drain` for each load balancer; a refusal lists those that allow the drain."""
    refusals, possible = [], []
    for balancer in {b.lb.name: b for b, _ in found}.values():
        try:
            _check_drain(balancer, [e for b, e in found if b is balancer], insist)
        except CommandRefused as refusal:
            refusals.append(str(refusal))
        else:
            possible.append(balancer.lb.name)
    if not refusals:
        return
    why = refusals[0]
    if len(possible) == 1:
        why += f"; use --lb {live.settings.alone(possible[0])} to drain it only there"
    elif possible:
        names = [*map(live.settings.alone, possible[:3]), *possible[3:]]
        why += f"; use --lb NAME to drain it in only one of {phrases.listed(names, 3)}"
    raise CommandRefused(why)


def _check_drain(balancer: Balancer, endpoints: list[Endpoint], insist: bool) -> None:
    """Refuse a drain that would leave a load balancer with too few healthy endpoints."""
    lb, living_now = balancer.lb, balancer.living
    leaving = {e.address for e in endpoints}
    losing = living_now & leaving
    rest = rest_of(living_now, leaving, balancer.desired.addresses, lb.least)
    if rest == "nothing" and not losing:
        raise CommandRefused(
            f"{lb.name} would have no published address left; --yes cannot override this"
        )
    if rest == "nothing":
        raise CommandRefused(
            f"draining {phrases.listed(sorted(losing))} would leave {lb.name} with no healthy "
            "endpoint; --yes cannot override this"
        )
    if rest == "few" and not insist:
        raise CommandRefused(
            f"{lb.name} would keep {len(living_now - leaving)} of {len(living_now)} healthy "
            f"addresses, below min-published ({lb.policy.min_published_text}); use --yes to "
            "drain anyway"
        )


def _clear(command: Command, live: LiveState) -> Accepted:
    """Clear overrides, including those of endpoints that are no longer configured."""
    wanted = _only_subject(command, "exactly one endpoint")
    called = read_called(wanted)
    if (site := site_in(wanted)) is not None:
        return _clear_site(site, command, live)
    found = []
    for name, id_ in sorted(_orders_in(command.lb, live)):
        if site_in(id_) is not None:
            continue
        endpoints = _configured(live, name, id_) or [Endpoint.from_id(encode_subject(id_))]
        if any(endpoint.is_called(called) for endpoint in endpoints):
            found.append((name, id_, endpoints[0]))
    if not found:
        return _already_clear(command, live)
    keys = tuple((name, id_) for name, id_, _ in found)
    labels = phrases.listed(
        [
            f"{id_ if id_ == endpoint.address else endpoint.spoken} in {name}"
            for name, id_, endpoint in found
        ]
    )
    sentence = f"{'override' if len(found) == 1 else 'overrides'} cleared for {labels}"
    lbs = tuple(dict.fromkeys(name for name, _, _ in found))
    addresses = tuple(dict.fromkeys(endpoint.address for _, _, endpoint in found))
    return Accepted((ClearOverrides(keys),), sentence, lbs, addresses)


def _orders_in(lb: str | None, live: LiveState) -> list[tuple[str, str]]:
    """Return the keys of all overrides, or of those in the load balancer ``lb``."""
    keys = live.operator.overrides
    if lb is None:
        return list(keys)
    names = live.meant(to_shown_name(lb), {name for name, _ in keys})
    return [key for key in keys if key[0] in names]


def _already_clear(command: Command, live: LiveState) -> Accepted:
    """Accept a ``clear`` that has nothing to do, so that deployment scripts can be rerun.

    Raises `CommandRefused` if there is no such endpoint, or if a wider override still applies to
    it.
    """
    found, is_site = _targets(command, live), site_in(command.subjects[0]) is not None
    spoken = dict.fromkeys(endpoint.spoken for _, endpoint in found)
    labels = command.subjects[0] if is_site else phrases.listed([*spoken])
    where = f" in {to_shown_name(command.lb)}" if command.lb else ""
    for balancer, endpoint in found:
        order = override_of(live.operator, balancer.lb.name, endpoint)
        if order is not None and order.site is not None:
            only = f" --lb {live.settings.alone(order.lb)}" if order.lb else ""
            raise CommandRefused(
                f"no override to clear for {labels}{where}, but {order.endpoint} is "
                f"{phrases.spoken(order)}; to clear that, run dnslbctl{only} clear "
                f"{order.endpoint}"
            )
    sentence = f"no override to clear for {labels}{where}"
    return Accepted((), sentence, *_concerned(found))


def _clear_site(site: str, command: Command, live: LiveState) -> Accepted:
    """Clear the overrides of a site; overrides of its individual endpoints stay."""
    subject = to_subject(site)
    keys = tuple(key for key in _orders_in(command.lb, live) if key[1] == subject)
    if not keys:
        return _already_clear(command, live)
    names = {name for name, _ in keys}
    found = [
        (balancer, endpoint)
        for name, balancer in sorted(live.balancers.items())
        for endpoint in balancer.lb.endpoints
        if endpoint.site == site and not names.isdisjoint((ANY_SCOPE, name))
    ]
    where = "" if ANY_SCOPE in names else f" in {phrases.listed(sorted(names))}"
    sentence = f"override cleared for site {site}{where}"
    return Accepted((ClearOverrides(keys),), sentence, *_concerned(found))


def _configured(live: LiveState, lb: str, id_: str) -> list[Endpoint]:
    """Return the configured endpoints that match ``id_``, an endpoint id or a bare address id."""
    balancer = live.balancers.get(lb)
    endpoints = balancer.lb.endpoints if balancer is not None else ()
    return [one for one in endpoints if id_ in (one.id, one.address)]


def _scope(command: Command, live: LiveState) -> str:
    if not command.subjects:
        return ANY_SCOPE
    if len(command.subjects) != 1:
        raise CommandRefused(
            "expected one load balancer or zone, or no argument to pause everything"
        )
    _known(command.subjects[0], live)
    return to_shown_name(command.subjects[0])


def _sync(command: Command, live: LiveState) -> Accepted:
    names = sorted({name for subject in command.subjects for name in _known(subject, live)})
    what, verb = phrases.listed(names), phrases.are(names)
    if not names:
        names, what, verb = [*live.balancers, *live.zones], "all zones", "are"
    return Accepted(
        (),
        f"{what} {verb} being re-read and compared with the desired state",
        reread=frozenset(names),
    )


def _learn(command: Command, live: LiveState) -> Accepted:
    """Discard a name's auto-detected check, so that it is detected from the current responses."""
    subject = _only_subject(command, "the name of one load balancer")
    name, found = to_shown_name(subject), _loadbalancers(subject, live)
    if not (visited := [one for one in found if live.balancers[one].lb.visits.servers]):
        raise CommandRefused(
            f"{name} has no auto-detected check; its health checks are set in the configuration"
        )
    sentence = f"detecting the health check of {name} again from its servers' current responses"
    return Accepted((RecordWays(dict.fromkeys(visited)),), sentence)


def _known(subject: str, live: LiveState) -> list[str]:
    """Return the load balancers and zones that ``subject`` names; refuse if there are none."""
    name = to_shown_name(subject)
    if not (found := live.meant(name, {*live.balancers, *live.zones})):
        raise CommandRefused(f"{name} is not a load balancer or zone that dnslb manages")
    return found


def _pause(command: Command, live: LiveState, now: Now) -> Accepted:
    reason, scope = _reason(command), _scope(command, live)
    pause = Pause(scope, reason, command.by, now.wall, command.expires_wall)
    where = f" for {scope}" if scope else ""
    sentence = f"DNS updates{where} paused{_until(command)}"
    return Accepted((SetPause(pause),), sentence)


def _resume(command: Command, live: LiveState) -> Accepted:
    pauses = live.operator.pauses
    scopes = tuple(pauses)
    if command.subjects:
        scope = to_shown_name(command.subjects[0])
        scopes = (scope,) if scope in pauses else tuple(s for s in pauses if plain_name(s) == scope)
        if not scopes:
            if (wider := _pause_over(_known(scope, live), pauses, live)) is not None:
                raise CommandRefused(f"{scope} is paused {_as_part_of(wider)}")
            return Accepted((), f"{scope} is not paused")
    if not scopes:
        return Accepted((), "nothing is paused")
    what = phrases.listed([s or "everything" for s in scopes])
    where = "" if ANY_SCOPE in scopes else f" for {what}"
    sentence = f"DNS updates{where} resumed"
    left = {scope: pause for scope, pause in pauses.items() if scope not in scopes}
    names = live.meant(scopes[0], {*live.balancers, *live.zones})
    if (wider := _pause_over(names, left, live)) is not None:
        sentence = f"{what} is still paused {_as_part_of(wider)}"
    return Accepted((ClearPauses(scopes),), sentence)


def _pause_over(names: list[str], pauses: Mapping[str, Pause], live: LiveState) -> Pause | None:
    """Return a pause that covers any of these load balancers and zones, or None."""
    for name in names:
        zone = balancer.zone if (balancer := live.balancers.get(name)) else None
        if pause := pause_on(pauses, zone, name, live.settings.provider_of(name).name):
            return pause
    return pauses.get(ANY_SCOPE)


def _as_part_of(pause: Pause) -> str:
    step = f"dnslbctl resume {pause.scope}".strip()
    return f"by the pause of {pause.scope or 'all DNS updates'}; to end that, run {step}"


def _held(command: Command, live: LiveState) -> list[Question]:
    """Return the held changes that the command names; refuse it if any does not exist."""
    if not command.subjects:
        raise CommandRefused("expected the id of a held change; see dnslbctl changes")
    found = []
    for id_ in dict.fromkeys(command.subjects):
        held = live.held.get(id_)
        if held is None and (returns := _returns(id_, live)):
            found += returns
            continue
        if held is None and not _HELD_ID.fullmatch(id_):
            raise CommandRefused(
                f"{id_} matches no held change and nothing that awaits failback; see dnslbctl "
                "changes"
            )
        if held is None:
            raise CommandRefused(
                f"no held change has the id {id_}; it may have changed since it was listed, "
                "see dnslbctl changes"
            )
        found.append(held)
    return found


def _returns(subject: str, live: LiveState) -> list[Question]:
    """Return the held failbacks of the load balancer, site or endpoint that ``subject`` names."""
    waiting = [held for held in live.held.values() if held.kind == "return"]
    with contextlib.suppress(InvalidValue):
        if names := live.meant(to_shown_name(subject), live.balancers):
            return [held for held in waiting if held.lb in names]
    called = read_called(subject)
    return [
        held
        for held in waiting
        if (balancer := live.balancers.get(held.lb)) is not None
        and any(e.address in held.addresses and e.is_called(called) for e in balancer.lb.endpoints)
    ]


def _approve(command: Command, live: LiveState, now: Now) -> Accepted:
    found = _held(command, live)
    ours = [h.lb for h in found if h.kind == "configuration"]
    others = [h for h in found if h.kind != "configuration"]
    changes: list[StateChange] = []
    if others:
        changes.append(Approve(tuple(Approval(h.id, command.by, now.wall) for h in others)))
    if ours:
        changes.append(PutInForce(live.in_force_with(ours)))
    names = [f"the configuration of {lb}" for lb in ours]
    names += [_spoken(h, is_approved=True) for h in others]
    return Accepted(
        tuple(changes),
        f"approved: {phrases.listed(names)}",
        tuple(dict.fromkeys(h.lb for h in found)),
        tuple(dict.fromkeys(a for h in found for a in sorted(h.addresses))),
    )


def _spoken(held: Question, *, is_approved: bool = False) -> str:
    change = held.change
    if held.kind == "return":
        return f"the failback of {', '.join(held.addresses)} to {held.lb}"
    if is_approved and change.before and not change.after:
        return f"the deletion of {change.key} ({phrases.listed(change.before)})"
    return str(change.key)


def _drop(command: Command, live: LiveState, now: Now) -> Accepted:
    found = _held(command, live)
    drops = tuple(Approval(h.id, command.by, now.wall, h.lb, h.kind) for h in found)
    names = phrases.listed([_spoken(h) for h in found])
    return Accepted((Drop(drops),), f"rejected: {names}; DNS is unchanged")


def _release(command: Command, live: LiveState, now: Now) -> Accepted:
    name = to_shown_name(_only_subject(command, "the name of one released load balancer"))
    owned = {key.name for key in live.owned}
    if name not in owned:
        # A release can delete records, so require a name that identifies one provider.
        name, *others = live.meant(name, owned) or [name]
        if others:
            names = phrases.listed([name, *others])
            raise CommandRefused(
                f"{plain_name(name)} exists at several providers; specify one of {names}"
            )
    if name in live.balancers:
        raise CommandRefused(f"{name} is still configured; remove it from the configuration first")
    if name not in owned:
        if not live.meant(name, live.given_up):
            raise CommandRefused(
                f"dnslb manages no records at {name}, so there is nothing to release"
            )
        return Accepted((), f"{name} is already released; dnslb manages no records there")
    if command.delete:
        request = RequestDeletion(name, Approval(name, command.by, now.wall))
        return Accepted((request,), f"the records of {name} are being deleted", (name,))
    sentence = f"{name} released: dnslb no longer manages it, and its records stay in DNS"
    # Also cancel a pending deletion, such as one that is stuck because the zone is gone.
    changes = (Settle(names=(name,)),) if name in live.operator.deletions else ()
    return Accepted(changes, sentence, forget=(name,))
