"""Validates operators' commands, and turns them into changes of the stored state.

A command takes effect once its changes are durable. This runs only on the lease holder.
"""

import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import replace

from dnslb.api.approval_advice import SUGGESTED_ARGUMENTS_MAX
from dnslb.api.server_names import (
    server_labels,
)
from dnslb.api.text import describe_obsolete_ids, join_limited
from dnslb.decide.changes.held_changes import HeldChange
from dnslb.decide.commands.ack_command import acknowledge
from dnslb.decide.commands.context import (
    CommandContext,
    expiry_suffix,
    refuse_partial_name,
    require_one_argument,
    require_reason,
    resolve_load_balancers,
)
from dnslb.decide.commands.maintenance_commands import end_maintenance, start_maintenance
from dnslb.decide.commands.override_commands import set_overrides
from dnslb.decide.commands.scheduled_drains import accept_clear, accept_drain
from dnslb.decide.events_and_actions import RespondToCommand
from dnslb.decide.health.claimed_names import claimed_names
from dnslb.decide.selection.balancer import Balancer
from dnslb.decide.selection.overrides import find_pause
from dnslb.decide.state.abandoned_records import lacks_provider
from dnslb.decide.state.store_client import AcceptedCommand, CommandResult
from dnslb.errors import CommandRefused, InvalidValue
from dnslb.model.balancers.auto_checks.detected import UNDETECTED, StoredAutoCheck
from dnslb.model.balancers.discovered_names import describe_origin
from dnslb.model.balancers.endpoint_input_parsing import normalize_selector
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.current_time import Now
from dnslb.model.names import parse_qualified_name, plain_name
from dnslb.model.operator_commands import (
    ANY_SCOPE,
    HELD_CHANGE_ID_PATTERN,
    Approval,
    Command,
    Pause,
)
from dnslb.model.state.stored_state import (
    State,
    remove_rows,
    replace_fields,
    update_rows,
)
from dnslb.model.state.tables import RowChange
from dnslb.model.votes.health import DOWN

_REASON_LENGTH_MAX = 200


def validate_command(command: Command, context: CommandContext, now: Now) -> AcceptedCommand:
    """Validate a command and return its effects, or raise `CommandRefused` with the reason."""
    if len(command.reason) > _REASON_LENGTH_MAX:
        raise CommandRefused(f"the reason is longer than {_REASON_LENGTH_MAX} characters")
    if command.expires_wall is not None and command.expires_wall <= now.wall:
        raise CommandRefused("the expiry time is in the past")
    try:
        return _dispatch_command(command, context, now)
    except InvalidValue as error:
        raise CommandRefused(str(error)) from error


def _dispatch_command(  # noqa: C901 - a flat match
    command: Command, context: CommandContext, now: Now
) -> AcceptedCommand:
    match command.kind:
        case "drain":
            return accept_drain(command, context, now)
        case "force-up" | "force-down":
            return set_overrides(command, command.kind, context, now)
        case "clear":
            return accept_clear(command, context, now)
        case "maintenance":
            return start_maintenance(command, context, now)
        case "end-maintenance":
            return end_maintenance(command, context, now)
        case "pause":
            return _pause_updates(command, context, now)
        case "resume":
            return _resume_updates(command, context)
        case "approve":
            return _approve_changes(command, context, now)
        case "drop":
            return _reject_changes(command, context, now)
        case "release":
            return _release(command, context, now)
        case "sync":
            return _request_sync(command, context)
        case "learn":
            return _redetect_check(command, context)
        case "ack":
            return acknowledge(command, context, now)


def _resolve_pause_scope(command: Command, context: CommandContext) -> str:
    if not command.subjects:
        return ANY_SCOPE
    expected_text = "one load balancer or zone, or no argument to pause everything"
    subject = require_one_argument(command, expected_text)
    _resolve_names_and_zones(subject, context)
    return parse_qualified_name(subject)


def _request_sync(command: Command, context: CommandContext) -> AcceptedCommand:
    name_groups = (_resolve_names_and_zones(subject, context) for subject in command.subjects)
    names = sorted({name for group in name_groups for name in group})
    description = join_limited(names)
    if not names:
        names = [*context.balancers, *context.zones]
        description = "all zones"
    return AcceptedCommand((), f"requested a sync of {description}", reread_zones=frozenset(names))


def _redetect_check(command: Command, context: CommandContext) -> AcceptedCommand:
    """Discard a name's auto-detected check, so that it is detected from new responses."""
    subject = require_one_argument(command, "the name of one load balancer")
    name = parse_qualified_name(subject)
    lbs = resolve_load_balancers(subject, context)
    if not (auto_lbs := [lb for lb in lbs if context.balancers[lb].lb.auto_checks.servers]):
        raise CommandRefused(
            f"{name} has no auto-detected check to reset; its health checks are set in "
            "the configuration"
        )
    message = (
        f"dnslb is choosing a new health check for {name}, based on its servers' current responses"
    )
    rows = {lb: _discarded_check(lb, context) for lb in auto_lbs}
    return AcceptedCommand((update_rows(auto_checks=rows),), message)


def _discarded_check(name: str, context: CommandContext) -> StoredAutoCheck:
    """Return the row that starts a new detection, and keeps the failed addresses down."""
    health = context.balancers[name].health
    auto_checks = health.lb.auto_checks
    stored = context.auto_checks.get(name, StoredAutoCheck(UNDETECTED))
    if stored.check.protocol == UNDETECTED.protocol:
        down = set(stored.passed_addresses)
    else:
        down = {
            entry.address
            for entry in health.addresses
            if entry.best_role(health.states)[1] == DOWN and not health.is_unproven(entry.address)
        }
    check = UNDETECTED._replace(port=stored.check.port, unverified=stored.check.unverified)
    # With a new generation, every agent starts new checks, which have no earlier votes.
    return StoredAutoCheck(check, tuple(sorted(down)), generation=auto_checks.generation + 1)


def _resolve_names_and_zones(subject: str, context: CommandContext) -> list[str]:
    """Return the load balancers and zones that ``subject`` names; refuse if there are none."""
    name = parse_qualified_name(subject)
    if not (matches := context.resolve_names(name, {*context.balancers, *context.zones})):
        refuse_partial_name(name, context.balancers)
        raise CommandRefused(f"{name} is not a load balancer or zone that dnslb manages")
    return matches


def _pause_updates(command: Command, context: CommandContext, now: Now) -> AcceptedCommand:
    reason = require_reason(command)
    scope = _resolve_pause_scope(command, context)
    pause = Pause(scope, reason, command.by, now.wall, command.expires_wall)
    suffix = f" for {scope}" if scope else ""
    message = f"DNS updates{suffix} paused{expiry_suffix(command)}"
    note = ""
    if (prev := context.operator.pauses.get(scope)) is not None:
        message = f'DNS updates{suffix} were already paused by {prev.by} (reason "{prev.reason}")'
        note = "replaced that pause"
        if prev.expires_wall != command.expires_wall:
            note += f" with one that lasts{expiry_suffix(command) or ' until resumed'}"
    return AcceptedCommand((update_rows(pauses={scope: pause}),), message, notes=(note,))


def _resume_updates(command: Command, context: CommandContext) -> AcceptedCommand:
    pauses = context.operator.pauses
    scopes = tuple(pauses)
    if command.subjects:
        scope = parse_qualified_name(command.subjects[0])
        scopes = (scope,) if scope in pauses else tuple(s for s in pauses if plain_name(s) == scope)
        if not scopes:
            names = _resolve_names_and_zones(scope, context)
            if (wider_pause := _covering_pause(names, pauses, context)) is not None:
                cause, advice = _describe_wider_pause(wider_pause)
                raise CommandRefused(f"{scope} is paused {cause}; {advice}")
            return AcceptedCommand((), f"{scope} is not paused")
    if not scopes:
        return AcceptedCommand((), "DNS updates are not paused, so there is nothing to resume")
    scope_list = join_limited([s or "everything" for s in scopes])
    scope_note = "" if ANY_SCOPE in scopes else f" for {scope_list}"
    message = f"DNS updates{scope_note} resumed"
    remaining_by_scope = {scope: pause for scope, pause in pauses.items() if scope not in scopes}
    names = context.resolve_names(scopes[0], {*context.balancers, *context.zones})
    if (wider_pause := _covering_pause(names, remaining_by_scope, context)) is not None:
        cause, advice = _describe_wider_pause(wider_pause)
        message = f"{scope_list} is still paused {cause}"
        return AcceptedCommand((remove_rows(pauses=scopes),), message, notes=(advice,))
    return AcceptedCommand((remove_rows(pauses=scopes),), message)


def _covering_pause(
    names: list[str], pause_by_scope: Mapping[str, Pause], context: CommandContext
) -> Pause | None:
    """Return a pause that covers any of these load balancers and zones, or None."""
    for name in names:
        zone = balancer.zone if (balancer := context.balancers.get(name)) else None
        if pause := find_pause(pause_by_scope, zone, name, context.settings.provider_of(name).name):
            return pause
    return pause_by_scope.get(ANY_SCOPE)


def _describe_wider_pause(pause: Pause) -> tuple[str, str]:
    """Return why a name stays paused, and how to resume its updates."""
    resume_command = f"dnslbctl resume {pause.scope}".strip()
    scope_text = f"updates for {pause.scope}" if pause.scope else "all DNS updates"
    return f"because {scope_text} are paused", f"to resume them, run {resume_command}"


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
        elif not HELD_CHANGE_ID_PATTERN.fullmatch(arg):
            raise CommandRefused(_explain_not_an_id(arg, command, context))
        else:
            raise CommandRefused(describe_obsolete_ids([arg]))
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
        endpoints = context.balancers[hold.lb].lb.select(selector)
        return any(endpoint.address in hold.addresses for endpoint in endpoints)

    return [hold for hold in failbacks if hold.lb in context.balancers and is_selected(hold)]


def _approve_changes(command: Command, context: CommandContext, now: Now) -> AcceptedCommand:
    held_changes = _resolve_held_changes(command, context)
    config_lbs = [h.lb for h in held_changes if h.kind == "configuration"]
    other_changes = [h for h in held_changes if h.kind != "configuration"]
    changes: list[RowChange[State]] = []
    if other_changes:
        approvals = {h.id: Approval(h.id, command.by, now.wall) for h in other_changes}
        changes.append(update_rows(approvals=approvals, rejections=dict.fromkeys(approvals)))
    if config_lbs:
        changes.append(replace_fields(active_config=context.get_digests_after_approval(config_lbs)))
    config_keys = dict.fromkeys(context.settings.by_name[lb].table or lb for lb in config_lbs)
    descriptions = [f"the configuration of {key}" for key in config_keys]
    descriptions += _describe_held_changes(other_changes, context, is_approved=True)
    message = f"approved {join_limited(descriptions)}"
    lbs = tuple(dict.fromkeys(h.lb for h in held_changes))
    addresses = tuple(dict.fromkeys(a for h in held_changes for a in sorted(h.addresses)))
    held_ids = tuple(h.id for h in held_changes)
    notes = _remaining_ipv6_notes(held_changes, context)
    return AcceptedCommand(tuple(changes), message, lbs, addresses, held_ids=held_ids, notes=notes)


def _remaining_ipv6_notes(
    approved: Sequence[HeldChange], context: CommandContext
) -> tuple[str, ...]:
    """Point out an approval of only IPv4, which may split a name's clients between priorities."""
    failbacks = [hold for hold in approved if hold.kind == "return"]
    names = {h.lb for h in failbacks} - {h.lb for h in failbacks if h.change.key.rtype == "AAAA"}
    ids = [
        hold.id
        for hold in context.held_changes_by_id.values()
        if hold.kind == "return" and hold.lb in names and hold.change.key.rtype == "AAAA"
        # Without another IPv6 address in service, it returns together with its machine's IPv4.
        if _serves_ipv6(context.balancers.get(hold.lb))
    ]
    if not ids:
        return ()
    command = f"approve {' '.join(ids)}" if len(ids) <= SUGGESTED_ARGUMENTS_MAX else "changes"
    return (f"the failback of IPv6 needs its own approval; run dnslbctl {command}",)


def _serves_ipv6(balancer: Balancer | None) -> bool:
    if balancer is None:
        return False
    serving = (balancer.healthy | balancer.unknown).intersection(balancer.choice.addresses)
    return "AAAA" in map(rtype_of, serving)


def _describe_held_changes(
    holds: Sequence[HeldChange], context: CommandContext, *, is_approved: bool = False
) -> list[str]:
    """Describe each change, or many withdrawals at once by their servers."""
    are_withdrawals = all(hold.kind == "withdrawal" and hold.change.after for hold in holds)
    if are_withdrawals and len(holds) > SUGGESTED_ARGUMENTS_MAX:
        addresses = sorted({address for hold in holds for address in hold.addresses})
        servers = join_limited(server_labels(addresses, context.settings.server_by_address))
        return [f"{len(holds)} changes that withdraw {servers}"]
    return [_describe_held_change(hold, is_approved=is_approved) for hold in holds]


def _describe_held_change(held_change: HeldChange, *, is_approved: bool = False) -> str:
    change = held_change.change
    if held_change.kind == "return":
        return f"the failback of {', '.join(held_change.addresses)} to {held_change.lb}"
    if is_approved and change.before and not change.after:
        return f"the deletion of {change.key} ({join_limited(change.before)})"
    return f"change {held_change.id} to {change.key}"


def _reject_changes(command: Command, context: CommandContext, now: Now) -> AcceptedCommand:
    held_changes = _resolve_held_changes(command, context)
    rejections = {h.id: Approval(h.id, command.by, now.wall, h.lb, h.kind) for h in held_changes}
    change = update_rows(rejections=rejections, approvals=dict.fromkeys(rejections))
    description = join_limited(_describe_held_changes(held_changes, context))
    message = f"rejected {description}"
    note = "DNS is unchanged"
    if kept := {a for h in held_changes if h.kind == "withdrawal" for a in h.addresses}:
        labels = server_labels(sorted(kept), context.settings.server_by_address)
        note += f", so clients will keep getting {join_limited(labels)}"
    ids = tuple(h.id for h in held_changes)
    return AcceptedCommand((change,), message, held_ids=ids, notes=(note,))


def _release(command: Command, context: CommandContext, now: Now) -> AcceptedCommand:
    """Release a name's records, and end its reservation for a namespace."""
    subject = require_one_argument(command, "the name of one released load balancer")
    name = plain_name(parse_qualified_name(subject.replace('"', "")))
    if (reservation := context.reservations.get(name)) is None:
        return _release_name(command, context, now)
    change = remove_rows(reservations=[name])
    text = f"no longer reserved for the namespace {reservation.namespace}"
    claims = [lb for lb in claimed_names(context.settings) if plain_name(lb.name) == name]
    if claims and not command.delete:
        # As when the reservation expires, the records stay ours, so a failover needs no approval.
        successor = f"the namespace {claims[0].namespace} can now take over its records"
        return AcceptedCommand((change,), f"{name} is {text}; {successor}")
    owned_names = {key.name for key in context.own_rrsets} - context.balancers.keys()
    is_refused = command.delete and name in context.settings.dns_names
    if not (is_refused or context.resolve_names(name, owned_names)):
        return AcceptedCommand((change,), f"{name} is {text}")
    accepted = _release_name(command, context, now)
    notes = (*accepted.notes, f"it is {text}")
    return replace(accepted, changes=(*accepted.changes, change), notes=notes)


def _release_name(command: Command, context: CommandContext, now: Now) -> AcceptedCommand:
    subject = require_one_argument(command, "the name of one released load balancer")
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
        return _release_unconfirmed_name(name, command, context, now)
    if name not in known_names:
        if not context.resolve_names(name, context.released_names):
            refuse_partial_name(name, known_names.union(context.balancers))
            raise CommandRefused(
                f"dnslb manages no records at {name}, so there is nothing to release"
            )
        return AcceptedCommand((), f"{name} is already released; {_describe_no_records(command)}")
    changes: tuple[RowChange[State], ...] = ()
    if name in context.missing_names:  # The operator confirms that the removal is intended.
        changes = (_deactivation(name, context),)
    if name not in owned_names:
        return AcceptedCommand(
            changes, f"{name} released; {_describe_no_records(command)}", (name,)
        )
    if command.delete:
        request = _deletion_request(name, command, context, now)
        return AcceptedCommand((*changes, request), f"requested the deletion of {name}", (name,))
    message = f"{name} released: dnslb no longer manages it, and its records stay in DNS"
    # Also cancel a pending deletion, such as one that is stuck because the zone is gone.
    if name in context.operator.deletions:
        changes += (remove_rows(deletions=[name]),)
    return AcceptedCommand(changes, message, names_to_forget=(name,))


def _describe_no_records(command: Command) -> str:
    text = "dnslb manages no records there"
    if command.delete:
        text += ", so it deleted nothing; delete any remaining records at the provider"
    return text


def _release_unconfirmed_name(
    name: str, command: Command, context: CommandContext, now: Now
) -> AcceptedCommand:
    """Release a name that only an unreadable source keeps declared; refuse any other one."""
    lb = context.balancers[name].lb
    gaps = context.source_gaps
    if not lb.declared_by:
        raise CommandRefused(f"{name} is still configured; remove it from the configuration first")
    # All providers share the declarations, also those of a source that only one of them has.
    dns_name = plain_name(name)
    lbs = [other.lb for key, other in context.balancers.items() if plain_name(key) == dns_name]
    if origins := dict.fromkeys(origin for other in lbs for origin in gaps.confirmed(other)):
        declarers = join_limited([describe_origin(*origin) for origin in origins], 3)
        raise CommandRefused(f"{name} is still declared by {declarers}; remove it there first")
    changes: tuple[RowChange[State], ...] = (
        remove_rows(declarations=[dns_name], new_names=[dns_name]),
    )
    caveat = "it returns if a source that cannot be read now still declares it"
    if not any(key.name == name for key in context.own_rrsets):
        message = f"{name} released; dnslb manages no records there, and {caveat}"
        return AcceptedCommand(changes, message, (name,))
    if command.delete:
        changes += (_deletion_request(name, command, context, now),)
        return AcceptedCommand(changes, f"requested the deletion of {name}; {caveat}", (name,))
    message = f"{name} released: its records stay in DNS without failover; {caveat}"
    return AcceptedCommand(changes, message, names_to_forget=(name,))


def _deactivation(key: str, context: CommandContext) -> RowChange[State]:
    """Return the change that removes a name or table from the active ones."""
    if context.settings.has_replicas:
        return remove_rows(active_names=[key])
    return replace_fields(active_config=context.get_digests_after_approval([key]))


def _deletion_request(
    name: str, command: Command, context: CommandContext, now: Now
) -> RowChange[State]:
    if lacks_provider(name, context.settings):
        raise CommandRefused(
            f"the provider of {name} is no longer configured, so dnslb cannot delete its records; "
            "delete them there, and release the name without --delete"
        )
    return update_rows(deletions={name: Approval(name, command.by, now.wall)})


def _release_table(table: str, command: Command, context: CommandContext) -> AcceptedCommand:
    """Remove a ``[discover]`` table that this leader lacks from the active configuration."""
    if command.delete:
        raise CommandRefused("--delete takes one name; release the table first, then its names")
    message = f"[{table}] was removed from the active configuration; its records stay in DNS"
    return AcceptedCommand((_deactivation(table, context),), message)


def build_response(result: CommandResult) -> RespondToCommand:
    """Build the response to a command that succeeded, failed or has an unknown outcome."""
    ticket, _, command, error, is_uncertain = result
    if error is not None and is_uncertain:
        return RespondToCommand(ticket, False, error, uncertain=True)
    if error is not None:
        return RespondToCommand(ticket, False, f"command failed, nothing was changed: {error}")
    return RespondToCommand(ticket, True, command.sentence, command.lbs, command.addresses)
