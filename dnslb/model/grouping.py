"""Groups items by key. Unlike `itertools.groupby`, the input need not be sorted."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TypeVar

_Key = TypeVar("_Key")
_Item = TypeVar("_Item")


def group_by(items: Iterable[_Item], key: Callable[[_Item], _Key]) -> dict[_Key, list[_Item]]:
    """Return the items that share each key. Keys and items keep their original order."""
    return group_pairs((key(item), item) for item in items)


def group_pairs(pairs: Iterable[tuple[_Key, _Item]]) -> dict[_Key, list[_Item]]:
    """Group ``(key, item)`` pairs by key. Keys and items keep their original order."""
    items_by_key: dict[_Key, list[_Item]] = {}
    for key, item in pairs:
        items_by_key.setdefault(key, []).append(item)
    return items_by_key
