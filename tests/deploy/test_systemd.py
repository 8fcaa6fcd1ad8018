"""The units pass systemd's verification, and allow dnslb to do its work."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.deploy.conftest import HostFactory
from tests.deploy.guides import section_commands
from tests.deploy.hosts import wait_for
from tests.deploy.systemd_host import GUIDE_PATH, write_certificates
from tests.deploy.unitfile import DIRECTORY, SystemdUnit
from tests.programs import require_program

pytestmark = pytest.mark.slow

UNITS = ("dnslb.service", "dnslb-agent.service")
ALL_UNITS = (*UNITS, "dnslb-web.service")
DROP_INS = sorted(path.name for path in (DIRECTORY / "dnslb.service.d").iterdir())
SYSTEMD_TARGETS = ("sysinit", "basic", "shutdown", "network-online", "time-sync", "multi-user")
GET_PAGE_COMMAND = """/opt/dnslb/bin/python3 -c 'from urllib.request import urlopen
print(urlopen("http://127.0.0.1:8081/").read())'"""
# Its own /healthz serves as the healthy endpoint.
SETUP_SCRIPT = """
cd docs/deploy/systemd
rm /etc/systemd/system/dnslb.service.d/*
install -m 644 -t /etc/systemd/system/dnslb.service.d \\
    dnslb.service.d/agents.conf dnslb.service.d/zone-files.conf
install -m 644 -t /etc/systemd/system dnslb-agent.service dnslb-web.service
install -d -m 700 /etc/dnslb/agent
echo "AGENT_FLAGS=-name ams-1 -upstream https://127.0.0.1:8443" >/etc/dnslb/agent.env
mkdir -p /var/lib/bind/dnslb
cat >/var/lib/bind/dnslb/example.org.zone <<END
\\$TTL 300
@ IN SOA ns host 7 3600 600 86400 300
  IN NS ns
ns IN A 127.0.0.1
END
chown -R dnslb:dnslb /var/lib/bind/dnslb
cat >/etc/dnslb/dnslb.toml <<END
election = "singleton"
provider = "file"
file-dir = "/var/lib/bind/dnslb"
agents = ["ams-1"]
healthd-listen = "127.0.0.1:8443"

[lb."www.example.org"]
endpoints = [
  { monitor = "http://127.0.0.1:3649/healthz", address = "192.0.2.1" },
  { monitor = "ssh://127.0.0.1:2222", address = "192.0.2.1" },
]
up-after = 0
END
systemd-run systemd-socket-activate -l 127.0.0.1:2222 --inetd -a sh -c 'echo SSH-2.0-x; cat'
"""


@pytest.fixture
def system_root(tmp_path: Path) -> Path:
    """A root with the units, what they start, and the targets that they name."""
    require_program("systemd-analyze")
    unit_dir = tmp_path / "etc/systemd/system"
    shutil.copytree(DIRECTORY, unit_dir)
    for target in SYSTEMD_TARGETS:
        (unit_dir / f"{target}.target").write_text("[Unit]\nDescription=as at home\n")
    for program in ("opt/dnslb/bin/dnslb", "opt/dnslb/bin/dnslbctl"):
        (tmp_path / program).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / program).write_text("#!/bin/sh\n")
        (tmp_path / program).chmod(0o755)
    return tmp_path


def run_systemd_analyze(root: Path, *args: str) -> tuple[int, str]:
    result = subprocess.run(
        ["systemd-analyze", *args, f"--root={root}"], capture_output=True, text=True, check=False
    )
    return result.returncode, result.stdout + result.stderr


@pytest.mark.parametrize("unit", ALL_UNITS)
def test_systemd_finds_nothing_wrong(system_root: Path, unit: str) -> None:
    assert run_systemd_analyze(system_root, "verify", "--man=no", unit) == (0, "")


@pytest.mark.parametrize("bad_setting", ["Restrat=no", "ExecStartPre=/no/such/program", "User=+"])
def test_systemd_verify_detects_a_broken_drop_in(system_root: Path, bad_setting: str) -> None:
    (system_root / "etc/systemd/system/dnslb.service.d/wrong.conf").write_text(
        f"[Service]\n{bad_setting}\n"
    )
    assert run_systemd_analyze(system_root, "verify", "--man=no", "dnslb.service") != (0, "")


@pytest.mark.parametrize("unit", ALL_UNITS)
def test_unit_exposure_score_does_not_exceed_the_documented_one(
    system_root: Path, unit: str
) -> None:
    """A later systemd may score differently, but not by much."""
    exit_code, text = run_systemd_analyze(
        system_root, "security", "--offline=true", "--threshold=20", unit
    )
    score_match = re.search(rf"exposure level for {unit}: ([\d.]+) OK", text)
    assert score_match, text
    documented_match = re.search(rf"`{unit}`\s(\d\.\d)", GUIDE_PATH.read_text())
    assert documented_match
    print(f"{unit}: exposure {score_match[1]}, documented {documented_match[1]}")
    assert (exit_code, float(score_match[1]) <= float(documented_match[1]) + 0.3) == (0, True)


def test_sysusers_file_creates_the_users_of_the_units(system_root: Path) -> None:
    (system_root / "etc/sysusers.d").mkdir()
    shutil.copy(DIRECTORY / "dnslb.sysusers", system_root / "etc/sysusers.d/dnslb.conf")
    subprocess.run(
        ["systemd-sysusers", f"--root={system_root}"], check=True, capture_output=True, text=True
    )
    lines = (system_root / "etc/passwd").read_text().splitlines()
    passwd_fields, web_fields = (line.split(":") for line in lines[-2:])
    assert (passwd_fields[0], web_fields[0]) == ("dnslb", "dnslb-web")
    assert passwd_fields[4:6] == ["dnslb, a DNS controller", "/var/lib/dnslb"]
    assert "dnslb:" in (system_root / "etc/group").read_text()


def test_units_have_the_expected_type_timeouts_and_restart_policy() -> None:
    for name in UNITS:
        unit = SystemdUnit.read(name)
        assert unit.single_service_value("Type") == "notify"
        assert 5 < int(unit.single_service_value("TimeoutStopSec")) <= 15
        assert int(unit.single_service_value("WatchdogSec")) >= 10
        assert unit.single_service_value("Restart") == "on-failure"


def test_units_keep_running_if_the_oom_killer_ends_a_child_process() -> None:
    for name in UNITS:
        assert SystemdUnit.read(name).single_service_value("OOMPolicy") == "continue"


def test_units_get_more_cpu_than_other_services() -> None:
    for name in UNITS:
        unit = SystemdUnit.read(name)
        assert int(unit.single_service_value("CPUWeight")) > 100  # systemd's default


def test_every_drop_in_names_flags_and_credentials_that_exist() -> None:
    from dnslb.config.config import FLAGS

    known_env_vars = {flag.name.upper().replace("-", "_") for flag in FLAGS} | {
        "PYTHONFAULTHANDLER"
    }
    guide_text = GUIDE_PATH.read_text()
    assert [name for name in DROP_INS if f"`{name}`" not in guide_text] == []
    unit = SystemdUnit.read("dnslb.service", *DROP_INS)
    assert unit.environ.keys() <= known_env_vars
    for name, value in unit.environ.items():
        if unit.credentials_dir in value:
            assert value.partition(unit.credentials_dir + "/")[2] in unit.credential_files, name


# ---------------------------------------------------------------------------- in a real systemd


def test_systemd_guide_runs_zone_files_and_an_agent_on_one_host(
    boot_host: HostFactory, tmp_path: Path
) -> None:
    host = boot_host({"fra-1": "127.0.0.1"})["fra-1"]
    (install_script,) = section_commands(str(GUIDE_PATH), "1. Install")
    host.run(install_script)
    host.run(SETUP_SCRIPT)
    write_certificates(host, tmp_path / "pki")
    host.run("systemctl daemon-reload && systemctl start dnslb dnslb-agent")
    zone = host.root_dir / "var/lib/bind/dnslb/example.org.zone"
    wait_for(lambda: "192.0.2.1" in zone.read_text())
    # The agent can write its state directory from within the sandbox.
    wait_for(lambda: "2222" in host.run("cat /var/lib/dnslb-agent/spoken-protocols.json || true"))

    host.run("usermod -aG dnslb kim")
    host.run("setpriv --reuid=kim --regid=kim --init-groups dnslbctl status")
    run_as_nobody = "setpriv --reuid=65534 --regid=65534 --clear-groups"
    assert "exit code 3" in host.run(f"{run_as_nobody} dnslbctl status || echo exit code $?")

    host.run("systemctl start dnslb-web")
    wait_for(lambda: 'id="name-www.example.org"' in host.run(f"{GET_PAGE_COMMAND} || true"))
    flags = "--public www.example.org --to /var/lib/dnslb-web/index.html"
    host.run(f"echo WEB_FLAGS={flags} >/etc/dnslb/web.env && systemctl restart dnslb-web")
    read_page = f"{run_as_nobody} cat /var/lib/dnslb-web/index.html || true"
    wait_for(lambda: 'id="name-www.example.org"' in host.run(read_page))

    host.run("systemctl reload dnslb")
    host.run("sed -i '1i typo = 1' /etc/dnslb/dnslb.toml")
    assert "exit code 1" in host.run("systemctl reload dnslb || echo exit code $?")
    wait_for(lambda: "typo" in host.run("journalctl -u dnslb -p warning"))
    # This is how the watchdog ends a hang; the journal then shows where.
    host.run("systemctl kill -s ABRT dnslb-agent")
    wait_for(lambda: "most recent call first" in host.run("journalctl -u dnslb-agent"))
