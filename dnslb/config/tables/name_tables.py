"""Parses the ``[discover."DOMAIN"]`` tables, below which teams declare their own names."""

from dataclasses import replace

from dnslb.config.syntax.errors import describe_value, format_key_path
from dnslb.config.syntax.toml import FromFile
from dnslb.config.syntax.toml_values import toml_value
from dnslb.config.tables.http_options import health_check_secrets
from dnslb.config.tables.loadbalancers import LoadBalancerReader
from dnslb.config.tables.table_keys import (
    DISCOVER_FROM,
    DISCOVER_KEYS,
    FROM,
    NEW_NAME_KEYS,
    ClientCertificateKeys,
    read_keys,
)
from dnslb.errors import InvalidValue
from dnslb.model.balancers.discovered_names import NameTable
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.cname import CNAME
from dnslb.model.names import is_within, lookup_by_zone, to_name

TABLES_MAX = 100
_SHARED_CREDENTIALS_WARNING = (
    "its credentials reach every team, because the checks present them to any address and path "
    "that a team declares; use only credentials that all teams may have"
)
_EXAMPLE_TABLE = '[discover."apps.example.org"]'


def read_name_tables(
    tables: object, origin: FromFile, reader: LoadBalancerReader
) -> tuple[NameTable, ...]:
    """Parse the value of ``discover``, with a ``reader`` that has no other load balancers."""
    problems = reader.problems
    if not isinstance(tables, dict):
        problems.error(origin.where(), f"expected a table such as {_EXAMPLE_TABLE}")
        return ()
    if len(tables) > TABLES_MAX:
        problems.error(origin.where(), f"expected at most {TABLES_MAX} tables, found {len(tables)}")
        return ()
    name_tables = []
    for key, table in tables.items():
        with problems.recording_errors(origin, key):
            name_tables.append(_read_table(key, table, origin.child(key), reader))
    return tuple(name_table for name_table in name_tables if name_table.templates)


def _read_table(key: str, table: object, origin: FromFile, reader: LoadBalancerReader) -> NameTable:
    if not isinstance(table, dict):
        raise InvalidValue(f"expected a table such as {_EXAMPLE_TABLE}, {describe_value(table)}")
    domain = _parse_domain(key, table)
    problems = reader.problems
    errors_before = reader.problems.error_count
    for invalid_key in table.keys() & {"endpoints", FROM}:
        text = f"is not valid here; list other servers in a targets file, in {DISCOVER_FROM}"
        problems.error(origin.where(invalid_key), text)
    providers = lookup_by_zone(domain, reader.providers)
    for zone, zone_providers in reader.providers.items():
        if is_within(zone, domain) and zone_providers != providers:
            problems.error(origin.where(), f"contains {zone}, which another provider manages")
    cfg = {key: value for key, value in table.items() if key in DISCOVER_KEYS}
    limits = read_keys(cfg, DISCOVER_KEYS, origin, {}, problems)
    if table.get("networks") == []:
        problems.error(origin.where("networks"), "is empty; remove it to allow all addresses")
    if limits.get("networks") and str(table.get("record")).upper() == CNAME:
        text = "cannot limit a CNAME, whose target may resolve to any address"
        problems.error(origin.where("networks"), text)
    lb_table = {k: v for k, v in table.items() if k not in (*cfg, "endpoints", FROM, DISCOVER_FROM)}
    if DISCOVER_FROM in table:
        lb_table[FROM] = table[DISCOVER_FROM]
    else:
        problems.error(origin.where(), f"has no sources; set {DISCOVER_FROM}")
    templates = reader.read_templates(domain, lb_table, origin, errors_before)
    policy_fields = (flag.field_name for flag in NEW_NAME_KEYS.values())
    options = {field: limits.pop(field) for field in policy_fields if field in limits}
    options["publishes_objects_early"] = "publishes_before_healthy" not in options
    templates = tuple(replace(lb, policy=replace(lb.policy, **options)) for lb in templates)
    if health_check_secrets(templates) or ClientCertificateKeys.client_crt.name in table:
        problems.warn(origin.where(), _SHARED_CREDENTIALS_WARNING)
        templates = tuple(map(_with_confined_credentials, templates))
    return NameTable(domain, templates, **limits)


def _parse_domain(key: str, table: dict[str, object]) -> str:
    """Return the domain that a table's key names. Raises `InvalidValue`."""
    if full_domain := _unquoted_domain(key, table):
        raise InvalidValue(f"a domain must be quoted: write [discover.{toml_value(full_domain)}]")
    if (domain := to_name(key)).startswith("*"):
        correction = format_key_path(("discover", domain[2:]))
        raise InvalidValue(f"a table covers all names below its domain: write [{correction}]")
    return domain


def _with_confined_credentials(template: LoadBalancer) -> LoadBalancer:
    """Return a template whose checks a team cannot redirect to any port with their credentials."""

    def confine(endpoint: EndpointSpec) -> EndpointSpec:
        if endpoint.monitor.http is None:
            return endpoint
        options = replace(endpoint.monitor.http, confines_credentials=True)
        return replace(endpoint, monitor=replace(endpoint.monitor, http=options))

    sources = (replace(s, patterns=tuple(map(confine, s.patterns))) for s in template.sources)
    return replace(template, sources=tuple(sources))


def _unquoted_domain(key: str, table: dict[str, object]) -> str:
    """Return the domain of a table whose dots made TOML nest it; "" for any other table."""
    labels = [key]
    while "." not in key and len(table) == 1 and DISCOVER_FROM not in table:
        ((label, child),) = table.items()
        if not isinstance(child, dict):
            break
        labels.append(label)
        table = child
    return ".".join(labels) if labels[1:] else ""
