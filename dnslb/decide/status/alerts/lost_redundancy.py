"""Decides whether a name that still works has lost most of its servers, and how urgent that is."""

from __future__ import annotations

from dnslb.api.server_names import group_by_server
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import LoadBalancerView

NEVER_PASSED_TEXT = "left DNS without ever having passed a health check"
FIREWALL_STEP = "check that no firewall blocks the agents"


def may_be_firewalled(view: LoadBalancerView) -> bool:
    """Return whether a working name has lost most of its addresses before they ever passed."""
    return view.lost_most_without_pass and view.state == "degraded" and not view.may_have_replicas


def has_lost_most_servers(view: LoadBalancerView, settings: Settings) -> bool:
    """Return whether over half of the undrained servers have failed, and no threshold is set.

    A server has failed if all of its addresses have. IPv6 addresses are ignored while none is
    healthy, because the agents may have no IPv6; `family-down` reports their loss. A name with
    `enough` or `role` is exempt, because its working replicas fail their checks.
    """
    if view.state != "degraded" or len(view.down_addresses) < 2:
        return False
    if view.name not in settings.by_name or view.may_have_replicas:
        return False
    if settings.warn_below or settings.is_warn_below_set:
        return False
    addresses = [address for address in view.addresses if address not in view.excluded]
    if "AAAA" not in map(rtype_of, view.healthy):
        addresses = [address for address in addresses if rtype_of(address) != "AAAA"]
    servers = group_by_server(addresses, view.server_by_address).values()
    down_addresses = {down.address for down in view.down_addresses}
    failed_count = sum(map(down_addresses.issuperset, servers))
    return 2 * failed_count > len(servers)
