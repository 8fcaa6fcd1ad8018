"""Creates a cluster's certificates with ``dnslb pki``."""

from pathlib import Path

from tests.system import daemons


def run_pki(*args: str) -> None:
    result = daemons.run("pki", *args)
    assert result.returncode == 0, result.stderr


def make_pki(directory: Path, *members: str, **hosts_by_member: str) -> dict[str, Path]:
    """Create the certificates with the documented commands. ``hosts_by_member`` are the members'
    addresses.
    """
    run_pki("init", "-dir", str(directory))
    for name in members:
        run_pki(
            "issue",
            name,
            "-role",
            "member",
            "-host",
            hosts_by_member.get(name, "localhost"),
            "-dir",
            str(directory),
        )
    return {name: directory / name for name in members}
