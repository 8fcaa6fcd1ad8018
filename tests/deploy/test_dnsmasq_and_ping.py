"""The manual's dnsmasq setup and ping checks, under the shipped units in a real systemd."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.deploy.conftest import HostFactory
from tests.deploy.guides import section_commands
from tests.deploy.hosts import wait_for
from tests.deploy.systemd_host import GUIDE_PATH, write_certificates
from tests.repository import ROOT

GUIDE_PAGE = "docs/providers/exec.md"
NAS_IPS = ("192.168.1.10", "192.168.1.11")
WHY_COMMAND = "dnslbctl why nas.home.arpa || true"
SETUP_SCRIPT = f"""
cd docs/deploy/systemd
rm /etc/systemd/system/dnslb.service.d/*
install -m 644 -t /etc/systemd/system dnslb-agent.service
install -d -m 700 /etc/dnslb/agent
echo "AGENT_FLAGS=-name ams-1 -upstream https://127.0.0.1:8443" >/etc/dnslb/agent.env
ip link add lan type veth peer name nobody && ip link set lan up && ip link set nobody up
ip address add 192.168.1.2/24 dev lan
ip address add {NAS_IPS[0]}/32 dev lo
ip address add {NAS_IPS[1]}/32 dev lo
"""


@pytest.mark.long
def test_ping_checks_fail_over_in_dnsmasq(boot_host: HostFactory, tmp_path: Path) -> None:
    host = boot_host({"fra-1": "127.0.0.1"})["fra-1"]
    host.run(section_commands(str(GUIDE_PATH), "1. Install")[0])
    host.run(SETUP_SCRIPT)
    write_certificates(host, tmp_path / "pki")
    install_script, start_script = (
        block.replace("sudo ", "") for block in section_commands(GUIDE_PAGE, "dnsmasq")
    )
    config_blocks = re.findall(
        r"(?ms)^```(?:ini|toml)\n(.*?)^```$", (ROOT / GUIDE_PAGE).read_text()
    )
    dnsmasq_conf, toml, drop_in = config_blocks[:3]
    agents_toml = 'agents = ["fra-1", "ams-1"]\nhealthd-listen = "127.0.0.1:8443"\n'
    toml = toml.replace("tcp://", "ping://").replace(":445", "")
    (host.root_dir / "etc/dnsmasq.conf").write_text(dnsmasq_conf)
    (host.root_dir / "etc/dnslb/dnslb.toml").write_text(toml)
    (host.root_dir / "etc/systemd/system/dnslb.service.d/override.conf").write_text(drop_in)
    host.run(install_script)
    host.run("systemd-run dnsmasq --keep-in-foreground --no-resolv --user=kim --group=kim")
    host.run("systemctl daemon-reload")
    host.run(start_script)
    (host.root_dir / "etc/dnslb/dnslb.toml").write_text(agents_toml + toml)
    host.run("cp docs/deploy/systemd/*.d/agents.conf /etc/systemd/system/dnslb.service.d")
    host.run("systemctl daemon-reload && systemctl restart dnslb dnslb-agent")

    def served_ips() -> set[str]:
        return set(host.run("dig +short nas.home.arpa @127.0.0.1").split())

    wait_for(lambda: re.search("ams-1 .*ping_group_range", host.run(WHY_COMMAND)) is not None)
    assert served_ips() == set()
    # The host's own /proc/sys is read-only. A new network namespace allows no group to ping.
    allow_ping_cmd = "echo 0 2147483647 >/proc/sys/net/ipv4/ping_group_range"
    subprocess.run(
        ["nsenter", f"--target={host.pid}", "--net", "sh", "-c", allow_ping_cmd], check=True
    )
    wait_for(lambda: served_ips() == set(NAS_IPS))
    host.run(f"ip address del {NAS_IPS[1]}/32 dev lo")
    wait_for(lambda: served_ips() == {NAS_IPS[0]})
