"""Filtering and sorting of endpoints for display. No I/O."""

from collections.abc import Callable, Sequence

from dnslb.api.codec import from_time
from dnslbctl.errors import Refused
lazy from dnslb.api import messages

type Endpoints = Sequence[messages.Endpoint]

SITE_PREFIX = "site:"


def filter_endpoints(
    endpoints: Endpoints, states: Sequence[str], sites: Sequence[str]
) -> Endpoints:
    """Return the endpoints that are in one of `states` and at one of `sites`.

    An empty filter matches everything. Raises `Refused` for a site that has no endpoints.
    """
    sites = [site.casefold().removeprefix(SITE_PREFIX) for site in sites]
    names = {site.casefold() for endpoint in endpoints if (site := endpoint["site"])}
    for site in sites:
        if site not in names:
            names_text = ", ".join(sorted(names))
            hint = f"the sites are {names_text}" if names else "no endpoint has a site"
            raise Refused(f"no endpoints at site {site!r}; {hint}")
    return [
        endpoint
        for endpoint in endpoints
        if (not states or not _matching_state_filters(endpoint).isdisjoint(states))
        and (not sites or (endpoint["site"] or "").casefold() in sites)
    ]


def _matching_state_filters(endpoint: messages.Endpoint) -> set[str]:
    """Return the --state values that match an endpoint: its health state and any override."""
    states: set[str] = {endpoint["state"]}
    if override := endpoint["override"]:
        states.add("drained" if override["kind"] == "drain" else "forced")
    return states


RANK_HEALTHY = 7
"""The rank of an endpoint that needs no attention."""


def urgency_rank(
    state: str,
    counts_as: str,
    priority: int,
    *,
    is_published: bool,
    is_overridden: bool,
    has_down_vote: bool,
    is_settled: bool,
) -> int:
    """Return an endpoint's sort rank: the lower it is, the sooner it needs attention.

    `RANK_HEALTHY` means that nothing is wrong. Overridden endpoints rank after failures, because
    the operator already knows about them. `is_settled` means that no change of `counts_as` is
    pending.
    """
    if is_overridden:
        return 5
    if state == "down" and counts_as == "living" and is_settled:
        # The check is down but needs no attention, because the same address is up at another
        # priority.
        return RANK_HEALTHY
    if state == "down":
        return 0 if is_published else 1
    if state == "unknown":
        # The agents have no majority, so a single down vote is the only sign of a failure.
        return 2 if has_down_vote else 3
    if counts_as != "living":
        return 4
    is_expected = is_published or priority > 0  # a standby is expected to be out of DNS
    return RANK_HEALTHY if is_expected and not has_down_vote else 6


def endpoint_urgency(endpoint: messages.Endpoint) -> int:
    """Return the sort rank (see `urgency_rank`) of an endpoint from the control API."""
    return urgency_rank(
        endpoint["state"],
        endpoint["counts_as"],
        endpoint["priority"],
        is_published=endpoint["published"],
        is_overridden=endpoint["override"] is not None,
        has_down_vote=any(vote["vote"] == "down" for vote in endpoint["votes"].values()),
        is_settled=endpoint["settles_at"] is None,
    )


_SORT_KEY_FUNCTIONS: dict[str, Callable[[messages.Endpoint], object]] = {
    "name": lambda endpoint: endpoint["lb"],
    "state": endpoint_urgency,
    "since": lambda endpoint: -from_time(endpoint["since"]),
    "site": lambda endpoint: endpoint["site"] or "\U0010ffff",
}


def sort_endpoints(endpoints: Endpoints, sort_keys: Sequence[str]) -> Endpoints:
    """Sort endpoints stably by each of `sort_keys` in turn.

    "state" puts the worst first, and "since" the most recently changed.
    """
    for sort_key in reversed(sort_keys):
        endpoints = sorted(endpoints, key=_SORT_KEY_FUNCTIONS[sort_key])  # type: ignore[arg-type]
    return endpoints
