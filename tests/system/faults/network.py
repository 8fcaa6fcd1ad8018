"""A private network for one test: hosts in namespaces, joined by a router that can drop traffic.

It uses real interfaces without touching this machine's network, and disappears with its processes.
It needs root; otherwise its tests are skipped.

A partition drops packets in one direction without any error, and closes no connection.
"""

import contextlib
import os
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass, field

import pytest

from tests.programs import require_program

_REQUIRED_PROGRAMS = ("ip", "nsenter", "unshare")
_NETNS_HOLDER_COMMAND = ("unshare", "--net", "sh", "-c", "ip link set lo up && echo && exec cat")
# A rule drops without an error, and can match the sender, which a blackhole route cannot.
_DROP_RULE_PRIORITY = 100


@dataclass(frozen=True, slots=True)
class NetNamespace:
    """A network namespace for processes and sockets; without a ``pid``, our own loopback.

    ``host`` is its name in certificates and addresses.
    """

    address: str = "127.0.0.1"
    host: str = "localhost"
    pid: int | None = None

    @property
    def namespace_paths(self) -> tuple[str, ...]:
        """Return the namespaces that a process must `enter_namespace` to run there."""
        return () if self.pid is None else (f"/proc/{self.pid}/ns/net",)

    @property
    def command(self) -> tuple[str, ...]:
        """Return the prefix for a command that is to run there."""
        return ("nsenter", f"--net={self.namespace_paths[0]}", "--") if self.namespace_paths else ()

    def inside(self) -> AbstractContextManager[None]:
        """Create this thread's sockets in the namespace for the duration of the context."""
        return (
            _in_namespace(self.namespace_paths[0])
            if self.namespace_paths
            else contextlib.nullcontext()
        )


HOST_NETNS = NetNamespace()


@dataclass(eq=False)
class Network:
    """Hosts that each have an address, and reach the others through a router. The caller
    closes it.
    """

    hosts: dict[str, NetNamespace] = field(default_factory=dict)
    _netns_processes: list[subprocess.Popen[bytes]] = field(default_factory=list)
    _router: NetNamespace = HOST_NETNS

    def build(self, *hosts: str) -> None:
        self._router = NetNamespace(pid=self._start_netns_holder())
        _run(self._router, "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
        for index, host in enumerate(hosts, 1):
            pid, gateway, address = self._start_netns_holder(), f"10.0.{index}.1", f"10.0.{index}.2"
            self.hosts[host] = netns = NetNamespace(address, address, pid)
            _run_ip(
                self._router,
                f"link add to-{host} type veth peer name out netns {pid}",
                f"address add {gateway}/24 dev to-{host}",
                f"link set to-{host} up",
            )
            _run_ip(
                netns,
                f"address add {address}/24 dev out",
                "link set out up",
                f"route add default via {gateway}",
            )

    def add_address(self, host: str, address: str) -> None:
        """Give a host a further address, at which the others can reach it."""
        _run_ip(self.hosts[host], f"address add {address}/32 dev lo")
        _run_ip(self._router, f"route add {address}/32 via {self.hosts[host].address}")

    def add_isolated_host(self, *addresses: str) -> NetNamespace:
        """Return a namespace without any route, whose loopback interface has these addresses."""
        netns = NetNamespace(pid=self._start_netns_holder())
        # Without nodad, an IPv6 address is tentative for a moment, and cannot be bound.
        arguments = (f"{address} nodad" if ":" in address else address for address in addresses)
        _run_ip(netns, *(f"address add {argument} dev lo" for argument in arguments))
        return netns

    def _start_netns_holder(self) -> int:
        """A process that keeps a namespace until we are gone; its id."""
        holder = subprocess.Popen(
            _NETNS_HOLDER_COMMAND, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        self._netns_processes.append(holder)
        assert holder.stdout is not None
        assert holder.stdout.read(1) == b"\n"
        return holder.pid

    def close(self) -> None:
        for holder in self._netns_processes:
            holder.kill()
            holder.communicate()

    # -------------------------------------------------------------------------------- cutting

    def partition(self, *routes: tuple[str, str]) -> None:
        """Drop the packets from the first host to the second, for each of ``routes``."""
        self._change_drop_rules("add", routes)

    def heal(self, *routes: tuple[str, str]) -> None:
        """Undo the same cuts."""
        self._change_drop_rules("delete", routes)

    def _change_drop_rules(self, verb: str, routes: tuple[tuple[str, str], ...]) -> None:
        _run_ip(
            self._router,
            *(
                f"rule {verb} from {self.hosts[source].address} to {self.hosts[target].address} "
                f"priority {_DROP_RULE_PRIORITY} blackhole"
                for source, target in routes
            ),
        )


def routes_between(host: str, *peers: str) -> tuple[tuple[str, str], ...]:
    """Nothing passes between ``host`` and each of the others."""
    return tuple(route for peer in peers for route in ((host, peer), (peer, host)))


def _run_ip(netns: NetNamespace, *commands: str) -> None:
    _run(netns, "ip", "-batch", "-", stdin="\n".join(commands))


def _run(netns: NetNamespace, *command: str, stdin: str = "") -> None:
    result = subprocess.run(
        [*netns.command, *command], input=stdin, capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, f"{command} {stdin}: {result.stderr}"


@contextlib.contextmanager
def _in_namespace(namespace: str) -> Iterator[None]:
    """Enter the namespace with this thread only, and leave it afterwards."""
    with open("/proc/thread-self/ns/net", "rb") as original_ns:
        enter_namespace(namespace)
        try:
            yield
        finally:
            os.setns(original_ns)


def enter_namespace(namespace: str) -> None:
    """Move this thread into the namespace."""
    with open(namespace, "rb") as target_ns:
        os.setns(target_ns)


def require_namespaces() -> None:
    for program in _REQUIRED_PROGRAMS:
        require_program(program)
    # A container may allow namespaces, and yet mount /proc/sys read-only.
    script = "ip link add a1 type veth peer name a2 && echo 1 > /proc/sys/net/ipv4/ip_forward"
    result = subprocess.run(
        ["unshare", "--net", "sh", "-c", script],
        capture_output=True,
        text=True,
        check=False,
    )
    if result.returncode:
        pytest.skip(
            f"cannot create a network namespace ({result.stderr.strip()}): "
            "run as root with CAP_SYS_ADMIN and CAP_NET_ADMIN, and a writable /proc/sys"
        )


type MakeNetwork = Callable[..., Network]


@pytest.fixture
def make_network() -> Iterator[MakeNetwork]:
    """Makes networks of the hosts named, and ends them all with the test."""
    require_namespaces()
    networks: list[Network] = []

    def make_network(*hosts: str) -> Network:
        networks.append(Network())
        networks[-1].build(*hosts)
        return networks[-1]

    yield make_network
    for test_network in networks:
        test_network.close()
