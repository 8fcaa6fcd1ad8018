"""Failed and slow requests of clients behind a caching resolver during a failover.

It needs root, and takes about 90 s. Everything runs in private network, mount and PID namespaces,
so no packet leaves and no process survives. docs/internals/measurements.md describes the method.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.bench.options import bounded
from tests.bench.output import Table
from tests.programs import require_program
from tests.system.faults.network import require_namespaces

SMALLEST = "--rounds 1 --ttl 5"
FAILURES = ("refused", "unreachable", "http-502", "standby")
GAP_S = 2
IN_SERVERS = "nsenter --net=servers"

WEB = """
import http.server, os, sys
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def do_GET(self):
        self.send_response(502 if os.path.exists(sys.argv[1]) else 200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"ok")
http.server.ThreadingHTTPServer((sys.argv[1], 80), Handler).serve_forever()
"""
FILES = {
    "web.py": WEB,
    "resolv.conf": "nameserver 127.0.0.2\n",
    "zone": "$TTL 60\n@ SOA ns hostmaster 1 3600 600 86400 60\n@ NS ns\nns A 127.0.0.1\n",
    "named.conf": """include "key"; controls { };
options { pid-file none; session-keyfile none; listen-on { 127.0.0.1; }; listen-on-v6 { none; };
  recursion no; dnssec-validation no; notify no; empty-zones-enable no; };
zone "example.org" { type primary; file "zone"; allow-update { key k; }; };
""",
    "unbound.conf": """server: interface: 127.0.0.2 username: "" chroot: "" pidfile: ""
  use-syslog: no do-ip6: no do-not-query-localhost: no module-config: "iterator"
stub-zone: name: "example.org" stub-addr: 127.0.0.1
""",
    "dnslb.toml": """election = "singleton"
provider = "bind"
owner-id = "bench"
bind-server = "127.0.0.1"
bind-key-file = "key"
state-dir = "state"
control-socket = "socket"
[guard]  # the cases are independent, but together they exceed the default limit
max-withdraw-total = "100%"
[lb]
""",
}
# The servers' namespace does not forward, so it silently drops packets for a deleted address.
NETWORK = f"""
touch servers; unshare --net=servers true; mount --bind resolv.conf /etc/resolv.conf
ip link set lo up; ip link add near type veth peer name far netns ./servers
ip addr add 10.1.0.1/24 dev near; ip link set near up; ip route add 10.2.0.0/16 via 10.1.0.2
{IN_SERVERS} sh -ec 'ip link set lo up; ip addr add 10.1.0.2/24 dev far; ip link set far up'
tsig-keygen k >key
"""


def shell(command: str) -> str:
    return subprocess.check_output(["sh", "-ec", command], text=True)


def start(command: str) -> subprocess.Popen[bytes]:
    with Path("log").open("ab") as log:
        return subprocess.Popen(command.split(), stdout=log, stderr=log)


def addresses(name: str, server: str = "127.0.0.1") -> set[str]:
    return set(shell(f"dig +short +time=1 @{server} {name}.example.org || true").split())


def request(name: str, failed_at: float, number: int) -> tuple[bool, float, float]:
    """Send one request on schedule. Return whether it succeeded, its start and its duration."""
    time.sleep(max(0, failed_at + number * GAP_S - time.monotonic()))
    began = time.monotonic()
    command = ["curl", "-sf", "-m", "10", "--noproxy", "*", f"http://{name}.example.org/"]
    done = subprocess.run(command, stdout=subprocess.DEVNULL, check=False)
    return done.returncode == 0, began - failed_at, time.monotonic() - began


def measure(
    request_count: int, index: int, case: tuple[str, str], server: subprocess.Popen[bytes]
) -> list[str]:
    """Fail the first server of one case, and return its row of the result table."""
    (name, kind), address = case, f"10.2.{index}.1"
    time.sleep(index * 0.9)  # spreads the failures over the phases of the checks
    assert address in addresses(name, "127.0.0.2")  # fills the resolver's cache
    failed_at = time.monotonic()
    if kind == "unreachable":
        shell(f"{IN_SERVERS} ip addr del {address}/32 dev lo")
    elif kind == "http-502":
        Path(address).touch()
    else:
        server.kill()
        server.wait()
    with ThreadPoolExecutor(request_count) as pool:
        pending = [pool.submit(request, name, failed_at, n) for n in range(request_count)]
        while address in addresses(name):
            assert time.monotonic() < failed_at + 60, f"{name} was not withdrawn"
            time.sleep(0.1)
        withdrawn_s = time.monotonic() - failed_at
    results = [future.result() for future in pending]
    failed = [began for ok, began, _ in results if not ok]
    slow = [took for ok, _, took in results if ok and took > 1]
    return [
        name,
        f"{withdrawn_s:.1f} s",
        f"{len(failed)} of {request_count}",
        f"{max(failed):.0f} s" if failed else "",
        str(len(slow)),
        f"{max(slow):.1f} s" if slow else "",
    ]


def experiment(round_count: int, ttl_s: int) -> list[list[str]]:
    """Run all cases at once in the current directory and namespaces, and return their rows."""
    cases = [(f"{kind}-{n}", kind) for kind in FAILURES for n in range(round_count)]
    for name, text in FILES.items():
        Path(name).write_text(text)
    shell(NETWORK)
    failing = []
    for index, (name, kind) in enumerate(cases):
        first, second = (f"10.2.{index}.{n}" for n in (1, 2))
        for address in (second, first):
            shell(f"{IN_SERVERS} ip addr add {address}/32 dev lo")
            server = start(f"{IN_SERVERS} {sys.executable} web.py {address}")
        failing.append(server)
        endpoints = f'"{first}", "{second}"'
        if kind == "standby":
            endpoints = f'"http://{first}/", {{ monitor = "http://{second}/", priority = 1 }}'
        with Path("dnslb.toml").open("a") as config:
            config.write(f'"{name}.example.org" = {{ ttl = {ttl_s}, endpoints = [{endpoints}] }}\n')
    start("named -g -n 1 -c named.conf")
    start(f"unbound -d -c {Path('unbound.conf').resolve()}")
    time.sleep(5)
    start("dnslb run --config dnslb.toml")
    deadline = time.monotonic() + 60
    for name, kind in cases:
        while len(addresses(name)) != (1 if kind == "standby" else 2):
            assert time.monotonic() < deadline, Path("log").read_text()
            time.sleep(0.5)
    request_count = ttl_s // GAP_S + 2
    with ThreadPoolExecutor(len(cases)) as pool:
        return list(pool.map(partial(measure, request_count), range(len(cases)), cases, failing))


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=bounded(int, 1, 10), default=3, help="default 3")
    parser.add_argument("--ttl", type=bounded(int, 5, 120), default=60, help="default 60")


def run(options: argparse.Namespace) -> Iterator[Table]:
    require_namespaces()
    for program in ("named", "unbound", "curl", "dig", "mount"):
        require_program(program)
    unshare = ["unshare", "--net", "--mount-proc", "--pid", "--kill-child"]
    command = [*unshare, sys.executable, "-m", __name__, str(options.rounds), str(options.ttl)]
    with tempfile.TemporaryDirectory(prefix="dnslb-clients-") as directory:
        rows = json.loads(subprocess.check_output(command, cwd=directory, timeout=400))
    header = ["failure", "withdrawn after", "failed", "the last after", "slow", "the slowest"]
    yield Table(f"A request every {GAP_S} s, with a TTL of {options.ttl} s", [header, *rows])


if __name__ == "__main__":
    if os.getpid() != 1:  # The experiment changes the network and /etc/resolv.conf.
        sys.exit("use: tests/bench/run clients")
    print(json.dumps(experiment(*map(int, sys.argv[1:]))))
