"""Hides the machine's own processes, name servers and dnslb installation from dnslb's code."""

import os
import sys
from pathlib import Path

from dnslb.cli.cluster import systemd_and_address_checks
from dnslb.cli.init.name_servers import local_servers
from dnslb.config import load
from dnslb.net.system import processes
from dnslbctl.connection import socket_discovery

EMPTY_ROOT = Path("/nonexistent")
REAL_SOCKET_DIR = load.SYSTEM_SOCKET_DIR
REPO_ROOT = Path(__file__).resolve().parents[1]


def hide(test_pid: int) -> None:
    """Let this process see only the descendants of ``test_pid``, and nothing that is installed."""
    list_all_processes = processes.process_directories
    find_all_sockets = socket_discovery.find_sockets

    def list_processes(proc_dir: Path) -> list[Path]:
        directories = list_all_processes(proc_dir)
        if proc_dir != processes.PROC_DIR:
            return directories
        return [entry for entry in directories if _is_descendant(int(entry.name), test_pid)]

    def find_sockets(directories: list[str], uid: int) -> list[str]:
        return find_all_sockets(
            [entry for entry in directories if entry != str(REAL_SOCKET_DIR)], uid
        )

    processes.process_directories = list_processes
    socket_discovery.find_sockets = find_sockets
    local_servers.discover_local_servers.__defaults__ = (processes.PROC_DIR, EMPTY_ROOT)
    systemd_and_address_checks.SYSTEMD_RUN_DIR = EMPTY_ROOT / "run/systemd/system"
    load.SYSTEM_SOCKET_DIR = EMPTY_ROOT / "run/dnslb"
    load.SYSTEM_STATE_DIR = EMPTY_ROOT / "var/lib/dnslb"


def dnslb_command() -> tuple[str, ...]:
    """Return a command that runs ``dnslb`` with the same view of the machine as this process."""
    script = (
        f"import sys; sys.path.append({str(REPO_ROOT)!r}); "
        f"from tests.host_files import hide; hide({os.getpid()}); "
        "from dnslb.cli.main import cli; cli()"
    )
    return (sys.executable, "-c", script)


def _is_descendant(pid: int, ancestor_pid: int) -> bool:
    while pid not in (0, ancestor_pid):
        try:
            stat = (processes.PROC_DIR / str(pid) / "stat").read_bytes()
        except OSError:
            return False  # The process has exited.
        # The command's name may contain anything; the state and the parent follow it.
        pid = int(stat.rpartition(b")")[2].split()[1])
    return pid == ancestor_pid
