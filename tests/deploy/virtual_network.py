"""A network that gives each of several sandboxes its own address, as pods have.

It is a bridge in its own namespace, from which a test sees the pods as a kubelet does.
"""

import subprocess
from http.client import HTTPConnection

from tests.deploy.hosts import SystemdHost
from tests.deploy.sandbox import KILL_WITH_PARENT_ARGV, Sandbox
from tests.system.faults.network import NetNamespace

GATEWAY = "10.1.0.254"


class VirtualSwitch:
    """A bridge. ``addresses`` are its own, at which the test's servers are reachable."""

    def __init__(self, *addresses: str) -> None:
        self._link_count = 0
        # Without a MAC address of its own, a bridge borrows a port's, and loses it with that host.
        script = (
            "ip link add br0 address 02:00:00:00:00:01 type bridge && "
            "ip link set br0 up && ip link set lo up && "
            + "".join(f"ip address add {a}/24 dev br0 && " for a in addresses or (GATEWAY,))
            + "echo up && exec sleep infinity"
        )
        self._netns_process = subprocess.Popen(
            [*KILL_WITH_PARENT_ARGV, "unshare", "--net", "sh", "-c", script],
            stdout=subprocess.PIPE,
            text=True,
        )
        assert self._netns_process.stdout is not None
        assert self._netns_process.stdout.readline() == "up\n"

    def close(self) -> None:
        self._netns_process.kill()
        self._netns_process.wait()
        assert self._netns_process.stdout is not None
        self._netns_process.stdout.close()

    def netns_at(self, address: str) -> NetNamespace:
        """Return the namespace for servers and sockets at one of the bridge's addresses."""
        return NetNamespace(address, address, self._netns_process.pid)

    def attach_host(self, host: Sandbox | SystemdHost, address: str) -> None:
        self._link_count += 1
        link = f"v{self._link_count}"
        self._run_in_netns(
            "ip", "link", "add", link, "type", "veth", "peer", "eth0", "netns", host.pid
        )
        self._run_in_netns("ip", "link", "set", link, "master", "br0", "up")
        for args in (
            ("address", "add", f"{address}/24", "dev", "eth0"),
            ("link", "set", "eth0", "up"),
        ):
            subprocess.run(["nsenter", f"--target={host.pid}", "--net", "ip", *args], check=True)

    def probe_succeeds(self, address: str, port: int, path: str) -> bool:
        """Return whether a probe gets the status 200."""
        connection = HTTPConnection(address, port, timeout=5)
        try:
            with self.netns_at(GATEWAY).inside():
                connection.request("GET", path)
            return connection.getresponse().status == 200
        except OSError:
            return False
        finally:
            connection.close()

    def _run_in_netns(self, *command: str) -> str:
        return subprocess.run(
            ["nsenter", f"--target={self._netns_process.pid}", "--net", *command],
            check=True,
            capture_output=True,
            text=True,
        ).stdout
