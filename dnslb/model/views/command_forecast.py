"""What a list of operator commands would do, as found by running them on a copy of the state."""

from collections.abc import Mapping
from typing import NamedTuple

from dnslb.model.operator_commands import Override


class CommandOutcome(NamedTuple):
    """The result of validating one command after those before it."""

    sentence: str
    """The response, or the reason for the refusal."""
    is_refused: bool = False
    risk: str = ""
    """Why the command needs ``--yes``; "" if it does not."""
    changes_state: bool = False
    lbs: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    replacement: str = ""
    """A note on the earlier override that the command replaces; "" if it needs none."""
    refusal: str = ""
    """The error that the command would get as it is, also for lack of ``--yes``; otherwise ""."""
    warning: str = ""
    """For a drain, a note on the scheduled drains that overlap with it."""
    is_scheduled: bool = False
    """Whether it is a drain for later. The forecast shows what it would do now."""


class NameOutcome(NamedTuple):
    """The outcome for one name once all accepted commands have run."""

    name: str
    before: frozenset[str] | None
    """The addresses in DNS; None if they are not known."""
    after: frozenset[str]
    """The addresses in DNS after the writes that nothing holds back."""
    desired: frozenset[str]
    blocker: str = ""
    """Why ``after`` differs from ``desired``."""
    delay: str = ""
    """Why the write does not start at once."""
    explanation: str = ""
    """Why ``desired`` is selected."""
    selected: frozenset[str] = frozenset()
    """The addresses that the drains, forces or clears select in this name."""
    remaining_overrides: Mapping[str, Override] = {}
    """The override or cordon that each address in ``selected`` has after the commands, if any."""
    forced_up: frozenset[str] = frozenset()
    returning_drained: frozenset[str] = frozenset()
    """The drained addresses that the commands make the name select, as a last resort."""
    healthy_before: int = 0
    """The number of addresses that are in service and pass their checks."""
    healthy_after: int = 0
    leaves_maintenance: bool = False
    """Whether the name is in maintenance now, and is not after the commands."""
    min_published: int = 0
    failing: Mapping[str, str] = {}
    """The health state of each desired address whose checks are not known to pass."""
    is_failover: bool = False
    """Whether a standby priority takes over."""
    ttl: int | None = None
    """How long clients may cache the current records; None if the name is proxied."""

    @property
    def withdrawn(self) -> frozenset[str]:
        return (self.before or frozenset()) - self.after

    @property
    def added(self) -> frozenset[str]:
        return self.after.difference(self.before or ())


class CommandForecast(NamedTuple):
    commands: tuple[CommandOutcome, ...]
    names: tuple[NameOutcome, ...] = ()
    skipped_name_count: int = 0
    """The number of affected names that were not evaluated, because there are too many."""
    is_leader: bool = True
    """False if this instance does not plan the writes, and so knows of no hold but a pause."""
