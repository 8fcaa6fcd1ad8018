"""Finds and describes the overrides that a drain, force or clear leaves in place."""

from collections.abc import Callable, Collection, Iterable

from dnslb.api.server_names import server_labels
from dnslb.api.text import join_limited, plural
from dnslb.decide.selection.balancer import Balancer
from dnslb.decide.status.explanations import describe_override
from dnslb.errors import CommandRefused
from dnslb.model.grouping import group_by
from dnslb.model.operator_commands import Command, OperatorState, Override
from dnslb.model.state.decision_settings import Settings

_SHOWN_MAX = 3


def find_kept_overrides(
    command: Command, operator: OperatorState, pairs: Iterable[tuple[str, str]]
) -> list[Override]:
    """Return the overrides that the command keeps, given pairs of a name and an address or site."""
    stacks = (operator.stacks.get(pair, ()) for pair in dict.fromkeys(pairs))
    return [override for stack in stacks for override in stack if command.keeps(override)]


def is_already_out(
    command: Command, operator: OperatorState, balancer: Balancer, address: str
) -> bool:
    """Return whether a kept override has taken an address out, so that a drain changes nothing.

    That is not so for a suspended drain or a drain's last resort, which the new drain would
    withdraw.
    """
    kept = find_kept_overrides(command, operator, [(balancer.lb.name, address)])
    is_selected = address in balancer.choice.addresses
    return any(
        o.kind == "force-down" or (o.kind == "drain" and not (is_selected and o.has_last_resort))
        for o in kept
        if not operator.is_suspended(o)
    )


def require_match(command: Command, kept: Collection[Override], settings: Settings) -> None:
    """Refuse a clear that ends nothing, if its reason may be a comment and not a job's name."""
    if command.requires_match and kept:
        raise CommandRefused(
            f'no override of {command.subjects[0]} has the reason "{command.reason.strip()}", so '
            f"nothing was cleared: {describe_kept(kept, settings)}. Give the reason of the "
            "override to clear, or omit --reason to clear all overrides"
        )


def describe_kept(kept: Collection[Override], settings: Settings) -> str:
    """Return the part of a reply that names the kept overrides; "" if there are none."""
    forced_up = {(o.lb, o.target) for o in kept if o.kind == "force-up" and o.match != "nothing"}

    def predicate_of(override: Override) -> str:
        description = describe_override(override)
        if override.yields_to_force_up and (override.lb, override.target) in forced_up:
            return f"is {description} once the force-up ends"
        if override.kind == "force-up":
            return f"stays {description} whenever it is not drained"
        return f"stays {description}"

    return _describe_each(kept, predicate_of, settings)


def describe_drains_beneath(drains: Iterable[Override], kind: str, settings: Settings) -> str:
    """Return the part of a force's reply that names the drains that it outranks, or ""."""
    return _describe_each(
        drains,
        lambda drain: f"was {describe_override(drain)}, which applies again when the {kind} ends",
        settings,
    )


def _describe_each(
    kept: Iterable[Override], predicate_of: Callable[[Override], str], settings: Settings
) -> str:
    """Return one clause for each server and predicate."""
    servers = settings.server_by_address
    groups = group_by(kept, lambda o: (servers.get(o.target, o.target), predicate_of(o)))
    clauses = []
    for (_, predicate), overrides in groups.items():
        (label,) = server_labels((override.target for override in overrides), servers)
        any_scope_text = "all names" if overrides[0].site else "names that get it later"
        names = sorted({override.lb or any_scope_text for override in overrides})
        clauses.append(f"{label} in {join_limited(names, _SHOWN_MAX)} {predicate}")
    if len(clauses) > _SHOWN_MAX:
        clauses[_SHOWN_MAX:] = [f"and {plural(len(clauses) - _SHOWN_MAX, 'more override')}"]
    return "; ".join(clauses)
