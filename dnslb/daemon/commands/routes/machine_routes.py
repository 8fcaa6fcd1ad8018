"""Finds the records that lead clients to a drained machine, although the drain selects others.

No I/O. `AddressOwners`, `CnameTargets` and `CnameSiteChecks` supply what the status lacks.

Besides CNAMEs, these addresses may lead to the same machine:

- the server's other addresses in ``[servers]``, even in a fallback or a released name;
- addresses that have been removed from the server;
- addresses that belong to no server, and had left the selected names before the wait began.

Without ``[servers]``, IPv4 and IPv6 addresses cannot be paired. If a name has drained addresses of
both families at one priority, each therefore waits for those of the other family.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass

from dnslb.daemon.commands.routes.address_owners import AddressOwners
from dnslb.daemon.commands.routes.cname_site_checks import CnameSiteChecks
from dnslb.daemon.commands.routes.cname_sites import CnameSite, find_cname_sites, is_down
from dnslb.daemon.commands.routes.cname_targets import CnameTargets
from dnslb.daemon.commands.routes.record_index import RecordIndex
from dnslb.model.cname import is_cname_target
from dnslb.model.views.status import ControllerStatus

type Routes = frozenset[tuple[str, str]]
"""Pairs of a name and an address or CNAME target."""


@dataclass(frozen=True)
class MachineRoutes:
    """Answers which servers a drain is about, and which records lead to them."""

    owners: AddressOwners
    targets: CnameTargets
    site_checks: CnameSiteChecks

    def servers_of(
        self, status: ControllerStatus, selector: str, addresses: Collection[str]
    ) -> set[str]:
        """Return the server that ``selector`` names, or else those that have ``addresses``."""
        owners = {**self.owners.last, **status.server_by_address}
        if (name := selector.removesuffix(".")) in owners.values():
            return {name}
        return {owners[address] for address in addresses if address in owners}

    def ownerless(self, index: RecordIndex, names: Collection[str]) -> Routes:
        """Return the addresses that were removed from ``names``, and belong to no server now.

        A removed address loses its host and site, so any of them may lead to the drained machine.
        """
        owners = self._current_owners(index.status)
        removed = (record for record in index.removed_records if record.address not in owners)
        return frozenset((name, address) for name, address, _ in removed if name in names)

    def known(
        self, index: RecordIndex, addresses: Collection[str], servers: Collection[str]
    ) -> Routes:
        """Return the other records that are known to lead to ``addresses`` or ``servers``.

        These are the servers' present and last owned addresses wherever they are no endpoint, and
        the CNAMEs to any of the addresses.
        """
        status = index.status
        owners = self._current_owners(status)
        present = {address for address, server in owners.items() if server in servers}
        former = {a for a, name in self.owners.last.items() if name in servers and a not in owners}
        routes: set[tuple[str, str]] = set()
        if former:
            routes = {(name, a) for name, a, _ in index.removed_records if a in former}
        targets = self.targets.leading_to(present.union(addresses, (a for _, a in routes)))
        if values := frozenset(present | targets).difference(addresses):
            for name, value in index.name_value_pairs(values):
                lb = status.loadbalancers.get(name)
                if is_cname_target(value) or lb is None or value not in lb.addresses:
                    routes.add((name, value))
        return frozenset(routes)

    def cname_sites(self, index: RecordIndex, pairs: Iterable[tuple[str, str]]) -> list[CnameSite]:
        """Return the sites of the CNAMEs on these names and addresses, unless those are down."""
        working = (pair for pair in pairs if not is_down(index.status, *pair))
        return find_cname_sites(index, working, self.targets.managed_by_target())

    def _current_owners(self, status: ControllerStatus) -> Mapping[str, str]:
        # The status may not reflect a reload yet.
        return {**status.server_by_address, **self.owners.configured}
