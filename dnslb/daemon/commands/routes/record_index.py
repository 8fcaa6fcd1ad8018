"""Looks up the names of an address in a status, without a scan for each address. No I/O."""

from collections.abc import Iterable, Iterator, Mapping
from functools import cached_property

from dnslb.model.cname import is_cname_target
from dnslb.model.grouping import group_by, group_pairs
from dnslb.model.views.removed_addresses import RemovedRecord, removed_records
from dnslb.model.views.status import ControllerStatus, EndpointView, LoadBalancerView


class RecordIndex:
    """A status with lookup tables, each of which is built on first use.

    A *value* is an address or a CNAME target.
    """

    def __init__(self, status: ControllerStatus) -> None:
        self.status = status
        self._endpoints_by_name: dict[str, dict[str, list[EndpointView]]] = {}

    def endpoints_by_address(self, lb: LoadBalancerView) -> Mapping[str, list[EndpointView]]:
        if lb.name not in self._endpoints_by_name:
            endpoints = group_by(lb.endpoints, lambda view: view.endpoint.address)
            self._endpoints_by_name[lb.name] = endpoints
        return self._endpoints_by_name[lb.name]

    def known_pairs(self, values: Iterable[str]) -> set[tuple[str, str]]:
        """Return each name and value that has an override, a recent change or a released record."""
        return {(name, value) for value in values for name in self._known_names.get(value, ())}

    def name_value_pairs(self, values: frozenset[str]) -> set[tuple[str, str]]:
        """Return each of ``values`` with each name that has it in DNS, or recently had."""
        names = self._publishing_names
        published = ((name, value) for value in values for name in names.get(value, ()))
        return self.known_pairs(values).union(published)

    @cached_property
    def removed_records(self) -> list[RemovedRecord]:
        return removed_records(self.status)

    @cached_property
    def cnames_by_target(self) -> Mapping[str, list[LoadBalancerView]]:
        """The CNAME load balancers whose clients get each target, or would after an outage."""
        lbs = self.status.loadbalancers.values()
        return group_pairs((target, lb) for lb in lbs for target in _targets_in_use(lb))

    @cached_property
    def written_wall_by_value(self) -> Mapping[str, float]:
        """The time of the last known write of an RRset that had each value."""
        writes = sorted((c.applied_wall, c.before) for c in self.status.changes if c.applied_wall)
        wall_by_value: dict[str, float] = {}
        for applied_wall, values in writes:
            wall_by_value |= dict.fromkeys(values, applied_wall)
        return wall_by_value

    @cached_property
    def _known_names(self) -> Mapping[str, list[str]]:
        status = self.status
        values_by_name: dict[str, set[str]] = {}
        for change in status.changes:
            values_by_name.setdefault(change.key.name, set()).update(change.before, change.after)
        for name, values in stored_values(status):
            values_by_name.setdefault(name, set()).update(values)
        for name, value in status.operator.by_address:
            values_by_name.setdefault(name, set()).add(value)
        return group_pairs((v, name) for name, values in values_by_name.items() for v in values)

    @cached_property
    def _publishing_names(self) -> Mapping[str, list[str]]:
        lbs = self.status.loadbalancers.values()
        return group_pairs((value, lb.name) for lb in lbs for value in lb.published or ())


def stored_values(status: ControllerStatus) -> Iterator[tuple[str, Iterable[str]]]:
    """Yield each name with the values that it has withdrawn recently, or had at its release."""
    for key, rrset in status.released_rrsets.items():
        yield key.name, rrset.addresses
    for key, expiries in status.withdrawn_by_rrset.items():
        yield key.name, [address for address, expiry in expiries if expiry > status.at.wall]
    for name, address, _, _ in status.released_addresses:
        yield name, (address,)


def _targets_in_use(lb: LoadBalancerView) -> list[str]:
    """Return the targets that clients get, and during an outage all that could end it."""
    targets = {value for value in (*lb.desired, *(lb.published or ())) if is_cname_target(value)}
    if lb.state == "down":
        targets |= set(filter(is_cname_target, lb.addresses)) - lb.excluded
    return sorted(targets)
