"""The console's copy of one load balancer and its endpoints. No I/O."""

from collections import Counter
from typing import TYPE_CHECKING, NamedTuple
lazy from collections.abc import Iterable, Mapping

from dnslbctl.state.endpoint_filters import urgency_rank
from dnslbctl.text.display_terms import OVERRIDE_LABELS

if TYPE_CHECKING:
    from dnslb.api import messages

type RowKey = tuple[str, str]
"""The key of an endpoint: its load balancer's name and its `EndpointRow.id`.

The row that joins an address's port check and website check has the address as its id.
"""
_STATES_BY_URGENCY = ("down", "unknown", "degraded", "healthy")


class EndpointRow(NamedTuple):
    """The state of one endpoint, with the fields of `messages.WATCH_ROW`."""

    endpoint: str
    address: str
    state: messages.Vote
    counts_as: str
    published: bool
    since: str
    votes: str
    override: messages.EndpointOverride | None
    priority: int
    flaps: int
    reason: str
    site: str | None
    history_from: int
    history: str
    settles_at: str | None
    omission: str
    host: str | None

    @property
    def id(self) -> str:
        """The endpoint's unique id within its load balancer, which commands also accept."""
        if self.is_joined:
            return self.address
        if f"://{self.address}:" in self.endpoint or f"://[{self.address}]:" in self.endpoint:
            return self.endpoint
        return f"{self.endpoint}={self.address}"

    @property
    def is_joined(self) -> bool:
        """Whether the row stands for all checks of its address; see `BalancerModel.find_row`."""
        return self.endpoint == self.address

    @property
    def outcome(self) -> tuple[object, ...]:
        """The fields that the checks of an address must have in common to share a row."""
        reason = "" if self.state == "up" else self.reason
        return self.state, self.votes, self.override, self.priority, reason

    def recent_history(self, end_minute: int, minute_count: int) -> str:
        """Return the endpoint's health during the `minute_count` minutes up to `end_minute`.

        The result has one character per minute, in the format of `Endpoint.history`.
        """
        return _levels(self.history_from, self.history, end_minute, minute_count)

    @property
    def urgency(self) -> int:
        """The endpoint's sort rank; see `urgency_rank`."""
        return urgency_rank(
            self.state,
            self.counts_as,
            self.priority,
            is_published=self.published,
            is_overridden=self.override is not None,
            has_down_vote="d" in self.votes,
            is_settled=self.settles_at is None,
        )

    def search_text(self, lb: str) -> str:
        """Return the lowercase text that the console's filter is matched against."""
        override_tag = "" if self.override is None else OVERRIDE_LABELS[self.override["kind"]]
        dns_state = "in-dns" if self.published else "not-in-dns"
        site = f"site:{self.site}" if self.site else ""
        text = f"{lb} {self.endpoint} {self.address} {site} {self.state} {override_tag} {dns_state}"
        return f"{text} {self.reason}".casefold()


class BalancerModel:
    """One load balancer and its endpoint rows, with cached sort order, counts and history."""

    __slots__ = (
        *("_state_counts", "_health_cache", "_sorted_keys", "_search_texts", "_urgency"),
        *("head", "name", "row_index_by_key", "rows", "address_counts", "_joinable"),
    )

    def __init__(
        self, name: str, head: messages.WatchLoadBalancer, rows: list[EndpointRow]
    ) -> None:
        self.name = name
        self.head = head
        self.rows = rows
        self.row_index_by_key: dict[RowKey, int] = {(name, row.id): i for i, row in enumerate(rows)}
        # The number of endpoints of each address.
        self.address_counts = Counter([row.address for row in rows])
        self._joinable = _find_joinable(rows) if len(self.address_counts) < len(rows) else {}
        self._sorted_keys: list[RowKey] | None = None
        self._state_counts: Counter[str] | None = None
        self._urgency: tuple[bool, int, int, float, str] | None = None
        self._health_cache: tuple[int, list[float | None]] = (0, [])
        self._search_texts: list[str] = []

    def update_lb_fields(self, head: messages.WatchLoadBalancer) -> None:
        """Update the load balancer's own fields, keeping its rows."""
        self.head = head
        self._urgency = None

    def update_row(self, index: int, row: EndpointRow) -> None:
        """Replace the row at `index` with a newer state of the same endpoint."""
        if 0 <= index < len(self.rows):
            old_row, self.rows[index] = self.rows[index], row
            self._health_cache = (0, [])
            if self._search_texts:
                self._search_texts[index] = row.search_text(self.name)
            if (old_row.counts_as, old_row.flaps) != (row.counts_as, row.flaps):
                self._state_counts = self._urgency = None
            if old_row.urgency != row.urgency:
                self._sorted_keys = self._urgency = None

    def find_row(self, key: RowKey) -> EndpointRow | None:
        """Return the endpoint with this key; for a joined row, the address's most urgent one."""
        if (index := self.row_index_by_key.get(key)) is not None:
            return self.rows[index]
        if not (checks := self.checks_of(key)):
            return None
        return min(checks, key=lambda row: row.urgency)._replace(endpoint=key[1])

    def checks_of(self, key: RowKey) -> list[EndpointRow]:
        """Return the checks of a joined row, the website checks first; none for any other key."""
        return [self.rows[index] for index in self._joinable.get(key[1], ())]

    def listed_keys(self, keys: Iterable[RowKey]) -> list[RowKey]:
        """Return the rows that show these endpoints. Checks that agree may share one."""
        if not self._joinable:
            return [*keys]
        return [*dict.fromkeys(map(self.listed_key, keys))]

    def count_listed_rows(self) -> tuple[int, int]:
        """Return how many of the rows for all endpoints count as up, and how many there are."""
        if not self._joinable:
            return self.up_count, len(self.rows)
        rows = [*filter(None, map(self.find_row, self.listed_keys(self.row_index_by_key)))]
        return sum(row.counts_as == "living" for row in rows), len(rows)

    def listed_key(self, key: RowKey) -> RowKey:
        """Return the key of the row that now shows an endpoint, or the first of a joined row's."""
        if (row := self.find_row(key)) is None:
            return key
        joined_key = self.name, row.address
        if not (checks := self.checks_of(joined_key)):
            return key
        if all(check.outcome == checks[0].outcome for check in checks):
            return joined_key
        return (self.name, checks[0].id) if row.is_joined else key

    @property
    def ordered_keys(self) -> list[RowKey]:
        """The keys of all rows, most urgent first."""
        if self._sorted_keys is None:
            rows = self.rows
            keys = [*self.row_index_by_key]
            indexes = sorted(range(len(keys)), key=lambda i: (rows[i].urgency, rows[i].priority))
            self._sorted_keys = [keys[i] for i in indexes]
        return self._sorted_keys

    def filter_keys(
        self, keys: Iterable[RowKey], terms: Iterable[str], server_by_address: Mapping[str, str]
    ) -> list[RowKey]:
        """Return the keys whose row's search text and server name contain all of `terms`."""
        if not self._search_texts:
            self._search_texts = [row.search_text(self.name) for row in self.rows]
        texts = self._search_texts
        if server_by_address:
            names = (server_by_address.get(row.address, "") for row in self.rows)
            texts = [f"{text} {name}" for text, name in zip(texts, names, strict=True)]
        index_by_key = self.row_index_by_key
        matches = [*keys]
        for term in terms:
            matches = [key for key in matches if term in texts[index_by_key[key]]]
        return matches

    @property
    def urgency(self) -> tuple[bool, int, int, float, str]:
        """The sort key that puts the most urgent load balancer first."""
        if self._urgency is None:
            top_rank = min([row.urgency for row in self.rows], default=9)
            state = self.head["state"]
            state_rank = _STATES_BY_URGENCY.index(state) if state in _STATES_BY_URGENCY else 0
            share_up = self.up_count / max(len(self.rows), 1)
            self._urgency = (self.head["frozen"] is None, state_rank, top_rank, share_up, self.name)
        return self._urgency

    @property
    def state_counts(self) -> Counter[str]:
        """The number of endpoints in each state, as given by `EndpointRow.counts_as`.

        The extra key "flapping" counts the endpoints that failed again soon after recovering.
        """
        if self._state_counts is None:
            self._state_counts = Counter([row.counts_as for row in self.rows])
            self._state_counts["flapping"] = sum([row.flaps > 0 for row in self.rows])
        return self._state_counts

    @property
    def up_count(self) -> int:
        return self.state_counts["living"]

    def health_history(self, minute: int, minutes: int) -> list[float | None]:
        """Return the fraction of endpoints that were up in each of the last `minutes` minutes.

        The last one is `minute`. A minute in which no endpoint's state was known gives None.
        """
        if self._health_cache[0] != minute or len(self._health_cache[1]) != minutes:
            # Group identical histories: among thousands of endpoints, most have the same one.
            histories = Counter([(row.history_from, row.history) for row in self.rows])
            series = [(_levels(*run, minute, minutes), weight) for run, weight in histories.items()]
            self._health_cache = minute, [_up_fraction(series, i) for i in range(minutes)]
        return self._health_cache[1]


def _find_joinable(rows: list[EndpointRow]) -> dict[str, list[int]]:
    """Return the row indexes of each address that has only a port check and website checks."""
    indexes_by_address: dict[str, list[int]] = {}
    for index, row in enumerate(rows):
        indexes_by_address.setdefault(row.address, []).append(index)
    joinable = {}
    for address, indexes in indexes_by_address.items():
        websites = [i for i in indexes if rows[i].endpoint.startswith(("http://", "https://"))]
        ports = [i for i in indexes if rows[i].endpoint.startswith("tcp://")]
        if websites and len(ports) == 1 and len(websites) + 1 == len(indexes):
            joinable[address] = websites + ports
    return joinable


def _levels(first_minute: int, history: str, end_minute: int, minute_count: int) -> str:
    """Return the part of a health history that covers `minute_count` minutes up to `end_minute`.

    `history` has one character per minute, starting at `first_minute`. Its last character
    applies to all later minutes too, and earlier minutes are "?".
    """
    offset = end_minute - minute_count + 1 - first_minute
    levels = "?" * -offset + history[max(offset, 0) :]
    return levels.ljust(minute_count, history[-1])[:minute_count]


def _up_fraction(series: list[tuple[str, int]], index: int) -> float | None:
    """Return the fraction of endpoints that were up during a given minute, or None if unknown.

    A health history has one character per minute, and `index` selects the minute. `series`
    pairs each distinct history with the number of endpoints that have it.
    """
    samples = [(levels[index], weight) for levels, weight in series if levels[index] != "?"]
    if not samples:
        return None
    # An endpoint counts as half up in the minute in which it fails, so the failure shows at once.
    n_up = sum([weight if level > "5" else weight / 2 for level, weight in samples if level >= "5"])
    return n_up / sum([weight for _, weight in samples])
