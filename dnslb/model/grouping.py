"""Groups items by key. Unlike `itertools.groupby`, the input need not be sorted."""

from collections.abc import Callable, Iterable


def group_by[Item, Key](items: Iterable[Item], key: Callable[[Item], Key]) -> dict[Key, list[Item]]:
    """Return the items that share each key. Keys and items keep their original order."""
    return group_pairs((key(item), item) for item in items)


def group_pairs[Key, Item](pairs: Iterable[tuple[Key, Item]]) -> dict[Key, list[Item]]:
    """Group ``(key, item)`` pairs by key. Keys and items keep their original order."""
    items_by_key: dict[Key, list[Item]] = {}
    for key, item in pairs:
        items_by_key.setdefault(key, []).append(item)
    return items_by_key
