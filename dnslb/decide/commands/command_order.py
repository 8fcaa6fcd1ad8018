"""Keeps an operator command from undoing one that was issued after it (`drains.md` 5.9).

A command can reach the controller late: it waited for a health check, a stalled member or a new
leader. The stored state therefore lists the recent commands with their stamps, including those
that found nothing to change. An arriving command is compared with that list:

- If it is in the list, it is a retry, and is not applied again.
- If it would reverse what a later command asked for, it is refused as superseded.
- If a later command asked for the same, that one's reason and expiry stay.
- If a leader change leaves the order open, it is refused if it could put an address back into DNS.
- A drain or clear is independent of the drains and force-downs that it keeps (``--keep-others``).

The list has the last 256 commands. A command that is older than all of them is refused, unless it
would change nothing. Stamps from different leases cannot be compared, which is why a leader change
can leave the order open.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from dnslb.decide.commands.context import CommandContext
from dnslb.decide.commands.maintenance_commands import MAINTENANCE_COMMANDS
from dnslb.decide.commands.operator_commands import validate_command
from dnslb.decide.commands.override_commands import (
    OVERRIDE_COMMANDS,
    affected_lbs_and_addresses,
    selects_override,
)
from dnslb.decide.overrides.edits import OverrideEdit
from dnslb.decide.state.store_client import AcceptedCommand
from dnslb.errors import CommandRefused
from dnslb.model.command_stamp import Stamp, lease_id
from dnslb.model.current_time import Now
from dnslb.model.election.lease import FencingToken
from dnslb.model.names import parse_qualified_name, plain_name
from dnslb.model.operator_commands import (
    ANY_SCOPE,
    FORCE_KINDS,
    Command,
    CommandRecord,
    OperatorState,
)
from dnslb.model.views.maintenance import selects_name

_RESTORING_KINDS = ("clear", "force-up", "resume", "approve")
"""The commands that can put an address back into DNS."""
_KEPT_KINDS = ("drain", "force-down")


class _Effect(NamedTuple):
    """One entry of the operator state that a command sets or removes."""

    subject: str
    """An endpoint or site, a pause's scope, a held change's id, or a name."""
    is_change: bool
    """False if the entry is already as the command wants it, apart from reason and expiry."""
    lb: str = ""


def accept_in_order(
    command: Command, context: CommandContext, token: FencingToken, now: Now
) -> AcceptedCommand:
    """Validate a command against the state and the commands that were issued after it.

    ``token`` is that of the current lease. No other command may be waiting for its commit. Raises
    `CommandRefused`.
    """
    stamp = command.stamp
    operator = context.operator
    if stamp is None or command.kind == "sync":
        return validate_command(command, context, now)
    # A drain or clear for another time changes no override, and so conflicts with no command.
    is_drain_for_later = command.kind == "drain" and command.start_after(now.wall) > now.wall
    is_cancellation = command.kind == "clear" and command.starts_wall is not None
    kind = f"{command.kind} --at" if is_drain_for_later or is_cancellation else command.kind
    identity = (command.id, kind, command.subjects, command.lb)
    if command.id and any((r.id, r.kind, r.subjects, r.lb) == identity for r in operator.history):
        message = f"{_format(command)} was applied"
        return AcceptedCommand((), message, *affected_lbs_and_addresses(command, context))
    result = validate_command(command, context, now)
    effects = [*_command_effects(command, result, operator)]
    noop_effects = _effects_of_later_commands(command, stamp, effects, context, lease_id(token))
    if noop_effects and len(noop_effects) == len(effects):
        message = f"{_format(command)} is already in effect; its reason and expiry are unchanged"
        return replace(result, changes=(), override_edit=None, outcome=message, notes=())
    if noop_effects and result.override_edit is not None:
        edit = result.override_edit.without([(e.lb, e.subject) for e in noop_effects])
        result = replace(result, override_edit=edit)
    record = CommandRecord(operator.revision + 1, stamp, *identity, command.by, result.held_ids)
    return replace(result, record=record)


def _effects_of_later_commands(
    command: Command, stamp: Stamp, effects: list[_Effect], context: CommandContext, lease: str
) -> list[_Effect]:
    """Return the effects that a later command has already brought about.

    Raises `CommandRefused` if a later command asked for something else, or may have done so.
    """
    history = context.operator.history
    if history and stamp.revision < history[0].revision - 1:
        # The commands that have left the list are ordered like its oldest one.
        is_unordered = _is_unordered(history[0], stamp, lease)
        may_change = is_unordered and command.kind not in _RESTORING_KINDS
        if not may_change and any(effect.is_change for effect in effects):
            raise CommandRefused(
                f"{_format(command)} may be superseded by a command that is no longer recorded. "
                "Check dnslbctl overrides, and run it again if it is still needed"
            )
        if not is_unordered:
            return effects
    newer_cmds = [record for record in reversed(history) if _is_later(record, stamp, lease)]
    unordered_cmds = [record for record in reversed(history) if _is_unordered(record, stamp, lease)]
    superseded_effects = []
    for effect in effects:
        newer_record = next(
            (r for r in newer_cmds if _conflicts(r, command, effect, context)), None
        )
        if newer_record is None:
            if effect.is_change and command.kind in _RESTORING_KINDS:
                _refuse_if_unordered(command, effect, unordered_cmds, context)
            continue
        if effect.is_change:
            raise CommandRefused(
                f"{_format(command)} is superseded by a later command ({_format(newer_record)}, by "
                f"{newer_record.by}), so nothing was changed; run it again if it is still needed"
            )
        superseded_effects.append(effect)
    return superseded_effects


def _is_later(record: CommandRecord, stamp: Stamp, current_lease_id: str) -> bool:
    """Return whether a stored command may have been issued after the one that has ``stamp``."""
    if record.stamp.lease == stamp.lease:
        return record.stamp.issued_us > stamp.issued_us
    return stamp.lease != current_lease_id and record.revision > stamp.revision


def _is_unordered(record: CommandRecord, stamp: Stamp, current_lease: str) -> bool:
    """Return whether a command of a former lease was applied after ``stamp``'s was issued."""
    return stamp.lease == current_lease != record.stamp.lease and record.revision > stamp.revision


def _refuse_if_unordered(
    command: Command, effect: _Effect, records: list[CommandRecord], context: CommandContext
) -> None:
    for entry in records:
        if _conflicts(entry, command, effect, context):
            raise CommandRefused(
                f"{_format(command)} was delayed across a leader change, and could undo a command "
                f"that may be newer ({_format(entry)}, by {entry.by}), so nothing was changed; run "
                "it again if it is still needed"
            )


def _command_effects(
    command: Command, accepted_command: AcceptedCommand, state: OperatorState
) -> Iterator[_Effect]:
    decisions = state.approvals if command.kind == "approve" else state.rejections
    yield from (_Effect(held_id, held_id not in decisions) for held_id in accepted_command.held_ids)
    if accepted_command.override_edit is not None:
        yield from _override_effects(command, accepted_command.override_edit, state)
    if command.kind in MAINTENANCE_COMMANDS:
        yield from (_Effect(name, True) for name in accepted_command.lbs)
    for change in accepted_command.changes:
        yield from (_Effect(scope, scope not in state.pauses) for scope in change.updated.pauses)
        yield from (_Effect(name, name not in state.deletions) for name in change.updated.deletions)
        for table in ("pauses", "deletions"):
            yield from (_Effect(subject, True) for subject in change.removed.get(table, ()))


def _override_effects(
    command: Command, edit: OverrideEdit, state: OperatorState
) -> Iterator[_Effect]:
    if edit.record:
        for override in edit.record.overrides():
            stack = state.stack_of(override.key)
            # A force outranks the drains that it keeps, so they are not independent of it.
            if command.kind not in FORCE_KINDS:
                stack = [o for o in stack if not command.keeps(o)]
            previous = next(iter(stack), None)
            is_change = previous is None or previous.kind != override.kind
            yield _Effect(override.endpoint, is_change, override.lb)
    for lb, subject in edit.ended_keys:
        # A drain of an address takes over the later names, and so ends nothing there.
        is_taken_over = lb == ANY_SCOPE and edit.record and edit.record.reaches_later_names
        if (lb, subject) in state.overrides and not is_taken_over:
            yield _Effect(subject, True, lb)


def _conflicts(
    record: CommandRecord, command: Command, effect: _Effect, context: CommandContext
) -> bool:
    """Return whether the order of ``record`` and ``command`` may matter for this entry."""
    if not _covers(record, command, effect, context):
        return False
    if not command.keep_others or command.kind in FORCE_KINDS:
        return True
    if record.kind in _KEPT_KINDS:
        return _may_have_set_own_drain(record, command, effect, context)
    return not record.kind == command.kind == "clear"


def _may_have_set_own_drain(
    record: CommandRecord, command: Command, effect: _Effect, context: CommandContext
) -> bool:
    """Return whether the drain that has the command's reason may date from ``record`` or later.

    The history has no reasons. But the drain is older if, for each drain and force-down from
    ``record`` on, the entry has a newer override that the command keeps.
    """
    stack = context.operator.stack_of((effect.lb, effect.subject))
    if not (own_times := [o.created_wall for o in stack if not command.keeps(o)]):
        return False
    newer_count = sum(override.created_wall > max(own_times) for override in stack)
    command_count = sum(
        _covers(entry, command, effect, context)
        for entry in context.operator.history
        if entry.revision >= record.revision and entry.kind in _KEPT_KINDS
    )
    return newer_count < command_count


def _covers(
    record: CommandRecord, command: Command, effect: _Effect, context: CommandContext
) -> bool:
    """Return whether ``record`` decided the entry that ``command`` would set or remove."""
    if command.kind in ("approve", "drop"):
        return effect.subject in record.held_ids
    if command.kind in MAINTENANCE_COMMANDS:
        # Windows coexist, so only the order of a start and an end matters.
        is_opposite = record.kind in MAINTENANCE_COMMANDS and record.kind != command.kind
        return is_opposite and selects_name(record.subjects, context.balancers[effect.subject].lb)
    if command.kind in OVERRIDE_COMMANDS:
        return record.kind in OVERRIDE_COMMANDS and selects_override(
            record.subjects[0], record.lb, (effect.lb, effect.subject), context
        )
    if record.kind not in (("release",) if command.kind == "release" else ("pause", "resume")):
        return False
    if not record.subjects:
        return record.kind == "resume" or effect.subject == ANY_SCOPE
    return parse_qualified_name(record.subjects[0]) in (effect.subject, plain_name(effect.subject))


def _format(command: Command | CommandRecord) -> str:
    return " ".join((command.kind, *command.subjects))
