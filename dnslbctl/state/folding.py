"""Groups the changes, events, overrides or endpoints of one server in many names. No I/O."""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

from dnslb.api.codec import from_time, time_key
from dnslb.api.legacy_text import change_in_event
from dnslb.api.server_names import (
    NO_SERVER_NAMES,
    group_by_server,
)
from dnslb.api.text import in_more_names
from dnslbctl.text.output import count
lazy from dnslb.api import messages

FOLDED_NAMES_MIN = 4
FOLD_GAP_S = 10.0
"""After a longer pause, the same effect counts as a new occurrence."""
_SAME_WRITE_S = 5.0
"""How far apart the changes or events of one write usually are, at most."""
FINISHED_CHANGES_MAX = 200
"""The number of finished changes that a daemon keeps in memory."""

type Event = Mapping[str, Any]
_parse_time = lru_cache(maxsize=4096)(from_time)


class Occurrence(NamedTuple):
    """The facts that decide whether an item joins a fold."""

    effect: Hashable
    """Equal for the items that differ only in their name."""
    name: Hashable
    at: str | None
    """None if the time does not matter."""
    name_count: int = 1
    server: str = ""
    """The server whose health changed, if that is the effect."""
    is_summary: bool = False
    listed_names: Sequence[str] = ()
    """The names that a summary stands for. Empty if the event only counts them."""
    part: str = ""
    """What tells apart the items of one named server in one name: an address or a record type."""


class Fold[T]:
    """Items that are shown as one line. Most folds have a single item, which is shown as it is."""

    __slots__ = ("effect", "is_partial", "items", "last_wall", "name_counts", "names")

    def __init__(self, effect: Hashable, items: list[T]) -> None:
        self.effect = effect
        self.items = items
        self.names: set[Hashable] = set()
        self.name_counts: Counter[str] = Counter()
        """The number of names for each `Occurrence.part`."""
        self.last_wall = 0.0
        self.is_partial = False
        """Whether it may have had more items, which the daemon no longer lists."""

    @property
    def name_count(self) -> int:
        return max(self.name_counts.values(), default=0)

    def count_text(self, noun: str) -> str:
        text = count(self.name_count, noun)
        return text.replace(" ", "+ ", 1) if self.is_partial else text

    @property
    def is_group(self) -> bool:
        return len(self.items) > 1 and self.name_count >= FOLDED_NAMES_MIN


_BOUNDARY = Occurrence(None, None, None)
"""Stands for an item that no group may span."""


def _fold[T](
    items: Iterable[T], describe: Callable[[T], Occurrence | None], cut_at: str | None
) -> list[Fold[T]]:
    """Return the items in their order, with each group in the place of its first item.

    A name that repeats starts a new group, so that a flapping server's failures stay apart. So
    does a summary, if its server has had another health change since the group's last item.
    Items up to the time ``cut_at`` may be missing.
    """
    latest: dict[Hashable, Fold[T]] = {}
    last_wall_by_server: dict[str, float] = {}
    assignments: list[tuple[T, Fold[T] | None]] = []
    for item in items:
        fold = None
        occurrence = describe(item)
        if occurrence is _BOUNDARY:
            latest.clear()
        elif occurrence is not None:
            effect, name, at, name_count, server, is_summary, listed_names, part = occurrence
            names = [(one, part) for one in listed_names or (name,)]
            wall = _parse_time(at) if at else 0.0
            fold = latest.get(effect)
            if fold and is_summary and fold.last_wall < last_wall_by_server[server] < wall:
                fold = None
            last_wall_by_server[server] = wall
            if fold and not fold.names.isdisjoint(names):
                fold = None
            if fold is None or abs(wall - fold.last_wall) > FOLD_GAP_S:
                fold = latest[effect] = Fold(effect, [])
            fold.items.append(item)
            fold.names.update(names)
            fold.name_counts[part] += name_count
            fold.last_wall = wall
            if at and cut_at and wall < _parse_time(cut_at) + _SAME_WRITE_S:
                fold.is_partial = True
        assignments.append((item, fold))
    return _in_item_order(assignments)


def fold_occurrences[T](items: Iterable[T], describe: Callable[[T], Occurrence]) -> list[Fold[T]]:
    """Group the items that have the same effect at about the same time."""
    return _fold(items, describe, None)


def _in_item_order[T](assignments: Iterable[tuple[T, Fold[T] | None]]) -> list[Fold[T]]:
    """Return each group at its first item, and a fold of its own for every other item."""
    folds = []
    for item, fold in assignments:
        if fold is None or not fold.is_group:
            folds.append(Fold(None, [item]))
        elif fold.items[0] is item:
            folds.append(fold)
    return folds


def fold_changes(
    changes: Sequence[messages.Change], server_by_address: Mapping[str, str] = NO_SERVER_NAMES
) -> list[Fold[messages.Change]]:
    """Group the changes that have the same state, and remove and add the same servers."""
    return _fold(changes, lambda c: _describe_change(c, server_by_address), history_cut_at(changes))


def fold_names[T](
    items: Iterable[T], get_effect: Callable[[T], Hashable], get_name: Callable[[T], Hashable]
) -> list[Fold[T]]:
    """Group the items that have the same effect in different names, whenever they began."""
    return _fold(items, lambda item: Occurrence(get_effect(item), get_name(item), None), None)


def history_cut_at(changes: Iterable[messages.Change]) -> str | None:
    """Return the time up to which the daemon may have discarded changes; None if it has all."""
    times = [c["created_at"] for c in changes if c["state"] not in ("held", "pending")]
    return min(times, key=time_key) if len(times) >= FINISHED_CHANGES_MAX else None


def _describe_change(
    change: messages.Change, server_by_address: Mapping[str, str]
) -> Occurrence | None:
    before = frozenset(change["before"])
    after = frozenset(change["after"])
    if before == after:
        return None
    state = (change["state"], change.get("hold"), change.get("rejected"), change["error"])
    removed = frozenset(group_by_server(before - after, server_by_address))
    added = frozenset(group_by_server(after - before, server_by_address))
    effect = (state, change["cause"], removed, added, bool(after))
    is_waiting = change["state"] in ("held", "pending")
    at = None if is_waiting else change["created_at"]
    return Occurrence(effect, change["name"], at, part=change["type"])


def fold_events(events: Iterable[Event], cut_at: str | None = None) -> list[Fold[Event]]:
    """Group the events that report the same thing about the same servers; see `_fold`."""
    return _fold(events, _describe_event, cut_at)


def health_message(event: Event) -> str:
    """Return the message of a health event, without the number of names that it stands for."""
    message = str(event.get("message", ""))
    name_count = event.get("more_names")
    return message.removesuffix(in_more_names(name_count)) if name_count else message


def _describe_event(event: Event) -> Occurrence | None:
    kind = event.get("kind")
    at = event.get("at")
    if kind == "command":
        return _BOUNDARY
    if kind == "verdict" and ("lb" in event or "more_names" in event):
        name = event.get("lb", id(event))
        label, _, state = health_message(event).partition(": ")
        server = event.get("server_name", label)
        return Occurrence(
            (kind, server, state),
            name,
            at,
            name_count=event.get("more_names", 1),
            server=server,
            is_summary="lb" not in event,
            listed_names=event.get("names", ()),
            part=event.get("address", ""),
        )
    if kind == "held" and "addresses" in event:
        return Occurrence((kind, event["addresses"]), event.get("id"), at)
    if kind in ("applied", "elsewhere", "published") and "id" in event:
        rrset, *change = change_in_event(str(event.get("message", "")))
        return Occurrence(kind if kind == "published" else (kind, *change), rrset, at)
    return None
