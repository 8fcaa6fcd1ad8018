"""Real endpoints and a real daemon process, for end-to-end tests."""

import contextlib
import json
import signal
import socket
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

import dns.rdatatype
import dns.zone
import trio

from dnslb.election.singleton import StateFileStore
from dnslb.election.state_directory import STATE_FILE_NAME
from dnslb.net.clock import Clock
from dnslbctl.client import Client, Failed
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.system.daemons import Process, run_dnslbctl
from tests.system.faults.network import HOST_NETNS, NetNamespace
from tests.system.upgrades.releases import Release

DAEMON_COMMAND = (sys.executable, "-c", "from dnslb.cli.main import cli; cli()")
CTL_COMMAND = (sys.executable, "-m", "dnslbctl")
ZONE = """\
$TTL 300
@ IN SOA ns.example.org. host.example.org. ( 7 3600 600 86400 300 )
  IN NS ns
ns IN A 127.0.0.1
; nobody touches this
mail   IN   A   192.0.2.77   ; nor this
"""


def read_metric(port: int, name: str) -> float | None:
    """Return the value of a daemon's unlabelled metric, or None if it is absent."""
    with urllib.request.urlopen(
        f"http://127.0.0.1:{port}/metrics", timeout=WAIT_TIMEOUT_S
    ) as response:
        lines = response.read().decode().splitlines()
    values = [float(line.split()[1]) for line in lines if line.startswith(f"{name} ")]
    return values[0] if values else None


class Endpoint:
    """An HTTP service that is up, down (refuses) or hanging (accepts and never responds)."""

    def __init__(self, netns: NetNamespace = HOST_NETNS, port: int = 0) -> None:
        self.netns = netns
        self._hangs = False
        self._socket: socket.socket | None = None
        self._hung_sockets: list[socket.socket] = []
        self.port = port
        self.up()

    def up(self, hangs: bool = False) -> None:
        self.down()
        with self.netns.inside():
            listener = socket.socket()
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind((self.netns.address, self.port))
        listener.listen(64)
        self.port, self._socket, self._hangs = listener.getsockname()[1], listener, hangs
        threading.Thread(target=self._serve, args=(listener,), daemon=True).start()

    def _serve(self, listener: socket.socket) -> None:
        while True:
            try:
                peer, _ = listener.accept()
            except OSError:
                return
            if self._hangs:
                self._hung_sockets.append(peer)
                continue
            # A client that is paused or cut off before its request must not block the others.
            threading.Thread(target=self._respond, args=(peer,), daemon=True).start()

    @staticmethod
    def _respond(peer: socket.socket) -> None:
        with peer, contextlib.suppress(OSError):  # The client has given up.
            peer.settimeout(WAIT_TIMEOUT_S)
            peer.recv(4096)
            peer.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")

    def down(self) -> None:
        if self._socket is not None:
            self._socket.shutdown(socket.SHUT_RDWR)
            self._socket.close()
            self._socket = None
        for peer in self._hung_sockets:
            peer.close()
        self._hung_sockets = []


class DaemonHarness:
    """A directory with a zone file, a configuration, and the daemon that runs on it.

    ``publisher``: top-level keys that name another provider.
    """

    def __init__(
        self, directory: Path, endpoints: int = 2, publisher: str = "", **lb: object
    ) -> None:
        self.directory = directory
        self.zone = directory / "zones" / "example.org.zone"
        self.socket = directory / "s.sock"
        self.config = directory / "dnslb.toml"
        self.endpoints = [Endpoint() for _ in range(endpoints)]
        self.process: Process | subprocess.Popen[bytes] | None = None
        self.zone.parent.mkdir()
        (directory / "state").mkdir()
        self.zone.write_text(ZONE)
        self.lb_options: dict[str, object] = {"up-after": 0.2, **lb}
        self.more = ""
        self.provider_toml = publisher or f'provider = "file"\nfile-dir = "{self.zone.parent}"\n'
        self.configure()

    def configure(self) -> None:
        endpoints_toml = ",\n".join(
            f'  {{ monitor = "http://127.0.0.1:{endpoint.port}", address = "192.0.2.{i}" }}'
            for i, endpoint in enumerate(self.endpoints, 1)
        )
        options_toml = "\n".join(
            f"{key} = {json.dumps(value)}" for key, value in self.lb_options.items()
        )
        provider_toml = self.provider_toml
        if "verify-servers" not in provider_toml + self.more:
            # The default is to query the system's resolver for the zone's name servers.
            provider_toml += 'verify-servers = "off"\n'
        self.config.write_text(
            f'election = "singleton"\ninstance-identifier = "t1"\n{provider_toml}'
            f'state-dir = "{self.directory / "state"}"\n'
            f'control-socket = "{self.socket}"\nzone-sync-interval-upload = 0.05\n{self.more}\n'
            f'[lb."www.example.org"]\nendpoints = [\n{endpoints_toml}\n]\n{options_toml}\n'
        )

    def start(self, *flags: str, release: Release | None = None) -> None:
        """Start the daemon, or that of an earlier ``release``, and wait until it responds."""
        start_process = Process if release is None else release.start
        if "-port" not in flags and "\nport = " not in f"\n{self.config.read_text()}":
            flags = (*flags, "-port", "0")  # Another test's daemon may have the default port.
        with (self.directory / "log").open("ab") as log:
            self.process = start_process("-cfg", str(self.config), *flags, stderr=log)
        self.wait(self._responds)

    def stop(self, signum: int = signal.SIGTERM) -> int:
        assert self.process is not None
        self.process.send_signal(signum)
        exit_code = self.process.wait(timeout=WAIT_TIMEOUT_S)
        self.process = None
        return exit_code

    def close(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()
        for endpoint in self.endpoints:
            endpoint.down()

    @property
    def log(self) -> str:
        return (self.directory / "log").read_text()

    def ctl(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return run_dnslbctl(self.socket, *arguments)

    def json(self, resource: str) -> Any:
        """Return what ``dnslbctl --json`` would print, without starting a process. Raises
        `Failed`.
        """
        return Client(str(self.socket), 30.0).get(f"/{resource}").value

    def _responds(self) -> bool:
        try:
            self.json("status")
        except Failed:
            return False
        return True

    def zone_octets(self) -> set[str]:
        """Return the last octets of www's addresses in the zone file."""
        zone = dns.zone.from_file(str(self.zone), origin="example.org.", relativize=False)
        rdataset = zone.get_rdataset("www.example.org.", dns.rdatatype.A)
        return {r.to_text().rpartition(".")[2] for r in rdataset} if rdataset else set()

    def stored_values(self, name: str) -> set[str]:
        """Return the addresses that the state file has as the result of a write to this name."""
        store = StateFileStore(self.directory / "state" / STATE_FILE_NAME, Clock())
        rrsets = trio.run(store.read).owned.items()
        return {value for key, rrset in rrsets if key.name == name for value in rrset.values}

    def wait(self, condition: Callable[[], bool], timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Wait until the condition holds. The timeout only bounds a failing test."""
        for is_in_time in poll_attempts(timeout_s):
            if condition():
                return
            assert is_in_time, self.log[-2000:]

    def wait_alert(self, kind: str) -> dict[str, Any]:
        """Wait for an alert of this kind, and return it; it may resolve at any time."""
        alerts: list[dict[str, Any]] = []

        def has_alert() -> bool:
            alerts[:] = [r for r in self.json("status")["attention"] if r["kind"] == kind]
            return bool(alerts)

        self.wait(has_alert)
        (alert,) = alerts
        return alert

    def wait_octets(self, *octets: str) -> None:
        """Wait until the file has these addresses, and the daemon knows that it wrote them."""
        self.wait(lambda: self.zone_octets() == set(octets) == self._reported_octets())

    def _reported_octets(self) -> set[str]:
        addresses = self.json("why/www.example.org")["published"] or ()
        return {address.rpartition(".")[2] for address in addresses}
