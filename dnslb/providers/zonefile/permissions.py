"""Finds out whether `named` may read a zone file. It usually runs as another user, and would only
report the problem when it has to load the file again.

Uses what Linux shows to everybody of processes. In doubt the file can be read.
"""

from __future__ import annotations

import contextlib
import os
import pwd
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

_READS_ALL = 1 << 1 | 1 << 2
"""CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH"""
_ACCESS_LIST = "system.posix_acl_access"


class Server(NamedTuple):
    """A running `named`, and its rights."""

    user: int
    groups: frozenset[int]

    @property
    def user_name(self) -> str:
        try:
            return pwd.getpwuid(self.user).pw_name
        except KeyError:
            return f"the user {self.user}"


def running_servers(processes: Path = Path("/proc")) -> Iterator[Server]:
    """Those of this machine that may not read everything. It cannot see into other containers."""
    for process in processes.glob("[0-9]*"):
        # It may end meanwhile.
        with contextlib.suppress(OSError, KeyError, ValueError):
            if (process / "comm").read_text() != "named\n":
                continue
            lines = (process / "status").read_text().splitlines()
            about = {
                key: value.split() for key, _, value in (line.partition(":") for line in lines)
            }
            if len(about["NSpid"]) == 1 and not int(about["CapEff"][0], 16) & _READS_ALL:
                # The last one of each is that for files.
                groups = frozenset(map(int, [about["Gid"][3], *about["Groups"]]))
                yield Server(int(about["Uid"][3]), groups)


def who_cannot_read(servers: Iterable[Server], file: Path) -> Server | None:
    """A server that finds ``file`` and may not read it, unless another server may."""
    refused = None
    try:
        target = Path(os.path.realpath(file, strict=True))
        for server in servers:
            if not all(_may(server, parent, stat.S_IXOTH) for parent in target.parents):
                continue  # Its zones are elsewhere.
            if _may(server, target, stat.S_IROTH):
                return None
            refused = server
    except OSError:
        return None
    return refused


def _may(server: Server, path: Path, right: int) -> bool:
    """``right``: the permission bit for others."""
    status = os.stat(path)
    if server.user == status.st_uid:
        right <<= 6
    elif status.st_gid in server.groups:
        right <<= 3
    return bool(status.st_mode & right) or _ACCESS_LIST in os.listxattr(path)
