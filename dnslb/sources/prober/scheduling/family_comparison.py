"""Finds the IPv4 passes that do not show that a website has failed over IPv6 alone.

When a website has failed on all of its IPv6 addresses, the agent checks it over IPv4 at once. When
it recovers over IPv4, the agent checks its failed IPv6 addresses (`checks.md` 6.13).

The controller deletes a name's AAAA record once IPv4 has worked for a while without IPv6. Each
address has its own queue of website checks, so in an outage of both families one result may lag
behind the other for longer than that. The agent therefore reports an IPv4 vote as `UNCOMPARED`:

- until the check has passed that a failure over IPv6 has prompted;
- after it has recovered, until the failed IPv6 checks have run again;
- while it passes a simpler request than the one that fails over IPv6.

The controller keeps the AAAA record meanwhile. A port that is down is compared by the port checks,
which need no turns.
"""

from dnslb.model.balancers.auto_checks.kinds import is_website_check
from dnslb.model.balancers.auto_checks.responses import is_application_failure
from dnslb.model.votes.health import DOWN
from dnslb.sources.prober.scheduling.addresses import Addresses
from dnslb.sources.prober.scheduling.probe import IN_FLIGHT, Probe
from dnslb.sources.prober.scheduling.redirect_trials import is_redirect_status
from dnslb.sources.prober.scheduling.report import ReportDraft


class FamilyComparison:
    """Keeps `Vote.is_uncompared` up to date, in the votes and in the next report."""

    def __init__(self, addresses: Addresses, report: ReportDraft) -> None:
        self._addresses = addresses
        self._report = report

    def update(self, website: Probe, now: float) -> None:
        """Compare a website's checks, after one has a new result or has been prompted."""
        if not website.other_family or _is_detecting(website):
            return
        ipv4, ipv6 = website.siblings, website.other_family
        if website.is_ipv6:
            ipv4, ipv6 = ipv6, ipv4
        failed = [p for p in ipv6 if p.vote.value == DOWN and not self._addresses.awaits_port(p)]
        for probe in ipv4:
            is_uncompared = _is_uncompared(probe, failed)
            if is_uncompared != probe.vote.is_uncompared:
                probe.vote.is_uncompared = is_uncompared
                self._report.update(probe, now)


def _is_detecting(website: Probe) -> bool:
    """Return whether detection still needs the notice that `UNCOMPARED` would replace."""
    return is_website_check(website.monitor) and website.monitor.usual_statuses is None


def _is_uncompared(ipv4: Probe, failed_ipv6: list[Probe]) -> bool:
    if ipv4.vote.value == DOWN or not failed_ipv6:
        return False
    if ipv4.is_confirming:
        has_passed_since = all(p.vote.changed_at < ipv4.vote.passed_at for p in failed_ipv6)
        return ipv4.vote.is_uncompared or not has_passed_since
    if ipv4.vote.state != "up" and ipv4.has_result:
        return False  # The operator needs to know why it is inconclusive.
    return any(
        _awaits_new_result(ipv4, ipv6)
        or _has_recovered_since(ipv4, ipv6)
        or _passes_simpler_request(ipv4, ipv6)
        for ipv6 in failed_ipv6
    )


def _awaits_new_result(ipv4: Probe, ipv6: Probe) -> bool:
    """Return whether the IPv4 result is older than the failure, and a new one is on its way."""
    is_on_its_way = ipv4.is_result_required or ipv4.state in IN_FLIGHT
    return is_on_its_way and ipv4.result_started_at < ipv6.vote.changed_at


def _has_recovered_since(ipv4: Probe, ipv6: Probe) -> bool:
    return ipv6.may_restore_ipv6 and (
        ipv6.is_confirming or ipv4.vote.recovered_at > ipv6.result_started_at
    )


def _passes_simpler_request(ipv4: Probe, ipv6: Probe) -> bool:
    """Return whether the IPv4 check stops short of the application that fails over IPv6."""
    if (
        not ipv4.has_result
        or ipv6.vote.reason is None
        or not is_application_failure(ipv6.vote.reason)
    ):
        return False
    if ipv6.query is not None and ipv6.query.is_failing and not ipv4.has_passed_query:
        return True  # A cache may have served it.
    is_followed = ipv6.redirect is not None and ipv6.redirect.is_following
    return is_followed and is_redirect_status(ipv4.status)
