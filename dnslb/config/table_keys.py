"""The keys of the tables in a configuration file, declared once, and which table has which.

A class has the keys whose values belong together. Where its docstring names a class of
`dnslb.model`, they have the names of its fields, and its defaults.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping
from typing import Any

from dnslb.config.errors import Findings, similar
from dnslb.config.flag_types import (
    HOST,
    HOST_HEADER,
    ON_OFF,
    PATH,
    SECRET,
    SHARE,
    SWITCH,
    TEXT,
    Flag,
    Kind,
    Reader,
    choice,
    duration,
    flags_of,
    integer,
    listed,
    number_or_share,
    whole_seconds,
)
from dnslb.config.http_options import HEADERS
from dnslb.config.toml import FromFile
from dnslb.errors import InvalidValue
from dnslb.model.http_options import METHODS
from dnslb.model.loadbalancer import ADDRESSES_MAX, ALL_DOWN_POLICIES, FAILBACKS
from dnslb.model.names import to_name
from dnslb.model.sites import to_site


def _zone(text: str) -> str:
    try:
        return to_name(text)
    except InvalidValue:
        raise ValueError from None


def _command(text: str) -> tuple[str, ...]:
    arguments = tuple(shlex.split(text))
    if not arguments or not text.isprintable():
        raise ValueError
    return arguments


ZONES: Kind[tuple[str, ...]] = listed(Kind("ZONE,...", "the name of a zone", _zone))
SITE: Kind[str] = Kind("SITE", "the name of a site such as fra or eu-west-1a", to_site)

# ------------------------------------------------------------------------------- load balancers


class CheckKeys:
    """Of all checks: fields of `Monitor`."""

    interval_s = Flag[Any](
        "interval",
        duration(0.1, 3600),
        None,
        "time between two checks",
    )
    timeout_s = Flag[Any](
        "timeout",
        duration(0.01, 60),
        None,
        "how long a check may take",
    )
    rise = Flag[Any](
        "rise",
        integer(1, 100),
        None,
        'good checks in a row before an agent votes "up" again; '
        "with the default the second one follows after 50 ms",
    )
    fall = Flag[Any](
        "fall",
        integer(1, 100),
        None,
        'failed checks in a row before it votes "down"; they follow each other after 50 ms',
    )
    hold = Flag[Any](
        "hold",
        SWITCH,
        None,
        "keep a connection open between checks, to notice at once when the server ends",
        "`true`, for `tcp` `false`",
    )


class HttpCheckKeys:
    """Of http and https checks alone: fields of `Monitor`, too."""

    host_header = Flag[Any](
        "host-header",
        HOST_HEADER,
        None,
        "sent as Host and as TLS server name",
    )
    expect = Flag[Any](
        "expect",
        listed(integer(100, 599)),
        None,
        "the lowest and the highest status code that count as healthy; more such pairs may follow",
    )


class RequestKeys:
    """What such a check sends and expects: fields of `HttpOptions`. The login becomes a header."""

    method = Flag[Any](
        "method",
        choice(*METHODS),
        None,
        "the method of the request",
    )
    headers = Flag[Any](
        "headers",
        HEADERS,
        None,
        "sent with the request; secrets as `env:NAME` or `file:PATH`",
        "none",
    )
    user = Flag[Any](
        "user",
        TEXT,
        None,
        "who asks for a page behind a password; also `env:NAME` or `file:PATH`",
        "none",
    )
    password = Flag[Any](
        "password",
        SECRET,
        None,
        "the password of `user`",
        "none",
    )
    token = Flag[Any](
        "token",
        SECRET,
        None,
        "sent as `Authorization: Bearer TOKEN`, instead of `user` and `password`",
        "none",
    )
    body = Flag[Any](
        "body",
        TEXT,
        None,
        "a text that the first 64 KiB of the answer must contain, or `regex:` and an expression",
        "none",
    )
    ca = Flag[Any](
        "ca",
        PATH,
        None,
        "the CA of the endpoints' certificates, a PEM file",
        "the system's",
    )
    server_name = Flag[Any](
        "server-name",
        HOST,
        None,
        "the name that the certificate must have, if it is not the `host-header`",
        "`host-header`, else the address",
    )


class CommandKeys:
    """Of checks by a command: fields of `Monitor`."""

    dead_codes = Flag[Any](
        "dead-codes",
        listed(integer(1, 255)),
        None,
        "exit codes of a command that mean dead, besides 2",
        "none",
    )


class PolicyKeys:
    """Which addresses are published, and when: fields of `Policy`."""

    ttl = Flag[Any](
        "ttl",
        whole_seconds(1, 86400),
        None,
        "TTL of the records",
        "the top-level `ttl`; without that, an existing record keeps its TTL and a new one gets 60",
    )
    up_after_s = Flag[Any](
        "up-after",
        duration(0, 3600),
        None,
        'how long most agents must say "up" before publication; doubles with each flap',
        "`3`, and at once for what returns and was steady",
    )
    down_after_s = Flag[Any](
        "down-after",
        duration(0, 3600),
        None,
        'how long most agents must say "down" before withdrawal',
    )
    when_all_down = Flag[Any](
        "when-all-down",
        choice(*ALL_DOWN_POLICIES),
        None,
        "keep what is published, publish all, publish the fallback, or none",
    )
    failback = Flag[Any](
        "failback",
        choice(*FAILBACKS),
        None,
        "how an address that was withdrawn as dead returns: by itself, or when you approve it",
    )
    fallback = Flag[Any](
        "fallback",
        listed(HOST),
        None,
        "the addresses or host names for when-all-down = fallback",
    )
    min_published = Flag[Any](
        "min-published",
        number_or_share(0, 1000),
        None,
        "dead endpoints stay in DNS if fewer addresses would remain; "
        "a number counts IPv4 and IPv6 together, a percentage counts each",
    )
    enough = Flag[Any](
        "enough",
        integer(0, ADDRESSES_MAX),
        None,
        "so many living addresses are all that is expected, such as 1 where only the primary of a "
        "database counts as living; 0: all",
    )
    max_withdraw = Flag[Any](
        "max-withdraw",
        SHARE,
        None,
        "share of the name's addresses that may be withdrawn within one window",
    )


class EndpointKeys:
    """Of all endpoints that do not say it themselves: fields of `Endpoint`."""

    site = Flag[Any](
        "site",
        SITE,
        None,
        "the site of all endpoints that have no `site` of their own",
        "none",
    )


# ------------------------------------------------------------------------------- other tables


class GuardKeys:
    """Fields of `GuardSettings`."""

    max_withdraw_total = Flag[Any](
        "max-withdraw-total", SHARE, None, "the share of all addresses that may leave in a window"
    )
    window_s = Flag[Any]("window", duration(1, 86400), None, "how long a window is")


class NotifyKeys:
    """Who is told of problems, and how."""

    command = Flag[Any](
        "command", Kind("TEXT", "a command and its arguments", _command), None, "to run"
    )
    webhook = Flag[Any]("webhook", SECRET, None, "a URL to send them to")
    webhook_secret = Flag[Any]("webhook-secret", SECRET, None, "signs the messages")
    webhook_headers = Flag[Any]("webhook-headers", HEADERS, None, "sent with them")
    user = Flag[Any]("user", TEXT, None, "who sends them")
    password = Flag[Any]("password", SECRET, None, "the password of `user`")
    token = Flag[Any]("token", SECRET, None, "instead of `user` and `password`")
    heartbeat = Flag[Any]("heartbeat", SECRET, None, "a URL to call while all is well")


class OctodnsKeys:
    """Our own keys among the arguments of the octoDNS class."""

    zones = Flag[Any]("dnslb-zones", ZONES, None, "those that it has, if it cannot list them")
    accepted = Flag[Any](
        "dnslb-accept-writes",
        choice("rrset", "gap", "zone"),
        None,
        "the least safe way of writing that is accepted",
    )
    ownership = Flag[Any]("dnslb-ownership", ON_OFF, None, "keep the marker in each zone")


def by_key(*tables: type) -> dict[str, Flag[Any]]:
    return {flag.key: flag for table in tables for flag in flags_of(table)}


LB_KEYS = by_key(CheckKeys, HttpCheckKeys, RequestKeys, CommandKeys, PolicyKeys, EndpointKeys)
FROM = "endpoints-from"
KEYS = ("endpoints", FROM, *LB_KEYS)
"""Of a load balancer."""
DEFAULT_KEYS = {PolicyKeys.ttl.key: PolicyKeys.ttl}
"""Keys of a load balancer that the top of a file may set for all. They have no flag and no
environment variable, since an unrelated variable such as ``TTL`` must not take effect."""
ENDPOINT_KEYS = ("monitor", "address", "priority", "site")
GUARD_KEYS = by_key(GuardKeys)
NOTIFY_KEYS = by_key(NotifyKeys)
OCTODNS_KEYS = by_key(OctodnsKeys)
_TABLES: dict[str, Iterable[str]] = {
    'a table [lb."NAME"]': KEYS,
    "[guard]": GUARD_KEYS,
    "[notify]": NOTIFY_KEYS,
    "an endpoint, such as { monitor = URL, ... }": ENDPOINT_KEYS,
}


def hint(key: str, known: Iterable[str]) -> str:
    """``; it belongs into [guard]`` if another table has this key, else ``; did you mean ...?`` or
    nothing. ``known``: the keys that may stand here."""
    for table, keys in _TABLES.items():
        if key in keys:
            return f"; it belongs into {table}"
    return similar(key, known)


def read_keys(
    table: Mapping[str, object],
    keys: Mapping[str, Flag[Any]],
    origin: FromFile,
    environ: Mapping[str, str],
    findings: Findings,
    *,
    unknown: str = "there is no such key",
) -> dict[str, Any]:
    """Field → value. What is wrong is noted, and left out."""
    read = {}
    for key, raw in table.items():
        if (flag := keys.get(key)) is None:
            findings.error(origin.place(key), f"{unknown}{hint(key, keys)}")
            continue
        reader = Reader(flag.kind, origin.below(key), findings, environ)
        value = reader.read((raw,))
        if not reader.failed:
            read[flag.field_name] = value
    return read
