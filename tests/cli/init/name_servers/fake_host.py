"""Configuration files and /proc entries of a host that runs a name server."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

SECRET = "bm9ib2R5IG1heSBzZWUgdGhpcw=="
KEY_STATEMENT = f'key "dnslb-key." {{ algorithm hmac-sha256; secret "{SECRET}"; }};\n'
type WriteFile = Callable[..., Path]


@pytest.fixture
def write_file(tmp_path: Path) -> WriteFile:
    def write_file(text: str, name: str = "conf") -> Path:
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text.replace("HERE", str(tmp_path)))
        return path

    return write_file


def add_process(proc_dir: Path, pid: int, *argv: str, network_namespace: str = "ours") -> None:
    (proc_dir / str(pid) / "ns").mkdir(parents=True)
    (proc_dir / str(pid) / "cmdline").write_bytes(b"\0".join(map(os.fsencode, argv)) + b"\0")
    (proc_dir / str(pid) / "ns/net").symlink_to(network_namespace)


@pytest.fixture
def proc_dir(tmp_path: Path) -> Path:
    (tmp_path / "proc/self/ns").mkdir(parents=True)
    (tmp_path / "proc/self/ns/net").symlink_to("ours")
    return tmp_path / "proc"
