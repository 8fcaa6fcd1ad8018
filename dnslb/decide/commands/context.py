"""What a command is validated against, and the checks of arguments that all commands share."""

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass

from dnslb.decide.changes.held_changes import HeldChange
from dnslb.decide.selection.balancer import Balancer
from dnslb.decide.status import explanations
from dnslb.errors import CommandRefused
from dnslb.model.balancers.auto_checks.detected import AutoChecks
from dnslb.model.balancers.discovered_names import SourceGaps
from dnslb.model.dns.records import RRsetKey
from dnslb.model.names import name_spellings, parse_qualified_name, plain_name
from dnslb.model.operator_commands import Command, OperatorState
from dnslb.model.override_records import OverrideRecords
from dnslb.model.state.decision_rows import ConfigDigests, OwnedRRset
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.table_rows import Reservation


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
    override_records: OverrideRecords
    """The records from which the overrides in ``operator`` follow."""
    reservations: Mapping[str, Reservation]
    """The undeclared names that still belong to a namespace."""
    source_gaps: SourceGaps
    auto_checks: AutoChecks
    withdrawn: Mapping[RRsetKey, Iterable[tuple[str, float]]]
    """`OwnedRRset.withdrawn` for each RRset that has it."""

    def resolve_names(self, typed_name: str, names: Iterable[str]) -> list[str]:
        """Return those of ``names`` that the operator's input ``typed_name`` refers to.

        A name without a provider suffix matches that name at every provider.
        """
        bare_name = plain_name(typed_name)
        candidates = (name for name in names if plain_name(name) == bare_name)
        return sorted(name for name in candidates if typed_name in self._name_spellings(name))

    def _name_spellings(self, name: str) -> tuple[str, ...]:
        return name_spellings(name, self.settings.provider_of(name).name)


def require_one_argument(command: Command, expected_text: str) -> str:
    if len(command.subjects) != 1:
        raise CommandRefused(f"expected {expected_text}")
    return command.subjects[0]


def require_reason(command: Command) -> str:
    if reason := command.reason.strip():
        return reason
    raise CommandRefused(f"{command.kind} requires --reason, so that others know why")


def expiry_suffix(command: Command) -> str:
    """Return the suffix `` until TIME``, or "" if the command has no expiry."""
    expires_wall = command.expires_wall
    return "" if expires_wall is None else f" until {explanations.format_time(expires_wall)}"


def resolve_load_balancers(subject: str, context: CommandContext) -> list[str]:
    """Return the load balancers that ``subject`` names; refuse the command if there are none."""
    name = parse_qualified_name(subject)
    if not (matches := context.resolve_names(name, context.balancers)):
        refuse_partial_name(name, context.balancers)
        raise CommandRefused(f"unknown load balancer {name}; see dnslbctl endpoints")
    return matches


def refuse_partial_name(name: str, known_names: Iterable[str]) -> None:
    """Refuse the command if ``name`` is only the first labels of one of ``known_names``."""
    if full_name := min((lb for lb in known_names if lb.startswith(f"{name}.")), default=None):
        raise CommandRefused(f"this command requires the full name; did you mean {full_name}?")
