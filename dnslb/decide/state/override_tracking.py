"""Tracks what each override matches while the configuration and discovery results change.

An override is stored under the check that its address had, and `find_override` matches it by
address. That alone cannot tell a server with a new check from another server that was given the
address, so `Override.match` records whether the address has been absent in between:

    check ──the check changes──▶ address
      │                             │
      └───the address leaves──▶ nothing ──it returns with another check──▶ returned

The override's own check leads back to "check" from every state.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from dnslb.decide.state.new_provider_overrides import Overrides
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.operator_commands import ANY_SCOPE, Override, OverrideMatch
from dnslb.model.state.decision_settings import Settings


def rematched_overrides(overrides: Overrides, settings: Settings) -> Iterator[Override]:
    """Yield the overrides whose `Override.match` is outdated, with the new value."""
    for one in overrides.values():
        lb = settings.by_name.get(one.lb)
        lbs = settings.loadbalancers if one.lb == ANY_SCOPE else [lb] if lb else []
        matches = (found for each in lbs if (found := _match_in(each, one)) is not None)
        match: OverrideMatch = next(matches, "nothing")
        # While the endpoints are unknown, the address is not known to be absent.
        is_unknown = lb is not None and (lb.fault or (lb.missing and not lb.found))
        if match != one.match and not (match == "nothing" and is_unknown):
            yield replace(one, match=match)


def _match_in(lb: LoadBalancer, override: Override) -> OverrideMatch | None:
    if override.site is not None:
        return "check" if override.site in lb.sites.values() else None
    if override.endpoint in lb.display_names or override.endpoint in lb.addresses:
        return "check"
    if override.kind == "force-up" or override.target not in lb.addresses:
        return None
    return "address" if override.match in ("check", "address") else "returned"
