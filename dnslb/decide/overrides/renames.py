"""Lets a drain or force-down follow a server that is renamed in ``[servers]``.

A file does not say that it renames a server. dnslb assumes so if a name has vanished, and another
server has only addresses that the record has covered. A server that merely takes over an address,
and has others of its own, must not be drained as a whole.
"""

from dataclasses import replace

from dnslb.model.operator_commands import ANY_SCOPE
from dnslb.model.override_records import OverrideRecord, OverrideRecords
from dnslb.model.state.decision_settings import Settings


def follow_renames(records: OverrideRecords, settings: Settings) -> OverrideRecords:
    """Return the records under their servers' present names."""
    if not any(map(_may_follow, records)):
        return records
    names = {f"{server}." for group in settings.servers_by_group.values() for server in group}
    for lb in settings.loadbalancers:
        names.update(lb.addresses_by_host, lb.addresses)
    return tuple(_follow(r, names, settings) if _may_follow(r) else r for r in records)


def _may_follow(record: OverrideRecord) -> bool:
    """Return whether the record is for what may be a named server: a name of one label."""
    _, dot, rest = record.selector.partition(".")
    return bool(dot) and not rest


def _follow(record: OverrideRecord, names_in_use: set[str], settings: Settings) -> OverrideRecord:
    selector = record.selector
    if selector not in names_in_use and (new_name := _find_new_name(record, settings)):
        selector = f"{new_name}."
    # Once another machine has a former name, a clear of that machine must not end this record.
    former = {record.selector, *record.former_selectors} - names_in_use - {selector}
    return replace(record, selector=selector, former_selectors=tuple(sorted(former)))


def _find_new_name(record: OverrideRecord, settings: Settings) -> str | None:
    if record.lb != ANY_SCOPE:
        lbs = filter(None, (settings.by_name.get(coverage.lb) for coverage in record.covered))
        owners = {a: server for lb in lbs for a, server in lb.server_by_address.items()}
    elif record.reaches_later_names:
        owners = settings.server_by_address
    else:
        return None  # The server was retired, so its addresses belong to another machine.
    addresses = dict.fromkeys(
        [*(a for _, a in record.exempt), *(c.address for c in record.covered)]
    )
    unrelated = {server for address, server in owners.items() if address not in addresses}
    # After a renumbering, the latest addresses are the machine's.
    candidates = (owners[address] for address in reversed(addresses) if address in owners)
    return next((server for server in candidates if server not in unrelated), None)
