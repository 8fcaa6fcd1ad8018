"""Measures a hosting company's workload: many names with bare addresses on three HTTPS servers.

Each program and size gets its own reference installation, which needs root. With --names, all names
are in one zone. With --zones, each has its own, and BIND has the manual's settings for many zones.
The rows are:

    start        from the first start until all names are healthy; always measured
    idle         CPU and memory while nothing fails
    kill         from killing a web server until it has left all names
    recovery     from starting a killed server until it is back in all names
    limited      the same as kill, while each process has a third of a core
    application  the same as kill, if all sites return 502; PowerDNS checks only the port
    hang         the same as kill, if nginx accepts requests that the application never answers
    restart      the same as kill, if the program has only just been started again

Each change is timed at the primary, and then at the secondary. CPU and memory are those of the
busiest member, without BIND. No row should page.
"""

import argparse
import os
import socket
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

from dnslb.api.text import plural
from dnslb.net.dns.wire import encode_query
from tests.bench.cpu_limit import limited_cpu
from tests.bench.options import UsageError, bounded
from tests.bench.output import Table, print_progress
from tests.bench.side_by_side.baseline import add_baseline_option, unpacked_wheel
from tests.bench.side_by_side.programs import (
    DNSLB_SCRIPT,
    CheckWorkload,
    PowerDns,
    Site,
    cpu_s,
    resident_mb,
)
from tests.bench.sizes import Size, add_size_options, selected_sizes
from tests.system.ports import HOST
from tests.system.reference.installation import ReferenceInstallation, reference_installation
from tests.system.reference.name_servers import PRIMARY, SECONDARY, ZONE
from tests.system.reference.web_server import WebServer

SMALLEST = "--names 10 --zones 10 --programs dnslb --rows kill recovery"
ROWS = ("idle", "kill", "recovery", "limited", "application", "hang", "restart")
PROGRAMS = ("dnslb", "powerdns", "baseline")
DEFAULT_SIZES = (
    Size(200, zone_per_name=False),
    Size(2000, zone_per_name=False),
    Size(1000, zone_per_name=True),
)
SAMPLE_SIZE = 20
POLL_S = 0.05
STATUS_POLL_S = 5.0
"""Rare, because the response costs dnslb CPU."""
SETTLE_S = 5.0
IDLE_S = 20.0
HEALTHY_WAIT_S_MAX = 1800.0


type Address = tuple[str, int]


class DnslbOnSite:
    """The members of dnslb, whose records the primary serves."""

    dns_address = (PRIMARY, 53)
    secondary_address = (SECONDARY, 53)

    def __init__(self, site: ReferenceInstallation, cpu_percent: float | None) -> None:
        self._site = site
        self._cpu_percent = cpu_percent
        self._cpu_limit = ExitStack()

    @property
    def pids(self) -> list[int]:
        return [member.process.pid for member in self._site.members if member.process]

    def stop(self) -> None:
        self._cpu_limit.close()
        for member in self._site.members:
            self._site.stop_member(member)

    def start(self) -> None:
        self._site.start()
        if self._cpu_percent is not None:
            self._cpu_limit.enter_context(limited_cpu(self.pids, self._cpu_percent / 100))

    def is_healthy(self) -> bool:
        statuses = map(self._site.status, self._site.members)
        name_count = len(self._site.names)
        return all(s and s["loadbalancers"]["healthy"] == name_count for s in statuses)


class PowerDnsOnSite(PowerDns):
    """PowerDNS with a LUA record for each name, which checks the port every second."""

    secondary_address = None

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
        self,
        title: str,
        site: ReferenceInstallation,
        program: DnslbOnSite | PowerDnsOnSite,
        timeout_s: float,
    ) -> None:
        self._title = title
        self._site = site
        self._program = program
        self._timeout_s = timeout_s
        self.application_server = site.servers[2]
        """The server whose application fails in the row `application`."""
        self._failed_server: WebServer | None = None
        self._started_at = 0.0
        self._counted_page_ids: set[str] = set()
        self.results: dict[str, str] = {}

    def start(self) -> None:
        self._started_at = time.monotonic()
        self._program.start()

    def finish_start(self) -> bool:
        """Record the row `start` if all names are healthy by now, and return whether they are."""
        elapsed_s = time.monotonic() - self._started_at
        if self._is_healthy():
            self._record("start", f"{elapsed_s:.0f} s ({max(self._cpu_times()):.1f} CPU-s)")
        elif elapsed_s > HEALTHY_WAIT_S_MAX:
            raise TimeoutError("the names did not become healthy")
        return "start" in self.results

    def measure(self, row: str) -> None:
        measure_by_row: dict[str, Callable[[], str]] = {
            "idle": self._idle,
            "kill": lambda: self._failover(self._site.servers[0]),
            "recovery": self._recovery,
            "limited": self._limited,
            "application": self._application,
            "hang": self._hang,
            "restart": self._restart,
        }
        if row != "recovery":
            self._repair()
        text = measure_by_row[row]()
        time.sleep(SETTLE_S)
        self._record(row, text)

    def measure_fix(self) -> None:
        """Record the row `fix`, which ends the failure of the row `application`."""
        self._failed_server = None
        self._record("fix", self._time_change(lambda: self.application_server.fail_requests(0)))

    def _record(self, row: str, text: str) -> None:
        page_ids = {message["id"] for message in self._site.pager.messages}
        if new_ids := page_ids - self._counted_page_ids:
            text += f", {plural(len(new_ids), 'page')}"
        self._counted_page_ids = page_ids
        self.results[row] = text
        print_progress(f"{self._title}, {row}: {text}; load {os.getloadavg()[0]:.1f}")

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
        return self._failover(self.application_server, lambda server: server.fail_requests(100))

    def _hang(self) -> str:
        if isinstance(self._program, PowerDnsOnSite):
            return "not detected"
        return self._failover(self._site.servers[0], WebServer.hang)

    def _restart(self) -> str:
        self._program.stop()
        self._program.start()
        return self._failover(self._site.servers[2])

    def _failover(
        self, server: WebServer, fail: Callable[[WebServer], None] = WebServer.stop
    ) -> str:
        self._failed_server = server
        return self._time_change(lambda: fail(server))

    def _recovery(self) -> str:
        if list(self.results)[-1] != "kill":
            self._repair()
            self._failover(self._site.servers[0])
            time.sleep(SETTLE_S)
        return self._time_change(self._restore_server)

    def _time_change(self, change: Callable[[], None]) -> str:
        """Change a server's health, and describe how long the name servers take to follow."""
        old_times = self._cpu_times()
        began_at = time.monotonic()
        change()
        text = self._time_until_served(self._program.dns_address, began_at, old_times)
        if (secondary := self._program.secondary_address) is not None:
            text += f", secondary {self._time_until_served(secondary, began_at, old_times)}"
        return text

    def _time_until_served(self, server: Address, began_at: float, old_times: list[float]) -> str:
        # Querying all names can take longer than the failover, so a sample is timed first.
        all_names = sorted(self._site.names, reverse=True)
        names = all_names[:: max(1, len(all_names) // SAMPLE_SIZE)]
        while True:
            self._wait_for_names(server, names, began_at + self._timeout_s)
            elapsed_s = time.monotonic() - began_at
            used_s = self._cpu_s_since(old_times)
            names = self._wait_for_names(server, all_names, deadline=began_at)
            if not names:
                return f"{elapsed_s:.1f} s ({used_s:.2f} CPU-s)"
            if elapsed_s >= self._timeout_s:
                return f"{plural(len(names), 'name')} outdated after {self._timeout_s:g} s"

    def _restore_server(self) -> None:
        server, self._failed_server = self._failed_server, None
        if server is not None:
            server.fail_requests(0)
            server.start()

    def _repair(self) -> None:
        self._restore_server()
        deadline = time.monotonic() + HEALTHY_WAIT_S_MAX
        is_healthy = self._is_healthy()
        while not is_healthy:
            if time.monotonic() > deadline:
                raise TimeoutError("the names did not become healthy")
            is_healthy = self._is_healthy()
            time.sleep(STATUS_POLL_S)  # Also lets the last writes settle.

    def _is_healthy(self) -> bool:
        if not self._program.is_healthy():
            return False
        return not self._wait_for_names(self._program.dns_address, self._site.names, deadline=0)

    def _wait_for_names(self, server: Address, names: Sequence[str], deadline: float) -> list[str]:
        """Wait until the names have exactly the working servers; return those that still differ."""
        names = list(names)
        with self._site.netns.inside(), socket.socket(type=socket.SOCK_DGRAM) as sock:
            sock.settimeout(10)
            sock.connect(server)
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

    def _cpu_times(self) -> list[float]:
        return [cpu_s(pid) for pid in self._program.pids]

    def _cpu_s_since(self, old_times: Sequence[float]) -> float:
        return max(new - old for new, old in zip(self._cpu_times(), old_times, strict=True))


def open_trial(
    stack: ExitStack, program_name: str, size: Size, options: argparse.Namespace
) -> Trial:
    """Set up an installation for one program, which lasts until ``stack`` is closed."""
    script = DNSLB_SCRIPT
    if program_name == "baseline":
        packages = stack.enter_context(unpacked_wheel(options.baseline))
        script = f"import sys; sys.path.insert(0, {str(packages)!r}); {script}"
    directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="dnslb-hosting-"))
    installation = reference_installation(
        Path(directory),
        name_count=size.name_count,
        zone_per_name=size.zone_per_name,
        standby_count=0,
        member_count=options.members,
        has_ipv6=False,
        daemon_command=(sys.executable, "-c", script),
    )
    site = stack.enter_context(installation)
    site.config["lb"] = {name: site.usual_addresses(name) for name in site.names}
    if program_name == "powerdns":
        program = PowerDnsOnSite(site)
    else:
        program = DnslbOnSite(site, options.share)
    stack.callback(program.stop)
    return Trial(f"{program_name}, {size}", site, program, options.timeout)


def measure(
    programs: Sequence[str], size: Size, options: argparse.Namespace
) -> list[dict[str, str]]:
    """Start the programs at the same time, measure each row in turn, and return their results."""
    with ExitStack() as stack:
        starting = trials = [open_trial(stack, program, size, options) for program in programs]
        for trial in trials:
            trial.start()
        while starting:
            time.sleep(STATUS_POLL_S)
            starting = [trial for trial in starting if not trial.finish_start()]
        time.sleep(SETTLE_S)
        for row in options.rows:
            for trial in trials:
                trial.measure(row)
        return [trial.results for trial in trials]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_size_options(parser)
    parser.add_argument("--rows", nargs="*", choices=ROWS, default=ROWS)
    parser.add_argument("--programs", nargs="+", choices=PROGRAMS)
    parser.add_argument("--members", type=int, choices=(1, 3), default=1)
    parser.add_argument(
        "--share",
        type=bounded(float, 1, 100),
        metavar="PERCENT",
        help="limit each instance of dnslb to this percentage of a core, from its start",
    )
    parser.add_argument("--timeout", type=float, default=300, help="seconds for each failover")
    parser.add_argument(
        "--together",
        action="store_true",
        help="save time by overlapping the programs' first starts; needs a core for each",
    )
    add_baseline_option(parser)


def run(options: argparse.Namespace) -> Iterator[Table]:
    programs = options.programs or [p for p in PROGRAMS if p != "baseline" or options.baseline]
    if "baseline" in programs and not options.baseline:
        raise UsageError("the program 'baseline' needs --baseline")
    if options.share and "limited" in options.rows:
        raise UsageError("--share needs --rows without 'limited', which has its own limit")
    # PowerDNS writes nothing, so the number of zones does not matter to it.
    writers = [program for program in programs if program != "powerdns"]
    if options.zones and not writers:
        raise UsageError("--zones needs the program 'dnslb' or 'baseline'")
    for size in selected_sizes(options) or DEFAULT_SIZES:
        if not size.zone_per_name:
            yield compare(programs, size, options)
        elif writers:
            yield compare(writers, size, options)


def compare(programs: Sequence[str], size: Size, options: argparse.Namespace) -> Table:
    notes = (PowerDns.version(),) if "powerdns" in programs else ()
    groups = [programs] if options.together else [[program] for program in programs]
    columns = [column for group in groups for column in measure(group, size, options)]
    rows = [[row, *(column[row] for column in columns)] for row in columns[0]]
    return Table(str(size), [["", *programs], *rows], notes)
