"""Extends the drain or force-down of an address to names that get this address later.

A command for an address without ``--lb`` stores one override per load balancer, and one of these
lists the load balancers that the command has covered (`Override.covered`). Any other load balancer
with that address inherits a copy and joins the list, so an override that the operator has cleared
with ``--lb`` does not come back.

The result depends only on the stored state and the configuration, so it is the same after a reload,
a restart and a change of leader.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from dnslb.compat.address_override_encoding import decode_subject
from dnslb.decide.state.new_provider_overrides import Overrides, provider_lbs_by_dns_name
from dnslb.model.balancers.loadbalancer import Endpoint, LoadBalancer
from dnslb.model.names import plain_name
from dnslb.model.operator_commands import Override
from dnslb.model.state.decision_settings import Settings


def override_key(lb: LoadBalancer, endpoint: Endpoint) -> tuple[str, str]:
    """Return the key under which an override of this endpoint is stored.

    With an auto-detected check, the key has the address, because the check may change. In a CNAME
    load balancer, it has the target.
    """
    if lb.policy.is_cname or endpoint in lb.visits.checks:
        return lb.name, endpoint.address
    # When the state is loaded, an endpoint id that encodes a bare address is converted to that
    # address. Convert it here too, so that the override has the same key after a restart.
    return lb.name, decode_subject(endpoint.id)


def overrides_for_later_names(overrides: Overrides, settings: Settings) -> Iterator[Override]:
    """Yield the overrides that must be stored so that later names inherit them.

    These are the copies, and each original whose `Override.covered` changes. That list is emptied
    once no name has the address, or a newer command was given for it.
    """
    originals = sorted((o for o in overrides.values() if o.covered), key=lambda o: o.created_wall)
    last_by_ip = {override.address: override for override in originals}
    keys_by_address = _keys_by_address(set(last_by_ip), settings) if last_by_ip else {}
    # A load balancer with a configuration error may still have the address.
    is_config_complete = not any(lb.fault for lb in settings.loadbalancers)
    for override in originals:
        is_unused = is_config_complete and not keys_by_address[override.address]
        if is_unused or override.kind == "force-up" or override is not last_by_ip[override.address]:
            yield replace(override, covered=())
            continue
        lb_names = set(override.covered)
        if new_keys := [key for key in keys_by_address[override.address] if key[0] not in lb_names]:
            yield replace(override, covered=tuple(sorted(lb_names.union(lb for lb, _ in new_keys))))
            yield from _override_copies(override, new_keys, overrides, settings)


def _keys_by_address(addresses: set[str], settings: Settings) -> dict[str, list[tuple[str, str]]]:
    keys_by_address: dict[str, list[tuple[str, str]]] = {address: [] for address in addresses}
    for lb in settings.loadbalancers:
        for endpoint in lb.endpoints:
            if endpoint.address in keys_by_address:
                keys_by_address[endpoint.address].append(override_key(lb, endpoint))
    return keys_by_address


def _override_copies(
    original: Override, keys: list[tuple[str, str]], overrides_by_key: Overrides, settings: Settings
) -> Iterator[Override]:
    """Yield a copy of ``original`` for each of ``keys`` that has no override at least as new."""
    providers = provider_lbs_by_dns_name(settings, (lb for lb, _ in keys))
    for lb, subject in keys:
        existing_override = overrides_by_key.get((lb, subject))
        if existing_override is None or existing_override.created_wall < original.created_wall:
            yield replace(
                original,
                lb=lb,
                endpoint=subject,
                decided_for=tuple(sorted(providers[plain_name(lb)])),
                covered=(),
                is_for_later_name=True,
                first_checks=(),
                is_stale=False,
            )
