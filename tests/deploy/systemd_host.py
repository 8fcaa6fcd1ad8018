"""The systemd guide, and the certificates of a single host that follows it."""

import shutil
from pathlib import Path

from tests.deploy.hosts import SystemdHost
from tests.deploy.unitfile import DIRECTORY
from tests.doubles.pki import Authority

GUIDE_PATH = DIRECTORY / "by-hand.md"


def write_certificates(host: SystemdHost, directory: Path) -> None:
    """Write the certificates of the receiver and of the agent."""
    authority = Authority(directory)
    for stem, cert_files in {
        "etc/dnslb/secrets/healthd": authority.issue("127.0.0.1", name="healthd"),
        "etc/dnslb/agent/agent": authority.issue(common_name="ams-1"),
    }.items():
        base_path = host.root_dir / stem
        shutil.copy(cert_files.ca, base_path.with_name("ca.crt"))
        shutil.copy(cert_files.cert, base_path.with_suffix(".crt"))
        shutil.copy(cert_files.key, base_path.with_suffix(".key"))
