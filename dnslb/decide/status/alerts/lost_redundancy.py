"""Decides whether a name that still works is short of working servers, and how urgent that is."""

from collections.abc import Iterable

from dnslb.api.server_names import group_by_server
from dnslb.decide.status.lost_replicas import find_lost_replicas
from dnslb.model.balancers.loadbalancer import rtype_of
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.ipv4_loss import only_ipv4
from dnslb.model.views.status import LoadBalancerView

NEVER_PASSED_TEXT = "left DNS without ever having passed a health check"
FIREWALL_STEP = "check that no firewall blocks the agents"


def may_be_firewalled(view: LoadBalancerView) -> bool:
    """Return whether a working name has lost most of its addresses before they ever passed."""
    return view.lost_most_without_pass and view.state == "degraded" and not view.may_have_replicas


def is_short_of_servers(view: LoadBalancerView, settings: Settings) -> bool:
    """Return whether failures have left a name with too few servers, and no threshold is set.

    That is so with one server, with fewer than half of the undrained ones, or with fewer than
    `min-published`. For a name with `enough` or `role` only the first applies, and a replica counts
    as a server although it fails its check.
    """
    if not _has_default_warnings(view, settings):
        return False
    if view.may_have_replicas:
        lost = find_lost_replicas(view.config, view.check_errors, view.excluded)
        return bool(lost) and not _has_other_alert(view, only_ipv4(lost) or lost)
    if view.rule == "min-published" and any(d.address in view.desired for d in view.down_addresses):
        return True
    addresses = [address for address in view.addresses if address not in view.excluded]
    without_ipv6 = [address for address in addresses if rtype_of(address) != "AAAA"]
    # Many clients have only IPv4, and an unnamed IPv6 address may be the same machine.
    essential = without_ipv6 or addresses
    failed_count, other_count = _count_servers(view, essential)
    if failed_count and other_count == 1 and not _has_other_alert(view, essential):
        return True
    # The agents may have no IPv6, and `family-down` reports the loss of all those addresses.
    if "AAAA" in map(rtype_of, view.healthy):
        failed_count, other_count = _count_servers(view, addresses)
    return failed_count > other_count


def has_moved_to_standby(view: LoadBalancerView, settings: Settings) -> bool:
    """Return whether failures have moved a name's addresses to a standby, and no threshold is set.

    The guard does not hold that move, however many names make it, so the operator must hear of it.
    """
    if not _has_default_warnings(view, settings) or view.config.policy.is_cname:
        return False
    if view.may_have_replicas:
        return False
    primaries = view.config.preferred_addresses
    has_failed = any(down.address in primaries for down in view.down_addresses)
    has_left = primaries.isdisjoint(view.desired)
    return has_failed and has_left and not _has_other_alert(view, primaries)


def _has_default_warnings(view: LoadBalancerView, settings: Settings) -> bool:
    """Return whether a working name has failures that the default thresholds apply to."""
    if view.state != "degraded" or not view.down_addresses:
        return False
    if view.name not in settings.by_name:
        return False
    return not (settings.warn_below or settings.is_warn_below_set)


def _has_other_alert(view: LoadBalancerView, addresses: Iterable[str]) -> bool:
    """Return whether a failed address is reported as unstable, or its withdrawal as outstanding."""
    unstable = {failures.address for failures in view.repeated_failures}
    reported = {d.address for d in view.down_addresses if d.published or d.address in unstable}
    return not reported.isdisjoint(addresses)


def _count_servers(view: LoadBalancerView, addresses: Iterable[str]) -> tuple[int, int]:
    """Return the number of servers on which all these addresses have failed, and of the others."""
    servers = group_by_server(addresses, view.server_by_address).values()
    down_addresses = {down.address for down in view.down_addresses}
    failed_count = sum(map(down_addresses.issuperset, servers))
    return failed_count, len(servers) - failed_count
