"""Extends drains and force-downs to providers that were not configured when they were given.

A provider that joins a zone, or is added back, must not publish a server that an operator has taken
out. Each override lists the providers for which it is already decided whether it applies
(`Override.decided_for`). Any other provider of the same DNS name inherits a copy for the same
server: the same address or, in another view, the same check with another address.

The result depends only on the stored state and the configuration, so it is the same after a reload,
a restart and a change of leader.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from dnslb.compat.address_override_encoding import decode_subject, encode_subject
from dnslb.errors import InvalidValue
from dnslb.model.balancers.loadbalancer import Endpoint, LoadBalancer
from dnslb.model.balancers.site_names import site_selector
from dnslb.model.names import plain_name
from dnslb.model.operator_commands import Override
from dnslb.model.state.decision_settings import Settings

Overrides = Mapping[tuple[str, str], Override]


def provider_lbs_by_dns_name(settings: Settings, names: Iterable[str]) -> dict[str, dict[str, str]]:
    """Return the load balancers that share a DNS name with one of ``names``.

    The result has the form ``{DNS name: {provider: load balancer name}}``. A load balancer name may
    have an ``@provider`` suffix.
    """
    by_dns_name: dict[str, dict[str, str]] = {plain_name(name): {} for name in names}
    for name in settings.by_name:
        if (lb_by_provider := by_dns_name.get(plain_name(name))) is not None:
            lb_by_provider[settings.provider_of(name).name] = name
    return by_dns_name


def inherited_overrides(
    overrides_by_key: Overrides, settings: Settings, owned: Collection[str]
) -> tuple[Override, ...]:
    """Return the overrides that must be stored so that newly configured providers inherit them.

    The result has a copy for each new provider, and each original with its `decided_for` updated.
    Once these are stored, another call returns nothing. ``owned`` names the load balancers that
    have records owned by dnslb, whether or not they are still configured.
    """
    providers = provider_lbs_by_dns_name(settings, (lb for lb, _ in overrides_by_key))
    names_missing_provider = {plain_name(name) for name in owned if name not in settings.by_name}
    originals_by_key: dict[tuple[str, str], Override] = {}
    copies: dict[tuple[str, str], Override] = {}
    # Apply the overrides oldest first, so that the newest wins, as if the new provider had been
    # configured when each command was given.
    for override in sorted(overrides_by_key.values(), key=lambda override: override.created_wall):
        if override.kind == "force-up":
            continue
        dns_name = plain_name(override.lb)
        lb_names, decided = providers[dns_name], set(override.decided_for)
        must_record = False
        if not decided:
            # Older releases did not store which providers an override covers, so assume that it
            # covers the current ones. If a provider of this name is currently removed from the
            # configuration, store that assumption now, so that the provider inherits the override
            # when it is added back.
            decided = {p for p, name in lb_names.items() if name in owned or name == override.lb}
            must_record = bool(decided) and dns_name in names_missing_provider
        provider_by_key = {
            (name, subject): provider
            for provider, name in lb_names.items()
            if provider not in decided and name != override.lb
            for subject in _same_server_targets(override, settings.by_name[name], settings)
        }
        if provider_by_key or must_record:
            covered_providers = tuple(sorted({*decided, *provider_by_key.values()}))
            originals_by_key[override.key] = replace(override, decided_for=covered_providers)
        for name, subject in provider_by_key:
            existing_override = overrides_by_key.get((name, subject))
            if existing_override is None or existing_override.created_wall < override.created_wall:
                copy = replace(override, lb=name, endpoint=subject, covered=())
                copies[copy.key] = replace(copy, decided_for=tuple(sorted({*decided, *lb_names})))
    return tuple((originals_by_key | copies).values())


def _same_server_targets(override: Override, lb: LoadBalancer, settings: Settings) -> list[str]:
    """Return the override targets in ``lb`` that refer to the same server as ``override``.

    ``override`` belongs to the load balancer with the same DNS name at another provider.
    """
    if override.endpoint in _override_subjects(lb):
        return [override.endpoint]
    origin_lb = settings.by_name.get(override.lb)
    origin_subjects = {override.endpoint} if origin_lb is None else _override_subjects(origin_lb)
    labels = set()
    if origin_lb is not None and override.endpoint not in origin_subjects:
        labels = {e.label for e in origin_lb.endpoints if e.address == override.target}
    else:
        # A site override is not an endpoint id, so parsing it fails and nothing matches.
        with contextlib.suppress(InvalidValue):
            labels = {Endpoint.from_id(encode_subject(override.endpoint)).label}
    matches = (decode_subject(endpoint.id) for endpoint in lb.endpoints if endpoint.label in labels)
    by_address = [override.endpoint] if override.target in lb.addresses else []
    return [subject for subject in matches if subject not in origin_subjects] + by_address


def _override_subjects(lb: LoadBalancer) -> set[str]:
    """Return everything in a load balancer that an override can name."""
    return {subject for e in lb.endpoints for subject in (e.id, e.address, site_selector(e.site))}
