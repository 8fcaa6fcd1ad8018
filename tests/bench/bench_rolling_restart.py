"""Measures how dnslb handles a rolling restart of 200 web servers.

Run: ``python tests/bench/bench_rolling_restart.py [--minutes M]``, an hour by default. Each server
restarts once in this time: it closes its connections, and refuses new ones for 0 to 3 s. Every
second server is drained first, and cleared when it responds again, as in a deployment. The other
settings are the defaults: a daemon with BIND, 20 names with 10 addresses each.

Prints how long addresses were missing from DNS after their servers recovered, in the first and last
quarter of the run. Exits with 1 if a withdrawal was held, a flap was counted, an address was
withdrawn without a restart, republishing became slower, or an address is missing at the end; it
then shows the agent's reports for the endpoints that flapped. The servers run in this process, so
they really do time out if it is starved of CPU. In a run of less than four minutes, the withdrawals
exceed the guard's limit.
"""

from __future__ import annotations

import argparse
import random
import re
import socket
import statistics
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from dnslb.api.codec import from_time
from dnslb.net.dns.wire import encode_query

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

import dns.message
import dns.rdatatype

from dnslbctl.client import Client
from tests.bench.side_by_side.programs import CheckWorkload, Dnslb, Site
from tests.system.ports import HOST, free_port
from tests.system.servers.web_servers import WebServers

N_SITES, SIZE = 20, 10
DOWNTIMES_S = (0.0, 0.02, 0.3, 1.0, 3.0)
READY_TIMEOUT_S, RECOVERY_TIMEOUT_S = 120.0, 60.0
POLL_DURATION_S_MIN = 3.0
"""The minimum time for which an address is polled in DNS after its server recovers."""
POLL_INTERVAL_S = 0.01
SLOWDOWN_S_MAX = 0.25


class Resolver:
    """Queries BIND for a name."""

    def __init__(self, port: int) -> None:
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.connect((HOST, port))
        self._socket.settimeout(5)

    def query_addresses(self, site: Site) -> set[str]:
        try:
            self._socket.send(encode_query(site.name, "A", 7))
            response = dns.message.from_wire(self._socket.recv(4096))
        except ConnectionRefusedError:  # BIND does not listen yet.
            return set()
        return {
            r.address for rrset in response.answer for r in rrset if r.rdtype == dns.rdatatype.A
        }


@dataclass(eq=False)
class Restart:
    """One server's restart.

    ``began_wall`` is the wall time at which it was drained or stopped. ``last_missing_at`` is when
    it was last missing from DNS; this and the other times are monotonic.
    """

    site: Site
    address: str
    is_drained: bool
    began_wall: float = 0.0
    recovered_at: float = 0.0
    last_missing_at: float = 0.0

    @property
    def republish_s(self) -> float:
        """Return the time to republish; 0 if the address was in DNS ever since its server
        recovered.
        """
        return max(0.0, self.last_missing_at - self.recovered_at)


class RestartTracker:
    """A thread that polls DNS for addresses until they are published again."""

    def __init__(self, port: int) -> None:
        self._resolver = Resolver(port)
        self._pending_restarts: list[Restart] = []
        threading.Thread(target=self._run, daemon=True).start()

    @property
    def is_done(self) -> bool:
        return not self._pending_restarts

    def track(self, restart: Restart) -> None:
        self._pending_restarts.append(restart)

    def _run(self) -> None:
        while True:
            for restart in self._pending_restarts[:]:
                is_missing = restart.address not in self._resolver.query_addresses(restart.site)
                now = time.monotonic()
                if is_missing:
                    restart.last_missing_at = now
                elif now > restart.recovered_at + POLL_DURATION_S_MIN:
                    self._pending_restarts.remove(restart)
            time.sleep(POLL_INTERVAL_S)


class RolloutWatcher:
    """Queries BIND for each name, and the daemon for its held changes and withdrawals."""

    def __init__(self, daemon: Dnslb) -> None:
        self.daemon = daemon
        self.client = Client(str(daemon.directory / "dnslb.sock"), 30.0)
        self.fewest = SIZE
        self.held_ids: set[str] = set()
        self.flap_counts: Counter[str] = Counter()
        self.poll_count = 0
        self.flap_log: list[str] = []
        self.restarts_by_address: dict[str, Restart] = {}
        self.withdrawal_reasons: dict[tuple[str, float], str] = {}
        self._resolver = Resolver(daemon.port)

    def count_addresses(self, site: Site) -> int:
        """Return the number of addresses that its name has."""
        return len(self._resolver.query_addresses(site))

    def is_fully_published(self) -> bool:
        return all(self.count_addresses(site) == SIZE for site in self.daemon.workload.sites)

    def poll(self) -> None:
        self.poll_count += 1
        self.fewest = min(self.fewest, *map(self.count_addresses, self.daemon.workload.sites))
        for change in self.client.get("/changes?all=1").value:
            if change["state"] == "held":
                self.held_ids.add(change["id"])
            for address in {*change["before"]} - {*change["after"]} if change["applied_at"] else ():
                self.withdrawal_reasons[address, from_time(change["applied_at"])] = change["reason"]
        for endpoint in self.client.get("/endpoints").value:
            name = endpoint["address"]
            self.flap_counts[name] = max(self.flap_counts[name], endpoint["flaps"])

    def send_override(self, kind: str, address: str) -> None:
        request = {"kind": kind, "subjects": [address], "reason": "a deployment"}
        self.client.post("/commands", request, 30.0)

    @property
    def wrong_withdrawals(self) -> list[str]:
        """Return the reasons for withdrawing addresses whose servers were not restarting."""
        problems = []
        for (address, applied_wall), reason in self.withdrawal_reasons.items():
            restart = self.restarts_by_address.get(address)
            since_restart_s = applied_wall - restart.began_wall if restart is not None else -1.0
            if (
                restart is None
                or not 0
                <= since_restart_s
                < max(DOWNTIMES_S) + POLL_DURATION_S_MIN + restart.republish_s
            ):
                problems.append(
                    f"{address} left DNS {since_restart_s:.1f} s after its restart: {reason}\n"
                )
        return problems

    def save_flap_log(self) -> None:
        """Keep the daemon's log lines about the endpoints that flapped."""
        flap_pattern = re.compile(
            "|".join(rf"{re.escape(a)}\b" for a in +self.flap_counts) or "(?!)"
        )
        with (self.daemon.directory / "log").open(errors="replace") as log:
            self.flap_log = [
                line for line in log if "agents agree" in line and flap_pattern.search(line)
            ]

    def wait_until(self, condition: Callable[[], bool], timeout_s: float) -> None:
        deadline = time.monotonic() + timeout_s
        while not condition():
            if time.monotonic() > deadline:
                raise SystemExit(f"addresses are missing:\n{self.daemon.log}")
            time.sleep(0.5)


def run_rollout(minutes: float, seed: int) -> RolloutWatcher:
    rng = random.Random(seed)
    port = free_port()
    sites = [
        Site(f"site{n}.example", [f"127.0.{n + 1}.{i}" for i in range(1, SIZE + 1)])
        for n in range(N_SITES)
    ]
    restarts = [
        Restart(site, address, is_drained=index % 2 == 0)
        for site in sites
        for index, address in enumerate(site.addresses)
    ]
    servers = WebServers(port, [restart.address for restart in restarts])
    with tempfile.TemporaryDirectory(prefix="dnslb-rolling-") as name:
        daemon = Dnslb(Path(name) / "dnslb", CheckWorkload(sites, port, 1))
        daemon.start()
        try:
            watcher, tracker = RolloutWatcher(daemon), RestartTracker(daemon.port)
            watcher.wait_until(watcher.is_fully_published, READY_TIMEOUT_S)
            pause_s = minutes * 60 / len(restarts)
            start_at = time.monotonic()
            for index, restart in enumerate(restarts):
                time.sleep(max(0.0, start_at + index * pause_s - time.monotonic()))
                restart.began_wall = time.time()
                watcher.restarts_by_address[restart.address] = restart
                if restart.is_drained:
                    watcher.send_override("drain", restart.address)
                servers.close(restart.address)
                time.sleep(rng.choice(DOWNTIMES_S))
                servers.open(restart.address)
                restart.recovered_at = time.monotonic()
                tracker.track(restart)
                if restart.is_drained:
                    watcher.send_override("clear", restart.address)
                watcher.poll()
            watcher.wait_until(
                lambda: watcher.is_fully_published() and tracker.is_done, RECOVERY_TIMEOUT_S
            )
            watcher.poll()
            watcher.save_flap_log()
            return watcher
        finally:
            daemon.stop()


def republish_times(restarts: Sequence[Restart]) -> list[float]:
    """Return the times to republish the addresses that were withdrawn."""
    return [restart.republish_s for restart in restarts if restart.republish_s] or [0.0]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--minutes", type=float, default=60.0)
    parser.add_argument("--seed", type=int, default=1)
    args = parser.parse_args()
    watch = run_rollout(min(args.minutes, 600.0), args.seed)
    flaps, wrong = sum(watch.flap_counts.values()), watch.wrong_withdrawals
    print(
        f"{N_SITES * SIZE} restarts in {args.minutes:g} minutes: {len(watch.held_ids)} withdrawals "
        f"held, {flaps} flaps, {len(wrong)} living addresses withdrawn, at least {watch.fewest} of "
        f"{SIZE} addresses of each name in DNS ({watch.poll_count} looks)"
    )
    is_slower = False
    for is_drained, title in ((True, "drained, cleared"), (False, "restarted only")):
        restarts = [
            restart
            for restart in watch.restarts_by_address.values()
            if restart.is_drained is is_drained
        ]
        quarter_size = len(restarts) // 4
        restarts_by_part = {
            "first quarter": restarts[:quarter_size],
            "last quarter": restarts[-quarter_size:],
            "all": restarts,
        }
        times_by_part = {
            period: republish_times(period_restarts)
            for period, period_restarts in restarts_by_part.items()
        }
        print(
            f"{title}: back in DNS after (median, worst) "
            + ", ".join(
                f"{period} {statistics.median(times):.2f} s, {max(times):.2f} s ({len(times)})"
                for period, times in times_by_part.items()
            )
        )
        first_times, last_times = times_by_part["first quarter"], times_by_part["last quarter"]
        is_slower |= statistics.median(last_times) > statistics.median(first_times) + SLOWDOWN_S_MAX
    print(end="".join([*wrong, *watch.flap_log]))
    sys.exit(bool(watch.held_ids or flaps or wrong or is_slower))


if __name__ == "__main__":
    main()
