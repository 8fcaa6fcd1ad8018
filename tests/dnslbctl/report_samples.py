"""An outage history, served as a daemon's journal would serve it."""

from dnslb.control.history.queries import HistoryQueries
from dnslb.model.votes.conditions import ConditionChange, Month, Recording

UP = ("up", ())


def down(cause: str, kind: str = "down"):
    return kind, ((cause, ()),)


class SampleArchive:
    """Has recordings, and nothing else."""

    damage = None

    def __init__(self, *recordings: Recording) -> None:
        self._recordings = recordings

    def for_query(self):
        return self

    def oldest_time(self):
        return 0

    def recordings(self, month: Month, until_wall: float) -> list[Recording]:
        return [
            one.between(month.start_wall, month.end_wall)
            for one in self._recordings
            if one.since_wall < month.end_wall and month.start_wall < one.until_wall
        ]


def history_of(since_wall: float, until_wall: float, names=(), servers=()) -> HistoryQueries:
    """Return the queries on one recording, given its changes as seconds, reading and subjects."""

    def changes(steps) -> list[ConditionChange]:
        return [ConditionChange(since_wall + s, reading, [*keys]) for s, reading, *keys in steps]

    recording = Recording(
        run="sample",
        since_wall=since_wall,
        until_wall=until_wall,
        names=changes(names),
        servers=changes(servers),
    )
    return HistoryQueries(SampleArchive(recording))
