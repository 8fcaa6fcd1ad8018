"""Explains how dnslb does what a key of another product asks for."""

from collections.abc import Iterator, Mapping
from functools import cache

from dnslb.config.syntax.key_spelling import key_words
from dnslb.config.tables.endpoint_advice import (
    NO_MIXED_CNAME_TEXT,
    SCHEMES,
    alias_advice,
    check_command_advice,
    check_url_advice,
    first_host,
    has_addresses,
    record_type_advice,
    standby_advice,
    standby_entry,
    standby_with_checks_advice,
)
from dnslb.model.typo_hints import steering_hint

type _Words = frozenset[str]

METRICS_PORT_NOTE = "For the port of dnslb's own metrics, move this key above the first table"
INCLUDE_ADVICE = 'to read more files, write include = ["conf.d/*.toml"] above the first table'
ABSENT_TEXT_SETTING = r"body = 'regex:\A(?!(?s:.*)TEXT)'"
ALERTS_ADVICE = (
    "to send alerts, list the receivers in [notify], such as "
    'to = ["mailto://localhost?from=dnslb@example.org&to=ops@example.org"] for a local mail '
    "server; for Slack and other receivers, see docs/operations/alerting.md"
)

# A key matches an entry of these tables if it has the same words, apart from `_FILLER_WORDS`,
# plurals and their order. An entry that ends in "*" allows any other words. Other entries do not,
# because `raft-timeout` is not about the timeout of a check.
_FILLER_WORDS = (
    "check",
    "health",
    "healthcheck",
    "http",
    "monitor",
    "probe",
    "request",
    "response",
    "seconds",
)

_LB_KEYS_BY_ADVICE = {
    "dnslb always verifies certificates: for a self-signed or private one, set ca to that "
    "certificate or its CA, and server-name to a name that it is valid for": (
        "allow-insecure",
        "ignore-tls",
        "insecure",
        "insecure-skip-verify",
        "no-verify",
        "self-signed",
        "skip-verify",
        "ssl-verify",
        "tls-skip-verify",
        "tls-verify",
        "validate-certs",
        "verify",
        "verify-cert",
        "verify-certificate",
        "verify-ssl",
        "verify-tls",
    ),
    "set fall to the number of consecutive failures, which dnslb checks 50 ms apart, or "
    "down-after to the seconds for which a server must be down before it is withdrawn": (
        "consecutive-down",
        "down-thresh",
        "failure-threshold",
        "max-fails",
        "max-retries",
        "maxretries",
        "retries",
        "retry",
        "unhealthy-threshold",
    ),
    "set rise to the number of consecutive successes, or up-after to the seconds for which a "
    "server must be up before it is published": (
        "consecutive-up",
        "healthy-threshold",
        "success-threshold",
        "up-thresh",
    ),
    'set body to the text that an HTTP response must contain, such as body = "Welcome"': (
        "body",
        "body-contains",
        "body-match",
        "body-text",
        "contains",
        "content",
        "expect-body",
        "expect-content",
        "expect-string",
        "keyword",
        "match",
        "must-contain",
        "search-string",
        "text",
    ),
    f"to fail the check if the response contains TEXT, set {ABSENT_TEXT_SETTING}": (
        "body-absent",
        "body-not",
        "body-not-contains",
        "fail-if-body-matches-regexp",
        "invert-keyword",
        "keyword-absent",
        "keyword-not-exists",
        "not-body",
        "not-contains",
        "should-not-contain",
    ),
    "set expect to the lowest and highest healthy HTTP status, such as expect = [200, 299]": (
        "code",
        "expect",
        "expect-code",
        "expect-status",
        "ok-code",
        "status",
        "status-code-*",
        "valid-status",
    ),
    'to limit how long a check may take, write timeout = "3s"': (
        "connect-timeout",
        "connection-timeout",
        "read-timeout",
        "timeout",
    ),
    'to set the time between checks, write interval = "10s"': (
        "every",
        "frequency",
        "inter",
        "interval",
        "period",
    ),
    'to choose the path of an auto-detected check, write path = "/health"': (
        "page",
        "path",
        "uri",
        "url",
        "url-path",
    ),
    "dnslb publishes all healthy endpoints that have the lowest priority number; for "
    f'active/passive, write endpoints = ["192.0.2.1", {standby_entry("192.0.2.2")}]': (
        "active-passive",
        "algorithm",
        "balance",
        "failover",
        "failover-mode",
        "mode",
        "policy",
        "round-robin",
        "strategy",
    ),
}
"""Advice that applies in the table of a load balancer."""

_OTHER_KEYS_BY_ADVICE = {
    "metrics are always served at /metrics; to choose the address and port, write "
    'listen = "127.0.0.1" and port = 9153 above the first table': (
        "exporter-*",
        "listen-address",
        "listen-port",
        "metrics-*",
        "prometheus-*",
        "telemetry-*",
    ),
    "dnslb logs only to standard error; above the first table, write debug = true for more "
    "detail, or json-logging = true for JSON": (
        "log-*",
        "logfile",
        "logging-*",
        "loglevel",
        "syslog-*",
        "verbose",
        "verbosity",
    ),
    ALERTS_ADVICE: (
        "alert-*",
        "alerting-*",
        "discord-*",
        "email-*",
        "mail-*",
        "mailto",
        "mattermost-*",
        "notification-*",
        "notify-*",
        "pagerduty-*",
        "slack-*",
        "smtp-from",
        "smtp-host",
        "smtp-server",
        "telegram-*",
        "webhook-*",
    ),
    "an instance is named after its host; for another name, write "
    'instance-identifier = "ns1" above the first table': (
        "instance-name",
        "member-id",
        "node-id",
        "node-name",
        "raft-id",
        "raft-node-id",
        "server-id",
    ),
    "to bootstrap a Raft cluster, use dnslb cluster new, or list each member's "
    "instance-identifier and raft-address above the first table, as in raft-first-members = "
    '["ns1=192.0.2.1:3648", "ns2=192.0.2.2:3648", "ns3=192.0.2.3:3648"]; '
    "see docs/guides/high-availability.md": (
        "cluster",
        "cluster-members",
        "cluster-nodes",
        "initial-cluster",
        "join-*",
        "peers-*",
        "raft-members",
        "raft-nodes",
        "raft-servers",
    ),
    "to keep a server out of DNS, comment it out; for maintenance, run dnslbctl drain SERVER, "
    "and later dnslbctl clear SERVER": (
        "disable",
        "disabled",
        "down",
        "drain",
        "drained",
        "enable",
        "enabled",
        "maintenance",
    ),
    INCLUDE_ADVICE: (
        "conf-dir",
        "config-dir",
        "import",
        "include",
        "include-dir",
        "include-file",
    ),
    'with provider = "file", name the directory of the zone files above the first table, as in '
    'file-dir = "/var/lib/bind"; see docs/providers/zone-files.md': ("zone-file", "zone-path"),
    'with provider = "bind", name only the primary above the first table, as in '
    'bind-server = "192.0.2.53"; its secondaries get each change by zone transfer': (
        "bind-secondaries",
        "bind-secondary",
        "dns-servers",
        "name-servers",
        "secondaries",
    ),
}

# The advice for these keys depends on their values. They are spelt as `_normalize` returns them.
_STANDBY_KEYS = ("backup", "backups", "passive", "primary", "secondary", "spare", "standby")
_SERVER_KEYS = ("group", "host", "ip", "server")
_SERVER_LIST_KEYS = (
    "addresses",
    "backends",
    "group",
    "hosts",
    "ips",
    "members",
    "nodes",
    "origins",
    "pool",
    "server",
    "servers",
    "targets",
    "upstreams",
)
_ALIAS_KEYS = ("alias", "aliases", "altnames", "domains", "names", "serveralias", "serveraliases")
_CHECK_KEYS = ("check", "checktype", "healthcheck", "protocol", "scheme")
_RECORD_TYPE_KEYS = ("kind", "recordtype", "rrtype", "rtype", "type")
_PORT_KEYS = ("checkport", "healthcheckport", "port")
_POSSIBLE_CHECK_KEYS = ("kind", "mode", "probe", "service", "type")
"""Keys that choose the check only if their value is a scheme."""
_COMMAND_KEYS = (
    "checkcmd",
    "checkcommand",
    "checkscript",
    "cmd",
    "command",
    "exec",
    "externalcheck",
    "healthcheckcommand",
    "plugin",
    "script",
)


def _normalize(key: str) -> str:
    return key.lower().replace("-", "").replace("_", "")


def without_filler_words(key: str) -> str:
    """Return ``key`` without the words that a load balancer's keys omit, as in ``http-method``."""
    return "-".join(word for word in key_words(key) if word not in _FILLER_WORDS)


def _singular_words(text: str) -> _Words:
    return frozenset(word.removesuffix("s") for word in key_words(text))


@cache
def _spellings(entries: tuple[str, ...]) -> tuple[set[_Words], list[_Words]]:
    """Return the words of all entries, also as one word; and of those that allow other words."""
    exact = {_singular_words(text) for entry in entries for text in (entry, _normalize(entry))}
    return exact, [_singular_words(entry) for entry in entries if entry.endswith("*")]


def _matches_any(words: _Words, entries: tuple[str, ...]) -> bool:
    exact, open_ended = _spellings(entries)
    return words in exact or any(words > entry_words for entry_words in open_ended)


def foreign_key_hint(key: str, *, is_in_lb: bool = False) -> str:
    """Return the advice for the subject of ``key``, to append to an error; or ""."""
    words = _singular_words(without_filler_words(key))
    for advice, entries in _LB_KEYS_BY_ADVICE.items():
        if _matches_any(words, entries):
            return f"; {advice}" if is_in_lb else f'; {advice} (in a table [lb."NAME"])'
    for advice, entries in _OTHER_KEYS_BY_ADVICE.items():
        if _matches_any(words, entries):
            return f"; {advice}"
    return steering_hint(key)


def is_foreign_lb_key(key: str) -> bool:
    """Return whether other products list a name's servers, standbys or check under ``key``."""
    return _normalize(key) in (*_STANDBY_KEYS, *_SERVER_LIST_KEYS, *_CHECK_KEYS)


def is_standby_key(key: str) -> bool:
    """Return whether other products mark a standby with ``key``."""
    return _normalize(key) in _STANDBY_KEYS and _normalize(key) != "primary"


def is_check_key(key: str) -> bool:
    """Return whether other products give the URL of a health check under ``key``."""
    return without_filler_words(key) in ("", "url", "uri") or _normalize(key) in _CHECK_KEYS


def subject_hint(key: str, table: Mapping[str, object]) -> str:
    """Return the advice for ``key`` of a table that is not a load balancer's; or ""."""
    return endpoint_setting_hint(key, table) or foreign_key_hint(key)


def find_endpoint_settings(lb_table: Mapping[str, object]) -> Iterator[tuple[str, str]]:
    """Yield each key of a load balancer that only its endpoints can express, with its error."""
    for key, value in lb_table.items():
        if key == "endpoints":
            continue
        if key in ("record", "type") and value in ("A", "AAAA", "a", "aaaa"):
            yield key, record_type_advice(_example_host(lb_table), str(value).upper())
        elif _asks_for_cname(key, value):
            yield key, f"unknown load balancer key; {_cname_advice(lb_table)}"
        elif _normalize(key) in _ALIAS_KEYS:
            yield key, f"unknown load balancer key; {alias_advice(value, lb_table)}"
        elif _normalize(key) in _SERVER_LIST_KEYS:
            yield key, "unknown load balancer key; list the servers as endpoints = [...]"
        elif hint := endpoint_setting_hint(key, lb_table):
            note = f". {METRICS_PORT_NOTE}" if key == "port" else ""
            yield key, f"unknown load balancer key{hint}{note}"


def _cname_advice(lb_table: Mapping[str, object]) -> str:
    advice = 'to publish a CNAME, write record = "CNAME"'
    if not has_addresses(lb_table.get("endpoints")):
        return advice
    return (
        f"{advice}, and replace each address or server with a URL that has a host name, such as "
        f'"https://a.cdn.example/"; {NO_MIXED_CNAME_TEXT}'
    )


def _asks_for_cname(key: str, value: object) -> bool:
    word = _normalize(key)
    is_cname_value = isinstance(value, str) and value.upper() == "CNAME"
    return word == "cname" or (word in _RECORD_TYPE_KEYS and is_cname_value)


def endpoint_setting_hint(key: str, table: Mapping[str, object]) -> str:
    """Return a hint if ``key`` of ``table`` asks for a standby, a check type or a port; or ""."""
    word = _normalize(key)
    if word in _STANDBY_KEYS:
        standby = None if word == "primary" else table.get("monitor", table[key])
        if advice := standby_with_checks_advice(standby, table.get("endpoints")):
            return f"; {advice}"
        host = first_host(table.get("address"), table.get("server"), table[key])
        return f"; {standby_advice(None if word == 'primary' else host)}"
    is_port = word in _PORT_KEYS
    if is_port:
        table = {**table, "port": table[key]}
    if is_port or _chooses_check(key, table[key]):
        check = next((value for name, value in table.items() if _chooses_check(name, value)), None)
        return f"; {check_url_advice(_example_host(table), check, table)}"
    if word in _COMMAND_KEYS:
        return f"; {check_command_advice(_example_host(table))}"
    return ""


def _chooses_check(key: str, value: object) -> bool:
    word = _normalize(key)
    if word in _POSSIBLE_CHECK_KEYS:
        return isinstance(value, str) and value.lower() in SCHEMES
    return word in _CHECK_KEYS


def server_key_hint(key: str, value: object) -> str:
    """Return a hint if ``key`` of an endpoint is another word for ``address``; or ""."""
    if _normalize(key) not in _SERVER_KEYS or (host := first_host(value)) is None:
        return ""
    return f'; write {{ address = "{host}" }}, or for a standby, {standby_entry(host)}'


def _example_host(table: Mapping[str, object]) -> str | None:
    return first_host(*map(table.get, ("endpoints", "address", *_SERVER_LIST_KEYS)))
