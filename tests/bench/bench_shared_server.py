"""Measures a daemon restart, and the failure and recovery of a server that many zones share.

Run: ``python tests/bench/bench_shared_server.py [file|bind] [ZONES]``. Reported, not asserted.
Goals: the address is out of 1,000 zones within 3 s with BIND and 5 s with zone files, out of 10,000
within 30 s; a restart that has nothing to write costs at most 3 s of CPU for 1,000 zones.

The baseline of the same run: the same records changed by a bare loop, without any daemon.
"""

from __future__ import annotations

import contextlib
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from dnslb.net.dns.wire import encode_query
from tests.system.harness import DAEMON_COMMAND, Endpoint
from tests.system.servers.named import DNSLB_TSIG_KEY, HOST, Named, NamedZone, key_statement

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))


SHARED_IP = "192.0.2.1"
TICKS_PER_S = os.sysconf("SC_CLK_TCK")


def own_ip(i: int) -> str:
    return f"198.18.{i // 250}.{i % 250 + 1}"


class ZoneFileSetup:
    """Zone files without a name server; the file's content counts as published."""

    def __init__(self, directory: Path, zones: int) -> None:
        self.directory = directory / "zones"
        self.directory.mkdir()
        self.paths = [self.directory / f"z{i}.example.zone" for i in range(zones)]
        for i, path in enumerate(self.paths):
            path.write_text(
                "$TTL 300\n@ IN SOA ns hostmaster ( 1 3600 600 86400 300 )\n  IN NS ns\n"
                f"ns IN A 127.0.0.1\nwww 60 IN A {own_ip(i)}\nwww 60 IN A {SHARED_IP}\n"
            )
        self.settings = f'provider = "file"\nfile-dir = "{self.directory}"\n'

    def has_shared(self, i: int) -> bool:
        """Return whether zone ``i`` contains the shared address."""
        return SHARED_IP.encode() + b"\n" in self.paths[i].read_bytes()

    def bare(self) -> float:
        """Seconds for replacing each file durably, as `dnslb` has to."""
        started_at = time.perf_counter()
        for path in self.paths:
            temp_path = path.with_name(f".{path.name}.new")
            with temp_path.open("wb") as file:
                file.write(path.read_bytes())
                file.flush()
                os.fsync(file.fileno())
            temp_path.rename(path)
            directory = os.open(self.directory, os.O_RDONLY)
            os.fsync(directory)
            os.close(directory)
        return time.perf_counter() - started_at

    def close(self) -> None:
        pass


class BindSetup:
    """A real BIND, queried by UDP."""

    def __init__(self, directory: Path, zones: int) -> None:
        self.names = [f"z{i}.example" for i in range(zones)]
        named_zones = [
            NamedZone(name, f"www 60 A {own_ip(i)}\nwww 60 A {SHARED_IP}\n")
            for i, name in enumerate(self.names)
        ]
        self.server = Named(directory / "named", *named_zones)
        self.query_socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.query_socket.connect((HOST, self.server.port))
        self.query_socket.settimeout(5)
        (directory / "tsig.key").write_text(key_statement(DNSLB_TSIG_KEY))
        self.settings = (
            f'provider = "bind"\nowner-id = "bench"\nbind-server = "{HOST}:{self.server.port}"\n'
            f'bind-key-file = "{directory / "tsig.key"}"\n'
            f'verify-servers = "{HOST}:{self.server.port}"\n'
        )

    def has_shared(self, i: int) -> bool:
        self.query_socket.send(encode_query(f"www.{self.names[i]}", "A", 7))
        return socket.inet_aton(SHARED_IP) in self.query_socket.recv(512)

    def bare(self, concurrency: int = 1) -> float:
        """Seconds for one update per zone over so many kept connections, each with one under
        way."""
        import dns.message
        import dns.update

        from tests.system.servers.named import ADMIN_KEY, to_dnspython_key

        messages = []
        for name in self.names:
            update = dns.update.UpdateMessage(name, keyring=to_dnspython_key(ADMIN_KEY))
            update.replace("bare", 60, "A", f"192.0.2.{concurrency}")
            update_bytes = update.to_wire()
            messages.append(len(update_bytes).to_bytes(2, "big") + update_bytes)
        with contextlib.ExitStack() as stack:
            connections = [
                stack.enter_context(socket.create_connection((HOST, self.server.port)))
                for _ in range(concurrency)
            ]
            readers = [stack.enter_context(connection.makefile("rb")) for connection in connections]
            started_at = time.perf_counter()
            for offset in range(0, len(messages), concurrency):
                batch = messages[offset : offset + concurrency]
                for connection, message in zip(connections, batch, strict=False):
                    connection.sendall(message)
                for reader in readers[: len(batch)]:
                    reader.read(int.from_bytes(reader.read(2), "big"))
            return time.perf_counter() - started_at

    def close(self) -> None:
        self.query_socket.close()
        self.server.stop()


class Daemon:
    def __init__(self, directory: Path, settings: str, names: str) -> None:
        (directory / "state").mkdir()
        self.directory = directory
        # Cache bytecode, as an installation does.
        self.environment = {**os.environ, "PYTHONPYCACHEPREFIX": str(directory / "compiled")}
        self.environment.pop("PYTHONDONTWRITEBYTECODE", None)
        self.process: subprocess.Popen[bytes] | None = None
        (directory / "dnslb.toml").write_text(
            f'election = "singleton"\ninstance-identifier = "b"\n{settings}port = 0\n'
            f'state-dir = "{directory / "state"}"\ncontrol-socket = "{directory / "s.sock"}"\n'
            f'guard = {{ max-withdraw-total = "100%" }}\n[lb]\n{names}\n'
        )

    def start(self) -> float:
        """Seconds until it is ready."""
        started_at = time.perf_counter()
        with (self.directory / "log").open("wb") as log:
            command = [*DAEMON_COMMAND, "-cfg", str(self.directory / "dnslb.toml")]
            self.process = subprocess.Popen(command, stderr=log, env=self.environment)
        while b"ready: " not in (self.directory / "log").read_bytes():
            assert self.process.poll() is None, (self.directory / "log").read_text()[-2000:]
            time.sleep(0.01)
        return time.perf_counter() - started_at

    def cpu_s(self) -> float:
        assert self.process is not None
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / TICKS_PER_S

    def wait_until_idle(self, timeout_s: float = 600) -> tuple[float, float]:
        """Waits until it is idle; seconds, and CPU seconds since its start."""
        started_at = time.perf_counter()
        while time.perf_counter() < started_at + timeout_s:
            start_cpu_s = self.cpu_s()
            time.sleep(2)
            if self.cpu_s() - start_cpu_s < 0.2:
                break
        return time.perf_counter() - started_at - 2, self.cpu_s()

    def stop(self) -> None:
        assert self.process is not None
        self.process.terminate()
        self.process.wait()


def wait_until(condition: Callable[[], bool], timeout_s: float = 300) -> None:
    deadline = time.perf_counter() + timeout_s
    while not condition():
        if time.perf_counter() > deadline:
            raise TimeoutError(f"not within {timeout_s:g} s")
        time.sleep(0.02)


def measure_provider(provider: str, zones: int) -> None:
    print(f"{provider}, {zones} zones")
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        dns_setup = (
            ZoneFileSetup(directory, zones) if provider == "file" else BindSetup(directory, zones)
        )
        endpoint = Endpoint()
        lb_lines = "\n".join(
            f'"www.z{i}.example" = ["none://{own_ip(i)}:80", '
            f'{{ monitor = "tcp://127.0.0.1:{endpoint.port}", address = "{SHARED_IP}" }}]'
            for i in range(zones)
        )
        daemon = Daemon(directory, dns_setup.settings, lb_lines)
        try:
            print(f"  baseline: a bare loop over all zones   {dns_setup.bare():6.2f} s")
            if isinstance(dns_setup, BindSetup):
                print(f"  the same with 16 updates under way     {dns_setup.bare(16):6.2f} s")
            for label in ("first start", "restart"):
                ready_s = daemon.start()
                until_idle_s, cpu_s = daemon.wait_until_idle()
                print(
                    f"  {label:11} ready {ready_s:5.2f} s, at rest {until_idle_s:6.2f} s later, "
                    f"CPU {cpu_s:6.2f} s"
                )
                if label == "first start":
                    daemon.stop()
            for label, action, expect_shared in (
                ("dead", endpoint.down, False),
                ("back", endpoint.up, True),
            ):
                start_cpu_s = daemon.cpu_s()
                action()
                started_at = time.perf_counter()
                # One zone after the other: asking for all of them again and again would take as
                # much of the machine as what is measured.
                for i in range(zones):
                    wait_until(
                        lambda i=i, expect_shared=expect_shared: (
                            dns_setup.has_shared(i) == expect_shared
                        )
                    )
                elapsed_s = time.perf_counter() - started_at
                cpu_s = daemon.cpu_s() - start_cpu_s
                print(f"  {label}: in all zones after {elapsed_s:6.2f} s, CPU {cpu_s:6.2f} s")
                daemon.wait_until_idle()
        finally:
            if daemon.process is not None:
                daemon.process.kill()
                daemon.process.wait()
            endpoint.down()
            dns_setup.close()


def main() -> None:
    providers = [a for a in sys.argv[1:] if not a.isdigit()] or ["file", "bind"]
    zone_counts = [int(a) for a in sys.argv[1:] if a.isdigit()] or [100, 1000]
    for provider in providers:
        for zone_count in zone_counts:
            measure_provider(provider, zone_count)


if __name__ == "__main__":
    main()
