"""Multiple selection: the rows that the user marked so that one command applies to all. No I/O.

Marks belong to row keys rather than positions, so rows that appear later are not marked.
"""

from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import NamedTuple

MARKED_MAX = 100
"""The maximum number of marked rows in one command; more could not be reviewed in its form."""


class _OpenRange(NamedTuple):
    """A range whose end follows the cursor."""

    start_key: Hashable
    earlier_keys: tuple[Hashable, ...]
    """The keys that were marked before, and stay marked wherever the cursor goes."""


class MarkedRows:
    """The marked row keys of one pane, in the order of marking.

    `can_mark` tests if a key is markable. `item_keys` returns the keys that a listed row stands
    for, which are several for a folded row.
    """

    def __init__(
        self,
        can_mark: Callable[[Hashable], bool],
        item_keys: Callable[[Hashable], Sequence[Hashable]] = lambda key: (key,),
    ) -> None:
        self.keys: dict[Hashable, None] = {}
        self.can_mark = can_mark
        self._item_keys = item_keys
        self._anchor_key: Hashable | None = None
        """The key that was last marked by itself, from which a range can be marked."""
        self._open_range: _OpenRange | None = None

    def __len__(self) -> int:
        return len(self.keys)

    def __contains__(self, key: object) -> bool:
        """Return whether everything that a listed row stands for is marked."""
        return bool(self.keys) and all(item in self.keys for item in self._item_keys(key))

    @property
    def is_range_open(self) -> bool:
        return self._open_range is not None

    def markable_keys(self, listed_keys: Iterable[Hashable]) -> list[Hashable]:
        return [item for key in listed_keys for item in self._item_keys(key) if self.can_mark(item)]

    def toggle(self, keys: Sequence[Hashable]) -> None:
        """Mark all of `keys`, or unmark them if all are already marked."""
        if all(key in self.keys for key in keys):
            self.unmark(keys)
        else:
            self.keys |= dict.fromkeys(keys)
            self._anchor_key = keys[-1]

    def toggle_range(self, listed_keys: Sequence[Hashable], key: Hashable) -> None:
        """Start a range at `key`, or end the open one.

        If another row was just marked by itself, mark the rows from there to `key` instead.
        """
        anchor_key, self._anchor_key = self._anchor_key, None
        if self._open_range is not None:
            self.close_range()
        elif anchor_key != key and anchor_key in self.keys and anchor_key in listed_keys:
            self._mark_between(listed_keys, anchor_key, key)
        else:
            self._open_range = _OpenRange(key, (*self.keys,))
            self._mark_between(listed_keys, key, key)

    def extend_range(self, listed_keys: Sequence[Hashable], key: Hashable) -> None:
        """Move the end of the open range, if there is one, to `key`."""
        if self._open_range is None:
            return
        start_key, earlier_keys = self._open_range
        if start_key not in listed_keys:
            self.close_range()
            return
        self.keys = dict.fromkeys(filter(self.keys.__contains__, earlier_keys))
        self._mark_between(listed_keys, start_key, key)

    def close_range(self) -> None:
        self._open_range = None

    def _mark_between(self, listed_keys: Sequence[Hashable], *ends: Hashable) -> None:
        low, high = sorted(map(listed_keys.index, ends))
        self.keys |= dict.fromkeys(self.markable_keys(listed_keys[low : high + 1]))

    def unmark(self, keys: Iterable[Hashable]) -> None:
        for key in keys:
            self.keys.pop(key, None)

    def prune(self) -> None:
        """Unmark rows that are no longer markable, so a row that disappears comes back unmarked."""
        self.unmark([key for key in self.keys if not self.can_mark(key)])
