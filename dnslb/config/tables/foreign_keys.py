"""Explains how dnslb does what a key of another product asks for."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from dnslb.config.tables.endpoint_advice import (
    check_url_advice,
    first_host,
    record_type_advice,
    standby_advice,
    standby_entry,
)

METRICS_PORT_NOTE = "For the port of dnslb's own metrics, move this key above the first table"
ABSENT_TEXT_SETTING = r"body = 'regex:\A(?!(?s:.*)TEXT)'"

_KEYS_BY_ADVICE = {
    "dnslb always verifies certificates: for a self-signed or private one, set ca to that "
    "certificate or its CA, and server-name to a name that it is valid for": (
        "allow-insecure",
        "ignore-tls",
        "insecure",
        "insecure-skip-verify",
        "skip-verify",
        "ssl-verify",
        "tls-skip-verify",
        "tls-verify",
        "validate-certs",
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
    "set body to the text that the response must contain": (
        "expected-body",
        "keyword",
        "search-string",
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
    "origins",
    "pool",
    "server",
    "servers",
    "upstreams",
)
_CHECK_KEYS = ("check", "checktype", "healthcheck", "protocol", "scheme")


def _normalize(key: str) -> str:
    return key.lower().replace("-", "").replace("_", "")


_ADVICE_BY_KEY = {
    _normalize(key): advice for advice, keys in _KEYS_BY_ADVICE.items() for key in keys
}


def foreign_key_hint(key: str) -> str:
    """Return the advice for ``key`` in kebab, snake or camel case, to append to an error; or ""."""
    advice = _ADVICE_BY_KEY.get(_normalize(key))
    return f"; {advice}" if advice else ""


def find_endpoint_settings(lb_table: Mapping[str, object]) -> Iterator[tuple[str, str]]:
    """Yield each key of a load balancer that only its endpoints can express, with its error."""
    for key, value in lb_table.items():
        if key in ("record", "type") and value in ("A", "AAAA", "a", "aaaa"):
            yield key, record_type_advice(_example_host(lb_table), str(value).upper())
        elif _normalize(key) in _SERVER_LIST_KEYS:
            yield key, "unknown load balancer key; list the servers as endpoints = [...]"
        elif hint := endpoint_setting_hint(key, lb_table):
            note = f". {METRICS_PORT_NOTE}" if key == "port" else ""
            yield key, f"unknown load balancer key{hint}{note}"


def endpoint_setting_hint(key: str, table: Mapping[str, object]) -> str:
    """Return a hint if ``key`` of ``table`` asks for a standby, a protocol or a port; or ""."""
    word = _normalize(key)
    if word in _STANDBY_KEYS:
        host = first_host(table.get("address"), table.get("server"), table[key])
        return f"; {standby_advice(None if word == 'primary' else host)}"
    if word == "port" or word in _CHECK_KEYS:
        check = next((table[name] for name in table if _normalize(name) in _CHECK_KEYS), None)
        return f"; {check_url_advice(_example_host(table), check, table)}"
    return ""


def server_key_hint(key: str, value: object) -> str:
    """Return a hint if ``key`` of an endpoint is another word for ``address``; or ""."""
    if _normalize(key) not in _SERVER_KEYS or (host := first_host(value)) is None:
        return ""
    return f'; write {{ address = "{host}" }}, or for a standby, {standby_entry(host)}'


def _example_host(table: Mapping[str, object]) -> str | None:
    return first_host(*map(table.get, ("endpoints", "address", *_SERVER_LIST_KEYS)))
