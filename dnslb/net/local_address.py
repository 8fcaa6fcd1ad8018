"""Checks whether an address belongs to this host."""

import ipaddress
import socket


def is_loopback(host: str) -> bool:
    """Return whether ``host`` is a loopback address or "localhost", without resolving it."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host.rstrip(".") == "localhost"


def is_local_address(address: str) -> bool:
    """Return whether ``address`` belongs to this host, using a route lookup that sends no packets.

    Binding a socket to the address would be no test, because that always succeeds if
    `ip_nonlocal_bind` is set.
    """
    if ipaddress.ip_address(address).is_loopback:
        return True
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as probe_socket:
            probe_socket.connect((address, 53))
            return bool(probe_socket.getsockname()[0] == address)
    except OSError:
        return False
