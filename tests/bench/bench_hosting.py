"""Measures a hosting company's workload: many names with bare addresses on three HTTPS servers.

    python tests/bench/bench_hosting.py [--names 200 2000] [--rows kill restart] [--members 3]
                                        [--programs dnslb powerdns baseline] [--baseline WHEEL]

Each program and size gets its own reference installation, which needs root. The rows are:

    start        from the first start until all names are healthy; always measured
    idle         CPU and memory while nothing fails
    kill         from killing a web server until it has left all names
    limited      the same while each process has a third of a core
    application  the same if the server returns 502 for all sites; PowerDNS checks only the port
    restart      the same as kill, if the program has only just been started again

CPU and memory are those of the busiest member, without BIND. No row should page. Reported, not
asserted.
"""

from __future__ import annotations

import argparse
import os
import signal
import socket
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from dnslb.api.text import plural
from dnslb.net.dns.wire import encode_query
from tests.bench.bench_short_of_cpu import limited_cpu
from tests.bench.side_by_side.baseline import add_baseline_option, unpacked_wheel
from tests.bench.side_by_side.command import describe_machine, print_progress
from tests.bench.side_by_side.figures import render_text_table
from tests.bench.side_by_side.programs import (
    DNSLB_SCRIPT,
    CheckWorkload,
    PowerDns,
    ProgramNotFound,
    Site,
    cpu_s,
    resident_mb,
)
from tests.system.ports import HOST
from tests.system.reference.installation import ReferenceInstallation, reference_installation
from tests.system.reference.name_servers import PRIMARY, ZONE
from tests.system.reference.web_server import WebServer

ROWS = ("idle", "kill", "limited", "application", "restart")
PROGRAMS = ("dnslb", "powerdns", "baseline")
NAMES_MAX = 10_000
SAMPLE_SIZE = 20
POLL_S = 0.05
STATUS_POLL_S = 5.0
"""Rare, because the response costs dnslb CPU."""
SETTLE_S = 5.0
IDLE_S = 20.0
HEALTHY_WAIT_S_MAX = 1800.0


class DnslbOnSite:
    """The members of dnslb, whose records the primary serves."""

    dns_address = (PRIMARY, 53)

    def __init__(self, site: ReferenceInstallation) -> None:
        self._site = site

    @property
    def pids(self) -> list[int]:
        return [member.process.pid for member in self._site.members if member.process]

    def stop(self) -> None:
        for member in self._site.members:
            self._site.stop_member(member)

    def start(self) -> None:
        self._site.start()

    def is_healthy(self) -> bool:
        statuses = map(self._site.status, self._site.members)
        name_count = len(self._site.names)
        return all(s and s["loadbalancers"]["healthy"] == name_count for s in statuses)


class PowerDnsOnSite(PowerDns):
    """PowerDNS with a LUA record for each name, which checks the port every second."""

    def __init__(self, site: ReferenceInstallation) -> None:
        zone = Site(ZONE, [server.ipv4 for server in site.servers])
        super().__init__(site.directory / "powerdns", CheckWorkload([zone], 443, interval_s=1))
        self._site = site
        self.dns_address = (HOST, self.port)

    def commands(self) -> list[list[str]]:
        return [[*self._site.netns.command, *command] for command in super().commands()]

    def _lua_record(self, site: Site) -> str:
        addresses = ", ".join(f"'{address}'" for address in site.addresses)
        call = f"ifportup(443, {{{addresses}}}, {{selector='all', backupSelector='all'}})"
        return "".join(f'{name}. LUA A "{call}"\n' for name in self._site.names)

    def is_healthy(self) -> bool:
        return not self.has_exited


class Trial:
    """Measures the rows for one program, each after the previous fault has been repaired."""

    def __init__(
        self, site: ReferenceInstallation, program: DnslbOnSite | PowerDnsOnSite, timeout_s: float
    ) -> None:
        self._site = site
        self._program = program
        self._timeout_s = timeout_s
        self._failed_server: WebServer | None = None

    def run(self, rows: Sequence[str]) -> Iterator[tuple[str, str]]:
        """Yield each row's name and result."""
        measure_by_row: dict[str, Callable[[], str]] = {
            "start": self._first_start,
            "idle": self._idle,
            "kill": lambda: self._failover(self._site.servers[0]),
            "limited": self._limited,
            "application": self._application,
            "restart": self._restart,
        }
        for row in ("start", *rows):
            old_pages = self._page_ids()
            self._repair()
            text = measure_by_row[row]()
            time.sleep(SETTLE_S)
            if pages := self._page_ids() - old_pages:
                text += f", {plural(len(pages), 'page')}"
            yield row, text

    def _first_start(self) -> str:
        began_at = time.monotonic()
        self._program.start()
        self._wait_until_healthy()
        used_s = max(self._cpu_times())
        return f"{time.monotonic() - began_at:.0f} s ({used_s:.1f} CPU-s)"

    def _idle(self) -> str:
        old_times = self._cpu_times()
        time.sleep(IDLE_S)
        share = self._cpu_s_since(old_times) / IDLE_S
        return f"{share:.1%} of a core, {max(map(resident_mb, self._program.pids)):.0f} MB"

    def _limited(self) -> str:
        with limited_cpu(self._program.pids, 1 / 3):
            return self._failover(self._site.servers[1])

    def _application(self) -> str:
        if isinstance(self._program, PowerDnsOnSite):
            return "not detected"
        return self._failover(self._site.servers[2], lambda server: server.fail_requests(100))

    def _restart(self) -> str:
        self._program.stop()
        self._program.start()
        return self._failover(self._site.servers[2])

    def _failover(
        self, server: WebServer, fail: Callable[[WebServer], None] = WebServer.stop
    ) -> str:
        old_times = self._cpu_times()
        began_at = time.monotonic()
        self._failed_server = server
        fail(server)
        # Querying all names can take longer than the failover, so a sample is timed first.
        all_names = sorted(self._site.names, reverse=True)
        names = all_names[:: max(1, len(all_names) // SAMPLE_SIZE)]
        while True:
            self._wait_for_names(names, began_at + self._timeout_s)
            elapsed_s = time.monotonic() - began_at
            used_s = self._cpu_s_since(old_times)
            names = self._wait_for_names(all_names, deadline=began_at)
            if not names:
                return f"{elapsed_s:.1f} s ({used_s:.2f} CPU-s)"
            if elapsed_s >= self._timeout_s:
                return f"in {plural(len(names), 'name')} after {self._timeout_s:g} s"

    def _repair(self) -> None:
        if (server := self._failed_server) is not None:
            self._failed_server = None
            server.fail_requests(0)
            server.start()
            self._wait_until_healthy()
            time.sleep(SETTLE_S)

    def _wait_until_healthy(self) -> None:
        deadline = time.monotonic() + HEALTHY_WAIT_S_MAX
        if self._wait_for_names(self._site.names, deadline):
            raise TimeoutError("some names still lack a server")
        while not self._program.is_healthy():
            if time.monotonic() > deadline:
                raise TimeoutError("the names did not become healthy")
            time.sleep(STATUS_POLL_S)

    def _wait_for_names(self, names: Sequence[str], deadline: float) -> list[str]:
        """Wait until the names have exactly the working servers; return those that still differ."""
        names = list(names)
        with self._site.netns.inside(), socket.socket(type=socket.SOCK_DGRAM) as sock:
            sock.settimeout(10)
            sock.connect(self._program.dns_address)
            expected = {s.ipv4 for s in self._site.servers if s is not self._failed_server}
            while names and time.monotonic() < deadline:
                if self._query(sock, names[-1]) == expected:
                    names.pop()
                else:
                    time.sleep(POLL_S)
            return [name for name in names if self._query(sock, name) != expected]

    def _query(self, sock: socket.socket, name: str) -> set[str]:
        try:
            sock.send(encode_query(name, "A", 7))
            response = sock.recv(512)
        except ConnectionRefusedError:  # PowerDNS is still starting.
            return set()
        return {s.ipv4 for s in self._site.servers if socket.inet_aton(s.ipv4) in response}

    def _page_ids(self) -> set[str]:
        return {message["id"] for message in self._site.pager.messages}

    def _cpu_times(self) -> list[float]:
        return [cpu_s(pid) for pid in self._program.pids]

    def _cpu_s_since(self, old_times: Sequence[float]) -> float:
        return max(new - old for new, old in zip(self._cpu_times(), old_times, strict=True))


def measure(program_name: str, name_count: int, arguments: argparse.Namespace) -> dict[str, str]:
    with ExitStack() as stack:
        script = DNSLB_SCRIPT
        if program_name == "baseline":
            packages = stack.enter_context(unpacked_wheel(arguments.baseline))
            script = f"import sys; sys.path.insert(0, {str(packages)!r}); {script}"
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="dnslb-hosting-"))
        installation = reference_installation(
            Path(directory),
            name_count=name_count,
            standby_count=0,
            member_count=arguments.members,
            has_ipv6=False,
            daemon_command=(sys.executable, "-c", script),
        )
        site = stack.enter_context(installation)
        site.config["lb"] = {name: site.usual_addresses(name) for name in site.names}
        program = PowerDnsOnSite(site) if program_name == "powerdns" else DnslbOnSite(site)
        stack.callback(program.stop)
        results = {}
        for row, text in Trial(site, program, arguments.timeout).run(arguments.rows):
            load = os.getloadavg()[0]
            print_progress(f"{program_name}, {name_count} names, {row}: {text}; load {load:.1f}")
            results[row] = text
        return results


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--names", type=int, nargs="+", default=[200, 2000])
    parser.add_argument("--rows", nargs="*", choices=ROWS, default=ROWS)
    parser.add_argument("--programs", nargs="+", choices=PROGRAMS)
    parser.add_argument("--members", type=int, choices=(1, 3), default=1)
    parser.add_argument("--timeout", type=float, default=300, help="seconds for each failover")
    add_baseline_option(parser)
    arguments = parser.parse_args()
    if arguments.programs is None:
        arguments.programs = [p for p in PROGRAMS if p != "baseline" or arguments.baseline]
    if "baseline" in arguments.programs and not arguments.baseline:
        parser.error("the program 'baseline' needs --baseline")
    if not all(1 <= count <= NAMES_MAX for count in arguments.names):
        parser.error(f"--names must be between 1 and {NAMES_MAX}")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    # tests/run extracts nginx into the environment.
    os.environ["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Stop the servers too.
    print(describe_machine())
    try:
        if "powerdns" in arguments.programs:
            print(PowerDns.version())
        for name_count in arguments.names:
            columns = [measure(program, name_count, arguments) for program in arguments.programs]
            table = [[plural(name_count, "name"), *arguments.programs]]
            table += [[row, *(column[row] for column in columns)] for row in columns[0]]
            print(f"\n{render_text_table(table)}", flush=True)
    except (ProgramNotFound, pytest.skip.Exception) as missing:
        sys.exit(str(missing))


if __name__ == "__main__":
    main()
