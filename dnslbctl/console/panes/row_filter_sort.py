"""Filters and sorts the rows of each pane. No I/O.

A filter is a list of words that must all occur in a row's text, in any order and ignoring case.
"""

import math
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence

from dnslb.api import messages
from dnslb.api.alert_titles import alert_title
from dnslb.api.codec import time_key
from dnslb.api.labels import format_labels
from dnslb.api.names import sort_names
from dnslb.api.server_names import (
    group_by_server,
)
from dnslb.api.servers import server_id, shown_state, sort_servers
from dnslbctl.console.rows import is_lagging
from dnslbctl.console.steered_rows import steered_keys, steered_search_text
from dnslbctl.render.alerts import root_cause_alerts
from dnslbctl.state.balancer_model import BalancerModel, RowKey
from dnslbctl.state.quorum import is_unreachable
from dnslbctl.state.server_index import ServerKey
from dnslbctl.state.viewmodel import OPEN_STATES, ViewModel
from dnslbctl.text.display_terms import event_label

PANES = ("now", "endpoints", "members", "changes", "events")
SORT_PROBLEMS_FIRST = "problems first"
BY_NAME = "by name"
SORT_NEWEST_FIRST = "newest first"
SORTS: dict[str, dict[str, str]] = {
    "endpoints": {SORT_PROBLEMS_FIRST: "state", BY_NAME: "endpoint", SORT_NEWEST_FIRST: "age"},
    "members": {SORT_PROBLEMS_FIRST: "state", BY_NAME: "member"},
    "servers": {SORT_PROBLEMS_FIRST: "state", BY_NAME: "server", SORT_NEWEST_FIRST: "age"},
    "names": {SORT_PROBLEMS_FIRST: "state", BY_NAME: "name", SORT_NEWEST_FIRST: ""},
    "changes": {SORT_PROBLEMS_FIRST: "state", BY_NAME: "record", SORT_NEWEST_FIRST: "when"},
}
"""The sort orders of each pane, default first, and the column heading that selects each one."""
_SERVER_SORT_KEYS = {SORT_PROBLEMS_FIRST: "state", BY_NAME: "name", SORT_NEWEST_FIRST: "since"}
_FINISHED_STATES = ("published", "superseded")


def matches(terms: Sequence[str], text: str) -> bool:
    folded_text = text.casefold()
    return all(term in folded_text for term in terms)


def parse_filter(text: str) -> tuple[str, ...]:
    return tuple(text.casefold().split())


def alert_keys(model: ViewModel, terms: Sequence[str]) -> list[Hashable]:
    """Return the keys of the matching alerts, in the daemon's order (most severe first)."""
    alerts = root_cause_alerts(model.status)
    alerts = [alert for alert in alerts if not terms or matches(terms, _alert_search_text(alert))]
    return [(alert["kind"], alert["subject"]) for alert in alerts]


def _alert_search_text(alert: messages.Attention) -> str:
    title = alert_title(alert["kind"], alert["severity"])
    return f"{alert['severity']} {alert['kind']} {alert['subject']} {alert['sentence']} {title}"


def endpoint_keys(
    model: ViewModel, terms: Sequence[str], sort_order: str, folded_lbs: Collection[str]
) -> list[Hashable]:
    """Return the names of the matching load balancers, each followed by its endpoints' keys.

    Steered names come last, unless they are broken.
    """
    keys: list[Hashable] = []
    last_keys: list[Hashable] = []
    for entry in model.status.get("steered", ()):
        if matches(terms, steered_search_text(entry)):
            (keys if entry["state"] == "broken" else last_keys).extend(steered_keys(entry))
    balancers: Iterable[BalancerModel] = model.sorted_balancers(sort_by_name=sort_order == BY_NAME)
    if sort_order == SORT_NEWEST_FIRST:
        balancers = sorted(balancers, key=_last_change_time, reverse=True)
    for balancer in balancers:
        if terms:
            sorted_keys = _sorted_keys(balancer, sort_order)
            names = model.servers.server_by_address
            if matching_keys := balancer.filter_keys(sorted_keys, terms, names):
                keys += (balancer.name, *balancer.listed_keys(matching_keys))
            continue
        keys.append(balancer.name)
        if balancer.name not in folded_lbs:
            keys += balancer.listed_keys(_sorted_keys(balancer, sort_order))
    return keys + last_keys


def name_keys(model: ViewModel, terms: Sequence[str], sort_order: str) -> list[Hashable]:
    rows = [row for row in model.names.all() if not terms or matches(terms, _name_text(row))]
    rows = sort_names(rows, ["name" if sort_order == BY_NAME else "state"])
    if sort_order == SORT_NEWEST_FIRST:
        rows.sort(key=lambda row: _last_change_time(model.lbs[row["name"]]), reverse=True)
    return [row["name"] for row in rows]


def _name_text(row: messages.Name) -> str:
    in_dns = (*(row["published_servers"] or ()), *(row["published"] or ()))
    return " ".join([row["name"], row["state"], *in_dns, format_labels(row["labels"]), row["note"]])


def server_keys(model: ViewModel, terms: Sequence[str], sort_order: str) -> list[Hashable]:
    servers = [s for s in model.servers.rows() if not terms or matches(terms, _server_text(s))]
    return [ServerKey(server_id(s)) for s in sort_servers(servers, [_SERVER_SORT_KEYS[sort_order]])]


def _server_text(server: messages.Server) -> str:
    sites = [f"site:{site}" for site in server["sites"]]
    state = shown_state(server).replace("-", " ")
    labels = [server_id(server), *server.get("addresses", ()), *server["hosts"]]
    return " ".join([*labels, *sites, state, server["cause"]])


def _sorted_keys(balancer: BalancerModel, sort_order: str) -> Sequence[RowKey]:
    """Return a load balancer's endpoint keys in sort order.

    Sorting by name compares lengths first, so that 10.0.0.9 precedes 10.0.0.10.
    """
    if sort_order == SORT_PROBLEMS_FIRST:
        return balancer.ordered_keys
    pairs = [*zip(balancer.row_index_by_key, balancer.rows, strict=True)]
    if sort_order == BY_NAME:
        pairs.sort(key=lambda pair: (len(pair[1].address), pair[1].address))
    else:
        pairs.sort(key=lambda pair: time_key(pair[1].since), reverse=True)
    return [key for key, _ in pairs]


def _last_change_time(balancer: BalancerModel) -> float:
    return max((time_key(row.since) for row in balancer.rows), default=-math.inf)


def member_keys(model: ViewModel, terms: Sequence[str], sort_order: str) -> list[Hashable]:
    """Return the ids of the matching members: by name, or unreachable first and then lagging."""
    members = [
        m
        for m in model.members
        if not terms or matches(terms, f"{m['id']} {m['role']} {m['suffrage']} {m['address']}")
    ]
    if sort_order == BY_NAME:
        members.sort(key=lambda m: m["id"])
    else:
        members.sort(key=lambda m: (not is_unreachable(m), not is_lagging(m)))
    return [m["id"] for m in members]


def matching_changes(
    model: ViewModel, terms: Sequence[str], sort_order: str
) -> list[messages.Change]:
    """Return the matching changes, with one for each id.

    By default, held and failed changes come first, then those in progress, then finished ones,
    newest first.
    """
    rank_by_state = {state: rank for rank, state in enumerate((*OPEN_STATES, *_FINISHED_STATES))}
    changes = sorted(
        model.newest_by_id.values(), key=lambda c: time_key(c["created_at"]), reverse=True
    )
    if sort_order == BY_NAME:
        changes.sort(key=lambda c: (c["name"], c["type"]))
    elif sort_order != SORT_NEWEST_FIRST:
        changes.sort(key=lambda c: min(rank_by_state[c["state"]], len(OPEN_STATES)))
    return [
        change for change in changes if not terms or matches(terms, _change_text(change, model))
    ]


def _change_text(change: messages.Change, model: ViewModel) -> str:
    servers = group_by_server(change["before"] + change["after"], model.servers.server_by_address)
    return (
        f"{change['name']} {change['type']} {change['state']} {change['before']} "
        f"{change['after']} {change['reason']} {change['id']} {[*servers]}"
    )


def matching_events(model: ViewModel, terms: Sequence[str]) -> list[Mapping[str, object]]:
    """Return the matching events, newest first."""
    events = reversed(model.events)
    return [event for event in events if not terms or matches(terms, _event_text(event))]


def _event_text(event: Mapping[str, object]) -> str:
    values = (str(event.get(field, "")) for field in ("message", "lb", "id", "held"))
    return " ".join([event_label(event), *values])
