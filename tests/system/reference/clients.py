"""Clients that resolve a name at the reference installation's resolver, and request its page."""

from __future__ import annotations

import socket
import ssl
from dataclasses import dataclass

import dns.exception
import dns.message
import dns.query
import dns.rcode

from tests.system.ports import HOST
from tests.system.reference.installation import ReferenceInstallation

TIMEOUT_S = 10
RECORD_TYPES_BY_CLIENT = {"IPv4-only": ("A",), "dual-stack": ("AAAA", "A")}


@dataclass(frozen=True)
class Failure:
    client: str
    name: str
    cause: str


class Clients:
    """An IPv4-only and a dual-stack client. Each fails if any address that it may choose fails."""

    def __init__(self, site: ReferenceInstallation) -> None:
        self._site = site
        self._tls = ssl.create_default_context(cafile=site.ca_file)

    def request_all_names(self) -> list[Failure]:
        """Resolve each name, request a page from each address once, and return what failed."""
        # A server treats all names alike, and a TLS handshake for each would starve dnslb.
        error_by_address: dict[str, str | None] = {}
        failures = []
        with self._site.netns.inside():
            for name in self._site.names:
                failures += self._request_name(name, error_by_address)
        return failures

    def _request_name(self, name: str, error_by_address: dict[str, str | None]) -> list[Failure]:
        try:
            addresses_by_type = {kind: _resolve(name, kind) for kind in ("A", "AAAA")}
        except dns.exception.DNSException as error:
            return [Failure(client, name, str(error)) for client in RECORD_TYPES_BY_CLIENT]
        for address in addresses_by_type["A"] + addresses_by_type["AAAA"]:
            if address not in error_by_address:
                error_by_address[address] = self._request_page(name, address)
        failures = []
        for client, record_types in RECORD_TYPES_BY_CLIENT.items():
            addresses = [address for kind in record_types for address in addresses_by_type[kind]]
            errors = [f"{a}: {error_by_address[a]}" for a in addresses if error_by_address[a]]
            if errors or not addresses:
                failures.append(Failure(client, name, "; ".join(errors) or "no address"))
        return failures

    def _request_page(self, name: str, address: str) -> str | None:
        """Return the error, if there is one."""
        try:
            with (
                socket.create_connection((address, 443), TIMEOUT_S) as connection,
                self._tls.wrap_socket(connection, server_hostname=name) as stream,
            ):
                stream.sendall(f"GET / HTTP/1.0\r\nHost: {name}\r\n\r\n".encode())
                status_line = stream.recv(4096).partition(b"\r\n")[0]
        except OSError as error:
            return repr(error)
        return None if status_line == b"HTTP/1.1 200 OK" else repr(status_line)


def _resolve(name: str, record_type: str) -> list[str]:
    response = dns.query.udp(dns.message.make_query(name, record_type), HOST, timeout=TIMEOUT_S)
    if response.rcode() != dns.rcode.NOERROR:
        raise dns.exception.DNSException(dns.rcode.to_text(response.rcode()))
    return [record.address for record in response.resolve_chaining().answer or ()]
