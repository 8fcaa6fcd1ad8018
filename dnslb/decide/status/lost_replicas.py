"""Finds the failures that leave a name with `enough` or `role` with a single server.

Such a name is healthy although some checks fail, because replicas fail theirs. A server that does
not respond is no replica, however, and could not take over.
"""

from collections.abc import Iterable

from dnslb.api.legacy_text import is_service_failure
from dnslb.api.server_names import group_by_server
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.views.ipv4_loss import only_ipv4
from dnslb.model.views.status import DownAddress


def find_lost_replicas(
    lb: LoadBalancer, check_errors: Iterable[tuple[DownAddress, Reason]], excluded: frozenset[str]
) -> set[str]:
    """Return the addresses whose service has failed, if that leaves one server that responds.

    ``excluded`` has the addresses that are drained or forced down, which do not count.
    """
    failed = {down.address for down, reason in check_errors if _is_lost(lb, reason)}
    if not failed:
        return failed
    addresses = [address for address in lb.addresses if address not in excluded]
    # Many clients have only IPv4, and an unnamed IPv6 address may be the same machine.
    servers = group_by_server(only_ipv4(addresses) or addresses, lb.server_by_address).values()
    remaining_count = sum(not failed.issuperset(server) for server in servers)
    return failed if remaining_count == 1 < len(servers) else set()


def _is_lost(lb: LoadBalancer, reason: Reason) -> bool:
    # Pacemaker starts a service only on the active node. If the checks cannot report a role, a
    # closed port is therefore how a working standby looks.
    if reason.kind == "refused" and not _can_report_role(lb):
        return False
    return is_service_failure(str(reason))


def _can_report_role(lb: LoadBalancer) -> bool:
    monitors = (endpoint.monitor for endpoint in lb.endpoints)
    return lb.role is not None or any(m.protocol != "tcp" or m.has_script for m in monitors)
