"""Finds the addresses that a name no longer lists, but that clients may still get.

They come from the stored records, so every member knows them, also after a restart. A withdrawal is
stored for its TTL and an allowance for late name servers.
"""

from collections.abc import Iterator
from typing import NamedTuple

from dnslb.model.grouping import group_by
from dnslb.model.views.status import ControllerStatus


class RemovedRecord(NamedTuple):
    """An address that was removed from a name, or whose name was released."""

    name: str
    address: str
    is_published: bool


def removed_records(status: ControllerStatus) -> list[RemovedRecord]:
    """Return each name's removed addresses, even if another name still lists them."""
    records: dict[tuple[str, str], RemovedRecord] = {}
    for record in (*_published_records(status), *_withdrawn_records(status)):
        records.setdefault((record.name, record.address), record)
    return list(records.values())


def removed_addresses(status: ControllerStatus) -> dict[str, list[RemovedRecord]]:
    """Return the records of each address that no name lists any more."""
    if not (records := removed_records(status)):
        return {}
    listed: set[str] = set()
    for lb in status.loadbalancers.values():
        if lb.listed_addresses is None:
            listed.update(lb.published or ())
        else:
            listed.update(lb.listed_addresses)
    return group_by((r for r in records if r.address not in listed), lambda record: record.address)


def _published_records(status: ControllerStatus) -> Iterator[RemovedRecord]:
    for lb in status.loadbalancers.values():
        # The addresses of a record that dnslb has not adopted were never listed.
        if lb.published and lb.listed_addresses is not None and lb.owned_ttl is not None:
            for address in sorted(set(lb.published).difference(lb.listed_addresses)):
                yield RemovedRecord(lb.name, address, is_published=True)
    for key, rrset in status.released_rrsets.items():
        for address in sorted(rrset.addresses):
            yield RemovedRecord(key.name, address, is_published=True)


def _withdrawn_records(status: ControllerStatus) -> Iterator[RemovedRecord]:
    withdrawals = [(key.name, expiries) for key, expiries in status.withdrawn_by_rrset.items()]
    for name, address, _, until_wall in status.released_addresses:
        withdrawals.append((name, [(address, until_wall)]))
    for name, expiries in withdrawals:
        lb = status.loadbalancers.get(name)
        listed = () if lb is None else lb.listed_addresses
        if listed is not None:
            recent = {address for address, until_wall in expiries if until_wall > status.at.wall}
            for address in sorted(recent.difference(listed)):
                yield RemovedRecord(name, address, is_published=False)
