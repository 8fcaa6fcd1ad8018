"""Lets a drain, scheduled drain or force-down follow a server that is renamed in ``[servers]``.

A file does not say that it renames a server. dnslb assumes so if a name has vanished, and another
server has only addresses that the record has covered. A server that merely takes over an address,
and has others of its own, must not be drained as a whole.

After a rename, ``drain`` and ``clear`` accept both names until another server takes the old one. A
new name with new addresses is a replacement. A reload warns about that, but a restart does not. In
both cases, the status shows that the drain of a removed address matches nothing.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace

from dnslb.model.balancers.endpoint_input_parsing import normalize_selector
from dnslb.model.names import plain_name
from dnslb.model.operator_commands import ANY_SCOPE
from dnslb.model.override_records import OverrideRecord, OverrideRecords
from dnslb.model.state.decision_settings import Settings
from dnslb.model.windows import Window


def follow_renames(records: OverrideRecords, settings: Settings) -> OverrideRecords:
    """Return the records under their servers' present names."""
    if not any(_may_follow(record.selector) for record in records):
        return records
    names = _names_in_use(settings)
    return tuple(_follow(r, names, settings) if _may_follow(r.selector) else r for r in records)


def follow_scheduled_renames(
    windows: Mapping[str, Window], settings: Settings
) -> Mapping[str, Window]:
    """Return the windows, with each drain under its server's present name and addresses.

    A renamed drain gets another key. If nothing changes, the result is ``windows`` itself.
    """
    drains = {
        key: window
        for key, window in windows.items()
        if window.kind == "drain" and _may_follow(normalize_selector(window.subject))
    }
    if not (drains and settings.loadbalancers):
        return windows
    names = _names_in_use(settings)
    followed = [_follow_window(window, names, settings) for window in drains.values()]
    if followed == [*drains.values()]:
        return windows
    others = {key: window for key, window in windows.items() if key not in drains}
    return others | {window.key: window for window in followed}


def _follow_window(window: Window, names_in_use: set[str], settings: Settings) -> Window:
    owners = settings.server_by_address
    if window.scope:
        lbs = settings.lbs_by_dns_name.get(plain_name(window.scope), ())
        owners = {a: server for lb in lbs for a, server in lb.server_by_address.items()}
    subject = window.subject
    if f"{subject}." not in names_in_use:
        if (new_name := _find_owner(window.addresses, owners)) is None:
            # The server was retired, so whichever gets its addresses later is another machine.
            return replace(window, addresses=())
        subject = new_name
    addresses = window.addresses
    present = tuple(address for address, server in owners.items() if server == subject)
    if present and set(present) != set(addresses):
        addresses = present
    former = (s for s in {window.subject, *window.former_subjects} if f"{s}." not in names_in_use)
    return replace(
        window, subject=subject, addresses=addresses, former_subjects=tuple(sorted(former))
    )


def _names_in_use(settings: Settings) -> set[str]:
    names = {f"{server}." for group in settings.servers_by_group.values() for server in group}
    for lb in settings.loadbalancers:
        names.update(lb.addresses_by_host, lb.addresses)
    return names


def _may_follow(selector: str) -> bool:
    """Return whether a selector may be a named server: a name of one label."""
    _, dot, rest = selector.partition(".")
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
    covered = [*(a for _, a in record.exempt), *(c.address for c in record.covered)]
    return _find_owner(covered, owners)


def _find_owner(covered: Iterable[str], owners: Mapping[str, str]) -> str | None:
    """Return the server that has only ``covered`` addresses, given each address's server."""
    addresses = dict.fromkeys(covered)
    unrelated = {server for address, server in owners.items() if address not in addresses}
    # After a renumbering, the latest addresses are the machine's.
    candidates = (owners[address] for address in reversed(addresses) if address in owners)
    return next((server for server in candidates if server not in unrelated), None)
