"""Applies Raft commands up to version 7, and state lines of journal format 1, to an `EarlierState`.

Both are differences against the old layout, so they cannot be converted one by one.
"""

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from dnslb.election.migration.earlier_state import (
    EarlierState,
    Facts,
    Guard,
    Pair,
    Precedent,
    Row,
    Window,
    copy_key,
    stored_subject,
)
from dnslb.model.state.stored_state import merge_rows

_HISTORY_MAX = 256
_OTHER_BALANCERS_KEY = ""


class _Decisions(Struct):
    owned: dict[Pair, Row]
    guard: Guard
    places: dict[str, str] = {}


class _DecisionStep(Struct, array_like=True, forbid_unknown_fields=True):
    since_wall: float
    anchor_age_s: float
    episodes: int
    window_age_s: float | None = None
    anew: bool = False
    published: int = 0
    base: dict[str, int] = {}
    withdrawn: dict[Pair, None] = {}
    held: dict[Pair, Row] = {}
    flaps: dict[Pair, tuple[int, float | None, float] | None] = {}
    lost: dict[Pair, float | None] = {}
    owned: dict[Pair, Row] = {}
    places: dict[str, str] = {}
    kept_out: dict[Pair, bool] = {}


class _FactsChange(Struct):
    updated: Facts = {}
    removed: dict[str, list[str]] = {}


class _FactsUpdate(Struct):
    kept: list[str] = []
    replaced: list[str] = []
    change: _FactsChange = msgspec.field(default_factory=_FactsChange)


class _Settlement(Struct):
    """A removal of settled entries, or a carrier of ``command`` or ``facts``."""

    held_ids: list[str] = []
    names: list[str] = []
    command: Row = None
    facts: _FactsUpdate | None = None


class _Activation(Struct):
    precedent: Precedent


_TYPE_BY_KIND: Mapping[str, Any] = {
    "approve": dict[str, list[Row]],
    "clear-overrides": dict[str, list[Pair]],
    "clear-pauses": dict[str, list[str]],
    "decided": _DecisionStep,
    "decisions": _Decisions,
    "deletion": dict,
    "drop": dict[str, list[Row]],
    "found": dict[str, dict[str, Row]],
    "incidents": dict[str, list[Row]],
    "overrides": dict[str, list[Row]],
    "pause": dict,
    "put-in-force": _Activation,
    "settle": _Settlement,
}


class CommandResult(NamedTuple):
    state: EarlierState
    anchor_age_s: float | None
    """If the command had decisions, how far back their ages are measured; otherwise None."""
    since_wall: float | None
    """If the decisions were a diff, the time of the decisions on which it is based."""


def apply_command(state: EarlierState, changes: Iterable[tuple[str, bytes]]) -> CommandResult:
    """Apply a command's changes, each given as its kind and its MessagePack payload."""
    anchor_age_s = since_wall = None
    # A command without an update came from a leader that kept no facts, so they are outdated.
    facts_update = _FactsUpdate()
    for kind, payload in changes:
        if kind not in _TYPE_BY_KIND:
            raise ValueError(f"unknown kind of change {kind[:40]!r}")
        match msgspec.msgpack.decode(payload, type=_TYPE_BY_KIND[kind]):
            case _DecisionStep() as step:
                state = _with_decisions(state, _expand_step(step, state.guard))
                anchor_age_s = step.anchor_age_s
                since_wall = step.since_wall
            case _Decisions() as decisions:
                state = _with_decisions(state, decisions)
                anchor_age_s = 0.0
            case _Activation(precedent):
                state = replace(state, precedent=precedent)
            case _Settlement(facts=_FactsUpdate() as update):
                facts_update = update
            case _Settlement() as settlement:
                state = _with_settlement(state, settlement)
            case fields:
                state = _with_rows(state, kind, fields)
    state = replace(state, facts=_updated_facts(state.facts, facts_update))
    return CommandResult(state, anchor_age_s, since_wall)


def apply_state_line(
    state: EarlierState, line: EarlierState, gone: Iterable[Pair], in_force: bool, facts: bytes
) -> EarlierState:
    """Apply a journal line, which has only the RRsets and the commands that are new.

    The other arguments are the line's fields of those names.
    """
    commands = state.commands
    for command in line.commands:
        commands = _with_command(commands, command)
    facts_change = msgspec.json.decode(facts, type=_FactsChange) if facts else _FactsChange()
    return replace(
        line,
        owned=_with_owned(state.owned, {**dict.fromkeys(gone), **line.owned}),
        precedent=line.precedent if in_force else state.precedent,
        commands=commands,
        facts=_changed_facts(state.facts, facts_change),
    )


def _with_rows(state: EarlierState, kind: str, fields: Mapping[str, Any]) -> EarlierState:
    match kind:
        case "overrides":
            copies = {copy_key(copy): copy for copy in fields["overrides"]}
            return replace(state, copies=merge_rows(state.copies, copies))
        case "clear-overrides":
            keys = [(lb, stored_subject(endpoint_id)) for lb, endpoint_id in fields["keys"]]
            return replace(state, copies=_without(state.copies, keys))
        case "pause":
            pause = fields["pause"]
            return replace(state, pauses={**state.pauses, pause["scope"]: pause})
        case "clear-pauses":
            return replace(state, pauses=_without(state.pauses, fields["scopes"]))
        case "approve":
            rows = {row["held_id"]: row for row in fields["approvals"]}
            approvals = merge_rows(state.approvals, rows)
            return replace(state, approvals=approvals, dropped=_without(state.dropped, rows))
        case "drop":
            rows = {row["held_id"]: row for row in fields["drops"]}
            approvals = _without(state.approvals, rows)
            return replace(state, approvals=approvals, dropped=merge_rows(state.dropped, rows))
        case "deletion":
            return replace(state, deletions={**state.deletions, fields["name"]: fields["by"]})
        case "found":
            return replace(state, found=merge_rows(state.found, fields["found"]))
        case _:
            return replace(state, incidents=tuple(fields["incidents"]))


def _with_settlement(state: EarlierState, settlement: _Settlement) -> EarlierState:
    if settlement.command is not None:
        return replace(state, commands=_with_command(state.commands, settlement.command))
    return replace(
        state,
        approvals=_without(state.approvals, settlement.held_ids),
        dropped=_without(state.dropped, settlement.held_ids),
        deletions=_without(state.deletions, settlement.names),
    )


def _with_command(commands: tuple[Row, ...], command: Row) -> tuple[Row, ...]:
    """Add a command, whose first item is its revision. After a gap, the history begins again."""
    revision = commands[-1][0] if commands else 0
    return (*commands[1 - _HISTORY_MAX :], command) if command[0] == revision + 1 else (command,)


def _changed_facts(facts: Facts, change: _FactsChange) -> Facts:
    tables = dict(facts)
    for name in change.updated.keys() | change.removed.keys():
        rows = {**facts.get(name, {}), **change.updated.get(name, {})}
        tables[name] = _without(rows, change.removed.get(name, ()))
    return {name: rows for name, rows in tables.items() if rows}


def _updated_facts(facts: Facts, update: _FactsUpdate) -> Facts:
    """Return the tables that the leader has listed, unless this member has missed their rows."""
    changed = _changed_facts(facts, update.change)
    tables = {name: rows for name, rows in changed.items() if name in update.kept and name in facts}
    tables |= {name: update.change.updated.get(name, {}) for name in update.replaced}
    return {name: rows for name, rows in tables.items() if rows}


def _with_decisions(state: EarlierState, decisions: _Decisions) -> EarlierState:
    places = {zone: place or None for zone, place in decisions.places.items()}
    return replace(
        state,
        owned=_with_owned(state.owned, decisions.owned),
        guard=decisions.guard,
        places=merge_rows(state.places, places),
    )


def _with_owned(owned: Mapping[Pair, Row], changes: Mapping[Pair, Row]) -> Mapping[Pair, Row]:
    return merge_rows(_without(owned, changes), changes)


def _expand_step(step: _DecisionStep, guard: Guard) -> _Decisions:
    """Return a diff as complete decisions, whose ages are measured at the diff's anchor."""

    def at_anchor(age_s: float | None) -> float | None:
        return None if age_s is None else age_s - step.anchor_age_s

    def flaps_at_anchor(count: int, returned_s: float | None, changed_s: float) -> Row:
        ages = {"returned_age_s": at_anchor(returned_s), "changed_age_s": at_anchor(changed_s)}
        return {"count": count, **ages}

    held = {key: h and {**h, "age_s": at_anchor(h["age_s"])} for key, h in step.held.items()}
    flaps = {key: row and flaps_at_anchor(*row) for key, row in step.flaps.items()}
    kept_out = {key for key, is_kept in step.kept_out.items() if is_kept}
    new_guard = Guard(
        window=_updated_window(guard.window, step),
        held=merge_rows(guard.held, held),
        flaps=merge_rows(guard.flaps, flaps),
        episodes=step.episodes,
        lost=merge_rows(guard.lost, {key: at_anchor(age_s) for key, age_s in step.lost.items()}),
        kept_out=guard.kept_out.difference(step.kept_out).union(kept_out),
    )
    return _Decisions(step.owned, new_guard, step.places)


def _updated_window(window: Window | None, step: _DecisionStep) -> Window | None:
    if step.window_age_s is None:
        return None
    if window is None or step.anew:
        window = Window(step.window_age_s - step.anchor_age_s, {})
    counts = {**window.base, **step.base}
    counts.pop(_OTHER_BALANCERS_KEY, None)
    if (other_count := step.published - sum(counts.values())) > 0:
        counts[_OTHER_BALANCERS_KEY] = other_count
    return Window(window.age_s, counts, window.withdrawn.union(step.withdrawn))


def _without[Key](rows: Mapping[Key, Row], keys: Iterable[Key]) -> Mapping[Key, Row]:
    return merge_rows(rows, dict.fromkeys(keys))
