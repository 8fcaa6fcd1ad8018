"""A real cluster with three members, BIND, five names and forty web servers.

It is started once for many tests, each of which breaks something; `LiveCluster.restore_health`
restores it.
"""

import shutil
import signal
import time
from pathlib import Path
from typing import Any

import dns.update

from dnslb.api.codec import from_time
from tests.system.faults.network import HOST_NETNS
from tests.system.ports import free_port
from tests.system.providers.bind_deployment import bind_toml
from tests.system.raft.harness import Cluster, MemberHost
from tests.system.servers.named import Named, NamedZone
from tests.system.servers.web_servers import WebServers

ZONE = "example.org"
SIZES = {"www": 12, "api": 8, "shop": 10, "img": 6, "mail": 4}
IPS_BY_NAME = {
    f"{name}.{ZONE}": [f"127.0.{net}.{i}" for i in range(1, size + 1)]
    for net, (name, size) in enumerate(SIZES.items(), 2)  # 127.0.1.1 is a host's own name in Debian
}
ADDRESSES = [address for addresses in IPS_BY_NAME.values() for address in addresses]
GUARD_WINDOW_S = 10.0
"""The guard's window, in which twenty addresses may be withdrawn."""
PRIOR_WITHDRAWALS_MAX = 5
"""This many withdrawals from an earlier incident do not block the next incident's."""
WATCHED_MEMBER = "m2"
"""The member that the console connects to; another member leads."""


def _render_config_tables(port: int) -> str:
    """Return the tables, in which ``max-withdraw-total`` (half of all addresses) is the limit."""
    tables = [f"[guard]\nwindow = {GUARD_WINDOW_S}\n"]
    for name, addresses in IPS_BY_NAME.items():
        monitors = ", ".join(f'"http://{address}:{port}"' for address in addresses)
        tables.append(
            f'[lb."{name}"]\nendpoints = [{monitors}]\nup-after = 0.2\ninterval = 2\n'
            'headers = { X-Member = "env:MEMBER" }\n'
        )
    return "".join(tables)


class LiveCluster:
    """The running cluster. The caller closes it."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.named = Named(directory / "named", NamedZone(ZONE))
        self.web_servers = WebServers(free_port(), ADDRESSES)
        self.cluster = Cluster(
            directory,
            provider_toml=bind_toml(self.named, directory),
            lb_toml=_render_config_tables(self.web_servers.port),
        )
        self.cluster.bootstrap()
        self.cluster.hosts_by_name["m4"] = MemberHost(directory, "m4", HOST_NETNS)

    def close(self) -> None:
        self.cluster.close()
        self.named.stop()
        self.web_servers.close(*ADDRESSES)

    # ------------------------------------------------------------------------------- breaking

    def kill_members(self, *members: str) -> None:
        for member in members:
            self.cluster.stop(member, signal.SIGKILL)

    def kill_leader(self) -> str:
        """Kill the leader and return it; under load, it may have changed since `restore_health`."""
        self.cluster.wait(self._try_transfer_leadership)
        leader = self.cluster.leader()
        self.kill_members(leader)
        return leader

    def replace_records(self, name: str, *addresses: str) -> None:
        """Change the records externally."""

        def build_update(update: dns.update.UpdateMessage) -> None:
            update.replace(f"{name}.", 60, "A", *addresses)

        self.named.change(ZONE, build_update)

    def status(self) -> Any:
        return self.cluster.status(WATCHED_MEMBER)

    # -------------------------------------------------------------------------------- mending

    def restore_health(self) -> None:
        """Restore all members and endpoints, and wait for DNS and for room in the guard's
        budget.
        """
        self.web_servers.ignored_marker = b""
        self.web_servers.reopen(ADDRESSES)
        if not self.named.is_running:
            self.named.start()
        cluster = self.cluster
        for name in ("m1", "m2", "m3"):
            if cluster[name].process is None:
                cluster.start(name)
        cluster.wait_ready("m1", "m2", "m3")
        cluster.wait(self._try_transfer_leadership)
        if (new_member := cluster["m4"]).process is not None:
            if any(member["id"] == "m4" for member in cluster.ctl_json("m1", "members")):
                cluster.raft("m1", "--yes", "remove_server", "m4", "0")
            cluster.stop("m4")
            shutil.rmtree(self.directory / new_member.name)
        self._clear_overrides()
        cluster.wait(self._is_healthy)

    def _try_transfer_leadership(self) -> bool:
        """Return whether another member leads. If not, request a transfer, which may be refused."""
        if self.cluster.leader() != WATCHED_MEMBER:
            return True
        self.cluster.ctl(WATCHED_MEMBER, "raft", "leadership_transfer")
        return False

    def _clear_overrides(self) -> None:
        # A member that cannot reach the leader refuses to report that there are no overrides.
        self.cluster.wait(lambda: self.cluster.ctl(WATCHED_MEMBER, "overrides").returncode == 0)
        for override in self.cluster.ctl_json(WATCHED_MEMBER, "overrides"):
            args = ["resume"] if override["kind"] == "pause" else ["clear", override["endpoint"]]
            result = self.cluster.ctl(WATCHED_MEMBER, "--yes", *args)
            assert result.returncode == 0, result.stderr

    def _is_healthy(self) -> bool:
        return (
            self.status()["endpoints"]["living"] == len(ADDRESSES)
            and all(len(self.published_ips(name)) == len(ips) for name, ips in IPS_BY_NAME.items())
            and self.recent_withdrawal_count() <= PRIOR_WITHDRAWALS_MAX
        )

    def recent_withdrawal_count(self) -> int:
        """Return how many addresses were withdrawn within the guard's window."""
        window_start = time.time() - GUARD_WINDOW_S
        return sum(
            len({*change["before"]} - {*change["after"]})
            for change in self.cluster.ctl_json(WATCHED_MEMBER, "changes")
            if from_time(change["created_at"]) > window_start
        )

    def published_ips(self, name: str) -> list[str]:
        rdataset = self.named.transfer(ZONE).get_rdataset(f"{name}.", "A")
        return [record.address for record in rdataset or ()]
