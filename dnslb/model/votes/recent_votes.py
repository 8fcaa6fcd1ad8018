"""Per-minute history of the agents' votes on each monitor, for the sparklines in the status.

Votes are stored and combined as whole byte strings, because looping over ten thousand monitors
would be too slow.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import count
from typing import Final, NamedTuple

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.votes.health import DOWN, UP

MINUTES: Final = 15
UNKNOWN_LEVEL: Final = "?"
_SCORE_BY_VOTES: Final = {UP: 2, DOWN: 0, UP | DOWN: 1}
"""Maps the votes that an agent cast within one minute to a score: 2 if all were up, 0 if all were
down, and 1 for a mix.
"""


class MinuteLevels(NamedTuple):
    """The recent health of one monitor, as strings with one character per minute, oldest first.

    "0" means that all votes were down, "9" that all were up, "1" to "8" a mix, and "?" no votes.
    """

    combined_levels: str
    """The health of each minute as one character, from the votes of all agents combined."""
    by_agent: Mapping[str, str]
    run: tuple[int, str]
    """The first minute that has votes, and one level character for each minute from then on.

    The last character also applies to all later minutes, until a vote changes.
    """


@dataclass(frozen=True, eq=False)
class RecentVotes:
    """An immutable history of all agents' votes over the last `MINUTES` minutes.

    An empty byte string stands for an agent without a fresh report, or a minute before recording
    began.
    """

    current_minute: int = 0
    """The current minute, counted from the Unix epoch."""
    monitors: MonitorList = field(default_factory=MonitorList)
    history: Mapping[str, tuple[bytes, ...]] = field(default_factory=dict)
    """By agent and minute: one byte per monitor, the bitwise OR of all votes in that minute."""
    votes: Mapping[str, bytes] = field(default_factory=dict)
    """The current votes, by agent."""

    def with_votes(
        self, votes: Mapping[str, bytes], monitors: MonitorList, now_wall: float
    ) -> RecentVotes:
        """Return the history with ``votes`` recorded at time ``now_wall``, or self if unchanged."""
        baseline = self._reindexed(monitors).advanced_to(now_wall)
        if votes == baseline.votes:
            return baseline
        empty_history = (b"",) * MINUTES
        history_by_agent = {}
        for name, newest_votes in votes.items():
            *earlier_minutes, current_minute = baseline.history.get(name, empty_history)
            history_by_agent[name] = (*earlier_minutes, _merge_votes(current_minute, newest_votes))
        return replace(baseline, history=history_by_agent, votes=votes)

    def advanced_to(self, now_wall: float) -> RecentVotes:
        """Return the vote history extended to ``now_wall``, assuming that no vote changed in the
        meantime.
        """
        minute = int(now_wall // 60)
        elapsed_minutes = min(minute - self.current_minute, MINUTES)
        if elapsed_minutes == 0:
            return self
        # If the clock was set back, keep the recorded minutes as the most recent ones.
        history_by_agent = {
            name: (*minutes, *(self.votes[name],) * elapsed_minutes)[-MINUTES:]
            for name, minutes in self.history.items()
        }
        return replace(self, current_minute=minute, history=history_by_agent)

    def _reindexed(self, monitors: MonitorList) -> RecentVotes:
        """Return the history reindexed for a new monitor list, keeping the votes on shared
        monitors.
        """
        if monitors is self.monitors:
            return self
        if not any(self.votes.values()) and not any(map(any, self.history.values())):
            return replace(self, monitors=monitors)
        indexes = monitors.indexes_in(self.monitors)
        reindex_cache: dict[bytes, bytes] = {b"": b""}

        def reindex(votes: bytes) -> bytes:
            if votes not in reindex_cache:
                padded_votes = votes + b"\0"
                reindex_cache[votes] = bytes(map(padded_votes.__getitem__, indexes))
            return reindex_cache[votes]

        history = {name: tuple(map(reindex, minutes)) for name, minutes in self.history.items()}
        votes_by_agent = {name: reindex(agent_votes) for name, agent_votes in self.votes.items()}
        return replace(self, monitors=monitors, history=history, votes=votes_by_agent)

    # ------------------------------------------------------------------------------------ looking

    def levels(self, monitor_index: int | None) -> MinuteLevels:
        """Return one monitor's recent health, as one character per minute.

        If the monitor is not in the list, pass None to get a history without votes.
        """
        is_known = monitor_index is not None and bool(self.history)
        history = self._vote_matrix[monitor_index :: len(self.monitors)] if is_known else b""
        if (levels := self._levels_cache.get(history)) is None:
            levels = self._levels_cache[history] = self._to_levels(history)
        return levels

    @cached_property
    def _vote_matrix(self) -> bytes:
        """The whole vote history as a byte matrix with one column per monitor.

        Each agent has one row per minute, followed by one row for its current votes.
        """
        monitor_count = len(self.monitors)
        rows = [row for name, past in self.history.items() for row in (*past, self.votes[name])]
        return b"".join([row.ljust(monitor_count, b"\0") for row in rows])

    @cached_property
    def _levels_cache(self) -> dict[bytes, MinuteLevels]:
        """A cache that maps a monitor's vote history to its `MinuteLevels`.

        Most monitors have the same history.
        """
        return {}

    def _to_levels(self, history: bytes) -> MinuteLevels:
        stride = MINUTES + 1
        levels_by_agent = {
            name: "".join([_level_char(history[i : i + 1]) for i in range(start, start + MINUTES)])
            for start, name in zip(count(0, stride), self.history)
        }
        combined_levels = "".join([_level_char(history[i::stride]) for i in range(stride)])
        levels = combined_levels.lstrip(UNKNOWN_LEVEL) or UNKNOWN_LEVEL
        level_series = self.current_minute + 2 - len(levels), levels.rstrip(levels[-1]) + levels[-1]
        return MinuteLevels(combined_levels[:MINUTES], levels_by_agent, level_series)


def _merge_votes(votes: bytes, other_votes: bytes) -> bytes:
    """Merge two byte strings with one byte of vote flags per monitor, using bitwise OR."""
    if not votes or not other_votes or votes == other_votes:
        return votes or other_votes
    return (int.from_bytes(votes) | int.from_bytes(other_votes)).to_bytes(len(votes))


def _level_char(history: bytes) -> str:
    """Return the character that summarizes one minute of votes, from "0" (all down) to "9" (all
    up).

    ``history`` has one byte of votes per agent. The result is "?" if there were no votes.
    """
    scores = [_SCORE_BY_VOTES[vote] for vote in history if vote]
    if not scores:
        return UNKNOWN_LEVEL
    score = sum(scores)
    max_score = 2 * len(scores)
    return "9" if score == max_score else "0" if score == 0 else str(1 + score * 8 // max_score)
