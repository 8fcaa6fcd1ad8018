"""Sums up a name in one row, for the control API and the console. No I/O."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from dnslb.api.codec import from_time
from dnslb.api.server_names import server_labels, server_of
from dnslb.api.servers import SHOWN_STATES, ServerUse, shown_state, summarize_server
from dnslb.api.text import join_limited
from dnslb.api.window_text import describe_maintenance

if TYPE_CHECKING:
    from dnslb.api import messages

STATES = ("down", "unknown", "degraded", "healthy")
"""The states of a name, worst first."""
_NOTE_SERVERS_MAX = 3
_NOTE_CAUSES_MAX = 3


def summarize_name(
    name: str,
    fields: messages.WatchLoadBalancer,
    uses: Sequence[ServerUse],
    server_by_address: Mapping[str, str],
    certificate: messages.Certificate | None,
) -> messages.Name:
    """Return the row of the load balancer that has these fields and the endpoints ``uses``."""
    published = fields["published"]
    # A server is whole if DNS has all the addresses that this name uses, even if it has others.
    addresses = (*(use.address for use in uses), *(published or ()))
    own_servers = {a: server_by_address[a] for a in addresses if a in server_by_address}
    servers = None
    if published is not None:
        servers = server_labels(published, own_servers, with_addresses="if-partial")
        servers.sort(key=_natural_order)
    return {
        "name": name,
        "zone": fields["zone"],
        "state": fields["state"],
        "published": published,
        "published_servers": servers,
        "certificate": certificate,
        "labels": fields.get("labels", {}),
        "maintenance": fields.get("maintenance"),
        "note": "; ".join(_notes(fields, uses, own_servers)),
    }


def _natural_order(text: str) -> tuple[str, int, str]:
    """Compare the lengths of final numbers before their digits, so that web9 precedes web10."""
    label = text.partition(" ")[0]
    return label.rstrip("0123456789"), len(label), label


def _notes(
    fields: messages.WatchLoadBalancer,
    uses: Sequence[ServerUse],
    server_by_address: Mapping[str, str],
) -> list[str]:
    """Return what is unusual about a name, the most important first."""
    if fields["frozen"]:
        return [f"frozen: {fields['frozen']}"]
    notes = _server_notes(uses, server_by_address)
    if not notes and fields["state"] != "healthy":
        notes.append(fields["sentence"])
    published = fields["published"]
    if published is not None and set(published) != set(fields["desired"]):
        notes.insert(0, "DNS not in sync")
    if window := fields.get("maintenance"):
        notes.insert(0 if window["active"] else len(notes), describe_maintenance(window))
    return notes


def _server_notes(uses: Sequence[ServerUse], server_by_address: Mapping[str, str]) -> list[str]:
    """Describe the servers that are not simply up in this name, with each cause only once."""
    if all(use.state == "up" and use.is_settled and use.override is None for use in uses):
        return []
    uses_by_server: dict[str, list[ServerUse]] = {}
    for use in uses:
        uses_by_server.setdefault(server_of(use.address, server_by_address), []).append(use)
    servers_by_cause: dict[tuple[str, str], list[str]] = {}
    for server, own_uses in uses_by_server.items():
        summary = summarize_server(server, own_uses)
        state = shown_state(summary)
        if state != "spare" and summary["cause"]:
            cause = "drained" if state == "drained" else summary["cause"]
            servers_by_cause.setdefault((state, cause), []).append(server.removesuffix("."))
    if [*map(len, servers_by_cause.values())] == [len(uses_by_server)]:
        return [cause for _, cause in servers_by_cause]  # It applies to every server.
    causes = sorted(servers_by_cause, key=lambda cause: SHOWN_STATES.index(cause[0]))
    notes = [
        f"{join_limited(servers_by_cause[state, cause], _NOTE_SERVERS_MAX)}: {cause}"
        for state, cause in causes
    ]
    if len(notes) > _NOTE_CAUSES_MAX:
        notes[_NOTE_CAUSES_MAX:] = [f"and {len(notes) - _NOTE_CAUSES_MAX} more"]
    return notes


def _certificate_order(row: messages.Name) -> float:
    return from_time(row["certificate"]["expires_at"]) if row["certificate"] else float("inf")


def _state_order(row: messages.Name) -> tuple[int, bool]:
    """Order by state, and within it put first what has a note or an expiring certificate."""
    is_expiring = row["certificate"] is not None and row["certificate"]["expires_soon"]
    return STATES.index(row["state"]), not (row["note"] or is_expiring)


SORT_KEYS: dict[str, Callable[[messages.Name], Any]] = {
    "name": lambda row: row["name"],
    "state": _state_order,
    "certificate": _certificate_order,
}


def sort_names(rows: Iterable[messages.Name], keys: Sequence[str]) -> list[messages.Name]:
    """Sort rows by each of the `SORT_KEYS` in ``keys``, and then by name."""
    ordered = list(rows)
    for key in ("name", *reversed(keys)):
        ordered.sort(key=SORT_KEYS[key])
    return ordered
