"""Runs the upgrade guide's backup, restore, upgrade and rollback on a single instance that was
installed by the systemd guide.
"""

import re
from pathlib import Path

import pytest

from dnslb import __version__
from tests.deploy.conftest import HostFactory
from tests.deploy.guides import section_commands
from tests.deploy.hosts import SOURCE_DIR, read_command_blocks
from tests.patience import poll_attempts
from tests.repository import ROOT
from tests.system.faults.network import NetNamespace
from tests.system.provider_setups import ZONE, BindSetup, StartNamed, start_named
from tests.system.upgrades.releases import PREVIOUS_RELEASE, extract_source

__all__ = ["start_named"]

GUIDE = ROOT / "docs/operations/upgrading.md"
IP_A, IP_B, IP_C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
INSTALL_GUIDE = "docs/deploy/systemd/by-hand.md"
OLD_DIRECTORY = f"dnslb-{PREVIOUS_RELEASE}"
CHANGING_FILE_SCRIPT = """
truncate --size=100M /var/lib/dnslb/changing
timeout 3 sh -c 'while echo >>/var/lib/dnslb/changing; do :; done' &
"""
"""Makes certain that a file changes during the backup, as the state and the journal may."""


@pytest.mark.slow
@pytest.mark.timeout(550)  # everything in it starts from nothing
def test_backup_restore_upgrade_and_rollback_commands_work(
    boot_host: HostFactory, start_named: StartNamed, tmp_path: Path
) -> None:
    host = boot_host({"solo": "127.0.0.1"})["solo"]
    dns_setup = BindSetup(tmp_path, start_named, netns=NetNamespace(pid=int(host.pid)))
    (host.root_dir / "etc/bind/dnslb.key").write_bytes(dns_setup.key_file.read_bytes())

    def wait_published(*addresses: str) -> None:
        for is_in_time in poll_attempts():
            if dns_setup.values(f"www.{ZONE}") == set(addresses):
                return
            assert is_in_time, (addresses, host.run("dnslbctl status"))

    def run_ctl(args: str) -> None:
        """Run a command, allowing for a daemon that has just started and has no lease yet."""
        host.run(f"for i in {{1..200}}; do dnslbctl {args} && exit; sleep 0.1; done; exit 1")

    scripts = [block.script for block in read_command_blocks(GUIDE)]
    # Snapshots are for clusters: test_systemd_guide.py. This host has no Kubernetes.
    backup_script, restore_script, fence_script, upgrade_script, switch_script, rollback_script = (
        script for script in scripts if not re.search("snapshot|kubectl", script)
    )
    (install_script,) = section_commands(INSTALL_GUIDE, "1. Install")
    # The release that the page starts from. The stand-in for pip links to this release's source.
    host.run(install_script.replace(f"dnslb-{__version__}", OLD_DIRECTORY))
    extract_source(PREVIOUS_RELEASE, host.root_dir / "opt/previous", "dnslb", "dnslbctl")
    path_file = f"/opt/{OLD_DIRECTORY}/lib/python3*/site-packages/tests.pth"
    host.run(f"sed -i 's|^{SOURCE_DIR}$|/opt/previous|' {path_file}")
    copy_script, start_script = section_commands(INSTALL_GUIDE, "A single instance")
    host.run(copy_script)
    endpoint_list = ", ".join(f'"none://{address}:80"' for address in (IP_A, IP_B, IP_C))
    for old_text, new_text in {
        '"10.0.0.53"': f'"127.0.0.1:{dns_setup.named.port}"',
        '["10.0.0.81", "10.0.0.82"]': f"[{endpoint_list}]",
    }.items():
        assert old_text in start_script
        start_script = start_script.replace(old_text, new_text)
    host.run(start_script)
    wait_published(IP_A, IP_B, IP_C)
    run_ctl(f"drain {IP_A} --reason disk")
    wait_published(IP_B, IP_C)
    host.run(f"{CHANGING_FILE_SCRIPT}\n{backup_script}")
    run_ctl(f"drain {IP_B} --reason kernel")
    wait_published(IP_C)

    output = host.run(restore_script)
    assert re.search(rf"{IP_A}.*disk", output)
    assert IP_B not in output
    wait_published(IP_B, IP_C)
    host.run(fence_script)
    run_ctl(f"clear {IP_A}")
    wait_published(IP_A, IP_B, IP_C)

    host.run(upgrade_script)
    host.run(switch_script)
    assert host.run("readlink /opt/dnslb") == f"dnslb-{__version__}\n"
    run_ctl(f"drain {IP_C} --reason kernel")
    wait_published(IP_A, IP_B)
    host.run(rollback_script)
    assert host.run("readlink /opt/dnslb") == f"{OLD_DIRECTORY}\n"
    wait_published(IP_A, IP_B, IP_C)
    run_ctl(f"drain {IP_B} --reason kernel")
    wait_published(IP_A, IP_C)
