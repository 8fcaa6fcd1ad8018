"""Shows how to write, as an endpoint, what other products set with a key or a keyword.

The advice repeats only names, addresses, ports and plain paths, because a URL may hold a secret.
"""

import re
from collections.abc import Mapping

from dnslb.errors import InvalidValue
from dnslb.model.balancers.endpoint_input_parsing import TCP_PORT_BY_SCHEME
from dnslb.model.checks.monitor import HTTP_PORTS
from dnslb.model.names import is_ip_address

_EXAMPLE_ADDRESS = "192.0.2.1"
_REFERENCE_RE = re.compile(r"[a-z][a-z0-9-]{0,62}(\.ipv[46])?")
_PATH_RE = re.compile(r"/[\w./-]{0,80}")
_PORT_RE = re.compile(r"[0-9]{1,5}")
_PLAIN_URL_RE = re.compile(
    rf"(?P<scheme>\w+)://[\w.-]+(:(?P<port>{_PORT_RE.pattern}))?(?P<path>{_PATH_RE.pattern})?"
)
_PLAIN_VALUE_RE = re.compile(rf"(\w+://)?[\w.:{{}}\[\]-]{{1,80}}({_PATH_RE.pattern})?", re.ASCII)
"""Matches a name, an address, or a URL without a login or query."""
_URL_PARTS_RE = re.compile(r"(?P<prefix>\w+://)(?P<host>\[[^\]]*\]|[^/:]*)(?P<rest>.*)", re.DOTALL)
_HOST_NAME_RE = re.compile(r"(?=.{1,80}\Z)([\w-]+\.)+[A-Za-z]{2,}\.?", re.ASCII)
_ADDRESS_AND_PORT_RE = re.compile(
    rf"([0-9]{{1,3}}(\.[0-9]{{1,3}}){{3}}|\[[0-9A-Fa-f:]{{2,39}}\]):(?P<port>{_PORT_RE.pattern})"
)
_STANDBY_TEXT = "a standby is an endpoint with a higher priority number"
_CHECKS_SHOWN_MAX = 4
_NO_CHECK_WORDS = ("none", "off", "no", "false", "disabled")
_PORT_BY_SCHEME = {**HTTP_PORTS, **TCP_PORT_BY_SCHEME, "dns": 53}
_SCHEMES_WITHOUT_DEFAULT_PORT = ("tcp", "tls")
NO_MIXED_CNAME_TEXT = "a load balancer publishes either addresses or a CNAME, never both"
SCHEMES = (*_PORT_BY_SCHEME, *_SCHEMES_WITHOUT_DEFAULT_PORT, "ping")


def first_host(*values: object) -> str | None:
    """Return the first server, group or IP address among these endpoints or lists of them."""
    for value in values:
        for entry in _as_list(value):
            text = entry.get("address") if isinstance(entry, dict) else entry
            if isinstance(text, str) and (_REFERENCE_RE.fullmatch(text) or is_ip_address(text)):
                return text
    return None


def has_addresses(endpoints: object) -> bool:
    """Return whether an endpoint publishes an address or a server, which rules out a CNAME."""
    for entry in _as_list(endpoints):
        value = entry
        if isinstance(entry, dict):
            value = entry.get("target") or entry.get("address") or entry.get("monitor")
        if isinstance(value, str) and (url := _URL_PARTS_RE.fullmatch(value)):
            if url["host"].startswith("{") or is_ip_address(url["host"].strip("[]")):
                return True
        elif first_host(value):
            return True
    return False


def usual_scheme(port: str) -> str:
    """Return the protocol that usually listens on ``port``; "http" if it is not well known."""
    schemes = (name for name, number in _PORT_BY_SCHEME.items() if str(number) == port)
    return next(schemes, "https" if port.endswith("443") else "http")


def entry_text(entry: object) -> str:
    """Return an endpoint as TOML; "" unless all its values are plain enough to be repeated."""
    if isinstance(entry, str):
        return f'"{entry}"' if _PLAIN_VALUE_RE.fullmatch(entry) else ""
    if not isinstance(entry, dict) or not all(map(_REFERENCE_RE.fullmatch, entry)):
        return ""
    texts = {key: _value_text(value) for key, value in entry.items()}
    if not (texts and all(texts.values())):
        return ""
    return f"{{ {', '.join(f'{key} = {text}' for key, text in texts.items())} }}"


def _value_text(value: object) -> str:
    if type(value) is int:
        return _matching_text(_PORT_RE, value)
    return entry_text(value) if isinstance(value, str) else ""


def reject_url_as_address(entry: Mapping[str, object]) -> None:
    """Raise `InvalidValue` with the corrected endpoint if its ``address`` is a URL."""
    if not isinstance(url := entry.get("address"), str) or "://" not in url:
        return
    if "monitor" in entry:
        raise InvalidValue(
            "address takes the IP address to publish, and monitor the URL to check; write the URL "
            "only in monitor"
        )
    corrected = {"monitor" if key == "address" else key: value for key, value in entry.items()}
    advice = f"write {entry_text(corrected) or '{ monitor = URL, ... }'}"
    raise InvalidValue(f"a URL belongs in monitor, not in address; {advice}")


def reject_address_with_port(entry: object, path: object = None) -> None:
    """Raise `InvalidValue` with the correction if an endpoint has a port, but no protocol.

    ``path`` is the value of the load balancer's key of that name.
    """
    table = entry if isinstance(entry, dict) else {"address": entry}
    text = table.get("address")
    if "monitor" in table or not isinstance(text, str):
        return
    if (match := _ADDRESS_AND_PORT_RE.fullmatch(text)) is None:
        return
    scheme = usual_scheme(match["port"])
    url = f"{scheme}://{text}"
    if scheme in HTTP_PORTS:
        url += _matching_text(_PATH_RE, path) or "/"
    advice = f"write tcp://{text} or {url}"
    if other_keys := {key: value for key, value in table.items() if key != "address"}:
        advice = f"write {entry_text({'monitor': url, **other_keys}) or '{ monitor = URL, ... }'}"
    if scheme in HTTP_PORTS and int(match["port"]) not in HTTP_PORTS.values():
        advice += ". For an HTTP check of this port, also set host-header to the website's name"
    raise InvalidValue(f"{text!r} has no protocol; {advice}")


def reject_misplaced_host_name(
    entry: object, path: object, *, is_cname: bool, is_mixed: bool
) -> None:
    """Raise `InvalidValue` with the correction if an endpoint cannot publish its host name.

    ``path`` is the value of the load balancer's key of that name. ``is_mixed`` is whether it also
    publishes addresses, so that a CNAME must not be suggested.
    """
    table = entry if isinstance(entry, dict) else {"address": entry}
    host_key = "target" if "target" in table and not is_cname else "address"
    if not is_host_name(host := table.get(host_key)):
        return
    if is_mixed and "monitor" in table:
        raise InvalidValue(
            f"{NO_MIXED_CNAME_TEXT}; to publish the addresses of {host}, remove {host_key}, and "
            "use that name as the host in monitor"
        )
    if host_key == "target" and not is_mixed:
        return  # `parse_endpoint` reports that the record type is missing.
    if "monitor" in table:
        setting = "" if is_cname else ', and set record = "CNAME" in the load balancer\'s table'
        raise InvalidValue(
            "address takes an IP address; to publish a host name as a CNAME, write "
            f'target = "{host}" instead{setting}'
        )
    url = f"https://{host}{_matching_text(_PATH_RE, path) or '/'}"
    other_keys = {key: value for key, value in table.items() if key != host_key}
    corrected = entry_text({"monitor": url, **other_keys}) if other_keys else f'"{url}"'
    message = f"a host name needs a URL; write {corrected or '{ monitor = URL, ... }'}"
    if is_mixed:
        message += ". dnslb then publishes the host's addresses"
    elif not is_cname:
        message += (
            ". dnslb then publishes the host's addresses. A name below its zone's apex can publish "
            "the host's name instead: also set record = \"CNAME\" in the load balancer's table"
        )
        if path is not None:
            message += ", and remove path"
    raise InvalidValue(message)


def reject_disabled_check(entry: Mapping[str, object]) -> None:
    """Raise `InvalidValue` with the corrected endpoint if its ``monitor`` asks for no check."""
    monitor = entry.get("monitor")
    if not isinstance(monitor, str | bool) or str(monitor).lower() not in _NO_CHECK_WORDS:
        return
    address = first_host(entry.get("address")) or _EXAMPLE_ADDRESS
    other_keys = {key: value for key, value in entry.items() if key not in ("monitor", "address")}
    unchecked = {"monitor": f"none://{_url_host(address)}:80"}
    corrected = entry_text({**unchecked, **other_keys}) or entry_text(unchecked)
    fallback = address if is_ip_address(address) else _url_host(address)
    raise InvalidValue(
        f"monitor takes a URL; for an endpoint that always counts as up, write {corrected}. For a "
        "last resort that is published only while all endpoints are down, remove this endpoint, "
        f'and set when-all-down = "fallback" and fallback = ["{fallback}"]'
    )


def standby_entry(host: str) -> str:
    """Return the endpoint that makes a server, group or address a standby."""
    return f'{{ address = "{host}", priority = 1 }}'


def standby_advice(host: str | None) -> str:
    """Return how to make ``host`` a standby, or an example address if it is None."""
    entry = standby_entry(host or _EXAMPLE_ADDRESS)
    return f"{_STANDBY_TEXT}, such as {entry}"


def standby_with_checks_advice(standby: object, endpoints: object) -> str:
    """Return how to add ``standby`` with its own URL, or with those of the first endpoint.

    Returns "" if neither has a URL.
    """
    urls = [match.string for match in _urls_of_first_host(standby)]
    if not urls:
        host_name = next(filter(is_host_name, _as_list(standby)), None)
        host = host_name or _url_host(first_host(standby) or _EXAMPLE_ADDRESS)
        urls = [f"{url['prefix']}{host}{url['rest']}" for url in _urls_of_first_host(endpoints)]
    if not urls:
        return ""
    entries = dict.fromkeys(
        f"{{ monitor = {entry_text(url) or 'URL'}, priority = 1 }}"
        for url in urls[:_CHECKS_SHOWN_MAX]
    )
    return f"{_STANDBY_TEXT}, such as {', '.join(entries)}"


def _urls_of_first_host(endpoints: object) -> list[re.Match[str]]:
    """Return the URLs that have the host of the first endpoint, if that endpoint has a URL."""
    values = (e.get("monitor") if isinstance(e, dict) else e for e in _as_list(endpoints))
    urls = [_URL_PARTS_RE.fullmatch(value) if isinstance(value, str) else None for value in values]
    if not urls or (first_url := urls[0]) is None:
        return []
    return [url for url in urls if url and url["host"] == first_url["host"]]


def _as_list(value: object) -> list[object]:
    return value if isinstance(value, list) else [value]


def is_host_name(value: object) -> bool:
    """Return whether ``value`` is a host name with a domain, and short enough to be repeated."""
    return isinstance(value, str) and _HOST_NAME_RE.fullmatch(value) is not None


def check_url_advice(host: str | None, check: object, table: Mapping[str, object]) -> str:
    """Return how to check ``host`` with a scheme, path or URL, at the port in ``table``."""
    if isinstance(check, str) and (match := _PLAIN_URL_RE.fullmatch(check)):
        check = match["scheme"]
        table = {**match.groupdict(), **table}
    port = _matching_text(_PORT_RE, table.get("port"))
    check_path = _matching_text(_PATH_RE, check)
    if host and check_path and not port:
        return f'to check that URL, set path = "{check_path}" in the load balancer\'s table'
    scheme = check.lower() if isinstance(check, str) else ""
    if scheme not in SCHEMES:
        scheme = usual_scheme(port)
    url = f"{scheme}://{_url_host(host or _EXAMPLE_ADDRESS)}"
    if port or scheme in _SCHEMES_WITHOUT_DEFAULT_PORT:
        url += f":{port or 'PORT'}"
    advice = "to choose the protocol or port of a check, write each endpoint as a URL, such as"
    if scheme not in HTTP_PORTS:
        return f'{advice} "{url}"'
    path = check_path or _matching_text(_PATH_RE, table.get("path")) or "/"
    if port in ("", *map(str, HTTP_PORTS.values())):
        return f'{advice} "{url}{path}"'
    return f'{advice} "{url}{path}", and set host-header to the website\'s name'


def alias_advice(aliases: object, lb_table: Mapping[str, object]) -> str:
    """Return how to give another name the endpoints of a load balancer."""
    name = next(filter(is_host_name, _as_list(aliases)), "NAME")
    entries = [entry_text(entry) for entry in _as_list(lb_table.get("endpoints"))]
    is_shown = all(entries) and 0 < len(entries) <= _CHECKS_SHOWN_MAX
    line = f'"{name}" = [{", ".join(entries) if is_shown else "..."}]'
    advice = f"each name is a load balancer of its own: below a header [lb], write {line}"
    if len(lb_table.keys() - {"endpoints"}) > 1:
        return f'{advice}. If it needs the other keys too, copy this table to [lb."{name}"] instead'
    return advice


def check_command_advice(host: str | None) -> str:
    """Return how to check ``host`` with a command."""
    url = f"exec://{_url_host(host or _EXAMPLE_ADDRESS)}/usr/local/bin/check {{host}}"
    return f'to check with a command, write each endpoint as a URL, such as "{url}"'


def record_type_advice(host: str | None, rtype: str) -> str:
    """Return how to publish only the A or only the AAAA records of ``host``."""
    family = "IPv4" if rtype == "A" else "IPv6"
    advice = (
        "remove this key, because each address determines its record type. "
        f"To publish only {rtype} records, list only {family} addresses"
    )
    if host is None or is_ip_address(host):
        return advice
    return f'{advice}, as in "{host.partition(".")[0]}.{family.lower()}"'


def _url_host(host: str) -> str:
    if not is_ip_address(host):
        return f"{{{host}}}"
    return f"[{host}]" if ":" in host else host


def _matching_text(pattern: re.Pattern[str], value: object) -> str:
    """Return a string or a 16-bit number as text if it matches ``pattern``, and otherwise ""."""
    if isinstance(value, int) and value.bit_length() <= 16:
        value = str(value)
    return value if isinstance(value, str) and pattern.fullmatch(value) else ""
