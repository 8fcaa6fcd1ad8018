"""Limits the time for which a name waits after a change of its declaration."""

import math
from collections.abc import Iterable, KeysView


class NameWaits:
    """The names that are waiting, each for ``duration_s`` from when it was first included."""

    def __init__(self, duration_s: float) -> None:
        self._duration_s = duration_s
        self._expiry_by_name: dict[str, float] = {}

    @property
    def names(self) -> KeysView[str]:
        return self._expiry_by_name.keys()

    @property
    def due_mono(self) -> float:
        """The next expiry."""
        return min(self._expiry_by_name.values(), default=math.inf)

    def has_expired(self, name: str, now_mono: float) -> bool:
        """Return whether a name is waiting, and its time is over."""
        return now_mono >= self._expiry_by_name.get(name, math.inf)

    def set_names(self, names: Iterable[str], now_mono: float) -> None:
        """Continue or begin the waits of ``names``, and end all others."""
        new_expiry_mono = now_mono + self._duration_s
        self._expiry_by_name = {n: self._expiry_by_name.get(n, new_expiry_mono) for n in names}
