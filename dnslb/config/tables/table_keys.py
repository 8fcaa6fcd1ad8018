"""Declares the keys of the tables in a configuration file.

Each class groups related keys. Some groups set the fields of a class in `dnslb.model`, which the
group's docstring names; their keys have the same field names and defaults as that class.
"""

import re
import shlex
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from enum import Enum
from typing import Any, cast

from dnslb.config.syntax.errors import ProblemCollector
from dnslb.config.syntax.flag_types import (
    HOST,
    HOST_HEADER,
    NETWORK,
    ON_OFF,
    PATH,
    PERCENTAGE,
    SECRET,
    SWITCH,
    TEXT,
    URL,
    Flag,
    SensitiveValueError,
    ValueKind,
    ValueReader,
    choice,
    count_or_percentage_kind,
    duration,
    flags_of,
    integer,
    list_of,
    page_text,
    whole_seconds_kind,
)
from dnslb.config.syntax.key_spelling import intended_key, key_typo_hint, key_words
from dnslb.config.syntax.toml import FromFile
from dnslb.config.syntax.value_parsing import Secret
from dnslb.config.tables.foreign_keys import ALERTS_ADVICE
from dnslb.config.tables.http_options import HEADERS_KIND
from dnslb.config.tables.labels import LABELS_KIND
from dnslb.config.tables.status_ranges import STATUS_RANGE
from dnslb.errors import InvalidValue
from dnslb.model.balancers.discovered_names import NAMESPACE_NAMES_MAX, TABLE_NAMES_MAX
from dnslb.model.balancers.loadbalancer import (
    ADDRESSES_MAX,
    ALL_DOWN_POLICIES,
    FAILBACK_MODES,
    RECORD_KINDS,
)
from dnslb.model.balancers.site_names import to_site
from dnslb.model.checks.http_options import BODY_LENGTH_MAX, METHODS, SourcedValue
from dnslb.model.checks.monitor import TEXT_LENGTH_MAX
from dnslb.model.checks.service_protocols import ROLES
from dnslb.model.names import to_name


def _parse_zone_name(text: str) -> str:
    try:
        return to_name(text)
    except InvalidValue:
        raise ValueError from None


def _parse_command(text: str) -> tuple[str, ...]:
    with suppress(ValueError):
        if text.isprintable() and (arguments := shlex.split(text)):
            return tuple(arguments)
    if "://" in text:  # The URL may be a secret.
        raise SensitiveValueError("expected a command on one line, with balanced quotes")
    raise ValueError


def _parse_request_path(text: str) -> str:
    # Excludes "#", since a request has no fragment.
    if not re.fullmatch(r"/[\x21\x22\x24-\x7e]{0,1023}", text):
        raise ValueError
    return text


REQUEST_PATH: ValueKind[str] = ValueKind("PATH", "a URL path such as /health", _parse_request_path)


def _parse_raw_text(text: str) -> str:
    if len(text) > TEXT_LENGTH_MAX:
        raise ValueError
    return text


RAW_TEXT: ValueKind[str] = ValueKind(
    "TEXT", f"a text of 1 to {TEXT_LENGTH_MAX} characters", _parse_raw_text, keeps_whitespace=True
)


def _parse_proxy_version(text: str) -> str:
    if (version := {"true": "v2", "false": "", "v1": "v1", "v2": "v2"}.get(text.lower())) is None:
        raise ValueError
    return version


PROXY_VERSION: ValueKind[str] = ValueKind(
    "VERSION", 'true, false, "v1" or "v2"', _parse_proxy_version, (bool, str)
)
ZONES: ValueKind[tuple[str, ...]] = list_of(ValueKind("ZONE,...", "a zone name", _parse_zone_name))
SITE: ValueKind[str] = ValueKind("SITE", "a site name such as fra or eu-west-1a", to_site)

# ------------------------------------------------------------------------------- load balancers


_LAST_RESORT_HELP = (
    "when all targets are down, the CNAME stays as it is. To fall back to another host, add "
    "it as an endpoint with the highest priority number, such as { monitor = "
    '"https://sorry.example.net/", priority = 9 }'
)
_NO_IDLE_CONNECTION_HELP = (
    "dnslb keeps no idle connection to a CNAME target, whose addresses can change; remove this key"
)


class Cname(Enum):
    """Whether a key applies to a load balancer with ``record = "CNAME"``.

    Each restriction has the only value that is accepted (None if no value is), and the explanation
    for the error message.
    """

    APPLIES = None, ""
    ONE_TARGET = 1, "a CNAME always has exactly one target; remove this key"
    ALWAYS_KEPT = "keep", _LAST_RESORT_HELP
    NO_FALLBACK = list[str](), _LAST_RESORT_HELP
    NO_IDLE_CONNECTION = False, _NO_IDLE_CONNECTION_HELP
    NO_AUTO_CHECK = None, "checks are not auto-detected; put the path in each endpoint's URL"


class LbKey[T](Flag[T]):
    """A key of a load balancer. Its default value is that of the model's field."""

    def __init__(
        self, name: str, kind: ValueKind[T], meaning: str, shown_default: str = "", *, cname: Cname
    ) -> None:
        super().__init__(name, kind, None, meaning, shown_default)
        self.cname_rule = cname


class CheckKeys:
    """Keys that apply to all health checks; they set fields of `Monitor`."""

    interval_s = LbKey(
        "interval",
        duration(0.1, 3600),
        "interval between health checks; without it, longer if the server has many HTTP checks",
        "`1`; `10` for the website check of a bare address",
        cname=Cname.APPLIES,
    )
    timeout_s = LbKey(
        "timeout",
        duration(0.01, 60),
        "timeout of one check; without it, `smtp` waits 10 s for the greeting",
        "`1`; `10` for the website check of a bare address",
        cname=Cname.APPLIES,
    )
    rise = LbKey(
        "rise",
        integer(1, 100),
        'consecutive successes before an agent votes "up" again; with the default value, the '
        "second check runs after 50 ms, or when the request budget allows",
        cname=Cname.APPLIES,
    )
    fall = LbKey(
        "fall",
        integer(1, 100),
        'consecutive failures before an agent votes "down"; a failed check is retried after 50 ms, '
        "or when the request budget allows",
        cname=Cname.APPLIES,
    )
    hold = LbKey(
        "hold",
        SWITCH,
        "keep an [idle connection](../guides/health-checks.md#idle-connections), to detect a "
        "crashed server immediately",
        "`true`; `false` for `tcp`",
        cname=Cname.NO_IDLE_CONNECTION,
    )


class AutoCheckKeys:
    """Keys that apply only to auto-detected checks."""

    path = LbKey(
        "path",
        REQUEST_PATH,
        "the URL path of an [auto-detected "
        "check](../guides/health-checks.md#checking-the-application); it is sent as written, "
        "except that a final query parameter `dnslb-unique` gets a random value in each request",
        "`/` with a changing query",
        cname=Cname.NO_AUTO_CHECK,
    )
    options_path = LbKey(
        "options-path",
        REQUEST_PATH,
        "a path to which an auto-detected check also sends OPTIONS, to bypass caches",
        "none",
        cname=Cname.NO_AUTO_CHECK,
    )


class HttpCheckKeys:
    """Keys that apply only to HTTP and HTTPS checks; they set fields of `Monitor`."""

    host_header = LbKey(
        "host-header",
        HOST_HEADER,
        "the HTTP Host header of the check, also sent as the TLS server name (SNI). With "
        '`""`, a URL with an address sends no name',
        "[usually the name](../guides/health-checks.md#the-host-name)",
        cname=Cname.APPLIES,
    )
    expect = LbKey(
        "expect",
        list_of(STATUS_RANGE),
        "the healthy HTTP status codes. A list of only numbers has pairs of lowest and highest",
        '`["200-299"]`; a bare address accepts 401, and some other 4xx codes',
        cname=Cname.APPLIES,
    )


class RequestKeys:
    """Keys for the request and expected response of an HTTP check; they set fields of
    `HttpOptions`.

    The credentials are converted to an Authorization header.
    """

    method = LbKey("method", choice(*METHODS), "the HTTP method of the check", cname=Cname.APPLIES)
    headers = LbKey[tuple[tuple[str, SourcedValue], ...]](
        "headers",
        HEADERS_KIND,
        "extra HTTP request headers; write secret values as `env:NAME` or `file:PATH`",
        "none",
        cname=Cname.APPLIES,
    )
    user = LbKey(
        "user",
        TEXT,
        "user name for HTTP Basic authentication or for Redis; may be `env:NAME` or `file:PATH`",
        "none",
        cname=Cname.APPLIES,
    )
    password = LbKey[Secret](
        "password",
        SECRET,
        "password for HTTP Basic authentication or for Redis",
        "none",
        cname=Cname.APPLIES,
    )
    token = LbKey[Secret](
        "token",
        SECRET,
        "bearer token, sent as `Authorization: Bearer TOKEN`; an alternative to `user` and "
        "`password`",
        "none",
        cname=Cname.APPLIES,
    )
    body = LbKey(
        "body",
        page_text(BODY_LENGTH_MAX),
        "text that the body's first 64 KiB must contain, or `regex:` and a regular expression",
        "none",
        cname=Cname.APPLIES,
    )
    ca = LbKey(
        "ca",
        PATH,
        'CA certificate (PEM) for verifying the endpoints; `""` means the system trust store',
        "the system trust store",
        cname=Cname.APPLIES,
    )
    server_name = LbKey(
        "server-name",
        HOST,
        "the name that the TLS certificate must be valid for",
        "the Host header, otherwise the address",
        cname=Cname.APPLIES,
    )


class ClientCertificateKeys:
    """Keys for the certificate that https and tls checks present."""

    client_crt = LbKey(
        "client-crt",
        PATH,
        "client certificate file (PEM) for endpoints that require [mutual TLS]"
        "(../guides/health-checks.md#proxy-protocol-and-client-certificates); never sent to agents",
        "none",
        cname=Cname.APPLIES,
    )
    client_key = LbKey(
        "client-key",
        PATH,
        "private key file for `client-crt`",
        "the file of `client-crt`",
        cname=Cname.APPLIES,
    )


class ProxyProtocolKeys:
    """Keys that apply to all checks over TCP; they set fields of `Monitor`."""

    proxy_protocol = LbKey(
        "proxy-protocol",
        PROXY_VERSION,
        'begin each connection of a check with a PROXY protocol header; `true` means `"v2"`',
        "`false`",
        cname=Cname.APPLIES,
    )


class TcpKeys:
    """Keys that apply only to ``tcp://`` and ``tls://`` checks; they set fields of `Monitor`."""

    send = LbKey(
        "send",
        RAW_TEXT,
        "text that a `tcp` or `tls` check sends after connecting; the server must then respond",
        "none",
        cname=Cname.APPLIES,
    )
    expect_text = LbKey(
        "expect-text",
        RAW_TEXT,
        "text that a `tcp` or `tls` check must receive within the first 64 KiB",
        "none",
        cname=Cname.APPLIES,
    )


class RedisKeys:
    """Keys that apply only to ``redis://`` checks; they set fields of `Monitor`."""

    role = LbKey(
        "role",
        choice(*ROLES),
        "the replication role that a `redis` check requires",
        "any",
        cname=Cname.APPLIES,
    )


class ExecCheckKeys:
    """Keys that apply only to exec checks; they set fields of `Monitor`."""

    dead_codes = LbKey(
        "dead-codes",
        list_of(integer(1, 255)),
        "exit codes of an `exec` check that mean unhealthy, in addition to 2 (Nagios CRITICAL)",
        "[nearly all but 0](../guides/health-checks.md#exec-checks)",
        cname=Cname.APPLIES,
    )


class PolicyKeys:
    """Keys that control which addresses are published and when; they set fields of `Policy`."""

    record = LbKey(
        "record",
        choice(*RECORD_KINDS),
        "whether to publish A and AAAA records, or a [CNAME](../guides/cname-targets.md)",
        cname=Cname.APPLIES,
    )
    ttl = LbKey(
        "ttl",
        whole_seconds_kind(1, 86400),
        "the [TTL](../failover-time.md#choosing-a-ttl) of the records",
        "the top-level `ttl`; without that, 60, or an existing record's TTL if that is lower",
        cname=Cname.APPLIES,
    )
    proxied = LbKey(
        "proxied",
        SWITCH,
        "whether a name that has no records is created behind [Cloudflare's proxy]"
        "(../providers/cloudflare.md#proxied-names); existing records keep their setting",
        "the top-level `proxied`; if the zone uses the proxy, one of the two must be set "
        "before dnslb creates a name",
        cname=Cname.APPLIES,
    )
    up_after_s = LbKey(
        "up-after",
        duration(0, 3600),
        "how long an address must be up before it is published; doubles with each flap",
        "`3`, but a previously stable endpoint that recovers is published at once",
        cname=Cname.APPLIES,
    )
    down_after_s = LbKey(
        "down-after",
        duration(0, 3600),
        "how long an address must be down before it is withdrawn",
        cname=Cname.APPLIES,
    )
    when_all_down = LbKey(
        "when-all-down",
        choice(*ALL_DOWN_POLICIES),
        "what to publish if all endpoints are down: `keep` (current and recently withdrawn "
        "addresses), `all` (fail open), `fallback`, or `none`",
        cname=Cname.ALWAYS_KEPT,
    )
    failback = LbKey(
        "failback",
        choice(*FAILBACK_MODES),
        "with `manual`, a recovered address waits for your approval",
        cname=Cname.APPLIES,
    )
    fallback = LbKey(
        "fallback",
        list_of(HOST),
        'what `when-all-down = "fallback"` publishes',
        cname=Cname.NO_FALLBACK,
    )
    min_published = LbKey(
        "min-published",
        count_or_percentage_kind(0, 1000),
        "minimum number of addresses to keep in DNS, even if some are unhealthy; a number "
        "counts IPv4 and IPv6 together, a percentage applies to each family",
        cname=Cname.ONE_TARGET,
    )
    enough = LbKey(
        "enough",
        integer(0, ADDRESSES_MAX),
        "how many addresses must be up for the name to count as healthy; 0 means all, or one "
        'with `role = "primary"`',
        cname=Cname.APPLIES,
    )
    max_withdraw = LbKey(
        "max-withdraw",
        PERCENTAGE,
        "the share of this name's addresses that may be withdrawn per guard window without "
        "approval",
        cname=Cname.APPLIES,
    )


class EndpointDefaultKeys:
    """Keys that give defaults for all endpoints; they set fields of `EndpointSpec`."""

    site = LbKey(
        "site",
        SITE,
        "the [site](#sites) of endpoints that do not set their own",
        "none",
        cname=Cname.APPLIES,
    )


class NameKeys:
    """Keys that describe the name, and affect no record; they set fields of `LoadBalancer`."""

    labels = LbKey(
        "labels",
        LABELS_KIND,
        "[labels](#labels) by which commands and receivers select names",
        "none",
        cname=Cname.APPLIES,
    )
    alerts = LbKey(
        "alerts",
        choice("critical", "warning"),
        "the highest severity of the alerts about this name's health; with `warning`, its outages "
        "[do not page](../operations/alerting.md#names-that-must-not-page)",
        '`"critical"`',
        cname=Cname.APPLIES,
    )


# ------------------------------------------------------------------------------- other tables


class GuardKeys:
    """Keys of the [guard] table (the withdrawal limit); they set fields of `GuardSettings`."""

    max_withdraw_total = Flag[Any](
        "max-withdraw-total",
        PERCENTAGE,
        None,
        "global withdrawal limit: the percentage of all addresses that may be withdrawn per "
        "window without approval",
    )
    window_s = Flag[Any](
        "window", duration(1, 86400), None, "the time window of the withdrawal limits"
    )


class NotifyKeys:
    """Keys of the [notify] table, which configures alert notifications."""

    to = Flag[Any](
        "to", list_of(SECRET), (), "the receivers: URLs, or tables with `url` or `command`"
    )
    command = Flag[Any](
        "command",
        ValueKind("TEXT", "a command and its arguments", _parse_command),
        None,
        "the command to run when an alert fires or resolves",
    )
    webhook = Flag[Any]("webhook", SECRET, None, "the URL to which alert notifications are posted")
    webhook_secret = Flag[Any](
        "webhook-secret", SECRET, None, "the key that signs webhook requests (Standard Webhooks)"
    )
    webhook_headers = Flag[Any](
        "webhook-headers", HEADERS_KIND, None, "extra HTTP headers for webhook requests"
    )
    user = Flag[Any]("user", TEXT, None, "user name for HTTP Basic authentication at the webhook")
    password = Flag[Any](
        "password", SECRET, None, "password for HTTP Basic authentication at the webhook"
    )
    token = Flag[Any](
        "token",
        SECRET,
        None,
        "bearer token for the webhook; an alternative to `user` and `password`",
    )
    heartbeat = Flag[Any](
        "heartbeat",
        SECRET,
        None,
        "a URL that is requested periodically while dnslb is working (a dead man's switch)",
    )
    installation = Flag[Any](
        "installation", TEXT, None, "the name of this installation in messages", "`owner-id`"
    )
    manual_url = Flag[Any](
        "manual-url", URL, None, "the URL of this manual's `docs` directory, for links in messages"
    )
    remind_every_s = Flag[Any](
        "remind-every",
        duration(60, 7 * 86400),
        None,
        "the interval at which a critical incident is sent again while it is open",
    )
    failovers = Flag[Any](
        "failovers", SWITCH, False, "also send a message for each failover and recovery"
    )


class ReceiverKeys:
    """Keys of a table in the list ``to`` of [notify]."""

    url = Flag[Any]("url", SECRET, None, "the Apprise URL of a mail, chat or paging service")
    command = Flag[Any]("command", NotifyKeys.command.kind, None, "the command to run instead")
    severity = Flag[Any](
        "severity", choice("info", "warning", "critical"), "info", "the lowest severity to send"
    )
    match = Flag[Any](
        "match",
        LABELS_KIND,
        None,
        "send only what concerns the [names with these labels]"
        "(../operations/alerting.md#receivers-for-some-names)",
    )


class DiscoverKeys:
    """The keys of a [discover."DOMAIN"] table that are not keys of a load balancer: `NameTable`."""

    names_max = Flag[Any](
        "max-names",
        integer(1, 20_000),
        TABLE_NAMES_MAX,
        "the number of names beyond which new ones are refused",
    )
    namespace_names_max = Flag[Any](
        "max-names-per-namespace",
        integer(1, 20_000),
        NAMESPACE_NAMES_MAX,
        "the same limit for each namespace",
    )
    delete_after_s = Flag[Any](
        "delete-after",
        duration(10, 365 * 86400),
        None,
        "how long after a name was undeclared dnslb deletes the records that it created for it",
    )
    networks = Flag[Any](
        "networks",
        list_of(NETWORK),
        (),
        "if set, declarations may check and publish only addresses in these networks; loopback "
        "addresses need their own entry",
    )


class NewNameKeys:
    """The keys of a [discover."DOMAIN"] table that set fields of its names' `Policy`."""

    publishes_before_healthy = Flag[Any](
        "publish-before-healthy",
        SWITCH,
        False,
        "publish a new name's preferred addresses until one has passed its check, if it had no "
        "records",
        "`true` for a name that a Kubernetes object declares, otherwise `false`",
    )
    overrides_wildcard = Flag[Any](
        "override-wildcard",
        SWITCH,
        False,
        "create a name without approval although a wildcard answers for it; existing records stay "
        "protected",
    )


class OctodnsKeys:
    """dnslb's own keys in the [octodns] table, whose other keys go to the provider class."""

    zones = Flag[Any](
        "dnslb-zones",
        ZONES,
        None,
        "the zones to manage, if the octoDNS provider cannot list them",
        "the zones that the class lists",
    )
    accepted = Flag[Any](
        "dnslb-accept-writes",
        choice("rrset", "gap", "zone"),
        None,
        "the riskiest write method that the octoDNS provider may use: `rrset` changes only "
        "the affected records, `gap` deletes the old records before it adds the new ones, and "
        "`zone` rewrites the whole zone",
        '`"rrset"`',
    )
    ownership = Flag[Any](
        "dnslb-ownership", ON_OFF, None, "keep the ownership marker in each zone", "on"
    )


def flags_by_key(*key_groups: type) -> dict[str, Flag[Any]]:
    return {flag.key: flag for group in key_groups for flag in flags_of(group)}


_LB_KEY_GROUPS = (
    CheckKeys,
    AutoCheckKeys,
    HttpCheckKeys,
    RequestKeys,
    ClientCertificateKeys,
    ProxyProtocolKeys,
    TcpKeys,
    RedisKeys,
    ExecCheckKeys,
    PolicyKeys,
    EndpointDefaultKeys,
    NameKeys,
)
LB_KEYS = cast("dict[str, LbKey[Any]]", flags_by_key(*_LB_KEY_GROUPS))
FROM = "endpoints-from"
ALL_LB_KEYS = ("endpoints", FROM, *LB_KEYS)
"""All valid keys of a load balancer table."""
DEFAULT_KEYS = {
    key: LB_KEYS[key]
    for key in ("ttl", "proxied", "ca", "path", "down-after", "up-after", "failback")
}
"""Load balancer keys whose default can be set at the top level of the file.

They have no flag or environment variable, because an unrelated variable such as ``TTL`` must not
take effect.
"""
ENDPOINT_KEYS = ("monitor", "address", "target", "priority", "site")
DISCOVER_FROM = "from"
NEW_NAME_KEYS = flags_by_key(NewNameKeys)
DISCOVER_KEYS = flags_by_key(DiscoverKeys, NewNameKeys)
GUARD_KEYS = flags_by_key(GuardKeys)
NOTIFY_KEYS = flags_by_key(NotifyKeys)
RECEIVER_KEYS = flags_by_key(ReceiverKeys)
OCTODNS_KEYS = flags_by_key(OctodnsKeys)
_KEYS_BY_TABLE: dict[str, Iterable[str]] = {
    'a table [lb."NAME"]': ALL_LB_KEYS,
    'a table [discover."DOMAIN"]': DISCOVER_KEYS,
    "[guard]": GUARD_KEYS,
    "[notify]": NOTIFY_KEYS,
    "a receiver, such as to = [{ url = URL, ... }] in [notify]": ("severity", "match"),
    "an endpoint, such as { monitor = URL, ... }": ENDPOINT_KEYS,
}


SAMPLE_HINT = "; for examples, run dnslb config sample"
REFERENCE_HINT = f"{SAMPLE_HINT}; the valid keys are listed in docs/reference/configuration.md"
_DEFAULT_HINT = " or, as the default for all names, above the first table"
MISPLACED_NAME_HINT = (
    "; a key belongs to the last table header above it, so to add a load balancer, "
    "move this line directly below [lb], and add that header if the file has none"
)


def unknown_key_hint(key: str, known_keys: Collection[str], subject_hint: str = "") -> str:
    """Return a hint to append to the error for an unknown key.

    The hint is the first of these that applies: the table that the key belongs in, the intended key
    in ``known_keys``, ``subject_hint``, and where the valid keys are listed.
    """
    if key == NameKeys.alerts.key and subject_hint:  # Elsewhere, it usually means the receivers.
        return f'{subject_hint}; the key {key} itself belongs in a table [lb."NAME"]'
    for location, table_keys in _KEYS_BY_TABLE.items():
        if key in table_keys:
            return f"; this key belongs in {location}{_DEFAULT_HINT if key in DEFAULT_KEYS else ''}"
    if hint := key_typo_hint(key, known_keys):
        return hint
    if "." in key:
        return MISPLACED_NAME_HINT
    return subject_hint or REFERENCE_HINT


def file_suffix_hint(key: str, known_flags: Mapping[str, Flag[Any]]) -> str:
    """Return a hint if ``key`` adds "file" to the key of a secret or a path; or ""."""
    words = key_words(key)
    if words[-1:] != ("file",):
        return ""
    if (known_key := intended_key("-".join(words[:-1]), known_flags)) is None:
        return ""
    kind = known_flags[known_key].kind
    if kind.is_secret:
        return f'; to read the secret from a file, write {known_key} = "file:PATH"'
    return f"; did you mean {known_key}?" if kind is PATH else ""


def read_keys(
    table: Mapping[str, object],
    known_flags: Mapping[str, Flag[Any]],
    origin: FromFile,
    environ: Mapping[str, str],
    problems: ProblemCollector,
    *,
    error_prefix: str = "unknown key",
) -> dict[str, Any]:
    """Parse a table into values by field name.

    Invalid entries are recorded as errors and omitted.
    """
    settings = {}
    for key, raw_value in table.items():
        if (flag := known_flags.get(key)) is None:
            hint = file_suffix_hint(key, known_flags)
            if not hint and known_flags is NOTIFY_KEYS:
                hint = f"{REFERENCE_HINT}; {ALERTS_ADVICE}"
            hint = unknown_key_hint(key, known_flags, hint)
            problems.error(origin.where(key), f"{error_prefix}{hint}")
            continue
        reader = ValueReader(flag.kind, origin.child(key), problems, environ)
        value = reader.read((raw_value,))
        if not reader.has_failed:
            settings[flag.field_name] = value
    return settings
