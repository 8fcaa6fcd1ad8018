"""Parses ``/etc/resolv.conf`` and ``/etc/hosts`` as the C library does.

See resolv.conf(5), hosts(5), and glibc's resolv/res_init.c and res_query.c.

dnspython's `read_resolv_conf` would make dnslb resolve names differently from the host's other
programs: it ignores ``attempts`` and ``use-vc``, and fails without a ``nameserver`` line.
"""

import ipaddress
import socket
from dataclasses import dataclass, replace
from pathlib import Path

from dnslb.model.names import is_ip_address

LOCAL_SERVER = "127.0.0.1"
"""The name server to use if resolv.conf lists none."""
_NAME_LENGTH_MAX = 253


@dataclass(frozen=True, slots=True)
class ResolvConf:
    """The resolver settings from resolv.conf.

    The ``servers`` are queried in turn, each with a timeout of ``timeout_s``, for ``attempts``
    rounds.
    """

    servers: tuple[str, ...] = (LOCAL_SERVER,)
    search_list: tuple[str, ...] = ()
    ndots: int = 1
    timeout_s: float = 2.0
    attempts: int = 2
    rotate: bool = False
    uses_tcp: bool = False

    def candidate_names(self, name: str) -> tuple[str, ...]:
        """Expand ``name`` with the search domains; return the names to query in order, without
        trailing dots.

        A name with a trailing dot is not expanded.
        """
        if name.endswith("."):
            return (name[:-1],)
        search_names = [f"{name}.{domain}".removesuffix(".") for domain in self.search_list]
        has_ndots = name.count(".") >= self.ndots
        ordered_names = dict.fromkeys([name, *search_names] if has_ndots else [*search_names, name])
        return tuple(candidate for candidate in ordered_names if len(candidate) <= _NAME_LENGTH_MAX)


def _read_or_empty(path: str) -> str:
    try:
        return Path(path).read_text(encoding="utf-8", errors="replace")
    except OSError:
        return ""


def read_resolv_conf(path: str = "/etc/resolv.conf") -> ResolvConf:
    """Read the resolver settings. A missing or unreadable file is treated as empty."""
    return parse_resolv_conf(_read_or_empty(path), socket.gethostname())


def parse_resolv_conf(text: str, host_name: str) -> ResolvConf:
    servers: list[str] = []
    domain = host_name.partition(".")[2]
    search_domains = [domain] if domain else []
    options: list[str] = []
    for line in text.splitlines():
        keyword, *values = line.split() or [""]
        if not values or not line.startswith(keyword):  # Indented lines are ignored, as in glibc.
            continue
        if keyword == "nameserver" and is_ip_address(values[0]):
            servers.append(values[0])
        elif keyword == "search":
            search_domains = values
        elif keyword == "domain":
            search_domains = values[:1]
        elif keyword == "options":
            options += values
    conf = ResolvConf(
        servers=tuple(servers) or (LOCAL_SERVER,),
        search_list=tuple(suffix.removeprefix(".").removesuffix(".") for suffix in search_domains),
        rotate="rotate" in options,
        uses_tcp="use-vc" in options,
    )
    for option in options:
        name, _, value = option.partition(":")
        if not (value.isascii() and value.isdecimal()):
            continue
        number = int(value[:9])
        if name == "ndots":
            conf = replace(conf, ndots=min(number, 15))
        elif name == "timeout":
            conf = replace(conf, timeout_s=float(min(max(number, 1), 30)))
        elif name == "attempts":
            conf = replace(conf, attempts=min(max(number, 1), 5))
    return conf


def read_hosts(name: str, path: str = "/etc/hosts") -> tuple[str, ...]:
    """Return the addresses that the hosts file lists for ``name``."""
    addresses: list[str] = []
    for line in _read_or_empty(path).splitlines():
        address, *names = line.partition("#")[0].split() or [""]
        if name.lower() in map(str.lower, names) and is_ip_address(address):
            addresses.append(str(ipaddress.ip_address(address)))
    return tuple(dict.fromkeys(addresses))
