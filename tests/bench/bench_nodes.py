"""Measures discovery from a cluster of 5,000 nodes, of which 1,000 are selected.

    python -m tests.bench.bench_nodes [--nodes N] [--selected N]

The benchmark starts its own kube-apiserver and etcd, which must be on the PATH. Each node has 50
images, as a kubelet reports by default. A daemon with the file provider runs three times: with one
listed endpoint, with one selected node, and with all selected nodes. Memory is the daemon's peak
resident set (VmHWM), in the last run after a heartbeat of each selected node and ten cordons.
Goals: at most 30 MB more memory, no stored change from heartbeats, and a cordon in DNS within 2 s.
All health checks go to addresses in 127.0.0.0/8.
"""

from __future__ import annotations

import argparse
import os
import resource
import selectors
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from statistics import median

from tests.system.kubernetes.kube_namespace import KubeNamespace
from tests.system.kubernetes.kube_objects import NODES_PATH, NodeManager, node_status
from tests.system.ports import free_port
from tests.system.servers.kube_apiserver import KubeApiServer

ZONE = "$ORIGIN example.org.\n$TTL 60\n@ SOA ns hostmaster 1 3600 600 86400 60\n@ NS ns.example.\n"
WAIT_S_MAX = 120.0
ROUNDS = 10


def address(prefix: str, index: int) -> str:
    return f"{prefix}.{index // 250}.{index % 250 + 1}"


def create_nodes(
    kube_namespace: KubeNamespace, nodes: NodeManager, node_count: int, selected_count: int
) -> None:
    """Create the nodes; the first ``selected_count`` have the label edge."""

    def create_node(index: int) -> None:
        labels = {f"feature.example.org/label-{i}": "true" for i in range(20)}
        labels |= {"topology.kubernetes.io/zone": f"zone-{index % 3}", "number": str(index)}
        labels |= {"edge": "yes"} if index < selected_count else {}
        addresses = [
            ("InternalIP", address("127.1", index)),
            ("ExternalIP", address("198.18", index)),
        ]
        metadata = {"name": nodes.name(index), "labels": labels}
        node = {"metadata": metadata, "status": node_status(addresses, images=50)}
        kube_namespace.admin.post(NODES_PATH, json=node).raise_for_status()

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(create_node, range(node_count)))


@contextmanager
def serve_health_port(node_count: int) -> Iterator[int]:
    """Accept and close connections on the internal addresses of the first ``node_count`` nodes."""
    selector = selectors.DefaultSelector()
    stop_event, port = threading.Event(), 0

    def serve() -> None:
        while not stop_event.is_set():
            for key, _ in selector.select(0.2):
                key.data.accept()[0].close()

    with ExitStack() as stack:
        for index in range(node_count):
            listener = stack.enter_context(socket.create_server((address("127.1", index), port)))
            port = listener.getsockname()[1]
            selector.register(listener, selectors.EVENT_READ, listener)
        thread = threading.Thread(target=serve)
        thread.start()
        stack.callback(thread.join)
        stack.callback(stop_event.set)
        yield port


def seconds_until(condition: Callable[[], bool]) -> float:
    started_at = time.monotonic()
    while not condition():
        if time.monotonic() > started_at + WAIT_S_MAX:
            raise TimeoutError("the daemon did not publish the expected addresses")
        time.sleep(0.02)
    return time.monotonic() - started_at


class Daemon:
    """A daemon that publishes one name, whose table contains the line ``endpoints_line``.

    The zone file starts with the addresses of the first ``record_count`` nodes.
    """

    def __init__(self, directory: Path, endpoints_line: str, record_count: int = 0) -> None:
        (directory / "zones").mkdir(parents=True)
        self._directory = directory
        self._zone = directory / "zones/example.org.zone"
        self._zone.write_text(
            ZONE + "".join(f"edge A {address('198.18', i)}\n" for i in range(record_count))
        )
        (directory / "dnslb.toml").write_text(
            'election = "singleton"\nprovider = "file"\nfile-dir = "zones"\nstate-dir = "state"\n'
            f'control-socket = "{directory}/s.sock"\nverify-servers = "off"\nport = {free_port()}\n'
            "adopt-existing = true\n"
            f'[lb."edge.example.org"]\n{endpoints_line}\n'
        )
        command = [Path(sys.executable).with_name("dnslb"), "--config", "dnslb.toml"]
        with (directory / "log").open("wb") as log:
            self._process = subprocess.Popen(command, cwd=directory, stderr=log)

    def wait_published(self, address_count: int) -> float:
        return seconds_until(lambda: self._zone.read_text().count("198.18.") == address_count)

    def peak_rss_mb(self) -> float:
        lines = Path(f"/proc/{self._process.pid}/status").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM")) * 0.001024

    def cpu_s(self) -> float:
        fields = Path(f"/proc/{self._process.pid}/stat").read_text().split()
        return (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")

    def discovery_count(self) -> int:
        """Return how often the controller has received discovered endpoints, by its journal."""
        files = (self._directory / "state/journal").iterdir()
        return sum(file.read_bytes().count(b'"found",') for file in files)

    def close(self) -> None:
        self._process.kill()
        self._process.wait()


def measure_node_discovery(
    kube_namespace: KubeNamespace, nodes: NodeManager, port: int, edge_count: int
) -> None:
    kubeconfig = kube_namespace.kubeconfig([])
    nodes.grant_verbs("list", "watch")
    source_prefix = (
        f'endpoints-from = "k8s://nodes?check=tcp:{port}&kubeconfig={kubeconfig}&selector='
    )
    static_toml = f'endpoints = [{{ monitor = "tcp://127.1.0.1:{port}", address = "198.18.0.1" }}]'
    for title, line in (
        ("one listed endpoint", static_toml),
        ("one node", f'{source_prefix}number=0"'),
    ):
        with closing(Daemon(kube_namespace.directory / title[4:8], line)) as daemon:
            daemon.wait_published(1)
            print(f"memory with {title}: {daemon.peak_rss_mb():.1f} MB", flush=True)
    # dnslb writes more than 100 records in one RRset only if the zone file already has as many.
    with closing(
        Daemon(
            kube_namespace.directory / "all", f'{source_prefix}edge=yes"', min(101, edge_count - 1)
        )
    ) as daemon:
        print(f"{edge_count} nodes published after {daemon.wait_published(edge_count):.1f} s")
        print(f"memory then: {daemon.peak_rss_mb():.1f} MB", flush=True)
        old_count = daemon.discovery_count()
        for index in range(edge_count):
            nodes.send_heartbeat(index)
        time.sleep(3)
        cpu_s = daemon.cpu_s()
        time.sleep(10)
        idle_share = (daemon.cpu_s() - cpu_s) / 10
        print(f"controller events: {old_count} before, {daemon.discovery_count()} after heartbeats")
        times_s, cpu_s, started_at = [], daemon.cpu_s(), time.monotonic()
        for index in range(ROUNDS):
            nodes.cordon(index)
            times_s.append(daemon.wait_published(edge_count - index - 1))
            time.sleep(2)
        cpu_s = daemon.cpu_s() - cpu_s - idle_share * (time.monotonic() - started_at)
        print(f"CPU: {idle_share:.0%} of a core when idle, and {cpu_s / ROUNDS:.2f} s per cordon")
        print(f"cordon to zone file: median {median(times_s):.2f} s, maximum {max(times_s):.2f} s")
        print(f"memory with {edge_count} nodes: {daemon.peak_rss_mb():.1f} MB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=5000)
    parser.add_argument("--selected", type=int, default=1000)
    args = parser.parse_args()
    # Each selected node takes one listening socket.
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        server = KubeApiServer(directory)
        stack.callback(server.stop)
        server.wait_ready()
        kube = KubeNamespace(
            server, stack.enter_context(server.client(server.admin_token)), directory
        )
        nodes = NodeManager(kube)
        create_nodes(kube, nodes, args.nodes, args.selected)
        node_bytes = len(kube.admin.get(f"{NODES_PATH}/{nodes.name(0)}").content)
        print(f"{args.nodes} nodes of {node_bytes / 1000:.1f} kB each", flush=True)
        measure_node_discovery(
            kube, nodes, stack.enter_context(serve_health_port(args.selected)), args.selected
        )


if __name__ == "__main__":
    main()
