"""Parses the ``[steer."NAME"]`` tables, and checks them against the rest of the configuration."""

import contextlib
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence

from dnslb.config.syntax.errors import ProblemCollector, describe_value
from dnslb.config.syntax.key_spelling import key_typo_hint
from dnslb.config.syntax.toml import FromFile
from dnslb.config.tables.steer_standbys import assign_standby_pools
from dnslb.config.tables.steer_warnings import find_warnings
from dnslb.errors import InvalidValue, Problem
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.names import MARKER_LABEL, plain_name, to_name
from dnslb.model.steering import Clients, Pool, SteeredName, parse_clients
from dnslb.model.typo_hints import POOLS_EXAMPLE

POOLS_MAX = 32
CLIENTS_MAX = 500
"""The limit for one name. By default, PowerDNS stops a Lua record after 1,000 instructions."""
WEIGHT_MAX = 255
"""Route 53's limit. It applies everywhere, so that weights survive a change of provider."""

type ProviderTypes = Callable[[str], Mapping[str, str]]
"""Returns the type of each provider that hosts a name, by the provider's name."""


def read_steer_tables(
    tables: object,
    origin: FromFile,
    loadbalancers: Sequence[LoadBalancer],
    get_providers: ProviderTypes,
    problems: ProblemCollector,
    *,
    isolates_errors: bool,
) -> tuple[tuple[SteeredName, ...], tuple[LoadBalancer, ...]]:
    """Return the steered names and the updated load balancers; record each table's first error.

    With ``isolates_errors``, that error becomes the name's `SteeredName.fault` instead, so that it
    does not keep the pools from failing over.
    """
    if not isinstance(tables, dict):
        problems.error(origin.where(), f'expected tables [steer."NAME"], {describe_value(tables)}')
        return (), tuple(loadbalancers)
    lbs_by_name = {plain_name(lb.name): lb for lb in loadbalancers}
    steered_by_name: dict[str, SteeredName] = {}
    key_by_name: dict[str, str] = {}
    for key, table in tables.items():
        name = key
        try:
            name = to_name(key)
            if name in steered_by_name:
                raise InvalidValue(f"{name} has two [steer] tables")
            steered = SteeredName(name, _read_pools(table))
            _check_pools(steered, lbs_by_name)
            if not steered.is_only_watched:
                _check_policy(steered, lbs_by_name)
                _check_providers(steered, get_providers)
        except InvalidValue as error:
            problem = Problem(origin.where(key), str(error))
            steered = SteeredName(name, (), fault=str(problem))
            if not isolates_errors:
                problems.add(problem)
        steered_by_name[name] = steered
        key_by_name[name] = key
    lbs = assign_standby_pools(
        loadbalancers, steered_by_name.values(), origin.document.values.get("lb")
    )
    lbs_by_name = {plain_name(lb.name): lb for lb in lbs}
    for name, steered in steered_by_name.items():
        if not steered.fault:
            warnings = tuple(find_warnings(steered, lbs_by_name, get_providers(name).values()))
            steered_by_name[name] = steered._replace(warnings=warnings)
            for warning in warnings:
                problems.warn_once(origin.where(key_by_name[name]), warning)
    return tuple(steered_by_name.values()), lbs


def steered_name_by_pool(tables: object) -> dict[str, str]:
    """Return the first name that steers to each pool.

    Errors are left to `read_steer_tables`. A table with one still names its pools, so that their
    checks stay the same.
    """
    name_by_pool: dict[str, str] = {}
    for key, table in tables.items() if isinstance(tables, dict) else ():
        items = table.get("pools") if isinstance(table, dict) else None
        for item in items if isinstance(items, list) else ():
            pool = item.get("name") if isinstance(item, dict) else item
            if isinstance(pool, str):
                with contextlib.suppress(InvalidValue):
                    name_by_pool.setdefault(to_name(pool), to_name(key))
    return name_by_pool


def _read_pools(table: object) -> tuple[Pool, ...]:
    if not isinstance(table, dict):
        raise InvalidValue(f'expected a table [steer."NAME"] with pools, {describe_value(table)}')
    if "pools" not in table and any(isinstance(value, dict) for value in table.values()):
        raise InvalidValue('a name that contains dots must be quoted: write [steer."NAME"]')
    _reject_unknown_keys(table, ("pools",))
    items = table.get("pools")
    if not isinstance(items, list) or not 0 < len(items) <= POOLS_MAX:
        raise InvalidValue(
            f"pools must be a list of 1 to {POOLS_MAX} pools, such as {POOLS_EXAMPLE}"
        )
    return tuple(map(_read_pool, items))


def _reject_unknown_keys(table: Collection[str], known_keys: Sequence[str]) -> None:
    for key in table:
        if key not in known_keys:
            hint = key_typo_hint(key, known_keys) or f"; expected {', '.join(known_keys)}"
            raise InvalidValue(f"unknown key {key[:80]!r}{hint}")


def _read_pool(item: object) -> Pool:
    table = item if isinstance(item, dict) else {"name": item}
    _reject_unknown_keys(table, ("name", "weight", "clients"))
    text = table.get("name", "")
    if not isinstance(text, str) or not text or "://" in text:
        raise InvalidValue(f"each pool needs the name of an [lb] table, {describe_value(text)}")
    name = to_name(text)
    weight = table.get("weight")
    if weight is not None and (type(weight) is not int or not 0 <= weight <= WEIGHT_MAX):
        raise InvalidValue(
            f"the weight of {name} must be a whole number from 0 to {WEIGHT_MAX}, "
            f"{describe_value(weight)}"
        )
    if "clients" not in table:
        return Pool(name, weight)
    if weight is not None:
        raise InvalidValue(f"{name} has both weight and clients; a name can use only one of them")
    return Pool(name, clients=tuple(_read_clients(name, table["clients"])))


def _read_clients(pool: str, items: object) -> Iterator[Clients]:
    if not isinstance(items, list) or len(items) > CLIENTS_MAX:
        raise InvalidValue(f"the clients of {pool} must be a list of at most {CLIENTS_MAX} items")
    for item in items:
        try:
            yield parse_clients(item if isinstance(item, str) else "")
        except InvalidValue as error:
            raise InvalidValue(f"clients of {pool}: {error}, {describe_value(item)}") from None


def _check_pools(steered: SteeredName, lbs_by_name: Mapping[str, LoadBalancer]) -> None:
    if steered.name.partition(".")[0] == MARKER_LABEL:
        raise InvalidValue(f"{steered.name} is reserved for the ownership marker")
    for name, count in Counter(steered.pool_names).items():
        if count > 1:
            raise InvalidValue(f"the pool {name} is listed twice")
        if name == steered.name:
            raise InvalidValue(f"{name} cannot be its own pool")
        if name.startswith("*"):
            raise InvalidValue(f"the wildcard {name} cannot be a pool")
        if name not in lbs_by_name:
            raise InvalidValue(
                f'unknown pool {name}: there is no [lb."{name}"]. To remove a pool, first take it '
                "out of the steering record; see docs/guides/weights-and-geo.md"
            )


def _check_policy(steered: SteeredName, lbs_by_name: Mapping[str, LoadBalancer]) -> None:
    if len({pool.policy for pool in steered.pools}) > 1:
        raise InvalidValue("mixed policies: give every pool a weight, or give every pool clients")
    lbs = (lbs_by_name[pool.name] for pool in steered.used_pools)
    if len({lb.policy.record for lb in lbs if not lb.fault}) > 1:
        raise InvalidValue('either all pools or none must have record = "CNAME"')
    if steered.pools[0].policy == "weight":
        if not steered.used_pools:
            raise InvalidValue("all weights are 0; at least one pool needs a higher weight")
        return
    counts = Counter(steered.all_clients)
    if len(counts) > CLIENTS_MAX:
        raise InvalidValue(f"the pools have more than {CLIENTS_MAX} items in clients altogether")
    for clients, count in counts.items():
        if count > 1:
            raise InvalidValue(f"{clients} is listed twice in clients")
    kinds = steered.client_kinds
    if "aws" in kinds and len(kinds) > 1:
        raise InvalidValue("mixed policies: aws:REGION cannot be combined with other clients")
    if kinds.isdisjoint(("aws", "default")):
        raise InvalidValue('one pool must list "default" in clients, for all other locations')


def _check_providers(steered: SteeredName, get_providers: ProviderTypes) -> None:
    providers = get_providers(steered.name)
    for provider in providers.values():
        if provider not in ("powerdns", "route53"):
            raise InvalidValue(
                f"weight and clients need the provider powerdns or route53, not {provider}; to "
                'watch a record that you maintain, list only the names: pools = ["NAME"]'
            )
        if provider == "powerdns" and "aws" in steered.client_kinds:
            raise InvalidValue("PowerDNS cannot steer by aws:REGION; use continents or countries")
        if provider == "route53" and "network" in steered.client_kinds:
            raise InvalidValue("networks in clients need PowerDNS; use continents or countries")
    for pool in steered.pool_names:
        pool_providers = get_providers(pool)
        if providers.keys() - pool_providers.keys() or (pool_providers and not providers):
            raise InvalidValue(f"{steered.name} and its pool {pool} must be at the same provider")
