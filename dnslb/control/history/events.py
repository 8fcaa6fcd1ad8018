"""Selects log events by time, and by the name or server that they are about."""

import math
import re
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress

from dnslb.api.codec import Malformed
from dnslb.control.history.queries import HistoryQueries, HistoryResult
from dnslb.control.history.selectors import selected_addresses
from dnslb.errors import InvalidValue
from dnslb.model.balancers.endpoint_input_parsing import normalize_selector
from dnslb.model.names import parse_qualified_name
from dnslb.model.views.status import ControllerStatus, LogEntry

_NO_JOURNAL_WARNING = (
    "the journal (event history on disk) is disabled on this instance, so only recent events are "
    "available"
)

type EventFilter = Callable[[LogEntry], bool]


async def query_log(
    history: HistoryQueries | None,
    live_entries: Sequence[LogEntry],
    since_wall: float,
    until_wall: float = math.inf,
    kinds: Collection[str] = (),
) -> HistoryResult[list[LogEntry]]:
    """Return a period's events from the journals, or from memory if ``history`` is None."""
    if history is not None:
        return await history.query_events(since_wall, live_entries, until_wall, kinds)
    entries = [entry for entry in live_entries if since_wall <= entry.at_wall <= until_wall]
    return HistoryResult([e for e in entries if not kinds or e.kind in kinds], _NO_JOURNAL_WARNING)


def event_filter(subject: str, status: ControllerStatus) -> EventFilter:
    """Return a test for the events that mention a name or a server.

    A summary lists its names in a field. If they are not known, as in the journal of 0.7.0, a name
    matches the summaries that mention one of its servers.
    """
    if not subject.strip(". "):
        raise Malformed("about: expected a name or an address")
    names: list[str] = []
    with suppress(InvalidValue):  # It is an address or a URL.
        names = status.matching_names(parse_qualified_name(subject), status.loadbalancers)
    words = [normalize_selector(subject), *names] if names else selected_addresses(subject, status)
    mentions_subject = _word_pattern(words).search
    servers = {v.endpoint.address for name in names for v in status.loadbalancers[name].endpoints}
    mentions_server = _word_pattern(servers).search

    def matches(entry: LogEntry) -> bool:
        if mentions_subject(f"{entry.message} {entry.fields.get('lb', '')}"):
            return True
        listed_names = entry.fields.get("names")
        if isinstance(listed_names, list) and listed_names:
            return any(mentions_subject(str(name)) for name in listed_names)
        is_summary = "more_names" in entry.fields or entry.kind in ("command", "incident")
        return bool(servers and is_summary and mentions_server(entry.message))

    return matches


def _word_pattern(words: Iterable[str]) -> re.Pattern[str]:
    """Match any of the names or addresses, but not as a part of a longer one."""
    alternatives = (
        re.escape(word.removesuffix(".")) + (r"(?!:[\w:])" if ":" in word else "") for word in words
    )
    return re.compile(rf"(?<![\w.:-])(?:{'|'.join(alternatives)})(?![\w-]|\.\w)")
