"""The rows of the small tables of `State` and `NotifierState`."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class ActiveName:
    """The time and file of a name's addition (`dnslb.decide.changes.active_names`)."""

    since_wall: float = 0.0
    previous_names: str = ""
    """A digest of the names that were active until then."""


@dataclass(frozen=True, slots=True)
class NewName:
    """Marks a declared name that has never been in service (`dnslb.decide.state.new_names`)."""

    declared_wall: int = 0


@dataclass(frozen=True, slots=True)
class Reservation:
    """The namespace that last declared a name (`dnslb.decide.state.name_reservations`)."""

    namespace: str = ""
    since_wall: int = 0


@dataclass(frozen=True, slots=True)
class HoldReason:
    """The health of an RRset's held addresses when the guard last judged them."""

    healthy: tuple[str, ...] = ()
    failed: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class EmptiedName:
    """Marks a name whose records dnslb has deleted, and may restore without approval."""


@dataclass(frozen=True, slots=True)
class FiringTimes:
    """An alert's recent samples, each a wall-clock time and the seconds that it counts for."""

    samples: tuple[tuple[float, float], ...] = ()


@dataclass(frozen=True, slots=True)
class OutageWait:
    """The wait before the page for a name's first outage (`dnslb.incidents.outage_waits`)."""

    ends_wall: float = 0.0


@dataclass(frozen=True, slots=True)
class EndedDrain:
    """The end of the drain of an address that has yet to return to a name."""

    ended_wall: float = 0.0


@dataclass(frozen=True, slots=True)
class AddressOwner:
    """The server that last had an address (`dnslb.daemon.commands.routes.address_owners`)."""

    server: str = ""


@dataclass(frozen=True, slots=True)
class UncheckedRanges:
    """The names that await a check on one address (`dnslb.daemon.commands.unchecked`)."""

    added_wall: float = 0.0
    """When names were last added. It only tells one clear from the next."""
    ranges: tuple[tuple[str, str], ...] = ()
    """The first and last name of each range, in sorted order."""
