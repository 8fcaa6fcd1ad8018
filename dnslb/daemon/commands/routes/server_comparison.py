"""Compares a drained or cleared server with the other servers of its names. No I/O."""

from collections.abc import Collection, Iterable
from enum import Enum, auto

from dnslb.api.server_names import server_of
from dnslb.daemon.commands.routes.affected_records import Record
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.views.ipv4_loss import only_ipv4
from dnslb.model.views.status import ControllerStatus, LoadBalancerView


class Excuse(Enum):
    """The reason why ``clear --wait`` does not wait for a server in one of its names."""

    HAS_ENOUGH = auto()
    FAILS_EVERYWHERE = auto()
    UNCHECKED = auto()  # the first check since a restart is still queued


def names_that_need(records: Iterable[Record]) -> list[str]:
    """Return the names with an outage that one of these drained addresses would end."""
    return sorted({r.name for r in records if r.lb_view and _is_needed(r.lb_view, r.address)})


def _is_needed(lb: LoadBalancerView, address: str) -> bool:
    if lb.state == "down" or lb.has_ipv4_outage:
        return any(a == address and override.kind == "drain" for a, override in lb.overridden_up)
    if not lb.failing_since or address in lb.failing_since or lb.passing_removed:
        return False
    # Clients already have the outage while `down-after` keeps the failed addresses in service.
    alternatives = set(lb.addresses) - lb.excluded
    if rtype_of(address) == "A":
        alternatives = only_ipv4(alternatives) or alternatives
    overridden = [(view, view.override.kind) for view in lb.endpoints if view.override]
    forced_up = {view.endpoint.address for view, kind in overridden if kind == "force-up"}
    is_drained_and_up = any(
        view.endpoint.address == address and kind == "drain" and view.verdict.state == "up"
        for view, kind in overridden
    )
    return is_drained_and_up and alternatives <= lb.failing_since.keys() - forced_up


def is_failing(record: Record) -> bool:
    """Return whether the address is voted down, even if `down-after` still keeps it in service."""
    return record.lb_view is not None and record.address in record.lb_view.failing_since


def find_excuses(
    status: ControllerStatus, records: Collection[Record]
) -> dict[tuple[str, str], Excuse]:
    """Return, by name and address, the cleared ``records`` that do not count against their server.

    Only a server that works in some name is excused: otherwise it may not have started.
    """
    cleared = {record.address for record in records}
    excuses = {
        (r.name, r.address): excuse
        for r in records
        if (excuse := _excuse_of(r.checked_record, cleared))
    }
    if not excuses:
        return {}
    servers = status.server_by_address
    working = {
        server_of(address, servers)
        for lb in status.loadbalancers.values()
        for address in lb.healthy.difference(lb.failing_since)
    }
    return {
        (name, address): excuse
        for (name, address), excuse in excuses.items()
        if server_of(address, servers) in working
    }


def _excuse_of(record: Record, cleared: Collection[str]) -> Excuse | None:
    lb = record.lb_view
    if lb is None or record.address in lb.excluded:
        return None
    if not is_failing(record):
        has_no_result = all(view.verdict.state == "unknown" for view in record.endpoints)
        return Excuse.UNCHECKED if has_no_result and lb.awaits_page_checks else None
    # A name that has lost its last replica is degraded, although it has enough addresses.
    has_enough = lb.state in ("healthy", "degraded") and 0 < lb.config.enough <= len(lb.healthy)
    if has_enough and record.address not in lb.healthy:
        return Excuse.HAS_ENOUGH
    others = (address for address in lb.addresses if address not in cleared)
    has_other_server = any(_is_other_server(lb, record.address, other) for other in others)
    checked = {view.endpoint.address for view in lb.endpoints if not view.followed_addresses}
    if has_other_server and lb.failing_since.keys() >= checked:
        return Excuse.FAILS_EVERYWHERE
    return None


def _is_other_server(lb: LoadBalancerView, address: str, other: str) -> bool:
    """Return whether two addresses belong to different servers.

    Without server names, an address of the other family may be the same machine.
    """
    servers = lb.server_by_address
    if address in servers and other in servers:
        return servers[address] != servers[other]
    return rtype_of(address) == rtype_of(other)
