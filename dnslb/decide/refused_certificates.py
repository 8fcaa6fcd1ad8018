"""Recognizes certificates that no client accepts, once another server of the name has a valid one.

The agents compare the servers' passing checks themselves (`checks.md` 6.18). These two
cases need what only the controller knows, which is whether an address has ever passed, and whether
clients reach the name through a proxy that may accept any certificate:

- an address that has never passed a verified check is down, instead of unknown;
- an unverified check becomes verified, although some servers still have such a certificate.

A certificate from an unknown CA does not count, because the name's clients may trust that CA.
"""

from dnslb.decide.health.votes import VoteDetails
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.checks.check_failure_reason import SELF_SIGNED_NOTICE, SELF_SIGNED_REASON, Reason
from dnslb.model.checks.http_options import DEFAULT_HTTP_OPTIONS
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN


def is_refused_by_clients(monitor: Monitor, reason: Reason) -> bool:
    """Return whether a website check's failure or notice shows such a certificate."""
    options = monitor.http or DEFAULT_HTTP_OPTIONS
    if reason.redirected_to:
        return False
    if reason.kind in ("certificate-name", "untrusted-name"):
        return options.server_name is None  # Otherwise it may be for the name that clients use.
    if reason._replace(status=0) in (SELF_SIGNED_REASON, SELF_SIGNED_NOTICE):
        return options.ca is None  # Otherwise clients may trust each server's own certificate.
    return reason.kind == "certificate-expired"


def failing_by_certificate(lb: LoadBalancer, votes: VoteDetails, quorum: int) -> set[str]:
    """Return the addresses that have never passed, and fail an https check for that reason."""
    auto_checks = lb.auto_checks
    websites = [check for check in auto_checks.checks if check.monitor.kind == "website"]
    if any(check.monitor.protocol == "http" for check in websites):
        return set()  # Clients may use only HTTP.
    addresses = set()
    for check in (check for check in websites if check.address in auto_checks.never_passed):
        index = votes.monitors.index_of[check.monitor]
        is_down = sum(agent_votes[index] == DOWN for agent_votes, _ in votes.ballots) >= quorum
        reasons = filter(None, votes.agent_results(index))
        if is_down and sum(is_refused_by_clients(check.monitor, r) for r in reasons) >= quorum:
            addresses.add(check.address)
    return addresses
