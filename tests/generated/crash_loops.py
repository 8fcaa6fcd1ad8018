"""Which members are in a crash loop, by the entry for ``crash-loop`` in the alert reference."""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field

STARTS_MIN = 3
WINDOW_S = 600


@dataclass
class _Member:
    started_at: float = 0
    was_killed: bool = False
    unclean_start_times: list[float] = field(default_factory=list)
    is_looping: bool = False


class CrashLoops:
    """Follows the starts and stops of the members' processes."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._members: defaultdict[str, _Member] = defaultdict(_Member)
        self._stopped_members: set[str] = set()

    def on_stop(self, name: str, *, is_killed: bool, keeps_files: bool) -> None:
        member = self._members[name]
        if self._now() - member.started_at >= WINDOW_S:
            member.is_looping = False
        member.was_killed = is_killed
        self._stopped_members.add(name)
        if not keeps_files:
            del self._members[name]

    def on_start(self, name: str) -> None:
        if name in self._members and name not in self._stopped_members:
            return  # It was only isolated.
        now = self._now()
        member = self._members[name]
        member.started_at = now
        self._stopped_members.discard(name)
        if not member.was_killed:
            return
        member.unclean_start_times.append(now)
        recent_count = sum(now - time <= WINDOW_S for time in member.unclean_start_times)
        member.is_looping |= recent_count >= STARTS_MIN

    def members(self, slack_s: float = 0) -> set[str]:
        """Return the members in a crash loop. ``slack_s`` is added to the time until one ends."""
        return {
            name
            for name, member in self._members.items()
            if member.is_looping
            if name in self._stopped_members or self._now() < member.started_at + WINDOW_S + slack_s
        }
