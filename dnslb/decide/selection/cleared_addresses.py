"""Returns a cleared server to each name once that name's check has passed (`drains.md` 8.12).

The votes on an infrequent website check may predate the server's maintenance. The daemon tells the
controller which of them do (`dnslb.daemon.commands.unchecked`), and the name then keeps its current
records. That must cost clients nothing, so the wait applies only while those records need no other
change. If one of their addresses fails or is drained, the unchecked address is published at once.

Only a website whose check interval is above 60 s waits. Each member passes its unchecked names to
its controller as an event, so a store that fails cannot keep a server out of DNS.
"""

from collections.abc import Collection

from dnslb.decide.selection.inputs import SelectionInput
from dnslb.decide.selection.result import DesiredAddresses, RuleEffect
from dnslb.model.balancers.loadbalancer import rtype_of


def wait_for_check(
    lb: SelectionInput,
    selection: DesiredAddresses,
    unchecked: Collection[str],
    working: Collection[str],
    min_published_count: int,
) -> DesiredAddresses:
    """Keep the current records, if they suffice and ``selection`` adds an ``unchecked`` address.

    The other additions wait too, because they may be the same machine in the other address family.
    ``working`` has the healthy addresses that are voted up.
    """
    published = set(lb.dns_addrs or ())
    added = [address for address in selection.addresses if address not in published]
    if selection.rule != "verdict" or set(added).isdisjoint(unchecked):
        return selection
    usable = {c.address for c in lb.candidates if c.address in working and not c.last_resort}
    has_all_families = set(map(rtype_of, published)).issuperset(map(rtype_of, added))
    if not (published <= usable and has_all_families and len(published) >= min_published_count):
        return selection
    unchanged = selection._replace(addresses=lb.in_config_order(published))
    return unchanged.because(RuleEffect.AWAITING_CHECK, added)
