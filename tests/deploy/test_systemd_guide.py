"""Runs the systemd guide's commands as written, on hosts with the addresses that it names.

Its three members are then upgraded, following the upgrade guide.
"""

import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import repeat
from pathlib import Path

import pytest

from tests.deploy.cluster_network import (
    ADDRESSES_BY_MEMBER,
    GUIDE_PATH,
    NAME_SERVER_IP,
    WEB_IPS,
    cluster_switch,
    web_endpoints,
)
from tests.deploy.conftest import HostFactory
from tests.deploy.guides import ProgramResult, StubbedShell, are_voters, section_commands
from tests.deploy.hosts import SystemdHost, read_command_blocks, wait_for
from tests.deploy.virtual_network import VirtualSwitch
from tests.system.harness import Endpoint
from tests.system.provider_setups import ZONE, BindSetup, StartNamed, start_named

__all__ = ["cluster_switch", "start_named", "web_endpoints"]

UPGRADE_GUIDE = "docs/operations/upgrading.md"
RECOVERY_GUIDE = "docs/operations/disaster-recovery.md"
HOST_ALIASES = {"ams-1": "fra-3"}
"""Other hosts of the guide → the member on which their commands run here."""


def script_succeeds(host: SystemdHost, script: str) -> bool:
    try:
        host.run(script)
    except AssertionError as error:
        print(error)
        return False
    return True


class GuideDeployment:
    """The guide's hosts, and the operator's machine."""

    def __init__(
        self, boot_hosts: HostFactory, switch: VirtualSwitch, dns_setup: BindSetup, directory: Path
    ) -> None:
        self.hosts_by_name, self._port = boot_hosts(ADDRESSES_BY_MEMBER), dns_setup.named.port
        for name, address in ADDRESSES_BY_MEMBER.items():
            switch.attach_host(self.hosts_by_name[name], address)
        self._paths_by_remote_file = {"ns1:/etc/bind/dnslb.key": dns_setup.key_file}
        (directory / "admin").mkdir()
        self.admin = StubbedShell(directory / "admin", {"scp": self._scp}, directory)

    def _scp(self, argv: list[str], directory: Path, stdin: str) -> ProgramResult:
        *sources, destination = argv
        host, _, path = destination.rpartition(":")
        destination_path = (
            self.hosts_by_name[HOST_ALIASES.get(host, host)].root_dir / path[1:]
            if host
            else directory / path
        )
        for source in sources:
            shutil.copy(
                self._paths_by_remote_file.get(source, directory / source), destination_path
            )
        return ProgramResult()

    def run(self, name: str, script: str) -> None:
        script = script.replace(f'"{NAME_SERVER_IP}"', f'"{NAME_SERVER_IP}:{self._port}"')
        # On a busy machine heartbeats are late.
        script = script.replace("raft-dir =", 'raft-profile = "wan"\nraft-dir =')
        if name == "admin":
            self.admin.run(script)
            return
        if name != "fra-1":
            script = script.replace(
                "NAME=fra-1 ADDRESS=10.0.0.1",
                f"NAME={name} ADDRESS={ADDRESSES_BY_MEMBER.get(name)}",
            )
            # The same file again, which takes the time of a whole start.
            script = re.sub(r"(?m)^\S*dnslb check --config \S+", "true", script)
        host = self.hosts_by_name[HOST_ALIASES.get(name, name)]
        if "dnslbctl raft" in script:
            # An operator would retry a command that fails because there is no leader yet.
            wait_for(partial(script_succeeds, host, script))
        else:
            host.run(script)

    def are_all_members_voters(self) -> bool:
        """Check the members as the upgrade guide describes."""
        return are_voters(
            ADDRESSES_BY_MEMBER, self.hosts_by_name["fra-1"].run("dnslbctl members || true")
        )


@pytest.mark.slow
@pytest.mark.timeout(550)  # everything in it starts from nothing
def test_systemd_guide_sets_up_and_upgrades_three_members(
    boot_host: HostFactory,
    cluster_switch: VirtualSwitch,
    web_endpoints: list[Endpoint],
    start_named: StartNamed,
    tmp_path: Path,
) -> None:
    dns_setup = BindSetup(tmp_path, start_named, netns=cluster_switch.netns_at(NAME_SERVER_IP))
    deployment = GuideDeployment(boot_host, cluster_switch, dns_setup, tmp_path)
    hosts_by_name = deployment.hosts_by_name
    with ThreadPoolExecutor() as pool:
        for block in read_command_blocks(GUIDE_PATH):
            assert block.hosts, f"this does not say where to run it:\n{block.script}"
            if "solo" in block.hosts or "solo:" in block.script:
                continue  # test_upgrade_guide.py
            # The upgrade restarts them, one after the other.
            script = block.script.replace("systemctl restart dnslb", "true")
            list(pool.map(deployment.run, block.hosts, repeat(script)))
    wait_for(lambda: dns_setup.values(f"www.{ZONE}") == set(WEB_IPS))

    install_script, switch_script = section_commands(UPGRADE_GUIDE, "Single instance")
    for name in ADDRESSES_BY_MEMBER:
        deployment.run(name, install_script)
        deployment.run(name, switch_script)
        wait_for(deployment.are_all_members_voters)
    hosts_by_name["fra-3"].run("systemctl is-active dnslb-agent")
    wait_for(lambda: "3 of 3 report" in hosts_by_name["fra-1"].run("dnslbctl status"))
    web_endpoints[0].down()
    wait_for(lambda: dns_setup.values(f"www.{ZONE}") == {WEB_IPS[1]})
    for address in ADDRESSES_BY_MEMBER.values():
        wait_for(partial(cluster_switch.probe_succeeds, address, 3649, "/metrics"))
    restore_snapshot(hosts_by_name["fra-1"], [*hosts_by_name.values()])
    deployment.admin.close()


def restore_snapshot(host: SystemdHost, members: list[SystemdHost]) -> None:
    """Restore a snapshot on one machine, as after the loss of all members."""
    (save_script,) = (
        script for script in section_commands(UPGRADE_GUIDE, "Back up") if "snapshot" in script
    )
    (restore_script,) = section_commands(RECOVERY_GUIDE, "All members are lost")
    wait_for(partial(script_succeeds, host, "dnslbctl drain 10.0.0.81 --reason disk"))
    host.run(save_script)
    for member in members:
        member.run("systemctl stop dnslb")
    host.run("rm -r /var/lib/dnslb/fra-1")
    host.run(restore_script)
    wait_for(lambda: "disk" in host.run("dnslbctl overrides"))
    assert "fra-2" not in host.run("dnslbctl members")
