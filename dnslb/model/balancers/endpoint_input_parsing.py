"""Normalization of user-supplied endpoints and addresses, so that they can be compared."""

import contextlib
import re

from dnslb.errors import InvalidValue
from dnslb.model.balancers.loadbalancer import EndpointSpec, address_of
from dnslb.model.balancers.site_names import site_in, site_selector
from dnslb.model.checks.check_secrets import without_digests
from dnslb.model.checks.exec_check import EXEC
from dnslb.model.checks.monitor import HTTP_PORTS, PROTOCOLS, Monitor, to_address
from dnslb.model.cname import CNAME, to_target
from dnslb.model.sanitize_text import without_arguments

TCP_PORT_BY_SCHEME = {
    "amqp": 5672,
    "amqps": 5671,
    "ftp": 21,
    "imap": 143,
    "imaps": 993,
    "ldap": 389,
    "ldaps": 636,
    "mongodb": 27017,
    "mqtt": 1883,
    "mqtts": 8883,
    "mysql": 3306,
    "pop3": 110,
    "pop3s": 995,
    "postgres": 5432,
    "postgresql": 5432,
    "rdp": 3389,
    "redis": 6379,
    "sip": 5060,
    "sips": 5061,
    "smtp": 25,
    "smtps": 465,
    "ssh": 22,
    "submission": 587,
    "xmpp": 5222,
}
"""URL schemes that are shorthand for a TCP check, with their default ports."""
_URL = re.compile(r"(\w+)://(\[[^\]]*\]|[^/:@?\s\[\]]+)(:\d+)?(/.*)?")


def parse_address(text: str) -> str:
    """Return the canonical form of an IP address, ignoring surrounding whitespace or brackets.

    Raises `InvalidValue`.
    """
    text = text.strip()
    return to_address(text[1:-1] if text[:1] + text[-1:] == "[]" else text)


def normalize_url(text: str) -> str:
    """Normalize an endpoint URL: resolve scheme aliases and add the default port.

    Raises `InvalidValue` if the port is missing and the protocol has no default. All other
    validation is left to `Monitor.from_url`.
    """
    text = text.strip()
    match = _URL.fullmatch(text)
    if match is None:
        return text
    protocol = match[1].lower()
    port = match[3]
    if protocol in TCP_PORT_BY_SCHEME:
        protocol, port = "tcp", port or f":{TCP_PORT_BY_SCHEME[protocol]}"
    if protocol not in PROTOCOLS:
        return text
    if protocol == "dns":  # a query name is case-insensitive, and its final dot is optional
        path = (match[4] or "").lower().removesuffix(".").removesuffix("/")
        return f"dns://{match[2]}{port or ':53'}{path}"
    if protocol in (EXEC, "ping"):
        port = port or ""
    elif port is None:
        if protocol not in HTTP_PORTS:
            raise InvalidValue(
                f"{without_arguments(text)!r} has no port: write {protocol}://{match[2]}:PORT"
            )
        port = f":{HTTP_PORTS[protocol]}"
    return f"{protocol}://{match[2]}{port}{match[4] or ''}"


def normalize_selector(text: str) -> str:
    """Normalize an operator's reference to an endpoint, for `EndpointSpec.matches_selector`.

    Text that is not a site, address, endpoint id, URL, ``host:port`` or CNAME target is only
    stripped of whitespace.
    """
    text = text.strip()
    for parse in (_parse_site, parse_address, _parse_id, _parse_label, _parse_host_port, to_target):
        with contextlib.suppress(InvalidValue):
            return parse(text)
    return text


def redact_selector(text: str) -> str:
    """Return an endpoint's URL or id without secrets, and any other text unchanged."""
    if "://" not in text:
        return text
    selector = normalize_selector(text)
    return text if selector == without_digests(selector) else selector


def _parse_site(text: str) -> str:
    if (site := site_in(text)) is None:
        raise InvalidValue("not a site selector")
    return site_selector(site)


def _parse_id(text: str) -> str:
    label, _, address = text.rpartition("=")
    monitor, host = _parse_monitor(normalize_url(label)), _parse_host(address)
    # In a query or an argument, as in ?token=abc, the = is part of the check.
    could_be_id = host != monitor.host and (host == address or not host.endswith("."))
    if any(separator in monitor.path for separator in "?; ") and not could_be_id:
        raise InvalidValue("not an endpoint id")
    return EndpointSpec(monitor, host).id


def _parse_label(text: str) -> str:
    return _parse_monitor(normalize_url(text)).url


def _parse_host_port(text: str) -> str:
    return _parse_monitor(f"tcp://{text}").host_port


def _parse_host(text: str) -> str:
    return address_of(text, CNAME) or parse_address(text)


def _parse_monitor(url: str) -> Monitor:
    """Parse a URL whose host is an address, or a CNAME target with or without its final dot."""
    if (match := _URL.fullmatch(url)) and (target := address_of(match[2], CNAME)):
        url = url[: match.start(2)] + target + url[match.end(2) :]
    # A selector is only compared, so its command is never run.
    return Monitor.from_url(url, allow_exec=True, allow_names=True)
