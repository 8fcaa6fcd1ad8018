"""Supports split-horizon DNS, where one name has different addresses at different providers.

An endpoint lists them in a table: ``address = { inside = "10.0.0.1", outside = "192.0.2.1"
}``. ``target``, ``fallback`` and ``endpoints-from`` accept such tables too. Each provider gets its
own load balancer (see `dnslb.model.names`), and this module derives its table.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from dnslb.config.tables.table_keys import FROM
from dnslb.model.typo_hints import typo_hint

NOT_PUBLISHED = object()
"""Placeholder for an endpoint that a provider does not publish."""


def table_for_provider(table: Mapping[str, Any], provider: str) -> dict[str, Any]:
    """Return a load balancer's table with all per-provider values resolved for ``provider``."""
    provider_table = dict(table)
    if isinstance(endpoints := table.get("endpoints"), list):
        provider_table["endpoints"] = [_endpoint_for(endpoint, provider) for endpoint in endpoints]
    if isinstance(fallback := table.get("fallback"), dict):
        provider_table["fallback"] = fallback.get(provider, [])
    if isinstance(sources := table.get(FROM), dict):
        del provider_table[FROM]
        if provider in sources:
            provider_table[FROM] = sources[provider]
        elif provider_table.get("endpoints", []) == []:
            provider_table["endpoints"] = [NOT_PUBLISHED]
    return provider_table


def _published_key(endpoint_table: Mapping[str, Any]) -> str:
    """Return the key of an endpoint's table that says what is published."""
    return "target" if "target" in endpoint_table else "address"


def _endpoint_for(endpoint: Any, provider: str) -> Any:
    addresses = endpoint.get(_published_key(endpoint)) if isinstance(endpoint, dict) else None
    if not isinstance(addresses, dict):
        return endpoint
    if provider not in addresses:
        return NOT_PUBLISHED
    return {**endpoint, _published_key(endpoint): addresses[provider]}


def has_published_endpoints(table: Mapping[str, Any]) -> bool:
    """Return whether a load balancer has any endpoint to publish at one provider.

    ``table`` is the load balancer's table for that provider, from `table_for_provider`.
    """
    endpoints = table.get("endpoints")
    all_omitted = isinstance(endpoints, list) and all(entry is NOT_PUBLISHED for entry in endpoints)
    return FROM in table or not (endpoints and all_omitted)


def find_split_horizon_errors(
    table: Mapping[str, Any], providers: Sequence[str]
) -> Iterator[tuple[str | int, str]]:
    """Yield the key or endpoint index and the message of each error in per-provider tables."""
    endpoints = table.get("endpoints")
    entries: list[tuple[str | int, object]] = [(key, table.get(key)) for key in ("fallback", FROM)]
    if isinstance(endpoints, list):
        for i, item in enumerate(endpoints):
            entries.append((i, item.get(_published_key(item)) if isinstance(item, dict) else None))
    for location, values_by_provider in entries:
        if not isinstance(values_by_provider, dict):
            continue
        feature = "per-provider discovery sources" if location == FROM else "per-provider addresses"
        if not any(providers):
            message = (
                f"{feature} require a [provider.NAME] table that manages this name; add one, "
                "such as [provider.inside], and list this name's zone in its zones key"
            )
            yield location, message
        elif not values_by_provider:
            yield location, f"expected {feature} ({', '.join(providers)}), found none"
        for provider in values_by_provider:
            if any(providers) and provider not in providers:
                hint = typo_hint(provider, providers) or f"; expected {' or '.join(providers)}"
                yield location, f"{provider[:80]!r} is not a provider of this load balancer{hint}"
