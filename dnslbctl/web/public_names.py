"""Chooses the names of the public page, and reduces each to what customers may see. No I/O."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

from dnslb.api.codec import from_time
from dnslb.api.labels import format_labels, has_labels
from dnslb.api.legacy_text import OTHER_PRIORITY_SUFFIX
from dnslb.api.report import PARTLY_DOWN_S_MIN
from dnslb.api.text import join_limited
from dnslbctl.errors import Refused
from dnslbctl.state.balancer_model import BalancerModel, EndpointRow
from dnslbctl.state.name_matching import similar_names
from dnslbctl.state.viewmodel import ViewModel

PUBLIC_STATES = ("down", "partly-down", "unknown", "maintenance", "operational")
"""The states of a public name, worst first."""


@dataclass(frozen=True, slots=True)
class Selection:
    """Either full names, or the labels that a name must have. A part of a name selects nothing."""

    names: frozenset[str]
    labels: frozendict[str, str]

    def includes(self, lb: BalancerModel) -> bool:
        if self.labels:
            return has_labels(lb.head.get("labels", {}).items(), self.labels)
        return lb.name in self.names or _without_provider(lb.name) in self.names

    def missing_names(self, lbs: Mapping[str, BalancerModel]) -> list[str]:
        return sorted(self.names - lbs.keys() - {*map(_without_provider, lbs)})

    def check(self, lbs: Mapping[str, BalancerModel]) -> None:
        """Raise `Refused` if a name or the labels match none of ``lbs``."""
        if missing := self.missing_names(lbs):
            similar = similar_names(missing[0], lbs)
            advice = f"did you mean {similar[0]}?" if similar else "dnslbctl names lists them"
            raise Refused(f"no load balancer has the full name {join_limited(missing)}; {advice}")
        if not any(map(self.includes, lbs.values())):
            labels = format_labels(self.labels)
            raise Refused(f"no name has the labels {labels}; dnslbctl names lists them")


class PublicName(NamedTuple):
    """All that the public page knows about a name, apart from its uptime."""

    name: str
    state: str
    """One of `PUBLIC_STATES`."""
    lb: str
    """The key of its uptime, which can include a provider and is never shown."""
    maintenance: tuple[str, str] | None = None
    """The start and the end of its active or next maintenance."""


def public_names(model: ViewModel, selection: Selection) -> list[PublicName]:
    """Return the selected names, worst first. A name at several providers has its worst state."""
    now_s = model.now_s()
    rows = [_public_name(lb, now_s) for lb in model.lbs.values() if selection.includes(lb)]
    missing_names = selection.missing_names(model.lbs)
    rows += (PublicName(_without_provider(name), "unknown", name) for name in missing_names)
    worst_by_name: dict[str, PublicName] = {}
    for row in sorted(rows, key=lambda row: (PUBLIC_STATES.index(row.state), row.name, row.lb)):
        worst_by_name.setdefault(row.name, row)
    return [*worst_by_name.values()]


def _without_provider(lb_name: str) -> str:
    return lb_name.partition("@")[0]


def _public_name(lb: BalancerModel, now_s: float) -> PublicName:
    window = lb.head.get("maintenance")
    state = "maintenance" if window and window["active"] else health_for_clients(lb, now_s)
    times = (window["starts_at"], window["expires_at"]) if window else None
    return PublicName(_without_provider(lb.name), state, lb.name, times)


def health_for_clients(lb: BalancerModel, now_s: float) -> str:
    """Return the state that the outage report will have. A completed failover does not show."""
    if lb.head["state"] in ("down", "unknown"):
        return lb.head["state"]
    failed_rows = [row for row in lb.rows if _has_failed(row, now_s)]
    has_lost_ipv4 = any(":" not in row.address for row in failed_rows) and all(
        ":" in row.address or row.counts_as in ("dead", "drained") for row in lb.rows
    )
    is_harmful = has_lost_ipv4 or any(row.published for row in failed_rows)
    return "partly-down" if is_harmful else "operational"


def _has_failed(row: EndpointRow, now_s: float) -> bool:
    is_forced_up = row.override is not None and row.override["kind"] == "force-up"
    if row.state != "down" or is_forced_up or row.reason.endswith(OTHER_PRIORITY_SUFFIX):
        return False
    return now_s - from_time(row.since) > PARTLY_DOWN_S_MIN
