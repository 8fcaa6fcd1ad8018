"""Collects the times at which a result can change without any event."""

import math
from dataclasses import dataclass


@dataclass(slots=True)
class Wakeup:
    """The earliest future time at which one computation must be repeated."""

    now_mono: float
    due_mono: float = math.inf

    def request(self, mono: float) -> None:
        """Ask for a repetition at ``mono``, unless that time has been reached."""
        if mono > self.now_mono:
            self.due_mono = min(self.due_mono, mono)
