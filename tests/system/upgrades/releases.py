"""Earlier releases of dnslb, extracted from the repository's history and run as real processes.

They use this environment's dependencies, so the tests need no download.
"""

import io
import os
import subprocess
import sys
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import IO

import pytest
from packaging.version import Version

from tests.patience import WAIT_TIMEOUT_S
from tests.system.daemons import EXIT_S_MAX, REPO_ROOT

COMMIT_BY_RELEASE = {
    "0.1.0": "38db680afdb754b9d439c61960b9e21bbed5b949",
    "0.2.0": "609826d633105a214cafe0bb8d732d3fcb61cd97",
    "0.3.0": "a519aa5a867145ecf2eeaba191f822d77529a1b4",
    # This later release also reports its version as 0.3.0.
    "0.3.0+099c6309": "099c6309929f1be13a6b08f4131d7258ff392fdb",
    "0.4.0": "93597721ead6d3ef96e612077fdf81fce0a64a6c",
    "0.5.0": "db8180b9c8cf1c341ccd6694816f7148f482ba88",
    "0.6.0": "17319d4848bfdb52efd90b31c3ab67659922b1f2",
    "0.7.0": "e06fd5052508a2f38b1055082d648c31f25893d4",
    "0.8.0": "f01a70095a3e64270622291b3c636df00d19c344",
    "0.9.0": "77acd33ff629c45bcb02a9060650069acb4bb5a3",
    "0.10.0": "180fd3daecc30ffffa4a0c4b50e2f0565249a7ac",
    "0.11.0": "f06b72080580086518ea5465af34010d1391bd2a",
    "0.12.0": "cec625030fddccf68ad75e1470436d8fac71b43d",
    "0.13.0": "02f14bcc170eff0779a826be821c3c8acf3b7ba5",
}
"""The commit of each earlier release, oldest first."""
PREVIOUS_RELEASE = list(COMMIT_BY_RELEASE)[-1]
DOCUMENTED_RELEASES = [PREVIOUS_RELEASE, pytest.param("0.12.0", marks=pytest.mark.long)]
"""The test parameters for the releases that have their own steps in the upgrade guide."""

# Applies the same allowances for a busy machine as `daemons.relax_leader_timeout` and
# `daemons.become`.
_DAEMON = f"""
import dataclasses, importlib, sys
main, timings = map(importlib.import_module, (sys.argv.pop(1), sys.argv.pop(1)))
profiles = getattr(timings, "TIMING_PROFILES", None) or timings.PROFILES  # Renamed in 0.5.0.
profiles["wan"] = dataclasses.replace(
    profiles["wan"], election_s_min=4.0, election_s_max=6.0, lease_s=4.0
)
process = importlib.import_module("dnslb.daemon.process")
process.EXIT_S_MAX = process.EXIT_TIMEOUT_S = {EXIT_S_MAX}  # Renamed in 0.5.0.
main.cli()
"""


@dataclass(frozen=True)
class Release:
    """An earlier release, whose packages are in ``directory``."""

    name: str
    directory: Path

    @property
    def version(self) -> str:
        """The version that the release reports."""
        return self.name.partition("+")[0]

    def start(
        self, *argv: str, stderr: IO[bytes], environ: Mapping[str, str] = os.environ
    ) -> subprocess.Popen[bytes]:
        """Start the release's daemon."""
        modules = ("dnslb.cli.main", "dnslb.election.raft.consensus.lease")
        if self.name == "0.1.0":
            modules = ("dnslb.daemon.main", "dnslb.election.raft.timings")
        elif Version(self.version) < Version("0.4.0"):
            modules = ("dnslb.cli.main", "dnslb.election.raft.lease")
        # With -c and -m, Python imports from the working directory first.
        command = [sys.executable, "-c", _DAEMON, *modules, *argv]
        return subprocess.Popen(
            command, cwd=self.directory, env=environ, stdin=subprocess.DEVNULL, stderr=stderr
        )

    def ctl(self, socket: Path, *argv: str) -> subprocess.CompletedProcess[str]:
        """Run the release's ``dnslbctl``."""
        return self._run_python("-m", "dnslbctl", "--socket", str(socket), *argv)

    def run(self, *argv: str) -> subprocess.CompletedProcess[str]:
        """Run a command of the release's ``dnslb``. The release must be later than 0.1.0."""
        return self._run_python("-c", "from dnslb.cli.main import cli; cli()", *argv)

    def _run_python(self, *argv: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [sys.executable, *argv],
            cwd=self.directory,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=WAIT_TIMEOUT_S,
            check=False,
        )


def releases_since(first: str) -> list[str]:
    """Return the release ``first`` and all later ones."""
    return [name for name in COMMIT_BY_RELEASE if Version(name) >= Version(first)]


def extract_release(name: str, parent: Path) -> Release:
    """Extract a release below ``parent``, once; skip the test if the history does not have it."""
    directory = parent / f"release-{name}"
    if not directory.exists():
        extract_source(name, directory, "dnslb", "dnslbctl")
    return Release(name, directory)


def extract_source(name: str, directory: Path, *paths: str) -> Path:
    """Extract a release's source tree, or only ``paths``; skip the test if the history lacks it."""
    git_command = ["git", "-c", "safe.directory=*", "archive", COMMIT_BY_RELEASE[name], *paths]
    result = subprocess.run(git_command, cwd=REPO_ROOT, capture_output=True, check=False)
    if result.returncode:
        pytest.skip(
            f"release {name} not found ({result.stderr.decode().strip()}): "
            "use a full Git clone, or run git fetch --unshallow"
        )
    with tarfile.open(fileobj=io.BytesIO(result.stdout)) as archive:
        archive.extraction_filter = lambda member, _: member  # The archive is our own.
        archive.extractall(directory)
    return directory
