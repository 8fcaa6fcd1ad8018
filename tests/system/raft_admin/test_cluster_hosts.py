"""Real members are moved, replaced and renewed with the commands of ``dnslb cluster``."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest

from dnslb.api.codec import from_time
from dnslb.net.clock import wall_s
from tests.system import daemons
from tests.system.ports import free_port
from tests.system.provider_setups import ZONE, BindSetup
from tests.system.servers.named import StartNamed
from tests.system.upgrades.releases import PREVIOUS_RELEASE, extract_source
from tests.system.waiting import wait_for

pytestmark = pytest.mark.slow


@dataclass
class Host:
    """A member that runs with the configuration that ``join`` installed."""

    name: str
    directory: Path
    process: daemons.Process | None = None

    @property
    def log_file(self) -> Path:
        return self.directory / "log"

    @property
    def log(self) -> str:
        return self.log_file.read_text()

    def join_and_start(self) -> None:
        run_cluster_command("join", f"{self.name}.dnslb", "-dir", str(self.directory))
        self.start()

    def start(self) -> None:
        flags = (f"-cfg={self.directory}/dnslb.toml", f"-control-socket={self.directory}/s")
        with self.log_file.open("ab") as log:
            self.process = daemons.Process(*flags, stderr=log)

    def stop(self) -> None:
        if self.process is not None:
            self.process.terminate()
            self.process.wait()
            self.process = None

    def try_raft_command(self, *args: str) -> bool:
        return daemons.run_dnslbctl(self.directory / "s", "raft", *args).returncode == 0

    def voter_addresses(self) -> dict[str, str]:
        """Return the voters' addresses as this member knows them."""
        members = json.loads(
            daemons.run_dnslbctl(self.directory / "s", "members", "--json").stdout or "[]"
        )
        if not isinstance(members, list):
            return {}
        return {
            member["id"]: member["address"] for member in members if member["suffrage"] == "voter"
        }


def run_cluster_command(*args: str) -> None:
    result = daemons.run("cluster", *args)
    assert result.returncode == 0, result.stderr


@pytest.fixture
def hosts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[list[Host]]:
    monkeypatch.chdir(tmp_path)
    all_hosts = [Host(name, tmp_path / name) for name in "abcd"]
    yield all_hosts
    for host in all_hosts:
        if host.process is not None:
            host.process.kill()
            host.process.wait()


def test_renewal_works_after_a_move_and_a_replacement(hosts: list[Host]) -> None:
    host_a, host_b, host_c, host_d = hosts
    address_by_member = {name: f"127.0.0.1:{free_port()}" for name in "abc"}

    def change_membership(*args: str) -> None:
        wait_for(lambda: hosts, lambda: host_a.try_raft_command(*args))

    Path("all.toml").write_text('owner-id = "tests"\nport = 0\n')
    run_cluster_command(
        "new",
        *(f"{name}={address}" for name, address in address_by_member.items()),
        "-cfg",
        "all.toml",
    )
    for host in (host_a, host_b, host_c):
        host.join_and_start()
    wait_for(
        lambda: hosts,
        lambda: host_b.voter_addresses() == host_c.voter_addresses() == address_by_member,
    )

    host_b.stop()
    address_by_member["b"] = f"127.0.0.2:{free_port()}"
    run_cluster_command("move", f"b={address_by_member['b']}")
    host_b.join_and_start()
    change_membership("add_voter", "b", address_by_member["b"])
    wait_for(lambda: hosts, lambda: host_b.voter_addresses() == address_by_member)

    host_c.stop()
    address_by_member["d"] = address_by_member.pop("c")
    run_cluster_command("remove", "c")
    run_cluster_command("add", f"d={address_by_member['d']}")
    change_membership("remove_server", "c", "--yes")
    host_d.join_and_start()
    change_membership("add_voter", "d", address_by_member["d"])
    wait_for(lambda: hosts, lambda: host_d.voter_addresses() == address_by_member)

    run_cluster_command("renew")
    for host in (host_b, host_d):
        host.stop()
        host.join_and_start()
    host_a.stop()
    # This needs a quorum, which only the two renewed members can form.
    wait_for(lambda: hosts, lambda: host_b.try_raft_command("barrier"))


def test_cluster_of_the_previous_release_is_split_and_then_changed_in_two_steps(
    hosts: list[Host], tmp_path: Path
) -> None:
    members = hosts[:3]
    old_source = extract_source(PREVIOUS_RELEASE, tmp_path / "previous")

    def run_old_cluster_command(*args: str) -> None:
        command = [sys.executable, "-c", "from dnslb.cli.main import cli; cli()", "cluster", *args]
        subprocess.run(command, env={**os.environ, "PYTHONPATH": str(old_source)}, check=True)

    Path("all.toml").write_text('owner-id = "tests"\nport = 0\nraft-profile = "wan"\n')
    addresses = {host.name: f"127.0.0.1:{free_port()}" for host in members}
    run_old_cluster_command("new", *map("=".join, addresses.items()), "-cfg", "all.toml")
    for host in members:
        run_old_cluster_command("join", f"{host.name}.dnslb", "-dir", str(host.directory))
        assert not (host.directory / "host.toml").exists()
        host.start()
    wait_for(lambda: hosts, lambda: all(h.voter_addresses() == addresses for h in members))

    paths = [host.directory / "dnslb.toml" for host in members]
    for path in paths:
        run_cluster_command("split", str(path))
    (shared_text,) = {path.read_text() for path in paths}
    for path in paths:
        path.write_text(f'{shared_text}[lb]\n"shop.example" = ["none://192.0.2.1:80"]\n')
    reload_all = partial(daemons.run_dnslbctl, members[0].directory / "s", "reload", "--all")
    # Wait until the members have a leader, and are all connected to it.
    wait_for(lambda: hosts, lambda: reload_all("--check").returncode == 0)
    result = reload_all()
    assert "adds shop.example" in result.stdout, result.stderr
    assert "restart" not in result.stdout


def test_member_keeps_the_earlier_ttl_and_the_history_of_the_single_instance(
    hosts: list[Host], start_named: StartNamed, tmp_path: Path
) -> None:
    host = hosts[0]
    host.directory.mkdir()
    ctl = partial(daemons.run_dnslbctl, host.directory / "s")
    dns_setup = BindSetup(tmp_path, start_named)
    name = f"www.{ZONE}"

    def run_single_instance(ttl: int, addresses: set[str]) -> str:
        endpoints = [f"none://{address}:80" for address in sorted(addresses)]
        shared = (
            f'{dns_setup.toml}port = 0\nverify-servers = "127.0.0.1:{dns_setup.named.port}"\n'
            f'[lb."{name}"]\nttl = {ttl}\nendpoints = {endpoints}\n'
        )
        own = f'election = "singleton"\nstate-dir = "{host.directory}/state"\n'
        (host.directory / "dnslb.toml").write_text(own + shared)
        host.start()
        wait_for(lambda: [host], lambda: dns_setup.values(name) == addresses)
        assert ctl("pause", "--reason", "before the join").returncode == 0
        assert ctl("resume").returncode == 0
        host.stop()
        return shared

    run_single_instance(3600, {"192.0.2.1"})
    Path("all.toml").write_text(run_single_instance(1, {"192.0.2.1", "192.0.2.2"}))
    stopped_wall = wall_s()
    run_cluster_command("new", f"a=127.0.0.1:{free_port()}", "-cfg", "all.toml")
    host.join_and_start()
    wait_for(lambda: [host], dns_setup.markers)

    drain = ctl("drain", "192.0.2.1", "--reason", "deploy", "--wait")
    assert drain.returncode == 1
    assert "resolvers may cache the address" in drain.stdout + drain.stderr
    events = ctl("events", "--since", "1h").stdout
    assert "DNS updates paused" in events
    assert "refused 'sync'" not in events
    availability = ctl("availability", "--since", "1h")
    start = re.search(r"no data before ([\d:.TZ-]+Z)", availability.stdout + availability.stderr)
    assert start, availability
    assert from_time(start[1]) < stopped_wall
