"""Checks whether the running `named` has permission to read a zone file.

`named` usually runs as another user, and would report the problem only when it next loads the file.
The check uses the world-readable data in /proc. If in doubt, the file is assumed to be readable.
"""

import contextlib
import os
import pwd
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from dnslb.net.system import processes

_DAC_BYPASS_CAPS = 1 << 1 | 1 << 2
"""The capabilities that bypass file permissions: CAP_DAC_OVERRIDE and CAP_DAC_READ_SEARCH."""
_ACL_XATTR = "system.posix_acl_access"


class NamedProcess(NamedTuple):
    """The user and group ids of a running `named` process."""

    uid: int
    gids: frozenset[int]

    @property
    def user_name(self) -> str:
        try:
            return pwd.getpwuid(self.uid).pw_name
        except KeyError:
            return f"uid {self.uid}"


def running_named_processes(proc_dir: Path = processes.PROC_DIR) -> Iterator[NamedProcess]:
    """Yield the local `named` processes that are subject to file permissions.

    Processes in other containers are not considered.
    """
    for process_dir in processes.process_directories(proc_dir):
        # The process may exit while we read its /proc entry.
        with contextlib.suppress(OSError, KeyError, ValueError):
            if (process_dir / "comm").read_text() != "named\n":
                continue
            lines = (process_dir / "status").read_text().splitlines()
            split_lines = (line.partition(":") for line in lines)
            fields = {key: value.split() for key, _, value in split_lines}
            if len(fields["NSpid"]) == 1 and not int(fields["CapEff"][0], 16) & _DAC_BYPASS_CAPS:
                # The fourth Uid and Gid fields are the ids used for file system access.
                gids = frozenset(map(int, [fields["Gid"][3], *fields["Groups"]]))
                yield NamedProcess(int(fields["Uid"][3]), gids)


def find_denied_process(servers: Iterable[NamedProcess], file: Path) -> NamedProcess | None:
    """Return a `named` process that can enter the directory of ``file`` but cannot read the file.

    Returns None if there is no such process, or if another of ``servers`` can read the file.
    """
    denied_process = None
    try:
        target = Path(os.path.realpath(file, strict=True))
        for process in servers:
            if not all(_has_permission(process, parent, stat.S_IXOTH) for parent in target.parents):
                continue  # A `named` that cannot reach the directory does not serve this file.
            if _has_permission(process, target, stat.S_IROTH):
                return None
            denied_process = process
    except OSError:
        return None
    return denied_process


def _has_permission(server: NamedProcess, path: Path, mode_bit: int) -> bool:
    """Return whether ``server`` has the permission ``mode_bit``, given as an S_I*OTH mode bit."""
    file_stat = os.stat(path)
    if server.uid == file_stat.st_uid:
        mode_bit <<= 6
    elif file_stat.st_gid in server.gids:
        mode_bit <<= 3
    return bool(file_stat.st_mode & mode_bit) or _ACL_XATTR in os.listxattr(path)
