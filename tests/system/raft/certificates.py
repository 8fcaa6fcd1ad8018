"""Creates a cluster's certificates with ``dnslb pki``."""

from __future__ import annotations

from pathlib import Path

from tests.system import daemons


def pki(*args: str) -> None:
    result = daemons.run("pki", *args)
    assert result.returncode == 0, result.stderr


def make_pki(directory: Path, *members: str, **hosts: str) -> dict[str, Path]:
    """Create the certificates with the documented commands. ``hosts`` are the members'
    addresses.
    """
    pki("init", "-dir", str(directory))
    for name in members:
        pki(
            "issue",
            name,
            "-role",
            "member",
            "-host",
            hosts.get(name, "localhost"),
            "-dir",
            str(directory),
        )
    return {name: directory / name for name in members}
