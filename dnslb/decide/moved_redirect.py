"""Lets an auto-detected check accept a redirect whose target has moved to other servers.

A check follows a redirect to ``www`` on the same server. Once ``www`` is hosted elsewhere, the
redirect is all that clients need from that server. The agents look the target up
(`dnslb.sources.prober.moved_targets`). This is the only way in which a check is relaxed without
``learn``; `dnslb.decide.stronger_checks` undoes it if the servers return a page there again.
"""

from collections import Counter

from dnslb.decide.health.votes import VoteDetails
from dnslb.model.balancers.auto_checks.detected import StoredAutoCheck
from dnslb.model.balancers.auto_checks.responses import is_page_status
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN


def accept_moved_redirect(
    lb: LoadBalancer, stored: StoredAutoCheck, votes: VoteDetails, quorum: int, now_wall: float
) -> StoredAutoCheck | None:
    """Return the check that accepts the redirect, if its target has left all of the servers."""
    if _expects_own_response(lb.auto_checks.servers[0].monitor):
        return None
    monitors = (check.monitor for check in lb.auto_checks.checks)
    pages = [m for m in monitors if m.kind == "website" and m.protocol == stored.check.protocol]
    indexes = [votes.monitors.index_of[page] for page in pages]
    target = next(filter(None, (_moved_target(index, votes, quorum) for index in indexes)), "")
    if not target or not all(_lacks_target(index, stored, votes, quorum) for index in indexes):
        return None
    return stored._replace(
        check=stored.check._replace(leads_to=target),
        detected_wall=now_wall,
        # With a new generation, the agents forget that these servers have hosted the target.
        generation=stored.generation + 1,
    )


def _expects_own_response(server: Monitor) -> bool:
    """Return whether the operator has configured a response that the redirect does not give."""
    has_body = server.http is not None and bool(server.http.body)
    return server.path != "/" or server.has_own_expect or has_body


def _moved_target(index: int, votes: VoteDetails, quorum: int) -> str:
    """Return the redirect target that a quorum of agents has found to have moved, if any."""
    failures = filter(None, votes.agent_results(index))
    counts = Counter(failure.leads_to for failure in failures if failure.cause == "moved")
    return next((target for target, count in counts.items() if count >= quorum), "")


def _lacks_target(index: int, stored: StoredAutoCheck, votes: VoteDetails, quorum: int) -> bool:
    """Return whether a server fails, or passes only with a redirect that is already accepted."""
    if sum(agent_votes[index] == DOWN for agent_votes, _ in votes.ballots) >= quorum:
        return True
    has_page = any(is_page_status(notice.status) for notice in votes.notices(index))
    return bool(stored.check.leads_to) and len(votes.passes(index)) >= quorum and not has_page
