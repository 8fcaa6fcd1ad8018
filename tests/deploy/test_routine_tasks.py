"""One installation's life: the commands of "Routine tasks" in sequence, under a real systemd.

It starts with the previous release's Debian package. A drill follows each step.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from dnslb import __version__
from tests.deploy.conftest import HostFactory
from tests.deploy.debian import build_later_release, build_package
from tests.deploy.hosts import read_command_blocks, wait_for
from tests.deploy.routine_site import (
    ADDRESSES_BY_HOST,
    IPS_BY_DRILL_NAME,
    NEW_KEY,
    WWW,
    WWW_IPS,
    Site,
    running_site,
)
from tests.repository import ROOT
from tests.system.provider_setups import ZONE, StartNamed, start_named
from tests.system.servers.named import key_statement
from tests.system.upgrades.releases import PREVIOUS_RELEASE, extract_source

__all__ = ["start_named"]

PAGE_PATH = ROOT / "docs/operations/routine-tasks.md"
PACKAGE_NAME = f"dnslb_{__version__}_amd64.deb"
CONFIG = "/etc/dnslb/dnslb.toml"


class Packages(NamedTuple):
    previous: Path
    current: Path
    current_version: str


@pytest.fixture
def packages(tmp_path: Path) -> Packages:
    old_source = extract_source(PREVIOUS_RELEASE, tmp_path / "previous-source")
    previous = build_package(tmp_path / "previous", old_source)
    current = build_package(tmp_path / "current")
    if __version__ != PREVIOUS_RELEASE:
        return Packages(previous, current, __version__)
    # The version has not been raised yet, so dpkg would only reinstall.
    version = f"{__version__}.1"
    return Packages(previous, build_later_release(current, version), version)


@pytest.fixture
def site(
    packages: Packages, boot_host: HostFactory, start_named: StartNamed, tmp_path: Path
) -> Iterator[Site]:
    hosts = boot_host(ADDRESSES_BY_HOST, has_packages=True)
    with running_site(hosts, start_named, tmp_path) as running:
        yield running


class Operator:
    """Runs the page's blocks in their order, and does what its text asks for in between."""

    def __init__(self, site: Site, packages: Packages) -> None:
        self._site = site
        self._packages = packages
        self.remaining_blocks = list(read_command_blocks(PAGE_PATH))

    def _run_next_block(self, expected_text: str, prelude: str = "") -> str:
        """Run the next block after ``prelude``, which defines functions in place of programs."""
        block = self.remaining_blocks.pop(0)
        assert expected_text in block.script
        [host] = block.hosts
        return self._site.run(host, f"{prelude}\n{block.script}")

    def _install(self, host: str, package: Path) -> None:
        self._site.put_file(host, "dnslb.deb", package.read_bytes())
        self._site.run(host, "apt install ./dnslb.deb")

    def _wait_for_voters(self, host: str, count: int) -> None:
        def count_voters() -> int:
            lines = self._site.run(host, "dnslbctl members || true").splitlines()
            return sum(
                " voter " in line and self._packages.current_version in line for line in lines
            )

        wait_for(lambda: count_voters() == count)

    def install_previous_release(self) -> None:
        site = self._site
        self._install("fra-1", self._packages.previous)
        site.put_file("fra-1", "dnslb.key", site.dns.key_file.read_bytes())
        server = "{}:{}".format(*site.dns.named.address)
        flags = f"--provider bind --bind-server {server} --verify-servers {server}"
        names = " ".join((WWW, *IPS_BY_DRILL_NAME))
        site.run("fra-1", f"dnslb init {names} -o {CONFIG} {flags} --bind-key-file $PWD/dnslb.key")
        site.run("fra-1", "systemctl enable --now dnslb")
        site.wait_healthy("fra-1")
        assert f"version {PREVIOUS_RELEASE} " in site.run("fra-1", "dnslbctl status")
        # There is no receiver yet, so this drill ends with the failover.
        site.web_servers[WWW_IPS[0]].down()
        site.wait_published(WWW, WWW_IPS[1])
        site.web_servers[WWW_IPS[0]].up()

    def add_alerts(self) -> None:
        self._site.put_file("fra-1", "notify", self._site.notify_script.encode())
        self._run_next_block("notify test")
        assert self._site.messages_about("test alert", "warning")

    def upgrade(self) -> None:
        self._site.put_file("fra-1", PACKAGE_NAME, self._packages.current.read_bytes())
        self._run_next_block("apt install")
        status = self._site.run("fra-1", "dnslbctl status")
        assert f"version {self._packages.current_version} " in status

    def add_server(self) -> None:
        edit = """sed -i '/^[^#]/s/"10.0.0.82"/&, "10.0.0.83"/' /etc/dnslb/dnslb.toml"""
        self._site.run("fra-1", f"{edit} && dnslbctl reload")
        self._site.wait_published(WWW, *WWW_IPS)

    def drain_for_deploy(self) -> None:
        arguments = "10.0.0.82 --reason deployment --wait"
        self._site.run("fra-1", f"dnslbctl drain {arguments} --for 30m")
        assert self._site.dns.values(WWW) == {*WWW_IPS} - {"10.0.0.82"}
        self._site.run("fra-1", f"dnslbctl clear {arguments}")
        assert self._site.dns.values(WWW) == set(WWW_IPS)

    def take_name_down(self) -> None:
        site = self._site
        site.run("fra-1", f"dnslbctl maintenance {WWW} --reason upgrade --for 2h")
        for address in WWW_IPS:
            site.web_servers[address].down()
        # By the time that another name's outage has paged, this one would have too.
        site.drill()
        assert not site.messages_about(WWW, "critical")
        assert site.dns.values(WWW)
        for address in WWW_IPS:
            site.web_servers[address].up()
        site.run("fra-1", f"dnslbctl clear {' '.join(WWW_IPS)} --wait")
        site.run("fra-1", f"dnslbctl maintenance {WWW} --end")
        assert not site.messages_about(WWW, "critical")
        assert "maintenance" not in site.run("fra-1", "dnslbctl --json overrides")

    def rotate_key(self) -> None:
        site = self._site
        assert "systemctl restart dnslb" in site.run("fra-1", "dnslbctl reload")
        site.accept_new_key()
        site.put_file("fra-1", "new.key", key_statement(NEW_KEY).encode())
        assert "the service still uses the previous version" in self._run_next_block("new.key")
        site.revoke_old_key()

    def move_to_three_members(self) -> None:
        for host in ("fra-2", "fra-3"):
            self._install(host, self._packages.current)
        # On a busy machine, heartbeats are late.
        wan = """dnslb() { sed -i '1i raft-profile = "wan"' dnslb.toml; command dnslb "$@"; }"""
        output = self._run_next_block("cluster new", wan)
        assert "the program /etc/dnslb/notify" in output
        assert "cannot be run" not in output
        self._wait_for_voters("fra-1", 3)

    def change_cluster(self) -> None:
        site = self._site
        name = f"shop.{ZONE}"
        table = f'[lb."{name}"]\nendpoints = ["tcp://{WWW_IPS[0]}:80"]'
        site.run("admin", f"echo '{table}' >>dnslb.toml")
        message_count = len(site.messages)
        assert f"adds {name}" in self._run_next_block("reload --all")
        site.wait_published(name, WWW_IPS[0])
        assert not [m for m in site.messages[message_count:] if m["state"] == "firing"]

    def lose_first_host(self) -> None:
        site = self._site
        if "(here)  leader" not in site.run("fra-1", "dnslbctl members"):
            site.run("fra-1", "dnslbctl raft leadership-transfer-to-server fra-1 10.0.0.1:3648")
        site.wait_healthy("fra-1")
        site.run("fra-2", "chown root /etc/dnslb/notify && dnslbctl reload")
        site.wait_for_message(
            "fra-2: as the leader, this member cannot send notifications", "warning"
        )
        site.run("fra-2", "chown dnslb /etc/dnslb/notify && dnslbctl reload")
        site.hosts["fra-1"].close()

    def replace_lost_host(self) -> None:
        self._install("fra-4", self._packages.current)
        self._run_next_block("cluster add")
        self._wait_for_voters("fra-4", 3)

    def remove(self) -> None:
        site = self._site
        site.run("fra-2", f"dnslbctl drain {WWW_IPS[0]} --reason forgotten --yes")
        site.wait_published(WWW, *WWW_IPS[1:])
        self._run_next_block("fence reset")
        assert site.dns.markers() == []
        for name, addresses in {WWW: WWW_IPS, **IPS_BY_DRILL_NAME}.items():
            assert site.dns.values(name) == set(addresses)
        for host in ("fra-2", "fra-3", "fra-4"):
            assert site.run(host, "find /etc /usr/lib /usr/bin /var/lib -name '*dnslb*'") == ""


@pytest.mark.long
@pytest.mark.timeout(2400)  # builds two packages, installs five, and waits for ten notifications
def test_failover_and_paging_work_after_each_routine_task(site: Site, packages: Packages) -> None:
    operator = Operator(site, packages)
    operator.install_previous_release()
    for run_task in (
        operator.add_alerts,
        operator.upgrade,
        operator.add_server,
        operator.drain_for_deploy,
        operator.take_name_down,
        operator.rotate_key,
        operator.move_to_three_members,
        operator.change_cluster,
    ):
        run_task()
        site.wait_healthy("fra-1")
        site.drill()
        site.wait_healthy("fra-1")
    operator.lose_first_host()
    site.drill()
    operator.replace_lost_host()
    site.wait_healthy("fra-4")
    site.drill()
    site.wait_healthy("fra-4")
    operator.remove()
    assert not operator.remaining_blocks
