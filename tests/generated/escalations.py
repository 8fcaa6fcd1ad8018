"""Follows the warnings about degraded names, which must keep their id in an outage.

That is the first half of rule 4 in `docs/internals/paging.md`.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from tests.generated.ground_truth import GroundTruth
from tests.generated.oracle import Violation


class _Warning(NamedTuple):
    message_id: str
    sent_at: float
    name: str


class Escalations:
    def __init__(self, truth: GroundTruth) -> None:
        self._truth = truth
        self._open_warnings_by_id: dict[str, _Warning] = {}

    def check(self, message: Mapping[str, Any], sent_at: float, undisturbed_from: float) -> None:
        """Judge a message by the warnings that were sent from ``undisturbed_from`` on."""
        warnings_by_id = self._open_warnings_by_id
        earlier = warnings_by_id.pop(message["id"], None)
        if message["state"] == "resolved":
            return
        title = message["title"]
        # The titles are "outage (NAME)" and "endpoint failure (ADDRESS in NAME)".
        name = title.partition(" (")[2].removesuffix(")").rpartition(" in ")[2]
        if message["severity"] == "critical":
            is_new_outage = earlier is None and title.startswith("outage ")
            if is_new_outage and not message["worsened"]:
                self._require_no_open_warning(name, title, undisturbed_from)
            return
        if earlier is None:
            if name in self._truth.balancers_by_name and title.startswith("endpoint failure "):
                warnings_by_id[message["id"]] = _Warning(message["message_id"], sent_at, name)
            return
        if earlier.message_id != message["message_id"] and earlier.sent_at >= undisturbed_from:
            raise Violation("false-alarm", f'the warning "{title}" was sent again, but is no worse')
        warnings_by_id[message["id"]] = earlier

    def _require_no_open_warning(self, name: str, title: str, undisturbed_from: float) -> None:
        warnings = self._open_warnings_by_id.values()
        has_warning = any(one.name == name and one.sent_at >= undisturbed_from for one in warnings)
        if has_warning and self._has_every_failure(name) and not self._may_be_about_a_site(name):
            raise Violation("false-alarm", f'"{title}" does not have the id of its warning')

    def _may_be_about_a_site(self, name: str) -> bool:
        """Return whether a name's warning may be only `site-down`, which keeps its own incident."""
        balancers = self._truth.balancers_by_name
        own_entries = balancers[name].listed_entries
        own_servers = {entry.server for entry in own_entries}
        entries = (entry for balancer in balancers.values() for entry in balancer.listed_entries)
        working_sites = {entry.site for entry in entries if entry.server not in own_servers}
        has_failed_site = any(e.site and e.site not in working_sites for e in own_entries)
        return has_failed_site and not self._truth.scenario.warns_below

    def _has_every_failure(self, name: str) -> bool:
        """Return whether no other server can be a further cause of a name's warning."""
        balancer = self._truth.balancers_by_name.get(name)
        servers = self._truth.servers.items()
        failed = {number for number, s in servers if s.is_impaired}
        return balancer is not None and failed <= {e.server for e in balancer.listed_entries}
