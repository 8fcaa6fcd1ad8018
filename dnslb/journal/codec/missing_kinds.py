"""Derives the `Monitor.kind` that journals of releases up to 0.12.0 do not record.

Those releases guessed the kind from a check's other fields whenever they needed it. The same guess
is made here, once, so that a replay decides as they did. Its values are frozen copies, which must
not follow today's defaults.
"""

import json
import re

import msgspec

from dnslb.model.checks.monitor import HTTP_PROTOCOLS, CheckKind, Monitor

_KIND_FIELD_RE = re.compile(rb'"kind":"(url|paced-url|port|website|options)"')
_WEBSITE_STATUSES = ((200, 299, 401, 401, 429, 429), (200, 299, 401, 420, 422, 499))
_OPTIONS_STATUSES = (200, 499, 501, 501)
_WEBSITE_TIMEOUT_S = 10
_WEBSITE_INTERVALS_S = (10, 20, 40, 80, 160, 320, 640, 1280, 2560, 3600)


def with_check_kinds(raw_json: msgspec.Raw) -> msgspec.Raw:
    """Return encoded settings or an encoded monitor list, with a kind in every monitor."""
    if _KIND_FIELD_RE.search(memoryview(raw_json)):
        return raw_json
    return msgspec.Raw(msgspec.json.encode(json.loads(bytes(raw_json), object_hook=_add_kind)))


def _add_kind(json_object: dict[str, object]) -> dict[str, object]:
    is_monitor = "host_header" in json_object and "interval_s" in json_object
    if is_monitor:
        json_object["kind"] = _guess_kind(msgspec.convert(json_object, Monitor))
    return json_object


def _guess_kind(monitor: Monitor) -> CheckKind:
    if monitor.protocol not in HTTP_PROTOCOLS:
        return "port" if _is_port_check(monitor) else "url"
    is_options = monitor.http is not None and monitor.http.method == "OPTIONS"
    if is_options and monitor.expect == _OPTIONS_STATUSES and not monitor.hold:
        return "options"
    # A range for redirects may come first.
    if any(monitor.expect[-len(statuses) :] == statuses for statuses in _WEBSITE_STATUSES):
        return "website"
    has_timing = (
        monitor.interval_s in _WEBSITE_INTERVALS_S and monitor.timeout_s == _WEBSITE_TIMEOUT_S
    )
    return "website" if has_timing and monitor.host_header else "url"


def _is_port_check(monitor: Monitor) -> bool:
    return monitor.protocol == "tcp" and monitor == Monitor(
        "tcp",
        monitor.host,
        monitor.port,
        interval_s=1.0,
        timeout_s=monitor.timeout_s,
        rise=2,
        fall=2,
        proxy_protocol=monitor.proxy_protocol,
    )
