"""The socket and the state directory default to the first usable path of a short list."""

import os
from pathlib import Path

import pytest

from dnslb.config import load
from dnslb.config.load import default_control_socket, default_state_dir


@pytest.fixture(autouse=True)
def system_root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A fresh machine, on which `access` behaves as for a non-root user."""
    monkeypatch.setattr(load, "SYSTEM_SOCKET_DIR", tmp_path / "run" / "dnslb")
    monkeypatch.setattr(load, "SYSTEM_STATE_DIR", tmp_path / "lib" / "dnslb")

    def fake_access(path: Path, mode: int) -> bool:
        return path.stat().st_mode & 0o700 & (mode << 6) == mode << 6

    monkeypatch.setattr(os, "access", fake_access)
    return tmp_path


def test_socket_defaults_to_the_system_run_directory(system_root: Path) -> None:
    (system_root / "run").mkdir()
    assert default_control_socket("a", {}) == system_root / "run/dnslb/a.sock"


def test_socket_falls_back_if_the_system_directory_is_not_writable(system_root: Path) -> None:
    (system_root / "run" / "dnslb").mkdir(parents=True)
    (system_root / "run" / "dnslb").chmod(0o500)
    environ = {"XDG_RUNTIME_DIR": str(system_root), "TMPDIR": "/var/tmp"}
    assert default_control_socket("a", environ) == system_root / "dnslb/a.sock"
    environ["XDG_RUNTIME_DIR"] = "relative"
    private_socket = Path(f"/var/tmp/dnslb-{os.geteuid()}/a.sock")
    assert default_control_socket("a", environ) == private_socket
    environ["XDG_RUNTIME_DIR"] = str(system_root / "gone")
    assert default_control_socket("a", environ) == private_socket
    assert default_control_socket("a", {}) == Path(f"/tmp/dnslb-{os.geteuid()}/a.sock")


def test_state_defaults_to_the_system_lib_directory(system_root: Path) -> None:
    (system_root / "lib").mkdir()
    assert default_state_dir({"HOME": "/h"}) == system_root / "lib/dnslb"


def test_state_falls_back_to_the_user_directory_if_lib_is_not_writable(system_root: Path) -> None:
    (system_root / "lib").mkdir(mode=0o500)
    assert default_state_dir({"XDG_STATE_HOME": "/s", "HOME": "/h"}) == Path("/s/dnslb")
    assert default_state_dir({"XDG_STATE_HOME": "s", "HOME": "/h"}) == Path("/h/.local/state/dnslb")
    assert default_state_dir({}).is_absolute()
