"""Measures a hosting company's workload: many names with bare addresses on three HTTPS servers.

Each program and size gets its own reference installation, which needs root. With --names, all names
are in one zone. With --zones, each has its own, and BIND has the manual's settings for many zones.
The rows are:

    start        from the first start until all names are healthy; always measured
    idle         CPU and memory while nothing fails, from --settle seconds after the start.
                 It adds the row requests: the most that a server gets in 10 s, and the mean
    kill         from killing a web server until it has left all names. It adds the row
                 kill, until idle: the CPU time of the whole failover
    recovery     from starting a killed server until it is back in all names
    limited      the same as kill, while each process has a third of a core
    application  the same as kill, if all sites return 502; PowerDNS checks only the port
    hang         the same as kill, if nginx accepts requests that the application never answers
    scattered    the same as kill, after many of one server's websites have failed and recovered
                 one by one, within --scatter seconds
    restart      the same as kill, if the program has only just been started again

Each change is timed at the primary, and then at the secondary. CPU and memory are those of the
busiest member, without BIND. No row should page.

With --rounds, kill and recovery are the median, and the range, of that many rounds. The servers
take turns. The other faults get at most one round for each server. A server that fails again would
wait ever longer to return, so more than one round sets `up-after = 0`.
"""

import argparse
import bisect
import ipaddress
import os
import random
import socket
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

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
from tests.system.reference.web_server import SERVER_NUMBERS, WebServer

SMALLEST = "--names 10 --zones 10 --programs dnslb --rows kill recovery --settle 5"
ROWS = ("idle", "kill", "recovery", "limited", "application", "hang", "scattered", "restart")
PROGRAMS = ("dnslb", "powerdns", "baseline")
DEFAULT_SIZES = (
    Size(200, zone_per_name=False),
    Size(2000, zone_per_name=False),
    Size(1000, zone_per_name=True),
)
SAMPLE_SIZE = 20
POLL_S = 0.01
STATUS_POLL_S = 5.0
"""Rare, because the response costs dnslb CPU."""
IDLE_S = 20.0
HEALTHY_WAIT_S_MAX = 1800.0
QUIET_S = 2.0
QUIET_SHARE_MAX = 0.15
"""A program is idle once it has used less than this share of a core for `QUIET_S`."""
SCATTERED_SHARE = 0.2
"""The share of a server's websites that break. With most of them, the whole server is down."""


type Address = tuple[str, int]


class Timing(NamedTuple):
    """How long a name server took to follow a change, and the program's CPU time until then."""

    elapsed_s: float
    cpu_s: float
    outdated_count: int
    """The names that were still wrong at the timeout."""


class Round(NamedTuple):
    primary: Timing
    secondary: Timing | None
    cpu_until_idle_s: float


def describe_median(values: Sequence[float], unit: str) -> str:
    text = f"{statistics.median(values):.2f} {unit}"
    return f"{text} [{min(values):.2f}-{max(values):.2f}]" if len(values) > 1 else text


def describe_timings(timings: Sequence[Timing]) -> str:
    if late := [timing for timing in timings if timing.outdated_count]:
        return f"{plural(late[0].outdated_count, 'name')} outdated after {late[0].elapsed_s:.0f} s"
    used_s = statistics.median(timing.cpu_s for timing in timings)
    return f"{describe_median([timing.elapsed_s for timing in timings], 's')} ({used_s:.2f} CPU-s)"


def describe_rounds(rounds: Sequence[Round]) -> str:
    text = describe_timings([each.primary for each in rounds])
    if secondaries := [each.secondary for each in rounds if each.secondary]:
        text += f", secondary {describe_timings(secondaries)}"
    return text


def peak_count(times: Sequence[float], window_s: float) -> int:
    counts = (bisect.bisect_left(times, at + window_s) - n for n, at in enumerate(times))
    return max(counts, default=0)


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
        published = site.usual_addresses(site.names[0])
        self._is_dual_stack = len(published) > len(site.servers)
        self._packed_addresses = [
            (server, ipaddress.ip_address(address).packed)
            for server in site.servers
            for address in server.addresses
            if address in published
        ]
        self._started_at = 0.0
        self._counted_page_ids: set[str] = set()
        self._page_count_by_row: dict[str, int] = {}
        self._rounds_by_row: dict[str, list[Round]] = {}
        self._text_by_row: dict[str, str] = {}
        self._withdrawn_websites: set[str] = set()

    @property
    def is_powerdns(self) -> bool:
        return isinstance(self._program, PowerDnsOnSite)

    @property
    def cells(self) -> dict[str, str]:
        """The results so far, by row."""
        return {row: self.cell(row) for row in self._text_by_row}

    def cell(self, row: str) -> str:
        text = self._text_by_row[row]
        if page_count := self._page_count_by_row[row]:
            text += f", {plural(page_count, 'page')}"
        return text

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
        return "start" in self._text_by_row

    def measure(self, row: str, round_index: int = 0) -> None:
        """Measure one round of a row. The row `kill` also yields the row `recovery`."""
        self._repair()
        if self.is_powerdns and row in ("application", "hang"):
            self._record(row, "not detected")
            return
        server = self._site.servers[round_index % len(self._site.servers)]
        match row:
            case "idle":
                self._idle()
            case "kill":
                self._fail(row, server)
                used_s = [each.cpu_until_idle_s for each in self._rounds_by_row[row]]
                self._record("kill, until idle", describe_median(used_s, "CPU-s"))
                self._time_change("recovery", self._restore_server)
            case "limited":
                with limited_cpu(self._program.pids, 1 / 3):
                    self._fail(row, server)
            case "application":
                self._fail(row, self.application_server, lambda each: each.fail_requests(100))
            case "hang":
                self._fail(row, server, WebServer.hang)
            case "scattered":
                self._fail(row, server)
            case "restart":
                self._program.stop()
                self._program.start()
                self._fail(row, server)

    def measure_fix(self) -> None:
        """Record the row `fix`, which ends the failure of the row `application`."""
        self._failed_server = None
        self._time_change("fix", lambda: self.application_server.fail_requests(0))

    def break_websites(self) -> None:
        """Break some websites of a server. Its restart makes the agent check each of them soon."""
        self._repair()
        server = self._site.servers[0]
        self._failed_server = server
        server.stop()
        deadline = time.monotonic() + self._timeout_s
        self._wait_for_names(self._program.dns_address, self._site.names, deadline)
        broken_names = self._breakable_websites()
        for name in broken_names:
            server.break_website(name)
        self._restore_server()
        working_names = sorted(set(self._site.names).difference(broken_names))
        self._wait_for_names(self._program.dns_address, working_names, deadline)

    def fix_withdrawn_websites(self) -> None:
        """Fix the broken websites that have newly left DNS."""
        if self.is_powerdns:
            return
        names = [n for n in self._breakable_websites() if n not in self._withdrawn_websites]
        for name in self._wait_for_names(self._program.dns_address, names, deadline=0):
            self._site.servers[0].fix_website(name)
            self._withdrawn_websites.add(name)

    def fix_all_websites(self) -> None:
        for name in set(self._breakable_websites()) - self._withdrawn_websites:
            self._site.servers[0].fix_website(name)
        self._record("scattered failures", plural(len(self._withdrawn_websites), "website"))

    def _breakable_websites(self) -> list[str]:
        names = self._site.names
        return random.Random(0).sample(names, round(SCATTERED_SHARE * len(names)))

    def _record(self, row: str, text: str) -> None:
        page_ids = {message["id"] for message in self._site.pager.messages}
        new_count = len(page_ids - self._counted_page_ids)
        self._page_count_by_row[row] = self._page_count_by_row.get(row, 0) + new_count
        self._counted_page_ids = page_ids
        self._text_by_row[row] = text
        print_progress(f"{self._title}, {row}: {self.cell(row)}; load {os.getloadavg()[0]:.1f}")

    def _idle(self) -> None:
        old_times = self._cpu_times()
        old_count = len(self.application_server.request_times())
        time.sleep(IDLE_S)
        share = self._cpu_s_since(old_times) / IDLE_S
        memory_mb = max(map(resident_mb, self._program.pids))
        self._record("idle", f"{share:.1%} of a core, {memory_mb:.0f} MB")
        times = sorted(self.application_server.request_times()[old_count:])
        self._record("requests", f"{peak_count(times, 10)} (mean {10 * len(times) / IDLE_S:.1f})")

    def _fail(
        self, row: str, server: WebServer, fail: Callable[[WebServer], None] = WebServer.stop
    ) -> None:
        self._failed_server = server
        self._time_change(row, lambda: fail(server))

    def _time_change(self, row: str, change: Callable[[], None]) -> None:
        """Change a server's health, and record how long the name servers take to follow."""
        if row != "restart":
            time.sleep(random.random())  # No round may be in step with the checks.
        old_times = self._cpu_times()
        began_at = time.monotonic()
        change()
        primary = self._time_until_served(self._program.dns_address, began_at, old_times)
        secondary = None
        if (address := self._program.secondary_address) is not None:
            secondary = self._time_until_served(address, began_at, old_times)
        rounds = self._rounds_by_row.setdefault(row, [])
        rounds.append(Round(primary, secondary, self._cpu_s_until_idle(old_times)))
        print_progress(f"{self._title}, {row}, round {len(rounds)}: {describe_rounds(rounds[-1:])}")
        self._record(row, describe_rounds(rounds))

    def _cpu_s_until_idle(self, old_times: list[float]) -> float:
        deadline = time.monotonic() + self._timeout_s
        while True:
            used_s = self._cpu_s_since(old_times)
            time.sleep(QUIET_S)
            is_quiet = self._cpu_s_since(old_times) - used_s < QUIET_SHARE_MAX * QUIET_S
            if is_quiet or time.monotonic() > deadline:
                return self._cpu_s_since(old_times)

    def _time_until_served(
        self, server: Address, began_at: float, old_times: list[float]
    ) -> Timing:
        # Querying all names can take longer than the failover, so a sample is timed first.
        all_names = sorted(self._site.names, reverse=True)
        names = all_names[:: max(1, len(all_names) // SAMPLE_SIZE)]
        while True:
            self._wait_for_names(server, names, began_at + self._timeout_s)
            elapsed_s = time.monotonic() - began_at
            used_s = self._cpu_s_since(old_times)
            names = self._wait_for_names(server, all_names, deadline=began_at)
            if not names or elapsed_s >= self._timeout_s:
                return Timing(elapsed_s, used_s, len(names))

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
            while names and time.monotonic() < deadline:
                if self._is_current(sock, names[-1]):
                    names.pop()
                else:
                    time.sleep(POLL_S)
            return [name for name in names if not self._is_current(sock, name)]

    def _is_current(self, sock: socket.socket, name: str) -> bool:
        responses = b""
        for rtype in ("A", "AAAA") if self._is_dual_stack else ("A",):
            try:
                sock.send(encode_query(name, rtype, 7))
                responses += sock.recv(512)
            except ConnectionRefusedError:  # PowerDNS is still starting.
                return False
        return all(
            (packed in responses) == (server is not self._failed_server)
            for server, packed in self._packed_addresses
        )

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
        has_ipv6=options.dual_stack,
        has_https=not options.no_https,
        daemon_command=(sys.executable, "-c", script),
    )
    site = stack.enter_context(installation)
    site.config["lb"] = {name: site.usual_addresses(name) for name in site.names}
    if options.rounds > 1:
        site.config["up-after"] = 0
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
        if options.rows:
            time.sleep(options.settle)
        for row in dict.fromkeys("kill" if row == "recovery" else row for row in options.rows):
            if row == "scattered":
                scatter_failures(trials, options.scatter)
            for round_index in range(round_count(row, options.rounds)):
                for trial in trials:
                    trial.measure(row, round_index)
        return [trial.cells for trial in trials]


def round_count(row: str, rounds: int) -> int:
    if row == "idle":
        return 1
    return rounds if row == "kill" else min(rounds, len(SERVER_NUMBERS))


def scatter_failures(trials: Sequence[Trial], duration_s: float) -> None:
    """Let websites of one server fail, and fix each soon after it has left DNS."""
    for trial in trials:
        trial.break_websites()
    deadline = time.monotonic() + duration_s
    while time.monotonic() < deadline:
        for trial in trials:
            trial.fix_withdrawn_websites()
        time.sleep(1)
    for trial in trials:
        trial.fix_all_websites()


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_size_options(parser)
    parser.add_argument("--rows", nargs="*", choices=ROWS, default=ROWS)
    parser.add_argument("--programs", nargs="+", choices=PROGRAMS)
    parser.add_argument("--members", type=int, choices=(1, 3), default=1)
    parser.add_argument("--rounds", type=bounded(int, 1, 100), default=1)
    parser.add_argument("--settle", type=bounded(float, 0, 3600), default=60, metavar="SECONDS")
    parser.add_argument("--scatter", type=bounded(float, 1, 3600), default=90, metavar="SECONDS")
    parser.add_argument("--dual-stack", action="store_true", help="give each server IPv6 too")
    parser.add_argument("--no-https", action="store_true", help="serve the websites on port 80")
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
    if options.dual_stack or options.no_https:
        if not writers:
            raise UsageError("--dual-stack and --no-https need the program 'dnslb' or 'baseline'")
        programs = writers
    for size in selected_sizes(options) or DEFAULT_SIZES:
        if not size.zone_per_name:
            yield compare(programs, size, options)
        elif writers:
            yield compare(writers, size, options)


def compare(programs: Sequence[str], size: Size, options: argparse.Namespace) -> Table:
    notes: tuple[str, ...] = (PowerDns.version(),) if "powerdns" in programs else ()
    if options.rounds > 1:
        notes += (f"Medians of up to {options.rounds} rounds, with up-after = 0.",)
    groups = [programs] if options.together else [[program] for program in programs]
    columns = [column for group in groups for column in measure(group, size, options)]
    rows = [[row, *(column[row] for column in columns)] for row in columns[0]]
    return Table(str(size), [["", *programs], *rows], notes)
