"""Keeps the size and the cost of caches proportional to the present, not to the history."""

from collections.abc import Callable, Container
from functools import lru_cache
from typing import Any, cast

SPARE_ENTRIES_MAX = 256
"""How many entries a history keeps about names and addresses that are no longer in use."""

_clear_functions: list[Callable[[], None]] = []


def clearable_cache[Function: Callable[..., object]](
    size_max: int,
) -> Callable[[Function], Function]:
    """Cache a pure function like `lru_cache`, until `clear_caches` is called.

    Use it only for a function that runs for each endpoint in recurring work, such as a report, a
    commit, a zone read or a scrape.

    A limit that suits the largest installation would let a small one collect years of arguments.
    """

    def decorate(function: Function) -> Function:
        cached_function = lru_cache(size_max)(function)
        _clear_functions.append(cached_function.cache_clear)
        return cast(Function, cached_function)

    return decorate


def clear_caches() -> None:
    """Empty every `clearable_cache`. Each then fills with what is still in use."""
    for clear in _clear_functions:
        clear()


def drop_oldest_unused[Key](entries: dict[Key, Any], used_keys: Container[Key]) -> list[Key]:
    """Delete the unused entries except the newest `SPARE_ENTRIES_MAX`, and return their keys."""
    dropped_keys = [key for key in entries if key not in used_keys][:-SPARE_ENTRIES_MAX]
    for key in dropped_keys:
        del entries[key]
    return dropped_keys


class CacheKey:
    """Tells whether the inputs of a cached result have changed.

    It always keeps the latest inputs. Comparing an object with itself is free, whereas an older
    copy that is merely equal would be compared in depth on every call.
    """

    def __init__(self) -> None:
        self._inputs: tuple[object, ...] = ()

    def update(self, *inputs: object) -> bool:
        """Record the inputs, and return whether they differ from the previous ones."""
        has_changed = inputs != self._inputs
        self._inputs = inputs
        return has_changed
