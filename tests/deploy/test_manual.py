"""The wheel includes the manual, and ``dnslb --help`` shows where it is."""

import subprocess
import sys
from pathlib import Path

import pytest

from dnslb.cli.framework import help_lookup
from tests.deploy.manual import assert_manual_is_installed
from tests.isolation import MACHINE_ENVIRON
from tests.repository import ROOT


@pytest.mark.parametrize(
    ("packages_dir", "manual_dir"),
    [
        ("source", "source/docs"),
        ("venv/lib/python3.15/site-packages", "venv/share/doc/dnslb/docs"),
        ("usr/lib/dnslb/1.0/lib/python3/site-packages", "usr/share/doc/dnslb/docs"),
    ],
)
def test_help_shows_the_manual_of_its_own_installation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, packages_dir: str, manual_dir: str
) -> None:
    module_path = tmp_path / packages_dir / Path(help_lookup.__file__).relative_to(ROOT)
    monkeypatch.setattr(help_lookup, "__file__", str(module_path))
    assert help_lookup.render_overview().endswith(": not installed")
    for directory in (tmp_path / "share/doc/dnslb/docs", tmp_path / manual_dir):
        directory.parent.mkdir(parents=True)
        directory.symlink_to(ROOT / "docs")
    assert help_lookup.render_overview().endswith(f": {tmp_path / manual_dir}")


@pytest.mark.long  # pip downloads the build backend
def test_wheel_includes_the_manual_and_examples(tmp_path: Path) -> None:
    options = ("--quiet", "--no-deps", "--no-compile", "--ignore-installed", "--prefix", tmp_path)
    command = [sys.executable, "-m", "pip", "install", *options, ROOT]
    subprocess.run(command, env=MACHINE_ENVIRON, check=True)
    [site_packages] = tmp_path.glob("lib/*/site-packages")
    assert_manual_is_installed(
        tmp_path, "env", f"PYTHONPATH={site_packages}", tmp_path / "bin/dnslb"
    )
