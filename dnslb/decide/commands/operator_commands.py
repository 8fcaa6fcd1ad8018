"""Validates operators' commands, and turns them into changes of the stored state.

A command takes effect once its changes are durable. This runs only on the lease holder.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, replace

from dnslb.advice.cordons import uncordon_advice
from dnslb.api.text import is_or_are, join_limited, plural
from dnslb.compat.address_override_encoding import encode_subject
from dnslb.decide.changes.held_changes import HeldChange
from dnslb.decide.events_and_actions import RespondToCommand
from dnslb.decide.selection.balancer import Balancer
from dnslb.decide.selection.overrides import find_override, find_pause
from dnslb.decide.state.later_name_overrides import override_key
from dnslb.decide.state.new_provider_overrides import provider_lbs_by_dns_name
from dnslb.decide.state.store_client import AcceptedCommand, CommandResult
from dnslb.decide.status import explanations
from dnslb.errors import CommandRefused, InvalidValue
from dnslb.model.balancers.discovered_names import describe_origin
from dnslb.model.balancers.endpoint_input_parsing import normalize_selector
from dnslb.model.balancers.loadbalancer import Endpoint
from dnslb.model.balancers.site_names import site_in, site_selector
from dnslb.model.current_time import Now
from dnslb.model.dns.records import RRsetKey
from dnslb.model.grouping import group_pairs
from dnslb.model.names import name_spellings, parse_qualified_name, plain_name
from dnslb.model.operator_commands import (
    ANY_SCOPE,
    Approval,
    Approve,
    ClearOverrides,
    ClearPauses,
    Command,
    Cordon,
    OperatorState,
    Override,
    OverrideKind,
    Pause,
    RejectHeldChanges,
    RemoveSettledEntries,
    RequestDeletion,
    SetOverrides,
    SetPause,
)
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.stored_state import (
    ActivateConfig,
    ConfigDigests,
    OwnedRRset,
    RecordAutoChecks,
    StateChange,
)
from dnslb.model.views.drain_safety import classify_drain_remainder

_REASON_LENGTH_MAX = 200
_OVERRIDES_MAX = 20_000
_HELD_CHANGE_ID_PATTERN = re.compile("[0-9a-f]{8}")
Target = tuple[Balancer, Endpoint]


@dataclass(frozen=True, slots=True)
class CommandContext:
    """A read-only view of the controller's state, against which commands are validated."""

    balancers: Mapping[str, Balancer]
    zones: frozenset[str]
    operator: OperatorState
    held_changes_by_id: Mapping[str, HeldChange]
    own_rrsets: Mapping[RRsetKey, OwnedRRset]
    get_digests_after_approval: Callable[[Iterable[str]], ConfigDigests]
    """A function that returns what the active configuration would be if the operator approved this
    instance's configuration for the given load balancers.
    """
    missing_names: Collection[str]
    """The names and tables of the active configuration that this instance's configuration lacks."""
    released_names: Iterable[str]
    """The names that were released earlier."""
    settings: Settings

    def resolve_names(self, typed_name: str, names: Iterable[str]) -> list[str]:
        """Return those of ``names`` that the operator's input ``typed_name`` refers to.

        A name without a provider suffix matches that name at every provider.
        """
        bare_name = plain_name(typed_name)
        candidates = (name for name in names if plain_name(name) == bare_name)
        return sorted(name for name in candidates if typed_name in self._name_spellings(name))

    def _name_spellings(self, name: str) -> tuple[str, ...]:
        return name_spellings(name, self.settings.provider_of(name).name)


def validate_command(command: Command, context: CommandContext, now: Now) -> AcceptedCommand:
    """Validate a command and return its effects, or raise `CommandRefused` with the reason."""
    try:
        return _dispatch_command(command, context, now)
    except InvalidValue as error:
        raise CommandRefused(str(error)) from error


def _dispatch_command(command: Command, context: CommandContext, now: Now) -> AcceptedCommand:
    if len(command.reason) > _REASON_LENGTH_MAX:
        raise CommandRefused(f"the reason is longer than {_REASON_LENGTH_MAX} characters")
    if command.expires_wall is not None and command.expires_wall <= now.wall:
        raise CommandRefused("the expiry time is in the past")
    match command.kind:
        case "drain" | "force-up" | "force-down":
            return _set_overrides(command, command.kind, context, now)
        case "clear":
            return _clear_overrides(command, context)
        case "pause":
            return _pause_updates(command, context, now)
        case "resume":
            return _resume_updates(command, context)
        case "approve":
            return _approve_changes(command, context, now)
        case "drop":
            return _reject_changes(command, context, now)
        case "release":
            return _release_name(command, context, now)
        case "sync":
            return _request_sync(command, context)
        case "learn":
            return _redetect_check(command, context)


def _require_one_argument(command: Command, expected_text: str) -> str:
    if len(command.subjects) != 1:
        raise CommandRefused(f"expected {expected_text}")
    return command.subjects[0]


def _require_reason(command: Command) -> str:
    if reason := command.reason.strip():
        return reason
    raise CommandRefused(f"{command.kind} requires --reason, so that others know why")


def _expiry_suffix(command: Command) -> str:
    """Return the suffix `` until TIME``, or "" if the command has no expiry."""
    expires_wall = command.expires_wall
    return "" if expires_wall is None else f" until {explanations.format_time(expires_wall)}"


def _describe_outcome(command: Command, kind: OverrideKind) -> str:
    return f"{explanations.OVERRIDE_PARTICIPLES[kind]}{_expiry_suffix(command)}"


def _resolve_load_balancers(subject: str, context: CommandContext) -> list[str]:
    """Return the load balancers that ``subject`` names; refuse the command if there are none."""
    name = parse_qualified_name(subject)
    if not (matches := context.resolve_names(name, context.balancers)):
        _refuse_partial_name(name, context.balancers)
        raise CommandRefused(f"unknown load balancer {name}; see dnslbctl endpoints")
    return matches


def _refuse_partial_name(name: str, known_names: Iterable[str]) -> None:
    """Refuse the command if ``name`` is only the first labels of one of ``known_names``."""
    if full_name := min((lb for lb in known_names if lb.startswith(f"{name}.")), default=None):
        raise CommandRefused(f"this command requires the full name; did you mean {full_name}?")


def _resolve_endpoints(
    command: Command, context: CommandContext, old_targets: Iterable[Target] = ()
) -> list[Target]:
    """Return the endpoints that the command names, in all load balancers or in that of ``--lb``.

    The configured endpoints come first, and then those among ``old_targets``.
    """
    argument = _require_one_argument(command, "exactly one endpoint")
    selector = normalize_selector(argument)
    lbs = context.balancers
    if command.lb is not None:
        lbs = {name: lbs[name] for name in _resolve_load_balancers(command.lb, context)}
    targets = [
        (balancer, endpoint)
        for _, balancer in sorted(lbs.items())
        for endpoint in balancer.lb.endpoints
        if endpoint.matches_selector(selector)
    ]
    targets += [(b, e) for b, e in old_targets if b.lb.name in lbs and e.matches_selector(selector)]
    if not targets:
        scope_note, hint = f" in {command.lb}" if command.lb else "", "see dnslbctl endpoints"
        names = (key.name for key, rrset in context.own_rrsets.items() if selector in rrset.newest)
        if former_lb := min((name for name in names if name not in context.balancers), default=""):
            hint = f"it is still in DNS for {explanations.describe_released_name(former_lb)}"
        raise CommandRefused(f"no endpoint{scope_note} matches {argument}; {hint}")
    return targets


def _set_overrides(
    command: Command, kind: OverrideKind, context: CommandContext, now: Now
) -> AcceptedCommand:
    _require_reason(command)
    if (site := site_in(_require_one_argument(command, "exactly one endpoint"))) is not None:
        targets = _resolve_endpoints(command, context)
        return _override_site(command, kind, site, targets, context, now)
    former_targets = [] if kind == "force-up" else _former_endpoints(context)
    targets = _resolve_endpoints(command, context, former_targets)
    if len(context.operator.overrides) + len(targets) > _OVERRIDES_MAX:
        raise CommandRefused(f"too many overrides (limit {_OVERRIDES_MAX}); clear some first")
    if kind == "drain":
        active_targets = [(b, endpoint) for b, endpoint in targets if endpoint.address in b.dampers]
        _check_drains(active_targets, command.insist, context)
    keys = dict.fromkeys(override_key(balancer.lb, endpoint) for balancer, endpoint in targets)
    overrides = _with_checks(_build_overrides(command, kind, keys, context, now), command, targets)
    overrides = _mark_inheritable(overrides, command, targets)
    # A force-up also replaces what its addresses carry over from checks that they no longer have.
    to_clear = {
        override.key: override
        for balancer, endpoint in targets
        for override in context.operator.by_address.get((balancer.lb.name, endpoint.address), ())
        if kind == "force-up" and override.key not in keys
        if override.has_lost_check or override.endpoint == override.target
    }
    labels = _label_endpoints(keys, context)
    outcome = _describe_outcome(command, kind)
    replacement_note = _replacement_suffix(overrides, context, next(iter(to_clear.values()), None))
    message = f"{join_limited(labels)} {is_or_are(labels)} {outcome}{replacement_note}"
    changes = (SetOverrides(overrides), *([ClearOverrides(tuple(to_clear))] if to_clear else ()))
    return AcceptedCommand(changes, message, *_affected_names_and_addresses(targets))


def _former_endpoints(context: CommandContext) -> list[Target]:
    """Return the endpoints that are no longer configured, but that a command can still select.

    They have a drain or force-down, which a repeated command renews, or their address is in DNS.
    """
    targets = [(b, endpoint) for b in context.balancers.values() for endpoint in b.lb.removed]
    for (name, subject), override in sorted(context.operator.overrides.items()):
        balancer = context.balancers.get(name)
        if override.kind == "force-up" or override.site or balancer is None:
            continue
        if override.check and balancer.lb.policy.is_cname:
            targets.append((balancer, Endpoint.from_id(override.check)))
        elif override.match != "check":
            targets.append((balancer, Endpoint.from_id(encode_subject(subject))))
    return targets


def _label_endpoints(keys: Iterable[tuple[str, str]], context: CommandContext) -> list[str]:
    """Return ``ENDPOINT in NAME and NAME`` for each endpoint in these override keys."""
    lbs_by_label = group_pairs((context.settings.display_name(lb, s), lb) for lb, s in keys)
    return [
        f"{label} in {' and '.join(lbs) if len(lbs) == 2 else join_limited(lbs)}"
        for label, lbs in lbs_by_label.items()
    ]


def _replacement_suffix(
    overrides: Iterable[Override], context: CommandContext, old_override: Override | None = None
) -> str:
    """Return a note if an override replaces one of another kind, or adds or removes an expiry.

    ``old_override`` is an override that the command removes from another key.
    """
    for override in overrides:
        prev = old_override or context.operator.overrides.get(override.key)
        if prev is None:
            continue
        is_expiry_toggled = (prev.expires_wall is None) != (override.expires_wall is None)
        if prev.kind != override.kind or is_expiry_toggled:
            expiry = "had no expiry"
            if prev.expires_wall is not None:
                expiry = f"would have expired at {explanations.format_time(prev.expires_wall)}"
            return f"; this replaces the {prev.kind} by {prev.by}, which {expiry}"
    return ""


def _build_overrides(
    command: Command,
    kind: OverrideKind,
    keys: Collection[tuple[str, str]],
    context: CommandContext,
    now: Now,
) -> tuple[Override, ...]:
    """Build an override for each (load balancer, endpoint or site) pair in ``keys``.

    Each override lists the providers that serve its DNS name now, so that a provider added later
    can inherit the override.
    """
    reason, expires_wall = _require_reason(command), command.expires_wall
    by_name = provider_lbs_by_dns_name(context.settings, (lb for lb, _ in keys))
    providers = {name: tuple(sorted(names)) for name, names in by_name.items()}
    template = Override("", "", kind, reason, command.by, now.wall, expires_wall, match="check")
    return tuple(
        replace(template, lb=lb, endpoint=subject, decided_for=providers[plain_name(lb)])
        for lb, subject in keys
    )


def _with_checks(
    overrides: tuple[Override, ...], command: Command, targets: list[Target]
) -> tuple[Override, ...]:
    """Record the selected check where the key lacks it, for a `clear` after it is gone."""
    selector = normalize_selector(command.subjects[0])
    checks = {(b.lb.name, e.address): e.id for b, e in targets if e.address != selector}
    return tuple(replace(override, check=checks.get(override.key, "")) for override in overrides)


def _mark_inheritable(
    overrides: tuple[Override, ...], command: Command, targets: list[Target]
) -> tuple[Override, ...]:
    """Mark the overrides for later names to inherit, if the command is for a whole address."""
    address = normalize_selector(command.subjects[0])
    covered_lbs = sorted({b.lb.name for b, endpoint in targets if endpoint.address == address})
    if command.lb is not None or not covered_lbs:
        return overrides
    first_override, *rest_overrides = (replace(override, address=address) for override in overrides)
    return (replace(first_override, covered=tuple(covered_lbs)), *rest_overrides)


def _override_site(
    command: Command,
    kind: OverrideKind,
    site: str,
    targets: list[Target],
    context: CommandContext,
    now: Now,
) -> AcceptedCommand:
    """Create one override for all endpoints of a site, including those configured later."""
    by_balancer = _group_addresses_by_balancer(targets)
    lbs = [] if command.lb is None else [balancer.lb.name for balancer, _ in by_balancer]
    if kind == "drain" and not command.insist:
        lbs_below_minimum = [
            balancer.lb.name
            for balancer, addresses in by_balancer
            if balancer.healthy & addresses
            and 0 < len(balancer.healthy - addresses) < balancer.lb.min_published_count
        ]
        if lbs_below_minimum:
            raise CommandRefused(
                f"{join_limited(lbs_below_minimum)} would have fewer healthy addresses than "
                "min-published; use --yes to drain the site anyway"
            )
    keys = [(lb, site_selector(site)) for lb in lbs or [ANY_SCOPE]]
    overrides = _build_overrides(command, kind, keys, context, now)
    size_text = f"{plural(len(targets), 'endpoint')} in {plural(len(by_balancer), 'load balancer')}"
    scope_note = f" in {join_limited(lbs)}" if lbs else ""
    message = f"site {site}{scope_note} ({size_text}) is {_describe_outcome(command, kind)}"
    message += _replacement_suffix(overrides, context)
    kept_lbs = [b.lb.name for b, addresses in by_balancer if b.healthy and b.healthy <= addresses]
    if kind == "drain" and kept_lbs:
        message += f"; its addresses stay in DNS for {join_limited(kept_lbs)} as a last resort"
    changes = (SetOverrides(overrides),)
    return AcceptedCommand(changes, message, *_affected_names_and_addresses(targets))


def _group_addresses_by_balancer(targets: list[Target]) -> list[tuple[Balancer, set[str]]]:
    """Group the addresses of the given endpoints by load balancer."""
    groups_by_lb: dict[str, tuple[Balancer, set[str]]] = {}
    for balancer, endpoint in targets:
        groups_by_lb.setdefault(balancer.lb.name, (balancer, set()))[1].add(endpoint.address)
    return list(groups_by_lb.values())


def _affected_names_and_addresses(targets: list[Target]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the names of the affected load balancers, and the affected addresses."""
    lbs = tuple(dict.fromkeys(b.lb.name for b, _ in targets))
    return lbs, tuple(dict.fromkeys(e.address for _, e in targets))


def affected_lbs_and_addresses(
    command: Command, context: CommandContext
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the load balancers and addresses that an endpoint command names."""
    if command.kind in ("drain", "force-up", "force-down", "clear"):
        with contextlib.suppress(CommandRefused):
            targets = _resolve_endpoints(command, context, _former_endpoints(context))
            return _affected_names_and_addresses(targets)
    return (), ()


def selects_override(
    selector: str, lb: str | None, key: tuple[str, str], context: CommandContext
) -> bool:
    """Return whether a command's endpoint or site and its ``--lb`` select the override ``key``."""
    name, subject = key
    selector = normalize_selector(selector)
    if lb is not None and not context.resolve_names(parse_qualified_name(lb), [name]):
        return False
    if site_in(selector) is not None or site_in(subject) is not None:
        return selector == subject
    return any(e.matches_selector(selector) for e in _endpoints_of_override(context, name, subject))


def _check_drains(targets: list[Target], is_confirmed: bool, context: CommandContext) -> None:
    """Refuse a drain that would leave any of its load balancers with too few healthy endpoints.

    The error message also mentions the load balancers in which the drain would be allowed.
    """
    refusals, drainable_lbs = [], []
    for balancer in {b.lb.name: b for b, _ in targets}.values():
        try:
            _check_drain(balancer, [e for b, e in targets if b is balancer], is_confirmed)
        except CommandRefused as refusal:
            refusals.append(str(refusal))
        else:
            drainable_lbs.append(balancer.lb.name)
    if not refusals:
        return
    message = refusals[0]
    if len(drainable_lbs) == 1:
        name = context.settings.unambiguous_name(drainable_lbs[0])
        message += f". To drain only from {name}, add --lb {name}"
    elif drainable_lbs:
        names = [*map(context.settings.unambiguous_name, drainable_lbs[:3]), *drainable_lbs[3:]]
        message += f". The drain is safe for {join_limited(names, 3)}; pick one with --lb"
    raise CommandRefused(message)


def _check_drain(balancer: Balancer, endpoints: list[Endpoint], is_confirmed: bool) -> None:
    """Refuse a drain that would leave a load balancer with too few healthy endpoints."""
    lb, healthy_addrs = balancer.lb, balancer.healthy
    drained_addresses = {e.address for e in endpoints}
    healthy_drained_addrs = healthy_addrs & drained_addresses
    remainder = classify_drain_remainder(
        healthy_addrs, drained_addresses, balancer.choice.addresses, lb.min_published_count
    )
    if remainder == "nothing" and not healthy_drained_addrs:
        raise CommandRefused(
            f"this drain would leave {lb.name} with no published address; --yes cannot "
            "override this"
        )
    if remainder == "nothing":
        raise CommandRefused(
            f"draining {join_limited(sorted(healthy_drained_addrs))} would leave {lb.name} with no "
            "healthy endpoint; --yes cannot override this"
        )
    if remainder == "few" and not is_confirmed:
        raise CommandRefused(
            f"after this drain, {lb.name} would keep {len(healthy_addrs - drained_addresses)} of "
            f"{len(healthy_addrs)} healthy addresses, below min-published "
            f"({lb.policy.min_published_text}); use --yes to drain anyway"
        )


def _clear_overrides(command: Command, context: CommandContext) -> AcceptedCommand:
    """Clear overrides, including those of endpoints that are no longer configured."""
    argument = _require_one_argument(command, "exactly one endpoint")
    selector = normalize_selector(argument)
    if (site := site_in(argument)) is not None:
        return _clear_site(site, command, context)
    matches = []
    for name, subject in sorted(_override_keys(command.lb, context)):
        if site_in(subject) is not None:
            continue
        endpoints = _endpoints_of_override(context, name, subject)
        if any(endpoint.matches_selector(selector) for endpoint in endpoints):
            matches.append((name, subject, endpoints[0]))
    if not (matches := matches or _carried_over(command, context)):
        return _accept_noop_clear(command, context)
    keys = tuple(dict.fromkeys((name, subject) for name, subject, _ in matches))
    labels_text = join_limited(_label_endpoints(keys, context))
    message = f"{'override' if len(keys) == 1 else 'overrides'} cleared for {labels_text}"
    lbs = tuple(dict.fromkeys(name for name, _, _ in matches))
    addresses = tuple(dict.fromkeys(endpoint.address for _, _, endpoint in matches))
    return AcceptedCommand((ClearOverrides(keys),), message, lbs, addresses)


def _carried_over(command: Command, context: CommandContext) -> list[tuple[str, str, Endpoint]]:
    """Return the overrides of a whole address that the command selects through a newer check."""
    return [
        (override.lb, override.endpoint, endpoint)
        for balancer, endpoint in _resolve_endpoints(command, context)
        for override in context.operator.by_address.get((balancer.lb.name, endpoint.address), ())
        if override.address and override.has_lost_check
    ]


def _override_keys(lb: str | None, context: CommandContext) -> list[tuple[str, str]]:
    """Return the keys of all overrides, or of those in the load balancer ``lb``."""
    overrides_by_key = context.operator.overrides
    if lb is None:
        return list(overrides_by_key)
    names = context.resolve_names(parse_qualified_name(lb), {name for name, _ in overrides_by_key})
    return [key for key in overrides_by_key if key[0] in names]


def _accept_noop_clear(command: Command, context: CommandContext) -> AcceptedCommand:
    """Accept a ``clear`` that has nothing to do, so that deployment scripts can be rerun.

    Raises `CommandRefused` if there is no such endpoint, or if a cordon, or the override of its
    site or of an earlier check, still applies to it.
    """
    pairs, is_site = _resolve_endpoints(command, context), site_in(command.subjects[0]) is not None
    names = dict.fromkeys(b.lb.display_names[endpoint.id] for b, endpoint in pairs)
    label = command.subjects[0] if is_site else join_limited([*names])
    scope_note = f" in {parse_qualified_name(command.lb)}" if command.lb else ""
    for balancer, endpoint in pairs:
        override = find_override(context.operator, balancer.lb.name, endpoint)
        if override is not None and override.site is not None:
            raise CommandRefused(
                f"cannot clear {label}{scope_note} alone, because its override is site-wide: "
                f"{override.endpoint} is {explanations.describe_override(override)}; to clear the "
                f"whole site, run {explanations.format_clear_command(override, context.settings)}"
            )
        if override is not None and override.has_lost_check and not is_site:
            clear_command = explanations.format_clear_command(override, context.settings)
            raise CommandRefused(
                f"{label}{scope_note} is {explanations.describe_override(override)}, but under an "
                f"earlier check; to end that, run {clear_command}"
            )
        cordon = balancer.overrides.active.get(endpoint.address)
        if not is_site and isinstance(cordon, Cordon):
            raise CommandRefused(uncordon_advice(cordon))
    message = f"no override to clear for {label}{scope_note}"
    return AcceptedCommand((), message, *_affected_names_and_addresses(pairs))


def _clear_site(site: str, command: Command, context: CommandContext) -> AcceptedCommand:
    """Clear the overrides of a site; overrides of its individual endpoints stay."""
    subject = site_selector(site)
    keys = tuple(key for key in _override_keys(command.lb, context) if key[1] == subject)
    if not keys:
        return _accept_noop_clear(command, context)
    names = {name for name, _ in keys}
    pairs = [
        (balancer, endpoint)
        for name, balancer in sorted(context.balancers.items())
        for endpoint in balancer.lb.endpoints
        if endpoint.site == site and not names.isdisjoint((ANY_SCOPE, name))
    ]
    scope_note = "" if ANY_SCOPE in names else f" in {join_limited(sorted(names))}"
    message = f"override cleared for site {site}{scope_note}"
    return AcceptedCommand((ClearOverrides(keys),), message, *_affected_names_and_addresses(pairs))


def _endpoints_of_override(context: CommandContext, lb: str, subject: str) -> list[Endpoint]:
    """Return the endpoints that an override's endpoint id or address stands for.

    If none is configured any more, one is reconstructed from ``subject``. `Override.check` comes
    last.
    """
    balancer = context.balancers.get(lb)
    endpoints = balancer.lb.endpoints if balancer is not None else ()
    matches = [endpoint for endpoint in endpoints if subject in (endpoint.id, endpoint.address)]
    override = context.operator.overrides.get((lb, subject))
    override_endpoints = [Endpoint.from_id(override.check)] if override and override.check else []
    return [*(matches or [Endpoint.from_id(encode_subject(subject))]), *override_endpoints]


def _resolve_pause_scope(command: Command, context: CommandContext) -> str:
    if not command.subjects:
        return ANY_SCOPE
    expected_text = "one load balancer or zone, or no argument to pause everything"
    subject = _require_one_argument(command, expected_text)
    _resolve_names_and_zones(subject, context)
    return parse_qualified_name(subject)


def _request_sync(command: Command, context: CommandContext) -> AcceptedCommand:
    name_groups = (_resolve_names_and_zones(subject, context) for subject in command.subjects)
    names = sorted({name for group in name_groups for name in group})
    description = join_limited(names)
    if not names:
        names, description = [*context.balancers, *context.zones], "all zones"
    return AcceptedCommand((), f"requested a sync of {description}", reread_zones=frozenset(names))


def _redetect_check(command: Command, context: CommandContext) -> AcceptedCommand:
    """Discard a name's auto-detected check, so that it is detected from the current responses."""
    subject = _require_one_argument(command, "the name of one load balancer")
    name, lbs = parse_qualified_name(subject), _resolve_load_balancers(subject, context)
    if not (auto_lbs := [lb for lb in lbs if context.balancers[lb].lb.visits.servers]):
        raise CommandRefused(
            f"{name} has no auto-detected check to reset; its health checks are set in "
            "the configuration"
        )
    message = (
        f"dnslb is choosing a new health check for {name}, based on its servers' current responses"
    )
    return AcceptedCommand((RecordAutoChecks(dict.fromkeys(auto_lbs)),), message)


def _resolve_names_and_zones(subject: str, context: CommandContext) -> list[str]:
    """Return the load balancers and zones that ``subject`` names; refuse if there are none."""
    name = parse_qualified_name(subject)
    if not (matches := context.resolve_names(name, {*context.balancers, *context.zones})):
        _refuse_partial_name(name, context.balancers)
        raise CommandRefused(f"{name} is not a load balancer or zone that dnslb manages")
    return matches


def _pause_updates(command: Command, context: CommandContext, now: Now) -> AcceptedCommand:
    reason, scope = _require_reason(command), _resolve_pause_scope(command, context)
    pause = Pause(scope, reason, command.by, now.wall, command.expires_wall)
    suffix = f" for {scope}" if scope else ""
    message = f"DNS updates{suffix} paused{_expiry_suffix(command)}"
    if (prev := context.operator.pauses.get(scope)) is not None:
        message = (
            f'DNS updates{suffix} were already paused by {prev.by} (reason "{prev.reason}"); '
            "replaced that pause"
        )
        if prev.expires_wall != command.expires_wall:
            message += f" with one that lasts{_expiry_suffix(command) or ' until resumed'}"
    return AcceptedCommand((SetPause(pause),), message)


def _resume_updates(command: Command, context: CommandContext) -> AcceptedCommand:
    pauses = context.operator.pauses
    scopes = tuple(pauses)
    if command.subjects:
        scope = parse_qualified_name(command.subjects[0])
        scopes = (scope,) if scope in pauses else tuple(s for s in pauses if plain_name(s) == scope)
        if not scopes:
            names = _resolve_names_and_zones(scope, context)
            if (wider_pause := _covering_pause(names, pauses, context)) is not None:
                raise CommandRefused(f"{scope} is paused {_describe_wider_pause(wider_pause)}")
            return AcceptedCommand((), f"{scope} is not paused")
    if not scopes:
        return AcceptedCommand((), "DNS updates are not paused, so there is nothing to resume")
    scope_list = join_limited([s or "everything" for s in scopes])
    scope_note = "" if ANY_SCOPE in scopes else f" for {scope_list}"
    message = f"DNS updates{scope_note} resumed"
    remaining_by_scope = {scope: pause for scope, pause in pauses.items() if scope not in scopes}
    names = context.resolve_names(scopes[0], {*context.balancers, *context.zones})
    if (wider_pause := _covering_pause(names, remaining_by_scope, context)) is not None:
        message = f"{scope_list} is still paused {_describe_wider_pause(wider_pause)}"
    return AcceptedCommand((ClearPauses(scopes),), message)


def _covering_pause(
    names: list[str], pause_by_scope: Mapping[str, Pause], context: CommandContext
) -> Pause | None:
    """Return a pause that covers any of these load balancers and zones, or None."""
    for name in names:
        zone = balancer.zone if (balancer := context.balancers.get(name)) else None
        if pause := find_pause(pause_by_scope, zone, name, context.settings.provider_of(name).name):
            return pause
    return pause_by_scope.get(ANY_SCOPE)


def _describe_wider_pause(pause: Pause) -> str:
    resume_command = f"dnslbctl resume {pause.scope}".strip()
    scope_text = f"updates for {pause.scope}" if pause.scope else "all DNS updates"
    return f"because {scope_text} are paused; to resume them, run {resume_command}"


def _resolve_held_changes(command: Command, context: CommandContext) -> list[HeldChange]:
    """Return the held changes that the command names; refuse it if any does not exist."""
    if not command.subjects:
        raise CommandRefused("expected the id of a held change; see dnslbctl changes")
    matches = []
    for arg in dict.fromkeys(command.subjects):
        if arg in context.held_changes_by_id:
            matches.append(context.held_changes_by_id[arg])
        elif failbacks := _held_failbacks(arg, context):
            matches += failbacks
        elif not _HELD_CHANGE_ID_PATTERN.fullmatch(arg):
            raise CommandRefused(_explain_not_an_id(arg, command, context))
        else:
            raise CommandRefused(
                f"no held change has the id {arg}; it may have been applied or replaced already, "
                "so run dnslbctl changes for the current ids"
            )
    return matches


def _explain_not_an_id(subject: str, command: Command, context: CommandContext) -> str:
    """Return the error for an argument that selects nothing, suggesting its name's held change."""
    prefix = f"{subject.lower().rstrip('.')}."
    for held_change in context.held_changes_by_id.values():
        if f"{plain_name(held_change.lb)}.".startswith(prefix):
            return (
                f"{subject} is not a change id; for the held change of {held_change.lb}, run "
                f"dnslbctl {command.kind} {held_change.id}"
            )
    return f"no held change or pending failback matches {subject!r}; see dnslbctl changes"


def _held_failbacks(subject: str, context: CommandContext) -> list[HeldChange]:
    """Return the held failbacks of the load balancer, site or endpoint that ``subject`` names."""
    failbacks = [hold for hold in context.held_changes_by_id.values() if hold.kind == "return"]
    with contextlib.suppress(InvalidValue):
        if names := context.resolve_names(parse_qualified_name(subject), context.balancers):
            return [hold for hold in failbacks if hold.lb in names]
    selector = normalize_selector(subject)

    def is_selected(hold: HeldChange) -> bool:
        endpoints = context.balancers[hold.lb].lb.endpoints
        return any(e.address in hold.addresses and e.matches_selector(selector) for e in endpoints)

    return [hold for hold in failbacks if hold.lb in context.balancers and is_selected(hold)]


def _approve_changes(command: Command, context: CommandContext, now: Now) -> AcceptedCommand:
    held_changes = _resolve_held_changes(command, context)
    config_lbs = [h.lb for h in held_changes if h.kind == "configuration"]
    other_changes = [h for h in held_changes if h.kind != "configuration"]
    changes: list[StateChange] = []
    if other_changes:
        changes.append(Approve(tuple(Approval(h.id, command.by, now.wall) for h in other_changes)))
    if config_lbs:
        changes.append(ActivateConfig(context.get_digests_after_approval(config_lbs)))
    config_keys = dict.fromkeys(context.settings.by_name[lb].table or lb for lb in config_lbs)
    descriptions = [f"the configuration of {key}" for key in config_keys]
    descriptions += [_describe_held_change(h, is_approved=True) for h in other_changes]
    message = f"approved {join_limited(descriptions)}"
    lbs = tuple(dict.fromkeys(h.lb for h in held_changes))
    addresses = tuple(dict.fromkeys(a for h in held_changes for a in sorted(h.addresses)))
    held_ids = tuple(h.id for h in held_changes)
    return AcceptedCommand(tuple(changes), message, lbs, addresses, held_ids=held_ids)


def _describe_held_change(held_change: HeldChange, *, is_approved: bool = False) -> str:
    change = held_change.change
    if held_change.kind == "return":
        return f"the failback of {', '.join(held_change.addresses)} to {held_change.lb}"
    if is_approved and change.before and not change.after:
        return f"the deletion of {change.key} ({join_limited(change.before)})"
    return f"change {held_change.id} to {change.key}"


def _reject_changes(command: Command, context: CommandContext, now: Now) -> AcceptedCommand:
    held_changes = _resolve_held_changes(command, context)
    rejections = tuple(Approval(h.id, command.by, now.wall, h.lb, h.kind) for h in held_changes)
    description = join_limited([_describe_held_change(h) for h in held_changes])
    message, ids = f"rejected {description}; DNS is unchanged", tuple(h.id for h in held_changes)
    return AcceptedCommand((RejectHeldChanges(rejections),), message, held_ids=ids)


def _release_name(command: Command, context: CommandContext, now: Now) -> AcceptedCommand:
    subject = _require_one_argument(command, "the name of one released load balancer")
    name = parse_qualified_name(subject.replace('"', ""))  # A shell removes a table's quotes too.
    if (table := name.replace("discover.", 'discover."', 1) + '"') in context.missing_names:
        return _release_table(table, command, context)
    owned_names = {key.name for key in context.own_rrsets}
    known_names = owned_names.union(context.missing_names)
    if name not in known_names:
        # Releasing a name can delete its records, so refuse a name that matches several providers.
        name, *other_names = context.resolve_names(name, known_names) or [name]
        if other_names:
            names_text = join_limited([name, *other_names])
            raise CommandRefused(
                f"{plain_name(name)} exists at several providers; specify one of {names_text}"
            )
    if name in context.balancers:
        if origins := context.balancers[name].lb.declared_by:
            declarers = join_limited([describe_origin(*origin) for origin in origins], 3)
            raise CommandRefused(f"{name} is still declared by {declarers}; remove it there first")
        raise CommandRefused(f"{name} is still configured; remove it from the configuration first")
    if name not in known_names:
        if not context.resolve_names(name, context.released_names):
            _refuse_partial_name(name, known_names.union(context.balancers))
            raise CommandRefused(
                f"dnslb manages no records at {name}, so there is nothing to release"
            )
        return AcceptedCommand((), f"{name} is already released; dnslb manages no records there")
    changes: tuple[StateChange, ...] = ()
    if name in context.missing_names:  # The operator confirms that the removal is intended.
        changes = (ActivateConfig(context.get_digests_after_approval([name])),)
    if name not in owned_names:
        return AcceptedCommand(changes, f"{name} released; dnslb manages no records there", (name,))
    if command.delete:
        request = RequestDeletion(name, Approval(name, command.by, now.wall))
        return AcceptedCommand((*changes, request), f"requested the deletion of {name}", (name,))
    message = f"{name} released: dnslb no longer manages it, and its records stay in DNS"
    # Also cancel a pending deletion, such as one that is stuck because the zone is gone.
    if name in context.operator.deletions:
        changes += (RemoveSettledEntries(names=(name,)),)
    return AcceptedCommand(changes, message, names_to_forget=(name,))


def _release_table(table: str, command: Command, context: CommandContext) -> AcceptedCommand:
    """Remove a ``[discover]`` table that this leader lacks from the active configuration."""
    if command.delete:
        raise CommandRefused("--delete takes one name; release the table first, then its names")
    message = f"[{table}] was removed from the active configuration; its records stay in DNS"
    return AcceptedCommand((ActivateConfig(context.get_digests_after_approval([table])),), message)


def build_response(result: CommandResult) -> RespondToCommand:
    """Build the response to a command that succeeded, failed or has an unknown outcome."""
    ticket, _, command, error, is_uncertain = result
    if error is not None and is_uncertain:
        return RespondToCommand(ticket, False, error, uncertain=True)
    if error is not None:
        return RespondToCommand(ticket, False, f"command failed, nothing was changed: {error}")
    return RespondToCommand(ticket, True, command.sentence, command.lbs, command.addresses)
