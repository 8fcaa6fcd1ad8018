"""Names the agents that lack or cannot run a check, where that leaves it without a majority."""

from collections.abc import Sequence

from dnslb.api.text import join_limited, join_words, plural
from dnslb.decide.health.votes import VoteTally
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.votes.health import UNKNOWN

_AGENTS_SHOWN_MAX = 3


def describe_unable_agents(votes: VoteTally, index: int, check_text: str = "this check") -> str:
    """Say which agents lack or cannot run a check; "" if the others can form a majority."""
    if votes.states[index] != UNKNOWN:
        return ""
    if votes.awaits_rollout(index):
        names = sorted(votes.details.lacking_agents(index))
        if len(names) == 1:
            return f"the configuration of {names[0]} does not have {check_text}"
        name_list = join_words(names) if len(names) <= _AGENTS_SHOWN_MAX else _join_agents(names)
        return f"the configurations of {name_list} do not have {check_text}"
    names = votes.details.unable_agents(index)
    if not names or 2 * len(names) < votes.voter_count(index):
        return ""
    noun = "agent" if len(names) == 1 else "agents"
    return f"{noun} {_join_agents(names)} (Go healthagent) cannot run {check_text}"


def _join_agents(names: Sequence[str]) -> str:
    return join_limited(sorted(names), _AGENTS_SHOWN_MAX, keep_dots=True)


def describe_unsupported_checks(lb: LoadBalancer, indexes: Sequence[int], votes: VoteTally) -> str:
    """Name a load balancer's first such check, and the agents; "" if there is none.

    ``indexes`` has the monitor index of each endpoint.
    """
    positions = [p for p, index in enumerate(indexes) if describe_unable_agents(votes, index)]
    if not positions:
        return ""
    endpoint = lb.endpoints[positions[0]]
    check_text = f"the check {endpoint.monitor.url}"
    if endpoint in lb.auto_checks.checks:
        check_text = f"the auto-detected check of {endpoint.address}"
    if other_count := len({lb.endpoints[position].address for position in positions}) - 1:
        check_text += f", nor a check of {plural(other_count, 'other address', 'other addresses')}"
    return describe_unable_agents(votes, indexes[positions[0]], check_text)
