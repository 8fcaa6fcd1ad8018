"""Compares two versions of a large mapping, in which no value is None."""

from collections.abc import Mapping


def replaced_keys[K](old: Mapping[K, object], new: Mapping[K, object]) -> list[K]:
    """Return the keys that were added, or whose value is another object, in the new order."""
    if old is new:
        return []
    return [key for key, value in new.items() if old.get(key) is not value]


def removed_keys[K](old: Mapping[K, object], new: Mapping[K, object], replaced: list[K]) -> list[K]:
    """Return the keys that were removed, given the result of `replaced_keys`."""
    added_count = sum(key not in old for key in replaced)
    if len(old) + added_count == len(new):
        return []
    return [key for key in old if key not in new]


def changed_keys[K](old: Mapping[K, object], new: Mapping[K, object]) -> list[K]:
    """Return the keys that were added or changed, and then those that were removed."""
    replaced = replaced_keys(old, new)
    return [key for key in replaced if old.get(key) != new[key]] + removed_keys(old, new, replaced)
