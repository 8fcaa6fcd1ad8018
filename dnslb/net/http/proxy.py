"""Finds the proxy by which the environment wants a URL to be reached.

`HTTP_PROXY`, `HTTPS_PROXY` and `ALL_PROXY` count as for curl: lower case wins. `NO_PROXY` means
what it means to Go (golang.org/x/net/http/httpproxy): names with all names below them, addresses,
both also with a port, and networks. httpx fails on some of these.
"""

from __future__ import annotations

from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from urllib.parse import urlsplit
from urllib.request import getproxies

from dnslb.errors import ConfigError

_UPPER = ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY")
VARIABLES = (*_UPPER, *map(str.lower, _UPPER))
_PORTS = {"http": 80, "https": 443}
_SCHEMES = ("http", "https", "socks5", "socks5h")


def proxy_for(url: str) -> str | None:
    """The URL of the proxy, which may have a password; None: ``url`` is reached directly. Raises
    `ConfigError`, without the password."""
    scheme, host, port = _place(url)
    named = getproxies()
    variable = scheme if named.get(scheme) else "all"
    proxy = named.get(variable, "").strip()
    if not proxy or _is_direct(host.rstrip("."), port, named.get("no", "")):
        return None
    if "://" not in proxy:
        proxy = f"http://{proxy}"
    if not _is_usable(proxy):
        raise ConfigError(
            f"{variable.upper()}_PROXY: expected a URL such as http://proxy.example.org:3128"
        )
    return proxy


def _place(url: str) -> tuple[str, str, int]:
    """Protocol, host and port. A file may have given anything as a URL."""
    try:
        place = urlsplit(url)
        if place.hostname:
            return place.scheme, place.hostname, place.port or _PORTS[place.scheme]
    except (ValueError, KeyError):
        pass
    raise ConfigError("expected a URL such as https://host/path")


def _is_usable(proxy: str) -> bool:
    try:
        place = urlsplit(proxy)
        # As `getaddrinfo` does, which raises no OSError here.
        is_place = bool((place.hostname or "").encode("idna")) and place.port != 0
    except ValueError:
        return False
    return is_place and place.scheme in _SCHEMES and proxy.isprintable() and " " not in proxy


def _is_direct(host: str, port: int, no_proxy: str) -> bool:
    """A proxy has another loopback, so ours never goes there."""
    try:
        address = ip_address(host)
    except ValueError:
        address = None
    if host == "localhost" or (address is not None and address.is_loopback):
        return True
    for entry in no_proxy.lower().replace(",", " ").split():
        name, only_port = _split(entry)
        if only_port not in (None, port):
            continue
        if entry == "*" or (_is_in(address, name) if address else _is_below(host, name)):
            return True
    return False


def _split(entry: str) -> tuple[str, int | None]:
    """Host and port of an entry of `NO_PROXY`; networks and bare IPv6 addresses have none."""
    try:
        place = urlsplit(f"//{entry}")
        if "/" not in entry and (entry.startswith("[") or entry.count(":") == 1):
            return place.hostname or "", place.port
    except ValueError:
        pass
    return entry, None


def _is_in(address: IPv4Address | IPv6Address, network: str) -> bool:
    try:
        return address in ip_network(network, strict=False)
    except ValueError:
        return False


def _is_below(host: str, name: str) -> bool:
    """``.example.org`` and ``*.example.org`` are all names below it, without itself."""
    name = name.removeprefix("*").rstrip(".")
    return host == name or host.endswith(name if name.startswith(".") else f".{name}")
