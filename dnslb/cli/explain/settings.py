"""The topics of ``dnslb explain`` for flags, tables and their keys."""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from dnslb.cli.explain.topic import Topic
from dnslb.config.config import TABLES
from dnslb.config.reference import (
    DISCOVER_ROWS,
    ENDPOINT_ROWS,
    LB_ROWS,
    POOL_ROWS,
    KeyRow,
    default_text,
    describe_values,
    flag_sections,
    key_row,
)
from dnslb.config.syntax.arguments import format_flag
from dnslb.config.syntax.flag_types import Flag
from dnslb.config.syntax.includes import INCLUDE_KEY
from dnslb.config.tables.table_keys import (
    DEFAULT_KEYS,
    GUARD_KEYS,
    NOTIFY_KEYS,
    OCTODNS_KEYS,
    RECEIVER_KEYS,
)

_PAGE = "reference/configuration.md"


class _Table(NamedTuple):
    """A table of the configuration file."""

    name: str
    """What selects the table, and qualifies its keys, as in ``notify.user``."""
    place: str
    """How a sentence refers to it."""
    anchor: str
    meaning: str
    rows: tuple[KeyRow, ...] = ()


def _rows(flags_by_key: Mapping[str, Flag[Any]]) -> tuple[KeyRow, ...]:
    return tuple(map(key_row, flags_by_key.values()))


_TABLES = (
    _Table("lb", '[lb."NAME"]', "load-balancers", "a DNS name with its endpoints", LB_ROWS),
    _Table(
        "endpoint",
        "an endpoint's { ... }",
        "load-balancers",
        "an item of `endpoints` that needs more than an address or a URL",
        ENDPOINT_ROWS,
    ),
    _Table(
        "servers",
        "[servers.GROUP]",
        "servers",
        'named machines, with one line for each, such as `web1 = ["192.0.2.1", "2001:db8::1"]`',
    ),
    _Table(
        "discover",
        '[discover."DOMAIN"]',
        "discovered-names",
        "lets teams declare names below a domain. It also takes most keys of a load balancer",
        DISCOVER_ROWS,
    ),
    _Table(
        "steer",
        '[steer."NAME"]',
        "steered-names",
        "splits the clients of a name among load balancers",
        (KeyRow("pools", "a list", "required", "the load balancers, each as a name or a table"),),
    ),
    _Table("pool", "a pool's { ... }", "steered-names", "an item of `pools`", POOL_ROWS),
    _Table("guard", "[guard]", "guard", "the withdrawal limit", _rows(GUARD_KEYS)),
    _Table("notify", "[notify]", "notify", "where alerts are sent", _rows(NOTIFY_KEYS)),
    _Table("receiver", "a receiver's { ... }", "notify", "an item of `to`", _rows(RECEIVER_KEYS)),
    _Table(
        "provider",
        "[provider.NAME]",
        "several-providers",
        "one of several DNS providers. It also takes that provider's settings",
        (
            KeyRow("type", "a value of `provider`", "required", "the kind of provider"),
            KeyRow("zones", "a list of zones", "all others", "the zones that this provider gets"),
        ),
    ),
    _Table(
        "octodns",
        "[octodns]",
        "octodns",
        "the arguments of the octoDNS provider class, and some keys for dnslb",
        _rows(OCTODNS_KEYS),
    ),
)
_INCLUDE_TOPIC = Topic(
    names=(INCLUDE_KEY,),
    summary="setting",
    heading=f"Setting {INCLUDE_KEY}, above the first table",
    meaning="more configuration files to read, relative to the main file's directory",
    details={"Value": 'a list of paths or patterns, such as `["host.toml", "conf.d/*.toml"]`'},
    location=f"{_PAGE}#several-files",
)


def setting_topics() -> Iterator[Topic]:
    """Yield a topic for each flag, each table and each key of a table."""
    for title, flags in flag_sections():
        yield from (_flag_topic(flag, title) for flag in flags)
    yield _INCLUDE_TOPIC
    for table in _TABLES:
        yield Topic(
            names=(table.name,),
            summary="table",
            heading=f"Table: {table.place}",
            meaning=table.meaning,
            details={"Keys": ", ".join(row.key for row in table.rows)},
            location=f"{_PAGE}#{table.anchor}",
        )
        yield from (_key_topic(row, table) for row in table.rows)


def _flag_topic(flag: Flag[Any], section_title: str) -> Topic:
    spelling = format_flag(flag.name)
    name = flag.key or spelling.lstrip("-")
    heading = f"Setting {name}, above the first table"
    if not flag.key or flag.key in TABLES:
        heading = f"Flag {spelling}"
    elif flag.is_per_provider:
        heading += ", or in [provider.NAME]"
    return Topic(
        names=(name, flag.name, flag.env_variable.lower()),
        summary="setting",
        heading=heading,
        meaning=flag.help,
        details={
            "Value": describe_values(flag),
            "Default": default_text(flag),
            "Applies": section_title[0].lower() + section_title[1:] if flag.requirement else "",
            "Flag": f"{spelling}, or the environment variable {flag.env_variable}",
            "A change needs": "a reload" if flag.live else "a restart",
        },
        location=f"{_PAGE}#flags",
    )


def _key_topic(row: KeyRow, table: _Table) -> Topic:
    has_default = table.name == "lb" and row.key in DEFAULT_KEYS
    default_note = ", or above the first table for all names" if has_default else ""
    return Topic(
        names=(row.key, f"{table.name}.{row.key}"),
        summary="setting",
        heading=f"Setting {row.key}, in {table.place}{default_note}",
        meaning=row.meaning,
        details={"Value": row.values, "Default": row.default},
        location=f"{_PAGE}#{table.anchor}",
    )
