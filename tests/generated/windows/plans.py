"""A scenario with windows, and the windows that its operator has asked for so far."""

from dataclasses import dataclass

from tests.generated.machines.fleet import Fleet, Machine


@dataclass(frozen=True, repr=False)
class Calendar(Fleet):
    """A `Fleet` whose steps are those of a `WindowOperator`."""


@dataclass(eq=False)
class Window:
    start: float
    end: float
    """A command that ends or cancels the window moves this to its own time."""

    def covers(self, at: float) -> bool:
        return self.start <= at < self.end


@dataclass(eq=False)
class Maintenance(Window):
    label: str


@dataclass(eq=False)
class ScheduledDrain(Window):
    machine: Machine
    safe_from: float
    """When the machine should be safe to stop, according to the command's reply."""
    is_cancelled: bool = False
