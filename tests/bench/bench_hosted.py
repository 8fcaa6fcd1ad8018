"""Failover at simulations of Cloudflare and Route 53, compared with a local BIND.

Each zone has one name, and all names share seven web servers with an HTTP check. Each round kills
another server. The time runs from the kill until the provider has removed the address from every
zone, so it excludes the propagation to a hosted service's name servers.

The simulations enforce the documented limits on API calls, and delay each call. Each installation
has its own daemon, account and servers. They start together, and then take turns.
"""

import argparse
import socket
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import pytest

from dnslb.net.dns.wire import encode_query
from tests.bench.options import bounded
from tests.bench.output import Table, print_progress
from tests.bench.side_by_side.endpoints import WebServerProcess
from tests.bench.side_by_side.programs import TTL_S, CheckWorkload, Dnslb, Site
from tests.doubles.hosted.api import API_TOKEN, ZONE, FakeHostedApi
from tests.doubles.hosted.cloudflare import Cloudflare
from tests.doubles.hosted.cloudflare_account import CloudflareAccount
from tests.doubles.hosted.route53_limit import CallBucket
from tests.doubles.route53_moto import MotoRoute53
from tests.providers.route53.harness import use_fake_aws_credentials
from tests.system.ports import HOST, free_port

SMALLEST = "--zones 2 --rounds 1"
ROUNDS_MAX = 3
"""With 100 zones, a start and a fourth failover would use up Cloudflare's limit."""
ADDRESSES = [f"127.0.0.{21 + index}" for index in range(2 * ROUNDS_MAX + 1)]
"""Most servers stay up, so that the guard holds nothing."""
SETTLE_S = 15.0
"""Longer than a new leader waits for its predecessor's write."""
PAUSE_S = 2.0
POLL_S = 0.01
WAIT_S_MAX = 120.0


class AtBind(Dnslb):
    """The baseline, which has neither a delay nor a rate limit."""

    title = "BIND"

    def is_claimed(self, site: Site) -> bool:
        try:
            return bool(self.published(site))
        except ConnectionRefusedError:  # BIND is still starting.
            return False

    def published(self, site: Site) -> set[str]:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.settimeout(10)
            sock.connect((HOST, self.port))
            sock.send(encode_query(site.name, "A", 7))
            response = sock.recv(512)
        return {address for address in ADDRESSES if socket.inet_aton(address) in response}


class AtHostedService(Dnslb):
    """dnslb with default settings, whose zones already have their records."""

    api: FakeHostedApi

    def provider_toml(self) -> str:
        raise NotImplementedError

    def values(self, site: Site, rtype: str) -> set[str]:
        """Return the values of all records of this type in the site's zone."""
        raise NotImplementedError

    def is_claimed(self, site: Site) -> bool:
        return bool(self.values(site, "TXT"))

    def published(self, site: Site) -> set[str]:
        return self.values(site, "A")

    def commands(self) -> list[list[str]]:
        path = self.directory / "dnslb.toml"
        path.write_text(f"""\
election = "singleton"
state-dir = "{self.directory}/state"
owner-id = "example"
verify-servers = "off"
port = 0
control-socket = "{self.directory}/dnslb.sock"
{self.provider_toml()}
{"".join(map(self._lb_table, self.workload.sites))}""")
        return [[sys.executable, "-c", self.script, "-cfg", str(path)]]


class AtCloudflare(AtHostedService):
    title = "Cloudflare"

    def __init__(self, directory: Path, workload: CheckWorkload) -> None:
        super().__init__(directory, workload)
        self.api = CloudflareAccount(zones=[])
        for index, site in enumerate(workload.sites):
            double = Cloudflare()
            double.put_rrset(f"www.{ZONE}", "A", TTL_S, site.addresses)
            self.api.zones.append({"id": f"{index:032}", "name": site.zone})
            self.api.doubles_by_zone[site.zone] = double
        (directory / "token").write_text(API_TOKEN)
        (directory / "token").chmod(0o600)

    def provider_toml(self) -> str:
        return (
            'provider = "cloudflare"\n'
            f'cloudflare-url = "{self.api.url}/client/v4"\n'
            f'cloudflare-token = "file:{self.directory}/token"'
        )

    def values(self, site: Site, rtype: str) -> set[str]:
        # A copy, because the server's threads change the records.
        records = self.api.doubles_by_zone[site.zone].records_by_id.copy().values()
        return {record["content"] for record in records if record["type"] == rtype}


class AtRoute53(AtHostedService):
    title = "Route 53"

    def __init__(self, directory: Path, workload: CheckWorkload) -> None:
        super().__init__(directory, workload)
        self.api = MotoRoute53(call_bucket=CallBucket())
        self._zones_by_name = {}
        for site in workload.sites:
            zone = self.api.backend.zones[self.api.add_zone(site.zone)]
            rrset = {"Name": f"{site.name}.", "Type": "A", "TTL": TTL_S}
            zone.add_rrset(rrset | {"ResourceRecords": list(site.addresses)})
            self._zones_by_name[site.zone] = zone

    def provider_toml(self) -> str:
        return f'provider = "route53"\nroute53-url = "{self.api.url}"'

    def values(self, site: Site, rtype: str) -> set[str]:
        rrsets = self._zones_by_name[site.zone].rrsets
        return {value for rrset in rrsets if rrset.type == rtype for value in rrset.records}


PROGRAM_CLASSES = (AtBind, AtCloudflare, AtRoute53)


class Installation(NamedTuple):
    program: AtBind | AtHostedService
    servers: Sequence[WebServerProcess]

    def wait_for_all_zones(self, condition: Callable[[Site], bool], goal: str) -> None:
        program = self.program
        deadline = time.monotonic() + WAIT_S_MAX
        for site in program.workload.sites:
            while not condition(site):
                if program.has_exited or time.monotonic() > deadline:
                    raise SystemExit(f"{program.title}: {site.zone} was not {goal}:\n{program.log}")
                time.sleep(POLL_S)

    def measure_failover_s(self, round_index: int) -> float:
        """Kill the round's server, and wait until exactly the remaining ones are published."""
        healthy = set(ADDRESSES[round_index + 1 :])
        killed_at = time.monotonic()
        self.servers[round_index].kill()
        self.wait_for_all_zones(lambda site: self.program.published(site) == healthy, "updated")
        return time.monotonic() - killed_at


def start_installation(
    stack: ExitStack, program_class: type[AtBind | AtHostedService], zone_count: int, delay_s: float
) -> Installation:
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dnslb-hosted-")))
    port = free_port()
    servers = [WebServerProcess(port, [address]) for address in ADDRESSES]
    for server in servers:
        stack.callback(server.stop)
        server.send_command("open")
    sites = [Site(f"c{index}.example", ADDRESSES) for index in range(zone_count)]
    program = program_class(directory / "dnslb", CheckWorkload(sites, port, interval_s=1))
    if isinstance(program, AtHostedService):
        stack.enter_context(program.api.serving(delay_s=delay_s))
    stack.callback(program.stop)
    program.start()
    return Installation(program, servers)


def format_times(times_s: Sequence[float]) -> str:
    return f"{statistics.median(times_s):.2f} s ({min(times_s):.2f} to {max(times_s):.2f})"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "--zones", nargs="+", type=bounded(int, 1, 100), default=[1, 100], help="default 1 100"
    )
    parser.add_argument(
        "--rounds", type=bounded(int, 1, ROUNDS_MAX), default=ROUNDS_MAX, help="default %(default)s"
    )
    parser.add_argument(
        "--delay", type=bounded(float, 0, 1), default=0.2, help="seconds per API call (default 0.2)"
    )


def run(options: argparse.Namespace) -> Iterator[Table]:
    zone_counts = sorted(set(options.zones))
    cases = [(program_class, count) for count in zone_counts for program_class in PROGRAM_CLASSES]
    times_by_case = {case: [] for case in cases}
    with ExitStack() as stack:
        use_fake_aws_credentials(stack.enter_context(pytest.MonkeyPatch.context()))
        installations = {case: start_installation(stack, *case, options.delay) for case in cases}
        print_progress("waiting until all zones are claimed")
        for installation in installations.values():
            installation.wait_for_all_zones(installation.program.is_claimed, "claimed")
        time.sleep(SETTLE_S)
        for round_index in range(options.rounds):
            print_progress(f"round {round_index + 1} of {options.rounds}")
            for case, installation in installations.items():
                times_by_case[case].append(installation.measure_failover_s(round_index))
                time.sleep(PAUSE_S)
    rows = [["zones", *(program_class.title for program_class in PROGRAM_CLASSES)]]
    for count in zone_counts:
        times = (times_by_case[program_class, count] for program_class in PROGRAM_CLASSES)
        rows.append([str(count), *map(format_times, times)])
    note = (
        f"Median and range of {options.rounds}. Cloudflare and Route 53 are simulations, "
        f"in which each call takes {options.delay:g} s."
    )
    yield Table("Time until a killed server has left all zones", rows, [note])
