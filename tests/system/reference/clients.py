"""Clients that resolve a name at the reference installation's resolver, and request its page."""

import socket
import ssl
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from itertools import chain

import dns.exception
import dns.message
import dns.query
import dns.rcode

from tests.system.ports import HOST
from tests.system.reference.installation import CLIENT_IPV4, ReferenceInstallation

TIMEOUT_S = 10
NO_ADDRESS = "no address"
_ADDRESSES_MAX = 12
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
        request_by_address: dict[str, Future[str | None]] = {}
        records_by_name = {}
        failures = []
        # Each request starts as soon as its address is resolved; later, that could be outdated.
        with self._site.netns.inside(), ThreadPoolExecutor(_ADDRESSES_MAX) as threads:
            for name in self._site.names:
                try:
                    records_by_name[name] = {kind: _resolve(name, kind) for kind in ("A", "AAAA")}
                except dns.exception.DNSException as error:
                    failures += [Failure(c, name, str(error)) for c in RECORD_TYPES_BY_CLIENT]
                    continue
                addresses = set(chain(*records_by_name[name].values()))
                for address in addresses - request_by_address.keys():
                    request_by_address[address] = threads.submit(self._request_page, name, address)
        error_by_address = {a: request.result() for a, request in request_by_address.items()}
        for name, records in records_by_name.items():
            failures += _failures_of(name, records, error_by_address)
        return failures

    def _request_page(self, name: str, address: str) -> str | None:
        """Return the error, if there is one."""
        source = None if ":" in address else (CLIENT_IPV4, 0)
        try:
            with (
                socket.create_connection((address, 443), TIMEOUT_S, source) as connection,
                self._tls.wrap_socket(connection, server_hostname=name) as stream,
            ):
                stream.sendall(f"GET / HTTP/1.0\r\nHost: {name}\r\n\r\n".encode())
                status_line = stream.recv(4096).partition(b"\r\n")[0]
        except OSError as error:
            return repr(error)
        return None if status_line == b"HTTP/1.1 200 OK" else repr(status_line)


def _failures_of(
    name: str, addresses_by_type: dict[str, list[str]], error_by_address: dict[str, str | None]
) -> Iterator[Failure]:
    for client, record_types in RECORD_TYPES_BY_CLIENT.items():
        addresses = [address for kind in record_types for address in addresses_by_type[kind]]
        errors = [f"{a}: {error_by_address[a]}" for a in addresses if error_by_address[a]]
        if errors or not addresses:
            yield Failure(client, name, "; ".join(errors) or NO_ADDRESS)


def _resolve(name: str, record_type: str) -> list[str]:
    response = dns.query.udp(dns.message.make_query(name, record_type), HOST, timeout=TIMEOUT_S)
    if response.rcode() != dns.rcode.NOERROR:
        raise dns.exception.DNSException(dns.rcode.to_text(response.rcode()))
    return [record.address for record in response.resolve_chaining().answer or ()]
