"""Operators' commands, and the orders that are stored: overrides, pauses, approvals and deletions.

Each order says who gave it, why and until when. Changes are values with `apply`, so that every
state store applies them alike. The lease holder removes what has expired.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Literal, get_args

from dnslb.model.names import ways_to_say
from dnslb.model.sites import site_in

OverrideKind = Literal["drain", "force-up", "force-down"]
ANY_SCOPE = ""


@dataclass(frozen=True, slots=True)
class Override:
    """One endpoint (by its id) of one load balancer; ``expires_wall`` None means without end.

    ``endpoint`` can also be ``site:fra``, for all endpoints there, also those that are configured
    later. Then ``lb`` `ANY_SCOPE` means all load balancers.
    """

    lb: str
    endpoint: str
    """An endpoint id, a site, or an address. An address covers all its checks, because
    auto-detected ones can change."""
    kind: OverrideKind
    reason: str
    by: str
    created_wall: float
    expires_wall: float | None = None
    decided_for: tuple[str, ...] = ()
    """The providers ("" if unnamed) for which it is decided whether the override applies. Any other
    provider of this DNS name inherits it. Empty if a release before 0.4.0 stored it."""

    @property
    def key(self) -> tuple[str, str]:
        return (self.lb, self.endpoint)

    @property
    def site(self) -> str | None:
        """The site, if it is about a whole one."""
        return site_in(self.endpoint)


@dataclass(frozen=True, slots=True)
class Pause:
    """Nothing is written for ``scope``: everything (""), a zone, or a load balancer."""

    scope: str
    reason: str
    by: str
    created_wall: float
    expires_wall: float | None = None


def scopes_over(provider: str, *names: str | None) -> list[str]:
    """The scopes of all pauses that cover these zones and names of ``provider``, in their order."""
    return [ANY_SCOPE, *(said for name in names if name for said in ways_to_say(name, provider))]


@dataclass(frozen=True, slots=True)
class Approval:
    """An operator's decision on exactly the held change with this id: approval or rejection."""

    held_id: str
    by: str
    created_wall: float
    lb: str = ""
    """The load balancer of a rejected change. Empty if a release before 0.4.0 stored it."""
    kind: str = ""
    """Why a rejected change was held, such as "first-contact". Set together with ``lb``."""


@dataclass(frozen=True, slots=True)
class OperatorState:
    """All orders that are in force."""

    overrides: Mapping[tuple[str, str], Override] = field(default_factory=dict)
    pauses: Mapping[str, Pause] = field(default_factory=dict)
    approvals: Mapping[str, Approval] = field(default_factory=dict)
    dropped: Mapping[str, Approval] = field(default_factory=dict)
    deletions: Mapping[str, Approval] = field(default_factory=dict)
    """Released names whose RRsets are to be deleted, each with who said so."""


@dataclass(frozen=True, slots=True)
class SetOverrides:
    overrides: tuple[Override, ...]

    def apply(self, state: OperatorState) -> OperatorState:
        return replace(state, overrides={**state.overrides, **{o.key: o for o in self.overrides}})


@dataclass(frozen=True, slots=True)
class ClearOverrides:
    keys: tuple[tuple[str, str], ...]

    def apply(self, state: OperatorState) -> OperatorState:
        kept = {k: o for k, o in state.overrides.items() if k not in self.keys}
        return replace(state, overrides=kept)


@dataclass(frozen=True, slots=True)
class SetPause:
    pause: Pause

    def apply(self, state: OperatorState) -> OperatorState:
        return replace(state, pauses={**state.pauses, self.pause.scope: self.pause})


@dataclass(frozen=True, slots=True)
class ClearPauses:
    scopes: tuple[str, ...]

    def apply(self, state: OperatorState) -> OperatorState:
        kept = {s: p for s, p in state.pauses.items() if s not in self.scopes}
        return replace(state, pauses=kept)


@dataclass(frozen=True, slots=True)
class Approve:
    approvals: tuple[Approval, ...]

    def apply(self, state: OperatorState) -> OperatorState:
        new = {a.held_id: a for a in self.approvals}
        dropped = {i: a for i, a in state.dropped.items() if i not in new}
        return replace(state, approvals={**state.approvals, **new}, dropped=dropped)


@dataclass(frozen=True, slots=True)
class Drop:
    drops: tuple[Approval, ...]

    def apply(self, state: OperatorState) -> OperatorState:
        new = {a.held_id: a for a in self.drops}
        approvals = {i: a for i, a in state.approvals.items() if i not in new}
        return replace(state, dropped={**state.dropped, **new}, approvals=approvals)


@dataclass(frozen=True, slots=True)
class Settle:
    """Removes approvals that were used up or are void, and deletions that are done or void."""

    held_ids: tuple[str, ...] = ()
    names: tuple[str, ...] = ()

    def apply(self, state: OperatorState) -> OperatorState:
        return replace(
            state,
            approvals={i: a for i, a in state.approvals.items() if i not in self.held_ids},
            dropped={i: a for i, a in state.dropped.items() if i not in self.held_ids},
            deletions={n: a for n, a in state.deletions.items() if n not in self.names},
        )


@dataclass(frozen=True, slots=True)
class RequestDeletion:
    name: str
    by: Approval

    def apply(self, state: OperatorState) -> OperatorState:
        return replace(state, deletions={**state.deletions, self.name: self.by})


OperatorChange = (
    SetOverrides
    | ClearOverrides
    | SetPause
    | ClearPauses
    | Approve
    | Drop
    | Settle
    | RequestDeletion
)


CommandKind = Literal[
    "drain",
    "force-up",
    "force-down",
    "clear",
    "pause",
    "resume",
    "approve",
    "drop",
    "release",
    "sync",
    "learn",
]
COMMAND_KINDS: tuple[CommandKind, ...] = get_args(CommandKind)


@dataclass(frozen=True, slots=True)
class Command:
    """A command whose sender may give it. ``subjects``: an endpoint or site (drain, force, clear),
    a scope or nothing (pause, resume), held ids (approve, drop), a name (release, learn), zones or
    nothing (sync).
    ``lb`` narrows an endpoint down. ``expires_wall`` None: without end. ``insist``: ``--yes``.
    ``delete``: with release. ``wait``: with drain, force and clear, until people get it of DNS.
    """

    kind: CommandKind
    subjects: tuple[str, ...]
    by: str
    reason: str = ""
    lb: str | None = None
    expires_wall: float | None = None
    insist: bool = False
    delete: bool = False
    wait: bool = False


@dataclass(frozen=True, slots=True)
class CommandReply:
    """``sentences``: what was done and whether each address left or entered DNS, one a line.
    ``waited``: as `Command.wait` asks, which a leader of an older release does not know."""

    ok: bool
    sentences: tuple[str, ...] = field(default_factory=tuple)
    waited: bool = False
