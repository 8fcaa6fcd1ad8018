"""Notes which servers are working through their first page checks."""

from collections.abc import Iterable, Iterator

from dnslb.decide.health.votes import VoteTally
from dnslb.model.balancers.auto_checks.rates import is_infrequent_page_check
from dnslb.model.votes.health import UNKNOWN, UP


def hosts_with_first_responses(
    old_tally: VoteTally, tally: VoteTally, changed_indexes: Iterable[int]
) -> Iterator[str]:
    """Yield the host of each infrequent page whose health an HTTP response has just made known."""
    monitors = tally.details.monitors.monitors
    for index in changed_indexes:
        is_first_result = old_tally.states[index] == UNKNOWN and tally.states[index] != UNKNOWN
        if is_first_result and is_infrequent_page_check(monitors[index]):
            reason = tally.details.down_reason(index)
            if tally.states[index] == UP or (reason is not None and reason.status):
                yield monitors[index].host
