"""Tracks what each override matches while the configuration and discovery results change.

An override is stored under the check that its address had, and `find_override` matches it by
address. That alone cannot tell a server with a new check from another server that was given the
address, so `Override.match` records whether the address has been absent in between:

    check ──the check changes──▶ address
      │                             │
      └───the address leaves──▶ nothing ──it returns with another check──▶ returned

The override's own check leads back to "check" from every state. An override that is stored under an
address has no check in its key, so it records the ones that it first matches.

Releases up to 0.4.0 track none of this. A drain or force-down that had no effect under one of them
is *stale*: it is "returned" whenever its address is listed, until the command is repeated.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from dnslb.decide.state.new_provider_overrides import Overrides
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.operator_commands import ANY_SCOPE, Override, OverrideMatch
from dnslb.model.state.decision_settings import Settings


def rematched_overrides(overrides_by_key: Overrides, settings: Settings) -> Iterator[Override]:
    """Yield the overrides whose `Override.match` or related fields are outdated, updated."""
    force_ups = (o for o in overrides_by_key.values() if o.kind == "force-up" and not o.match)
    forced_wall = {(override.lb, override.target): override.created_wall for override in force_ups}
    for override in overrides_by_key.values():
        force_up_wall = forced_wall.get((override.lb, override.target), 0.0)
        # An earlier release stored this override, or a later force-up of its address.
        is_legacy = not override.match or override.created_wall < force_up_wall
        updated_override = _rematch_override(override, settings, is_legacy=is_legacy)
        if updated_override != override:
            yield updated_override


def _rematch_override(override: Override, settings: Settings, *, is_legacy: bool) -> Override:
    lb = settings.by_name.get(override.lb)
    if lb and not override.first_checks and override.endpoint in lb.checks_by_address:
        override = replace(override, first_checks=lb.checks_by_address[override.endpoint])
    lbs = settings.loadbalancers if override.lb == ANY_SCOPE else [lb] if lb else []
    match: OverrideMatch = next(filter(None, (_find_match(lb, override) for lb in lbs)), "nothing")
    # While the endpoints are unknown, the address is not known to be absent.
    if lb and (lb.fault or (lb.missing and not lb.found)) and override.target not in lb.addresses:
        return override if match == "nothing" else replace(override, match=match)
    if is_legacy and match != "check" and override.kind != "force-up" and override.site is None:
        return replace(override, is_stale=True, match="returned" if match == "address" else match)
    return override if match == override.match else replace(override, match=match)


def _find_match(lb: LoadBalancer, override: Override) -> OverrideMatch | None:
    if override.site is not None:
        return "check" if override.site in lb.site_by_ip.values() else None
    if (checks := lb.checks_by_address.get(override.target)) is None:
        return None
    if override.is_stale:
        return "returned"
    if override.endpoint in lb.display_names or not {*checks}.isdisjoint(override.first_checks):
        return "check"
    if override.kind == "force-up":
        return None
    return "address" if override.match in ("check", "address") else "returned"
