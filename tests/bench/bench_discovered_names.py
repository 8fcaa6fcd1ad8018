"""Compares 1,000 discovered names with as many configured ones, and times a new name.

    python -m tests.bench.bench_discovered_names [--names N] [--interval S] [--seconds S]
                                                 [--declared-only]

The benchmark starts its own kube-apiserver and etcd, which must be on the PATH. Four daemons with
the file provider run at the same time, with the same names, addresses and HTTP checks on loopback.
The Kubernetes client costs the same memory for any k8s:// source, so Ingresses are compared with
configured names both with and without one such source. The checks are rare by default, so that
their cost does not hide that of discovery.

Goals: at most 1.2 times the CPU and memory of configured names, and a new name in DNS within
``up-after`` plus 2 s of its status, for at most 1 CPU-second beside 5,000 names.
"""

from __future__ import annotations

import argparse
import compileall
import json
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median

import dnslb
from tests.bench.bench_nodes import ZONE, seconds_until
from tests.bench.side_by_side.endpoints import WebServerProcess
from tests.bench.side_by_side.figures import render_text_table
from tests.bench.side_by_side.programs import cpu_s
from tests.system.kubernetes.kube_namespace import KubeNamespace
from tests.system.ports import free_port
from tests.system.servers.kube_apiserver import KubeApiServer

DOMAIN = "apps.example.org"
ADDRESSES = ("127.1.0.1", "127.1.0.2")
UP_AFTER_S, SETTLE_S, NEW_NAMES = 3, 15, 5
CONFIGURED_CASE, K8S_CASE = "configured", "configured, one k8s:// source"
FILE_CASE, INGRESS_CASE = "targets file", "Ingresses"


class Daemon:
    """A single instance with the file provider and these ``tables_toml``."""

    def __init__(self, directory: Path, tables_toml: str) -> None:
        (directory / "zones").mkdir(parents=True)
        self.directory = directory
        self.start_cpu_s = 0.0
        self._zone = directory / "zones/example.org.zone"
        self._zone.write_text(ZONE)
        self.configure(tables_toml)
        command = [Path(sys.executable).with_name("dnslb"), "--config", "dnslb.toml"]
        with (directory / "log").open("wb") as log:
            self.process = subprocess.Popen(command, cwd=directory, stderr=log)

    def configure(self, tables: str) -> None:
        (self.directory / "dnslb.toml").write_text(
            'election = "singleton"\nprovider = "file"\nfile-dir = "zones"\nstate-dir = "state"\n'
            f'control-socket = "{self.directory}/s.sock"\nverify-servers = "off"\nport = 0\n'
            + tables
        )

    def wait_published(self, name_count: int) -> float:
        def is_published() -> bool:
            if self.process.poll() is not None:
                raise SystemExit(
                    f"dnslb has exited:\n{(self.directory / 'log').read_text()[-2000:]}"
                )
            return self._zone.read_text().count("127.1.") >= 2 * name_count

        return seconds_until(is_published)

    @property
    def cpu_s(self) -> float:
        return cpu_s(self.process.pid)

    @property
    def resident_mb(self) -> float:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.partition("VmRSS:")[2].split()[0]) * 0.001024

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


class NameDeclarer:
    """Declares the names ``n0``, ``n1`` and so on in each of the three ways."""

    def __init__(self, kube_namespace: KubeNamespace, port: int, interval_s: int) -> None:
        self._kube_namespace, self._port, self._policy_toml = (
            kube_namespace,
            port,
            f"interval = {interval_s}\n",
        )
        self._path = f"/apis/networking.k8s.io/v1/namespaces/{kube_namespace.name}/ingresses"
        self._targets_file = kube_namespace.directory / "names.json"
        rule = {"apiGroups": ["networking.k8s.io"], "resources": ["ingresses"]}
        kubeconfig = kube_namespace.kubeconfig([rule | {"verbs": ["list", "watch"]}])
        self._query = f"check=http:{port}/&kubeconfig={kubeconfig}"

    def create_ingress(self, index: int) -> None:
        backend = {"service": {"name": "web", "port": {"number": 80}}}
        paths = [{"path": "/", "pathType": "Prefix", "backend": backend}]
        rules = [{"host": f"n{index}.{DOMAIN}", "http": {"paths": paths}}]
        ingress = {"metadata": {"name": f"n{index}"}, "spec": {"rules": rules}}
        self._kube_namespace.admin.post(self._path, json=ingress).raise_for_status()
        self._kube_namespace.admin.patch(
            f"{self._path}/n{index}/status",
            json={
                "status": {"loadBalancer": {"ingress": [{"ip": address} for address in ADDRESSES]}}
            },
            headers={"Content-Type": "application/merge-patch+json"},
        ).raise_for_status()

    def write_targets_file(self, name_count: int) -> None:
        targets = [f"http://{address}:{self._port}/" for address in ADDRESSES]
        groups = [
            {"targets": targets, "labels": {"name": f"n{n}.{DOMAIN}"}} for n in range(name_count)
        ]
        self._targets_file.with_suffix(".new").write_text(json.dumps(groups))
        self._targets_file.with_suffix(".new").replace(self._targets_file)

    def config_tables(self, case: str, name_count: int) -> str:
        ingresses_url = f"k8s://{self._kube_namespace.name}/ingresses"
        if case in (FILE_CASE, INGRESS_CASE):
            source = self._targets_file if case == FILE_CASE else f"{ingresses_url}?{self._query}"
            limits_toml = "max-names = 20000\nmax-names-per-namespace = 20000\n"
            return f'[discover."{DOMAIN}"]\nfrom = "{source}"\n{limits_toml}{self._policy_toml}'
        listed = f"endpoints = {json.dumps([f'http://{a}:{self._port}/' for a in ADDRESSES])}"
        first_line = (
            f'endpoints-from = "{ingresses_url}/n0?{self._query}"' if case == K8S_CASE else listed
        )
        return "".join(
            f'[lb."n{i}.{DOMAIN}"]\n{listed if i else first_line}\nhost-header = "n{i}.{DOMAIN}"\n'
            f"{self._policy_toml}"
            for i in range(name_count)
        )


def compare_idle_usage(
    daemons_by_case: dict[str, Daemon], name_count: int, duration_s: float
) -> dict[str, float]:
    """Print what each daemon uses while nothing changes, and return its share of a core."""
    time.sleep(SETTLE_S)
    start_s_by_case = {case: daemon.cpu_s for case, daemon in daemons_by_case.items()}
    time.sleep(duration_s)
    cores_by_case = {
        case: (daemon.cpu_s - start_s_by_case[case]) / duration_s
        for case, daemon in daemons_by_case.items()
    }
    memory_mb_by_case = {case: daemon.resident_mb for case, daemon in daemons_by_case.items()}
    rows = [
        [
            case,
            f"{cores_by_case[case]:.2%}",
            f"{memory_mb_by_case[case]:.1f} MB",
            f"{daemon.start_cpu_s:.1f} s",
        ]
        for case, daemon in daemons_by_case.items()
    ]
    print(
        render_text_table([[f"{name_count} names", "of a core", "memory", "CPU to start"], *rows])
    )
    for case, baseline in (
        (FILE_CASE, CONFIGURED_CASE),
        (INGRESS_CASE, CONFIGURED_CASE),
        (INGRESS_CASE, K8S_CASE),
    ):
        if baseline not in daemons_by_case:
            continue
        cpu_ratio, memory_ratio = (
            cores_by_case[case] / cores_by_case[baseline],
            memory_mb_by_case[case] / memory_mb_by_case[baseline],
        )
        print(f"{case} / {baseline}: CPU {cpu_ratio:.2f}, memory {memory_ratio:.2f}", flush=True)
    return cores_by_case


def measure_adding_names(
    declarer: NameDeclarer,
    daemons_by_case: dict[str, Daemon],
    initial_count: int,
    idle_cores_by_case: dict[str, float],
) -> None:
    """Add one name at a time to each daemon in turn, and print how long and how much that takes."""
    for case, daemon in reversed(daemons_by_case.items()):
        times_s = []
        used_s, start_time = daemon.cpu_s, time.monotonic()
        for name_count in range(initial_count + 1, initial_count + NEW_NAMES + 1):
            if case == INGRESS_CASE:
                declarer.create_ingress(name_count - 1)
            elif case == FILE_CASE:
                declarer.write_targets_file(name_count)
            else:
                daemon.configure(declarer.config_tables(case, name_count))
                daemon.process.send_signal(signal.SIGHUP)
            times_s.append(daemon.wait_published(name_count))
            time.sleep(1)
        used_s = daemon.cpu_s - used_s - idle_cores_by_case[case] * (time.monotonic() - start_time)
        print(
            f"a new name beside {initial_count}, {case}: median {median(times_s):.2f} s, maximum "
            f"{max(times_s):.2f} s (up-after is {UP_AFTER_S} s); {used_s / NEW_NAMES:.2f} s of CPU",
            flush=True,
        )
        daemon.close()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--names", type=int, default=1000)
    parser.add_argument("--interval", type=int, default=30, help="of the checks (default 30)")
    parser.add_argument("--seconds", type=float, default=60, help="to measure (default 60)")
    parser.add_argument("--declared-only", action="store_true", help="skip the configured names")
    options = parser.parse_args()
    baselines = () if options.declared_only else (CONFIGURED_CASE, K8S_CASE)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    # Compiling at startup would add to the memory; an installed package is compiled too.
    compileall.compile_dir(Path(dnslb.__file__).parent, quiet=1)
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        server = KubeApiServer(directory)
        stack.callback(server.stop)
        web_server = WebServerProcess(port := free_port(), ADDRESSES)
        stack.callback(web_server.stop)
        web_server.send_command("open")
        server.wait_ready()
        kube = KubeNamespace(
            server, stack.enter_context(server.client(server.admin_token)), directory
        )
        declarer = NameDeclarer(kube, port, options.interval)
        declarer.write_targets_file(options.names)
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(declarer.create_ingress, range(options.names)))
        daemons_by_case = {}
        for index, case in enumerate((*baselines, FILE_CASE, INGRESS_CASE)):
            daemons_by_case[case] = Daemon(
                directory / str(index), declarer.config_tables(case, options.names)
            )
            stack.callback(daemons_by_case[case].close)
            daemons_by_case[case].wait_published(options.names)
            daemons_by_case[case].start_cpu_s = daemons_by_case[case].cpu_s
        idle_cores_by_case = compare_idle_usage(daemons_by_case, options.names, options.seconds)
        if baselines:
            daemons_by_case.pop(K8S_CASE).close()
        measure_adding_names(declarer, daemons_by_case, options.names, idle_cores_by_case)


if __name__ == "__main__":
    main()
