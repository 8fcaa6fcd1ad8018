"""Compares two versions of a large mapping, in which no value is None."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import chain, compress, repeat
from operator import is_not, or_
from typing import TypeVar

K = TypeVar("K")


def replaced_keys(old: Mapping[K, object], new: Mapping[K, object]) -> list[K]:
    """Return the keys that were added, or whose value is another object, in the new order."""
    if old is new:
        return []
    # Both versions usually have the same order, so a pairwise comparison skips thousands of
    # unchanged entries without a dictionary lookup for each.
    is_other_key = map(is_not, new, chain(old, repeat(None)))
    is_other_value = map(is_not, new.values(), chain(old.values(), repeat(None)))
    candidates = compress(new.items(), map(or_, is_other_key, is_other_value))
    return [key for key, value in candidates if old.get(key) is not value]


def removed_keys(old: Mapping[K, object], new: Mapping[K, object], replaced: list[K]) -> list[K]:
    """Return the keys that were removed, given the result of `replaced_keys`."""
    added_count = sum(key not in old for key in replaced)
    if len(old) + added_count == len(new):
        return []
    return [key for key in old if key not in new]


def changed_keys(old: Mapping[K, object], new: Mapping[K, object]) -> list[K]:
    """Return the keys that were added or changed, and then those that were removed."""
    replaced = replaced_keys(old, new)
    return [key for key in replaced if old.get(key) != new[key]] + removed_keys(old, new, replaced)
