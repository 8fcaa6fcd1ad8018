"""Compares two versions of a large mapping."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypeVar

K = TypeVar("K")


def changed_keys(old: Mapping[K, object], new: Mapping[K, object]) -> list[K]:
    """Return the keys that were added or changed, and then those that were removed.

    No value may be None.
    """
    keys = [key for key, value in new.items() if old.get(key) != value]
    return keys + [key for key in old if key not in new]
