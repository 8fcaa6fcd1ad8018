"""The folded rows of the Changes and Events panes, and which of them are expanded. No I/O."""

from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass

from dnslbctl.state.folding import Fold


@dataclass(frozen=True, slots=True)
class FoldKey:
    """The key of a row that stands for several changes or events."""

    effect: Hashable
    occurrence: int
    """How many older folds have the same effect. Unlike an item, this outlasts most updates."""


class FoldedRows[T]:
    """The folds that one pane lists. ``key_of`` returns the row key of a single item."""

    def __init__(self, key_of: Callable[[T], Hashable]) -> None:
        self._key_of = key_of
        self._folds: dict[Hashable, Fold[T]] = {}
        self._expanded: set[Hashable] = set()
        self._parents: dict[Hashable, FoldKey] = {}
        """The fold of each item whose fold is expanded."""

    def list_keys(self, folds: Iterable[Fold[T]]) -> list[Hashable]:
        """Replace the folds, which are newest first, and return the keys of the visible rows."""
        self._folds = {}
        self._parents = {}
        counts: dict[Hashable, int] = {}
        reversed_keys: list[Hashable] = []
        for fold in reversed([*folds]):
            if not fold.is_group:
                reversed_keys.append(self._key_of(fold.items[0]))
                continue
            key = FoldKey(fold.effect, counts.get(fold.effect, 0))
            counts[fold.effect] = key.occurrence + 1
            self._folds[key] = fold
            if key in self._expanded:
                item_keys = self.item_keys(key)
                self._parents |= dict.fromkeys(item_keys, key)
                reversed_keys += reversed(item_keys)
            reversed_keys.append(key)
        self._expanded &= self._folds.keys()
        return reversed_keys[::-1]

    def find(self, key: Hashable) -> Fold[T] | None:
        return self._folds.get(key)

    def item_keys(self, key: Hashable) -> list[Hashable]:
        """Return the keys of a fold's items; any other row stands only for itself."""
        fold = self._folds.get(key)
        return [key] if fold is None else [*map(self._key_of, fold.items)]

    def fold_containing(self, item_key: Hashable) -> Hashable | None:
        return next((key for key in self._folds if item_key in self.item_keys(key)), None)

    def is_expanded(self, key: Hashable) -> bool:
        return key in self._expanded

    def is_nested(self, item_key: Hashable) -> bool:
        return item_key in self._parents

    def set_expanded(self, key: Hashable, is_expanded: bool) -> Hashable:
        """Expand or collapse the fold that a row is or belongs to, and return the fold's key."""
        key = self._parents.get(key, key)
        if is_expanded:
            self._expanded.add(key)
        else:
            self._expanded.discard(key)
        return key
