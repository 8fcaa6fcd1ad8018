"""Finds the socket of the instance on this machine when the operator named none.

Looks where daemons put their sockets by default, and asks the daemons only when there are several.
It never guesses: several that are not of one cluster are listed instead.
"""

from __future__ import annotations

import os
import socket
import stat
import struct
from collections.abc import Mapping
from typing import Any

from dnslbctl.client import Ambiguous, Broken, Client, Unreached

PROBE_S = 2.0
_SILENT = {"instance_id": "?", "election": "does not answer", "role": ""}


def find_instance(environ: Mapping[str, str], timeout_s: float) -> Client:
    """The client of the instance that runs here; raises `Unreached` or `Ambiguous`."""
    uid = os.geteuid()
    directories = search_directories(environ, uid)
    if paths := find_sockets(directories, uid):
        return choose_instance(paths, timeout_s)
    raise _nobody(directories)


def find_process(environ: Mapping[str, str], timeout_s: float) -> Client:
    """The client of one process, for which no other member of its cluster can stand in: the only
    one here, or the one that systemd reloads (MAINPID). Raises `Unreached` or `Ambiguous`."""
    uid = os.geteuid()
    directories = search_directories(environ, uid)
    found = find_sockets(directories, uid)
    if not found:
        raise _nobody(directories)
    serving = {path: pid for path in found if (pid := served_by(path))}
    meant = [path for path, pid in serving.items() if str(pid) == environ.get("MAINPID")]
    # Of those that nobody is reached at, the first says why.
    paths = meant or [*serving] or found[:1]
    if len(paths) > 1:
        listed = "".join(f"\n  {path}" for path in paths)
        raise Ambiguous(f"several instances run here; name one with --socket PATH:{listed}")
    return Client(paths[0], timeout_s)


def served_by(path: str) -> int:
    """The process that listens there; 0 when none is reached."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as sock:
        sock.settimeout(PROBE_S)
        try:
            sock.connect(path)
            found = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
        except OSError:
            return 0
    pid: int = struct.unpack("3i", found)[0]
    return pid


def _nobody(directories: list[str]) -> Unreached:
    return Unreached(
        f"no daemon is reached: no socket in {', '.join(directories)}; "
        "is dnslb running? Name its socket with --socket PATH or in DNSLB_SOCKET"
    )


def search_directories(environ: Mapping[str, str], uid: int) -> list[str]:
    """Where daemons put their sockets when they are not told where, best first."""
    runtime = environ.get("XDG_RUNTIME_DIR", "")
    temporary = environ.get("TMPDIR") or "/tmp"
    # A relative path there is to be ignored, says the XDG Base Directory Specification.
    below_runtime = [f"{runtime}/dnslb"] if runtime.startswith("/") else []
    return ["/run/dnslb", *below_runtime, f"{temporary}/dnslb-{uid}"]


def find_sockets(directories: list[str], uid: int) -> list[str]:
    """Paths of sockets there; a directory that a third user could have made is left out."""
    paths = []
    for directory in directories:
        try:
            trusted = directory == "/run/dnslb" or os.stat(directory).st_uid in (0, uid)
            names = sorted(os.listdir(directory)) if trusted else []
        except OSError:
            continue  # not there, or not for us: the next one
        for name in names:
            path = f"{directory}/{name}"
            try:
                if name.endswith(".sock") and stat.S_ISSOCK(os.stat(path).st_mode):
                    paths.append(path)
            except OSError:
                continue  # gone since it was listed
    return paths


def choose_instance(paths: list[str], timeout_s: float) -> Client:
    """The client of the one instance among ``paths``; raises `Unreached` or `Ambiguous`.

    Of several that belong to one cluster any will do; waiting ones do not count, nor do sockets
    that nobody serves or that this user may not use. One that hangs does.
    """
    if len(paths) == 1:
        return Client(paths[0], timeout_s)
    found: list[tuple[str, dict[str, Any]]] = []
    failure = None
    for path in paths:
        try:
            found.append((path, Client(path, min(timeout_s, PROBE_S)).get("/status").value))
        except Unreached as error:
            failure = error
            if isinstance(error, Broken) or isinstance(error.__cause__, TimeoutError):
                found.append((path, _SILENT))
    serving = [one for one in found if one[1].get("role") != "waiting"] or found
    if not serving:
        raise failure or Unreached("no daemon is reached")
    clusters = {status.get("cluster_id") for _, status in serving}
    if len(serving) > 1 and (len(clusters) > 1 or None in clusters):
        listed = "\n".join(
            f"  {path}  {status.get('instance_id')} ({status.get('election')})"
            for path, status in serving
        )
        raise Ambiguous(f"several instances run here; name one with --socket PATH:\n{listed}")
    serving.sort(key=lambda one: one[1].get("role") != "leader")
    return Client(serving[0][0], timeout_s)
