"""Failover of 100 names while dnslb gets only a small share of a core.

Each name has three HTTP checks per second, one on each of three servers. One server then returns
503. The goal is that its address leaves all names within 20 s with 10% of a core, and within 60 s
with 5%, and that no healthy address is withdrawn.

Each instance is stopped for the rest of every 100 ms once it has used its share, as under a
container's CPU limit. That takes signals instead of a cgroup, so it needs no privileges.
"""

import argparse
import socket
import statistics
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from dnslb.net.dns.wire import encode_query
from tests.bench.cpu_limit import limited_cpu
from tests.bench.options import bounded
from tests.bench.output import Table, print_progress
from tests.bench.side_by_side.baseline import add_baseline_option, with_baselines
from tests.bench.side_by_side.programs import CheckWorkload, Dnslb, DnslbCluster, Site, cpu_s
from tests.doubles.nginx import free_ports, running_nginx
from tests.system.ports import HOST

SMALLEST = "--shares 50 --setups single wan --rounds 1"
ZONE = "example.org"
NAMES = [f"n{number}.{ZONE}" for number in range(1, 101)]
FAILING_ADDRESS = "127.0.0.22"
HEALTHY_ADDRESSES = ("127.0.0.21", "127.0.0.23")
ADDRESSES = (FAILING_ADDRESS, *HEALTHY_ADDRESSES)
POLL_S = 0.5
SETTLE_S = 15.0
"""How long the limit applies before the server fails."""
WAIT_S_MAX = 120.0


class ManyNames(Dnslb):
    """One instance, with `NAMES` in one zone, each of which checks its own path."""

    title = "1 instance"
    transfer_acl = 'key "dnslb-key"'

    def _lb_table(self, site: Site) -> str:
        # Without an interval, the names would share one request a second for each server.
        lines = ["[lb]"]
        for name in NAMES:
            urls = (f'"http://{address}:{self.workload.port}/{name}"' for address in site.addresses)
            lines.append(f'"{name}" = {{ interval = 1, endpoints = [{", ".join(urls)}] }}')
        return "\n".join(lines)


class ManyNamesCluster(ManyNames, DnslbCluster):
    """The same with three members, each of which has the limit."""

    title = "3 members, lan"
    raft_profile = "lan"

    def _write_configuration(self, name: str, election_toml: str) -> Path:
        profile_line = f'raft-profile = "{self.raft_profile}"\n'
        return super()._write_configuration(name, election_toml + profile_line)


class ManyNamesWanCluster(ManyNamesCluster):
    """The same with a lease that lasts 1 s instead of 0.4 s."""

    title = "3 members, wan"
    raft_profile = "wan"


SETUPS = {"single": ManyNames, "lan": ManyNamesCluster, "wan": ManyNamesWanCluster}


class Measurement(NamedTuple):
    failover_s: float | None
    """The time until no name had the failed address; None if `WAIT_S_MAX` was not enough."""
    missing_count: int
    """The most healthy addresses that were missing from DNS at once."""
    used_share: float
    """The largest share of a core that an instance really used between failure and failover."""


def count_published(port: int) -> tuple[int, int]:
    """Return how many records have the failing address, and how many a healthy one."""
    responses = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.settimeout(10)
        sock.connect((HOST, port))
        for name in NAMES:
            sock.send(encode_query(name, "A", 7))
            responses.append(sock.recv(512))
    counts = [sum(socket.inet_aton(a) in response for response in responses) for a in ADDRESSES]
    return counts[0], sum(counts[1:])


def wait_until_published(program: Dnslb) -> None:
    deadline = time.monotonic() + WAIT_S_MAX
    while time.monotonic() < deadline and not program.has_exited:
        time.sleep(POLL_S)
        try:
            if sum(count_published(program.port)) == len(NAMES) * len(ADDRESSES):
                return
        except ConnectionRefusedError:  # BIND is still starting.
            continue
    raise SystemExit(f"the names were not published:\n{program.log}")


def watch_failover(program: Dnslb, pids: Sequence[int], failure_flag: Path) -> Measurement:
    """Fail the server after `SETTLE_S`, and poll the name server until its address is gone."""
    healthy_counts = []
    settled_at = time.monotonic() + SETTLE_S
    while time.monotonic() < settled_at:
        healthy_counts.append(count_published(program.port)[1])
        time.sleep(POLL_S)
    start_cpu_s = [cpu_s(pid) for pid in pids]
    failed_at = time.monotonic()
    failure_flag.touch()
    failing_count = len(NAMES)
    elapsed_s = 0.0
    while failing_count and elapsed_s < WAIT_S_MAX:
        time.sleep(POLL_S)
        failing_count, healthy_count = count_published(program.port)
        healthy_counts.append(healthy_count)
        elapsed_s = time.monotonic() - failed_at
    used_s = max(cpu_s(pid) - start_s for pid, start_s in zip(pids, start_cpu_s, strict=True))
    missing_count = len(NAMES) * len(HEALTHY_ADDRESSES) - min(healthy_counts)
    return Measurement(None if failing_count else elapsed_s, missing_count, used_s / elapsed_s)


def measure(program_class: type[Dnslb], share: float) -> Measurement:
    with tempfile.TemporaryDirectory(prefix="dnslb-cpu-") as name, ExitStack() as stack:
        directory = Path(name)
        (port,) = free_ports(1)
        for address in ADDRESSES:
            (directory / address).mkdir()
            server = (
                f"listen {address}:{port}; if (-f {directory / address}/down) {{ return 503; }}"
            )
            block = f"server {{ access_log off; {server} return 200 ok; }}"
            stack.enter_context(running_nginx(directory / address, block))
        workload = CheckWorkload([Site(ZONE, ADDRESSES)], port, interval_s=1)
        program = program_class(directory / "dnslb", workload)
        stack.callback(program.stop)
        program.start()
        wait_until_published(program)
        instance_pids = program.pids[1:]
        stack.enter_context(limited_cpu(instance_pids, share))
        return watch_failover(program, instance_pids, directory / FAILING_ADDRESS / "down")


def format_row(title: str, percent: float, runs: Sequence[Measurement]) -> list[str]:
    times = (f">{WAIT_S_MAX:g}" if r.failover_s is None else f"{r.failover_s:.1f}" for r in runs)
    return [
        title,
        f"{percent:g}%",
        f"{statistics.mean(r.used_share for r in runs):.1%}",
        f"{', '.join(times)} s",
        str(max(r.missing_count for r in runs)),
    ]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--shares",
        nargs="+",
        type=bounded(float, 1, 100),
        default=[10, 5],
        help="percent of a core (default 10 5)",
    )
    parser.add_argument("--setups", nargs="+", choices=SETUPS, default=[*SETUPS])
    parser.add_argument("--rounds", type=bounded(int, 1, 10), default=3, help="default 3")
    add_baseline_option(parser)


def run(options: argparse.Namespace) -> Iterator[Table]:
    chosen = [SETUPS[name] for name in options.setups]
    table = [["", "limit", "used", "failover in each round", "healthy addresses withdrawn"]]
    with with_baselines(chosen, options.baseline) as program_classes:
        for program_class in program_classes:
            for percent in options.shares:
                print_progress(f"{program_class.title} with {percent:g}% of a core")
                runs = [measure(program_class, percent / 100) for _ in range(options.rounds)]
                table.append(format_row(program_class.title, percent, runs))
    yield Table(f"{len(NAMES)} names, with a CPU limit for each instance", table)
