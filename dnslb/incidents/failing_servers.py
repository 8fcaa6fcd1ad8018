"""Finds the servers of a page on which most websites fail, and follows that failure. No I/O.

If a database fails under 2,000 websites, the checks need half an hour to find them all. The page
reports that most websites on its servers fail, and then stands for every name that has not passed
there since. The incident stores those that have, so a restart or a new leader changes nothing.

The evidence is that at least seven websites have failed on an address since the outage began, and
that they are at least 70% of those checked there since then. It is also enough that 70% of all its
websites are down. A name joins the page only if all of its failed addresses are such addresses.
`website_results.py` knows which websites have passed.

The failure is over when `SAMPLE_COUNT` of the page's names or all of them have recovered. It is
also over when more names have passed than are down or unknown, or more than `PASSED_NAMES_MAX`.
"""

import math
from collections.abc import Collection, Iterable

from dnslb.incidents.problems import Problem
from dnslb.incidents.website_results import WebsiteResults
from dnslb.model.balancers.auto_checks.rates import OUTAGE_COUNT, SAMPLE_COUNT
from dnslb.model.current_time import Now
from dnslb.model.state.notified_incidents import FailingServers

PASSED_NAMES_MAX = 1000
"""How many names that have passed are stored. With more, further names open another incident."""


def find_failing_servers(
    firing: Iterable[Problem], rang_mono: float, results: WebsiteResults, now: Now
) -> FailingServers | None:
    """Return the servers of a page on which most websites fail, if more may still be found."""
    failures = [p for p in firing if p.is_server_failure and p.severity == "critical"]
    began_wall = min((p.failed_wall for p in failures if p.failed_wall > -math.inf), default=None)
    if began_wall is None:
        return None
    failed = sorted({address for problem in failures for address in problem.addresses})
    # This runs every second, so the cheap tests come first.
    candidates = [address for address in failed if results.count_down(address) >= OUTAGE_COUNT]
    unfinished = {a for a in candidates if results.has_unchecked(a, began_wall, now)}
    if not unfinished:
        return None
    addresses = tuple(a for a in candidates if results.are_most_failing(a, began_wall, now))
    if unfinished.isdisjoint(addresses):
        return None
    rang_wall = now.wall - (now.mono - rang_mono)
    return FailingServers(addresses, results.describe_servers(addresses), rang_wall)


def follow_failing_servers(
    servers: FailingServers, recovered_names: Collection[str], results: WebsiteResults, now: Now
) -> FailingServers | None:
    """Return ``servers`` with the names that have passed since; None if their failure is over."""
    elapsed_s = now.wall - servers.since_wall
    if elapsed_s < 0:  # The wall clock was set back, so further passes would go unnoticed.
        return None
    if len(recovered_names) >= SAMPLE_COUNT:
        return None
    passed = results.passed_names(servers.addresses, now.mono - elapsed_s, now)
    passed.update(servers.passed_names, recovered_names)
    if len(passed) == len(servers.passed_names):
        return servers  # A new process may not have evaluated the failed names yet.
    if len(passed) > min(results.count_not_up(servers.addresses), PASSED_NAMES_MAX):
        return None
    return servers._replace(passed_names=tuple(sorted(passed)))
