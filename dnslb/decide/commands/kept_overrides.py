"""Finds and describes the overrides that a command with ``--keep-others`` leaves in place."""

from __future__ import annotations

import math
from collections.abc import Iterable

from dnslb.api.text import join_limited, plural
from dnslb.decide.overrides.reach import override_key
from dnslb.decide.selection.overrides import find_override
from dnslb.decide.status.explanations import describe_override
from dnslb.errors import CommandRefused
from dnslb.model.balancers.loadbalancer import Endpoint, LoadBalancer
from dnslb.model.grouping import group_pairs
from dnslb.model.operator_commands import Command, OperatorState, Override

_SHOWN_MAX = 3


def find_kept_override(
    command: Command, operator: OperatorState, lb: LoadBalancer, endpoint: Endpoint
) -> Override | None:
    """Return the override of an endpoint that the command must leave in place, if it has one."""
    stored = operator.overrides.get(override_key(lb, endpoint))
    for override in (stored, find_override(operator, lb.name, endpoint)):
        if override is not None and command.keeps(override):
            return override
    return None


def require_lasting(command: Command, kept: Iterable[Override]) -> None:
    """Refuse a drain that would rely on an override that expires before the drain does."""
    end_wall = command.expires_wall or math.inf
    if shorter := [override for override in kept if (override.expires_wall or math.inf) < end_wall]:
        raise CommandRefused(
            f"{_describe(shorter, 'is')}, so it could return to DNS before this drain ends. "
            "Nothing was changed; use a shorter --for, or extend or clear that override"
        )


def describe_kept(kept: Iterable[Override]) -> str:
    """Return the part of a reply that names the kept overrides; "" if there are none."""
    return _describe(kept, "stays")


def _describe(overrides: Iterable[Override], verb: str) -> str:
    names_by_override = group_pairs(
        ((override.target, describe_override(override)), override.lb or "names that get it later")
        for override in overrides
    )
    clauses = [
        f"{address.removesuffix('.')} in {join_limited(sorted(set(names)))} {verb} {description}"
        for (address, description), names in names_by_override.items()
    ]
    if len(clauses) > _SHOWN_MAX:
        clauses[_SHOWN_MAX:] = [f"and {plural(len(clauses) - _SHOWN_MAX, 'more override')}"]
    return "; ".join(clauses)
