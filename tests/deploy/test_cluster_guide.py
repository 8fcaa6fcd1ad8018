"""Runs the cluster guide's commands as written, on hosts with the addresses that it names.

One of the hosts starts as a single instance.
"""

import re
import shutil
from concurrent.futures import ThreadPoolExecutor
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
from tests.repository import ROOT
from tests.system.harness import Endpoint
from tests.system.provider_setups import ZONE, BindSetup, StartNamed, start_named

__all__ = ["cluster_switch", "start_named", "web_endpoints"]

HA_GUIDE_PATH = "docs/guides/high-availability.md"
SINGLE_INSTANCE_SCRIPT = """
install -m 600 ~/tsig.key /etc/dnslb/secrets/
sed 's:"tsig.key":"/etc/dnslb/secrets/tsig.key":' ~/dnslb.toml >/etc/dnslb/dnslb.toml
sed -i '1i election = "singleton"' /etc/dnslb/dnslb.toml
rm /etc/systemd/system/dnslb.service.d/raft.conf
systemctl daemon-reload
systemctl enable --now dnslb
"""


class AdminHost:
    """The operator's machine, with the files that the guide expects in its directory."""

    def __init__(
        self, hosts_by_name: dict[str, SystemdHost], dns_setup: BindSetup, directory: Path
    ) -> None:
        self._hosts_by_name = hosts_by_name
        self.work_dir = directory / "admin"
        self.work_dir.mkdir()
        shutil.copy(dns_setup.key_file, self.work_dir / "tsig.key")
        settings, *_ = re.findall(r"(?s)```toml\n(.*?)```", (ROOT / HA_GUIDE_PATH).read_text())
        # On a busy machine heartbeats are late.
        text = 'raft-profile = "wan"\n' + settings
        text = text.replace(f'"{NAME_SERVER_IP}"', f'"{NAME_SERVER_IP}:{dns_setup.named.port}"')
        (self.work_dir / "dnslb.toml").write_text(text)
        self.shell = StubbedShell(self.work_dir, {"scp": self._scp, "ssh": self._ssh}, directory)

    def _scp(self, argv: list[str], directory: Path, stdin: str) -> ProgramResult:
        source_file, destination = argv
        host, _, path = destination.partition(":")
        shutil.copy(directory / source_file, self._hosts_by_name[host].root_dir / "root" / path)
        return ProgramResult()

    def _ssh(self, argv: list[str], directory: Path, stdin: str) -> ProgramResult:
        host, sudo, *args = argv
        assert sudo == "sudo"
        return ProgramResult(0, self._hosts_by_name[host].run(f"cd /root; {' '.join(args)}"))


@pytest.mark.slow
@pytest.mark.timeout(550)  # everything in it starts from nothing
def test_cluster_guide_sets_up_three_hosts_from_host_files(
    boot_host: HostFactory,
    cluster_switch: VirtualSwitch,
    web_endpoints: list[Endpoint],
    start_named: StartNamed,
    tmp_path: Path,
) -> None:
    dns_setup = BindSetup(tmp_path, start_named, netns=cluster_switch.netns_at(NAME_SERVER_IP))
    hosts_by_name = boot_host(ADDRESSES_BY_MEMBER)
    for name, address in ADDRESSES_BY_MEMBER.items():
        cluster_switch.attach_host(hosts_by_name[name], address)
    install_script = next(read_command_blocks(GUIDE_PATH)).script
    with ThreadPoolExecutor() as pool:
        list(pool.map(SystemdHost.run, hosts_by_name.values(), repeat(install_script)))
    admin = AdminHost(hosts_by_name, dns_setup, tmp_path)
    first_host = hosts_by_name["fra-1"]
    admin.shell.run("scp dnslb.toml fra-1: && scp tsig.key fra-1:")
    first_host.run(SINGLE_INSTANCE_SCRIPT)
    wait_for(lambda: dns_setup.values(f"www.{ZONE}") == set(WEB_IPS))
    [old_marker] = dns_setup.markers()

    [setup_script] = section_commands(HA_GUIDE_PATH, "Set up three nodes")
    output = admin.shell.run(setup_script)
    assert f"the cluster can now claim {ZONE}" in output
    assert "fra-3 is the leader" in output or "fra-3 has joined the cluster" in output
    wait_for(
        lambda: are_voters(
            ADDRESSES_BY_MEMBER, hosts_by_name["fra-1"].run("dnslbctl members || true")
        )
    )
    wait_for(lambda: dns_setup.markers() not in ([], [old_marker]))
    web_endpoints[0].down()
    wait_for(lambda: dns_setup.values(f"www.{ZONE}") == {WEB_IPS[1]})
    # It can be repeated, also while dnslb runs.
    output = admin.shell.run("ssh fra-2 sudo dnslb cluster join fra-2.dnslb")
    assert "are already up to date" in output
    admin.shell.close()
