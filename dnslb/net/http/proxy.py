"""Selects the proxy for a URL from the environment variables.

`HTTP_PROXY`, `HTTPS_PROXY` and `ALL_PROXY` work as in curl, and the lowercase form wins. `NO_PROXY`
works as in Go (golang.org/x/net/http/httpproxy): it lists domains (including subdomains) and
addresses, each with an optional port, and networks. httpx fails on some of these entries.
"""

from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from urllib.parse import urlsplit
from urllib.request import getproxies

from dnslb.api.host_port import split_host_port
from dnslb.errors import ConfigError

_UPPERCASE_VARIABLES = ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY")
PROXY_VARIABLES = (*_UPPERCASE_VARIABLES, *map(str.lower, _UPPERCASE_VARIABLES))
_DEFAULT_PORTS = {"http": 80, "https": 443}
_PROXY_SCHEMES = ("http", "https", "socks5", "socks5h")


def proxy_for(url: str) -> str | None:
    """Return the proxy URL for ``url``, or None for a direct connection.

    The result may contain a password. Raises `ConfigError`, whose message never does.
    """
    scheme, host, port = _parse_url(url)
    proxies_by_scheme = getproxies()
    proxy_key = scheme if proxies_by_scheme.get(scheme) else "all"
    proxy_url = proxies_by_scheme.get(proxy_key, "").strip()
    if not proxy_url or _bypasses_proxy(host.rstrip("."), port, proxies_by_scheme.get("no", "")):
        return None
    if "://" not in proxy_url:
        proxy_url = f"http://{proxy_url}"
    if not _is_valid_proxy_url(proxy_url):
        raise ConfigError(
            f"{proxy_key.upper()}_PROXY: expected a URL such as http://proxy.example.org:3128"
        )
    return proxy_url


def _parse_url(url: str) -> tuple[str, str, int]:
    """Return a URL's scheme, host and port. Raises `ConfigError` if it is invalid."""
    try:
        parts = urlsplit(url)
        if parts.hostname:
            return parts.scheme, parts.hostname, parts.port or _DEFAULT_PORTS[parts.scheme]
    except ValueError, KeyError:
        pass
    raise ConfigError("expected a URL such as https://host/path")


def _is_valid_proxy_url(proxy: str) -> bool:
    try:
        parts = urlsplit(proxy)
        # Encode the host as `getaddrinfo` will, where a failure would not be an OSError.
        is_valid = bool((parts.hostname or "").encode("idna")) and parts.port != 0
    except ValueError:
        return False
    return is_valid and parts.scheme in _PROXY_SCHEMES and proxy.isprintable() and " " not in proxy


def _bypasses_proxy(host: str, port: int, no_proxy: str) -> bool:
    """Return whether to bypass the proxy.

    Loopback addresses always do, as a proxy cannot reach them.
    """
    try:
        address = ip_address(host)
    except ValueError:
        address = None
    if host == "localhost" or (address is not None and address.is_loopback):
        return True
    for entry in no_proxy.lower().replace(",", " ").split():
        name, entry_port = split_host_port(entry)
        if entry_port and entry_port != str(port):
            continue
        if entry == "*" or (_in_network(address, name) if address else _matches_domain(host, name)):
            return True
    return False


def _in_network(address: IPv4Address | IPv6Address, network: str) -> bool:
    try:
        return address in ip_network(network, strict=False)
    except ValueError:
        return False


def _matches_domain(host: str, name: str) -> bool:
    """Return whether ``host`` is the domain ``name`` or one of its subdomains.

    ``.example.org`` and ``*.example.org`` match only subdomains.
    """
    name = name.removeprefix("*").rstrip(".")
    return host == name or host.endswith(name if name.startswith(".") else f".{name}")
