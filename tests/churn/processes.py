"""Real dnslb processes with BIND, and web servers that come and go, for the benchmarks."""

from __future__ import annotations

import json
import selectors
import socket
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import dns.message
import dns.query
import trio

from tests.bench.side_by_side.programs import CheckWorkload, Dnslb, DnslbCluster, Site
from tests.churn.workload import ZONE
from tests.generated.runner import request_control_api
from tests.system.ports import HOST, free_port

_RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok"


class Single(Dnslb):
    """One instance whose tables the benchmark sets."""

    title = "one instance"
    members: Sequence[str] = ("dnslb",)
    tables_toml = ""

    def _lb_table(self, site: Site) -> str:
        return f'[guard]\nmax-withdraw-total = "100%"\n{self.tables_toml}'

    def _write_zones(self) -> None:
        super()._write_zones()
        self._statistics_port = free_port()
        with (self.directory / "named.conf").open("a") as file:
            file.write(f"statistics-channels {{ inet {HOST} port {self._statistics_port}; }};\n")

    def soa_query_count(self) -> int:
        """Return how many SOA queries BIND has received."""
        with closing(HTTPConnection(HOST, self._statistics_port, timeout=60)) as connection:
            connection.request("GET", "/json/v1/server")
            return json.load(connection.getresponse())["qtypes"]["SOA"]

    def configure(self, tables_toml: str) -> None:
        self.tables_toml = tables_toml
        self._write_configurations()

    @property
    def member_pids(self) -> list[int]:
        return self.pids[1:]

    async def request(self, member: str, path: str, body: object) -> tuple[int, Any]:
        async with await trio.open_unix_socket(self.directory / f"{member}.sock") as stream:
            return await request_control_api(stream, path, body)

    def resolve(self, name: str) -> set[str]:
        if self.has_exited:
            raise SystemExit(f"{self.title} has exited:\n{self.log}")
        response = dns.query.udp(dns.message.make_query(name, "A"), HOST, 30, self.port)
        return {record.address for rrset in response.answer for record in rrset}


class Cluster(Single, DnslbCluster):
    title = "three members"
    members = ("m1", "m2", "m3")

    def _write_configuration(self, name: str, election_toml: str) -> Path:
        return super()._write_configuration(name, f'{election_toml}raft-profile = "wan"\n')


@contextmanager
def running(
    classes: Sequence[type[Single]], directory: Path, tables_toml: str
) -> Iterator[list[Single]]:
    with ExitStack() as stack:
        workload = CheckWorkload([Site(ZONE, ())], port=0, interval_s=0)
        programs = [cls(directory / str(index), workload) for index, cls in enumerate(classes)]
        for program in programs:
            stack.callback(program.stop)
            program.tables_toml = tables_toml
            program.start()
        yield programs


class WebServers:
    """Serves HTTP on the loopback ``addresses``, in a thread that ends with the process."""

    def __init__(self) -> None:
        self.port = free_port()
        self.addresses: set[str] = set()
        self._served_addresses = self.addresses
        self._selector = selectors.DefaultSelector()
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self) -> None:
        while True:
            if self.addresses is not self._served_addresses:
                self._listen_on(self.addresses)
            for key, _ in self._selector.select(0.05):
                address, is_listener = key.data
                if is_listener:
                    connection, _ = key.fileobj.accept()
                    self._selector.register(connection, selectors.EVENT_READ, (address, False))
                    continue
                with suppress(ConnectionError):
                    if key.fileobj.recv(4096):
                        key.fileobj.sendall(_RESPONSE)
                self._selector.unregister(key.fileobj).fileobj.close()

    def _listen_on(self, addresses: set[str]) -> None:
        for key in [*self._selector.get_map().values()]:
            if key.data[0] not in addresses:
                self._selector.unregister(key.fileobj).fileobj.close()
        for address in addresses - self._served_addresses:
            listener = socket.create_server((address, self.port), backlog=4096)
            self._selector.register(listener, selectors.EVENT_READ, (address, True))
        self._served_addresses = addresses
