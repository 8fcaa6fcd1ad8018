"""The console's copy of the daemon's state, built from snapshots and deltas. No I/O.

After each event it equals the daemon's state at that moment. The cost of an update is proportional
to what changed, not to the number of endpoints.
"""

from __future__ import annotations

from collections import Counter, deque
from operator import attrgetter, itemgetter
from typing import TYPE_CHECKING, Any, NamedTuple

from dnslb.api.codec import from_time
from dnslb.api.legacy_text import about
from dnslb.api.text import endpoint_name
from dnslbctl.state.endpoint_filters import urgency_rank
from dnslbctl.state.quorum import failure_tolerance, voters_of
from dnslbctl.text.display_terms import OVERRIDE_LABELS
from dnslbctl.text.failover_times import failover_times_s
from dnslbctl.text.output import sanitize

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from dnslb.api import messages

EVENTS_MAX = 2000
OPEN_STATES = ("held", "failed", "applying", "pending", "applied")
"""The states of changes that are not finished, most urgent first."""
RowKey = tuple[str, str]
"""The key of an endpoint: its load balancer's name and its `EndpointRow.id`."""
_MODEL_SECTIONS = frozenset({"status", "agents", "members", "changes", "orders", "events", "rows"})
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
    site: str | None = None
    history_from: int = 0
    history: str = "?"
    settles_at: str | None = None
    omission: str = ""
    host: str | None = None

    @property
    def id(self) -> str:
        """The endpoint's unique id within its load balancer, which commands also accept."""
        if f"://{self.address}:" in self.endpoint or f"://[{self.address}]:" in self.endpoint:
            return self.endpoint
        return f"{self.endpoint}={self.address}"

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
        *("head", "name", "row_index_by_key", "rows", "address_counts"),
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

    @property
    def ordered_keys(self) -> list[RowKey]:
        """The keys of all rows, most urgent first."""
        if self._sorted_keys is None:
            rows = self.rows
            keys = [*self.row_index_by_key]
            indexes = sorted(range(len(keys)), key=lambda i: (rows[i].urgency, rows[i].priority))
            self._sorted_keys = [keys[i] for i in indexes]
        return self._sorted_keys

    def filter_keys(self, keys: Iterable[RowKey], terms: Iterable[str]) -> list[RowKey]:
        """Return the keys whose row's search text contains all of `terms`."""
        if not self._search_texts:
            self._search_texts = [row.search_text(self.name) for row in self.rows]
        texts = self._search_texts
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


class ViewModel:
    """The console's copy of the daemon's whole state.

    It is empty until the first snapshot arrives, so check `has_data` before reading anything else.
    """

    def __init__(self) -> None:
        self.has_data = False
        self.has_history = False
        """Whether the daemon sends health history; older releases do not."""
        self.timestamp = ""
        self.status: messages.Status
        self.agents: list[messages.Agent] = []
        self.members: list[messages.Member] = []
        self.changes: list[messages.Change] = []
        self.overrides: list[messages.StandingOrder] = []
        self.lbs: dict[str, BalancerModel] = {}
        self.events: deque[dict[str, Any]] = deque(maxlen=EVENTS_MAX)
        self.newest_by_id: dict[str, messages.Change] = {}
        """The newest change for each id; a repeated change reuses its id."""
        self.previews: dict[bytes, messages.Preview] = {}
        """The daemon's cached previews of commands; see `console.forms.preview`."""
        self._open_changes_by_lb: dict[str, list[messages.Change]] = {}
        self._sorted_lbs: list[BalancerModel] = []
        self._state_counts: Counter[str] | None = None
        self._to_row: Callable[[list[Any]], EndpointRow] = EndpointRow._make
        self._interned_strings: dict[str, str] = {}

    # ------------------------------------------------------------------------------------ events

    def apply_event(self, event: dict[str, Any]) -> frozenset[str]:
        """Apply one event of the watch stream, and return the names of the parts that changed.

        The parts are "status", "agents", "members", "changes", "orders", "events", "rows", and
        "names" (the set of load balancers or endpoints changed). A malformed event raises KeyError
        or a similar error.
        """
        if "row" in event:
            self._to_row = _make_row_decoder(event["row"])
            self.has_history = "history" in event["row"]
            self._drop_unrelated_events(event["events"])
        self.timestamp = event["at"]
        for section in ("status", "agents", "members", "changes"):
            if section in event:
                setattr(self, section, event[section])
        self.overrides = event.get("orders", self.overrides)
        last_seq = self.events[-1]["seq"] if self.events else 0
        self.events.extend(e for e in event.get("events", ()) if e["seq"] > last_seq)
        if "changes" in event:
            self._index_changes()
        changed_parts = _MODEL_SECTIONS & event.keys()
        if not event.keys().isdisjoint(("lbs", "gone", "rows")):
            self._state_counts = None
        if "lbs" in event or "gone" in event:
            changed_parts |= {"rows"}
            if self._update_balancers(event):
                changed_parts |= {"names"}
        for name, rows in event.get("rows", {}).items():
            if (balancer := self.lbs.get(name)) is not None:
                for index, values in rows.items():
                    balancer.update_row(int(index), self._row(values))
        if "status" in event:
            self._backfill_alert_about()
        self.has_data = True
        return changed_parts

    def _index_changes(self) -> None:
        sorted_changes = sorted(self.changes, key=itemgetter("created_at"))
        self.newest_by_id = {change["id"]: change for change in sorted_changes}
        self._open_changes_by_lb = {}
        for change in self.changes:
            if change["state"] in OPEN_STATES:
                self._open_changes_by_lb.setdefault(change["name"], []).append(change)

    def _backfill_alert_about(self) -> None:
        """Add the `about` field to alerts from older daemons, which do not send it."""
        for alert in self.status["attention"]:
            if "about" not in alert:
                alert_fields = alert["kind"], alert["subject"], alert["sentence"], alert["next"]
                alert["about"] = about(*alert_fields, self.lbs)

    def _drop_unrelated_events(self, new_events: list[dict[str, Any]]) -> None:
        """Discard the stored events unless they overlap with those in a new snapshot.

        Without an overlap the daemon has probably restarted, and numbers its events from the start.
        """
        events_by_seq = {event["seq"]: event for event in self.events}
        if not any(events_by_seq.get(event["seq"]) == event for event in new_events):
            self.events.clear()

    def _update_balancers(self, event: dict[str, Any]) -> bool:
        """Apply an event's load balancers; return whether they or their endpoint lists changed."""
        heads_by_name: dict[str, messages.WatchLoadBalancer] = event.get("lbs", {})
        removed_names = [*event.get("gone", ())]
        if "row" in event:
            removed_names += [name for name in self.lbs if name not in heads_by_name]
        lists_changed = False
        for name, head in heads_by_name.items():
            rows = head.pop("rows", None)
            balancer = self.lbs.get(name)
            if balancer is not None:
                balancer.update_lb_fields(head)
            if rows is not None and not (balancer and self._update_rows(balancer, rows)):
                self.lbs[name] = BalancerModel(name, head, [self._row(values) for values in rows])
                lists_changed = True
        for name in removed_names:
            lists_changed |= self.lbs.pop(name, None) is not None
        if lists_changed:
            self._sorted_lbs = [*self.lbs.values()]
        return lists_changed

    def _update_rows(self, balancer: BalancerModel, rows: list[list[Any]]) -> bool:
        """Update a load balancer's rows in place; return False if its endpoints are different.

        This keeps the caches when the daemon sends a full snapshot in which most rows are
        unchanged.
        """
        if len(rows) != len(balancer.rows):
            return False
        new_rows = [*map(self._to_row, rows)]
        pairs = [*zip(balancer.rows, new_rows, strict=True)]
        if any(a.endpoint != b.endpoint or a.address != b.address for a, b in pairs):
            return False
        for index, (old_row, row) in enumerate(pairs):
            if old_row != row:
                balancer.update_row(index, self._intern_strings(row))
        return True

    def _row(self, values: list[Any]) -> EndpointRow:
        return self._intern_strings(self._to_row(values))

    def _intern_strings(self, row: EndpointRow) -> EndpointRow:
        """Return the row with its strings interned, since thousands of rows share a few values."""
        intern = self._interned_strings.setdefault
        if len(self._interned_strings) > 50_000:
            self._interned_strings.clear()
        return row._replace(
            state=intern(row.state, row.state),  # type: ignore[arg-type]
            counts_as=intern(row.counts_as, row.counts_as),
            votes=intern(row.votes, row.votes),
            reason=intern(row.reason, row.reason),
            history=intern(row.history, row.history),
        )

    # ------------------------------------------------------------------------------------ looking

    def endpoint_counts(self) -> Counter[str]:
        """Return the sum of `BalancerModel.state_counts` over all load balancers."""
        if self._state_counts is None:
            self._state_counts = Counter()
            for balancer in self.lbs.values():
                self._state_counts.update(balancer.state_counts)
        return self._state_counts

    def open_changes(self, name: str) -> list[messages.Change]:
        """Return the unfinished changes of one name."""
        return self._open_changes_by_lb.get(name, [])

    def recent_failover_times_s(self, name: str | None = None) -> list[float]:
        """Return the latest failover times of this name or of all, the newest last."""
        return failover_times_s(change for change in self.changes if name in (None, change["name"]))

    def describe_dns_state(self, lb: str, row: EndpointRow) -> str:
        """Return whether the endpoint's address is in DNS, in words."""
        if self.lbs[lb].head["published"] is None:
            return "DNS state unknown"
        if row.published:
            return "in DNS"
        return f"{sanitize(row.omission)}, not in DNS" if row.omission else "not in DNS"

    def held_change(self, held_id: str) -> messages.Change | None:
        return next((c for c in self.changes if c["id"] == held_id and c["state"] == "held"), None)

    def held_changes_of_alert(self, alert: messages.Attention) -> list[messages.Change]:
        """Return the held changes that an alert asks the operator to approve or drop."""
        ids = alert["about"].get("held", ())
        return [c for c in self.changes if c["state"] == "held" and c["id"] in ids]

    def find_endpoint(self, key: RowKey) -> EndpointRow | None:
        """Return the endpoint with this key, or None if it does not exist."""
        if (balancer := self.lbs.get(key[0])) is None:
            return None
        index = balancer.row_index_by_key.get(key)
        return None if index is None else balancer.rows[index]

    def display_name(self, key: RowKey) -> str:
        """Return an endpoint's name for the operator, or its id if it no longer exists."""
        if (row := self.find_endpoint(key)) is None:
            return key[1]
        is_address_shared = self.lbs[key[0]].address_counts[row.address] > 1
        return endpoint_name(row.address, row.endpoint if is_address_shared else "", row.site)

    def find_by_address(self, address: str) -> RowKey | None:
        """Return the key of the most urgent endpoint that has this address, if any."""
        for balancer in self.sorted_balancers():
            for key in balancer.ordered_keys:
                if balancer.rows[balancer.row_index_by_key[key]].address == address:
                    return key
        return None

    def sorted_balancers(self, sort_by_name: bool = False) -> list[BalancerModel]:
        """Return all load balancers, sorted by urgency or by name."""
        # The list is kept between calls, because re-sorting a nearly sorted list is very cheap.
        self._sorted_lbs.sort(key=attrgetter("name" if sort_by_name else "urgency"))
        return self._sorted_lbs

    def now_s(self, offset_s: float = 0.0) -> float:
        """Return the daemon's wall clock `offset_s` seconds after the newest event."""
        return from_time(self.timestamp) + offset_s if self.timestamp else offset_s

    def member(self, member_id: object) -> messages.Member | None:
        return next((m for m in self.members if m["id"] == member_id), None)

    def voters(self) -> list[messages.Member]:
        return voters_of(self.members)

    def failure_tolerance(self, reachable_count: int) -> int:
        """Return how many more voters may fail, given that `reachable_count` voters are up."""
        return failure_tolerance(len(self.voters()), reachable_count, self.status)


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


def _make_row_decoder(column_names: list[str]) -> Callable[[list[Any]], EndpointRow]:
    """Return a function that converts a list of values with these field names to an `EndpointRow`.

    The daemon may send additional fields, in any order. Older daemons omit the newest fields.
    """
    field_names = tuple(
        name
        for name in EndpointRow._fields
        if name in column_names or name not in EndpointRow._field_defaults
    )
    if tuple(column_names[: len(field_names)]) == field_names:
        if len(column_names) == len(EndpointRow._fields):
            return EndpointRow._make
        return lambda values: EndpointRow(*values[: len(field_names)])
    get_fields = itemgetter(*(column_names.index(name) for name in field_names))
    return lambda values: EndpointRow(*get_fields(values))
