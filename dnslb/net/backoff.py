"""Computes the delays between retries."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Backoff:
    """Exponential backoff with jitter.

    The delay starts at ``initial_s`` and is multiplied by ``factor`` after each failure, up to
    ``max_s``. ``jitter`` (0 to 1) is the fraction of each delay that is random, which spreads out
    clients that failed together. Invalid parameters raise ValueError.
    """

    initial_s: float = 0.5
    max_s: float = 60.0
    factor: float = 2.0
    jitter: float = 0.5

    def __post_init__(self) -> None:
        if not 0 < self.initial_s <= self.max_s:
            raise ValueError(f"initial_s must be above 0 and at most max_s, not {self.initial_s}")
        if self.factor < 1:
            raise ValueError(f"factor must be at least 1, not {self.factor}")
        if not 0 <= self.jitter <= 1:
            raise ValueError(f"jitter must be between 0 and 1, not {self.jitter}")

    def delay_s(self, attempt: int, random_fraction: float) -> float:
        """Return the seconds to wait after failed attempt number ``attempt``, counted from 1.

        ``random_fraction`` is a random number from 0 (shortest delay) to 1 (longest).
        """
        if attempt < 1:
            raise ValueError(f"attempt must be at least 1, not {attempt}")
        if not 0 <= random_fraction <= 1:
            raise ValueError(f"fraction must be between 0 and 1, not {random_fraction}")
        try:
            full_delay_s = min(self.max_s, self.initial_s * self.factor ** (attempt - 1))
        except OverflowError:
            full_delay_s = self.max_s
        return full_delay_s * (1 - self.jitter + self.jitter * random_fraction)
