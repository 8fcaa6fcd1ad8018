"""Finds the control socket of the local instance when --socket is not given.

It searches the default socket directories, and queries the daemons only if there are several. It
never guesses: if they do not belong to one cluster, it lists them in an error.
"""

import errno
import os
import socket
import stat
import struct
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from dnslbctl.client import Ambiguous, Broken, Client, Unreached

PROBE_S = 2.0
_AMBIGUOUS_MESSAGE = "several instances are running on this host; select one with --socket PATH:"
_NOT_RESPONDING_STATUS = {"instance_id": "?", "election": "not responding", "role": ""}


def find_installation(environ: Mapping[str, str], timeout_s: float) -> list[str]:
    """Return the sockets of the local instance or cluster, the preferred one first.

    Raises `Unreached` or `Ambiguous`.
    """
    return _choose_sockets(_require_sockets(environ), timeout_s)


def find_process(environ: Mapping[str, str], timeout_s: float) -> Client:
    """Return a client for one specific process, for commands such as `reload` that another member
    cannot run in its place.

    The process is the one that systemd is reloading (MAINPID), or else the only local instance.
    Raises `Unreached` or `Ambiguous`.
    """
    socket_paths = _require_sockets(environ)
    pid_by_path = {path: pid for path in socket_paths if (pid := listener_pid(path))}
    main_pid = environ.get("MAINPID", "")
    main_sockets = [path for path, pid in pid_by_path.items() if str(pid) == main_pid]
    # The unit of another service may also run this command, with its own MAINPID.
    if not main_sockets and _is_dnslb(main_pid):
        raise Unreached(
            f"cannot reach the daemon: process {main_pid} (MAINPID) has no socket in the default "
            "directories. If its socket is elsewhere, use --socket PATH or DNSLB_SOCKET"
        )
    # If no socket has a listener, use the first so that its connection error is reported.
    paths = main_sockets or [*pid_by_path] or socket_paths[:1]
    if len(paths) > 1:
        raise Ambiguous("\n  ".join([_AMBIGUOUS_MESSAGE, *paths]))
    return Client(paths[0], timeout_s)


def describe_choice(environ: Mapping[str, str], path: str, timeout_s: float) -> str:
    """Name the instance at `path` if the search has skipped a dead socket; otherwise return "".

    The operator may have meant the instance that has crashed.
    """
    uid = os.geteuid()
    paths = find_sockets(search_directories(environ, uid), uid)
    dead_paths = [other for other in paths if other != path and _is_dead(other)]
    if not dead_paths:
        return ""
    try:
        status = Client(path, min(timeout_s, PROBE_S)).get("/status").value
        instance = f"instance {status['instance_id']} at {path}"
    except Unreached:
        instance = path  # The command itself reports the error.
    return f"using {instance}; nothing listens on {', '.join(dead_paths)}"


def _is_dead(path: str) -> bool:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as sock:
        sock.settimeout(PROBE_S)
        return sock.connect_ex(path) == errno.ECONNREFUSED


def _is_dnslb(pid: str) -> bool:
    """Return whether a process runs the script or the module ``dnslb``."""
    try:
        command_line = Path(f"/proc/{int(pid)}/cmdline").read_bytes()
    except OSError, ValueError:
        return False
    program, *arguments = map(os.path.basename, command_line.split(b"\0"))
    return program.startswith(b"python") and b"dnslb" in arguments[:3]


def listener_pid(path: str) -> int:
    """Return the PID of the process listening on a socket, or 0 if connecting fails."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as sock:
        sock.settimeout(PROBE_S)
        try:
            sock.connect(path)
            peercred = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
        except OSError:
            return 0
    pid: int = struct.unpack("3i", peercred)[0]
    return pid


def _require_sockets(environ: Mapping[str, str]) -> list[str]:
    """Return the sockets in the default directories, raising `Unreached` if there are none."""
    uid = os.geteuid()
    directories = search_directories(environ, uid)
    if paths := find_sockets(directories, uid):
        return paths
    raise Unreached(
        f"cannot reach the daemon: no socket found in {', '.join(directories)}; is dnslb "
        "running? If its socket is elsewhere, use --socket PATH or DNSLB_SOCKET"
    )


def search_directories(environ: Mapping[str, str], uid: int) -> list[str]:
    """Return the default directories of control sockets, in order of preference."""
    runtime_dir = environ.get("XDG_RUNTIME_DIR", "")
    temp_dir = environ.get("TMPDIR") or "/tmp"
    # The XDG Base Directory Specification requires a relative path to be ignored.
    runtime_dirs = [f"{runtime_dir}/dnslb"] if runtime_dir.startswith("/") else []
    return ["/run/dnslb", *runtime_dirs, f"{temp_dir}/dnslb-{uid}"]


def find_sockets(directories: list[str], uid: int) -> list[str]:
    """Return the paths of the sockets in `directories`.

    A directory owned by neither root nor `uid` is skipped, since another user could have planted
    it.
    """
    paths = []
    for directory in directories:
        try:
            is_trusted = directory == "/run/dnslb" or os.stat(directory).st_uid in (0, uid)
            names = sorted(os.listdir(directory)) if is_trusted else []
        except OSError:
            continue  # Skip a directory that is missing or unreadable.
        for name in names:
            path = f"{directory}/{name}"
            try:
                if name.endswith(".sock") and stat.S_ISSOCK(os.stat(path).st_mode):
                    paths.append(path)
            except OSError:
                continue  # The socket was removed after the directory was listed.
    return paths


def choose_instance(paths: list[str], timeout_s: float) -> Client:
    """Return a client for the preferred socket in `paths`; see `_choose_sockets`."""
    return Client(_choose_sockets(paths, timeout_s)[0], timeout_s)


def _choose_sockets(paths: list[str], timeout_s: float) -> list[str]:
    """Return the sockets of the single instance or cluster in `paths`, the preferred one first.

    Among members of one cluster the leader is preferred. Instances that wait to join a cluster are
    ignored, as are sockets without a listener or permission; a hung instance still counts. Raises
    `Unreached` or `Ambiguous`.
    """
    if len(paths) == 1:
        return paths
    instances: list[tuple[str, dict[str, Any]]] = []
    last_error = None
    for path in paths:
        try:
            instances.append((path, Client(path, min(timeout_s, PROBE_S)).get("/status").value))
        except Unreached as error:
            last_error = error
            if isinstance(error, Broken) or isinstance(error.__cause__, TimeoutError):
                instances.append((path, _NOT_RESPONDING_STATUS))
    candidates = [entry for entry in instances if entry[1].get("role") != "waiting"] or instances
    if not candidates:
        raise last_error or Unreached("cannot reach the daemon")
    cluster_ids = {status.get("cluster_id") for _, status in candidates}
    if len(candidates) > 1 and (len(cluster_ids) > 1 or None in cluster_ids):
        listing = "\n".join(
            f"  {path}  {status.get('instance_id')} ({status.get('election')})"
            for path, status in candidates
        )
        raise Ambiguous(f"{_AMBIGUOUS_MESSAGE}\n{listing}")
    candidates.sort(key=lambda instance: instance[1].get("role") != "leader")
    return [path for path, _ in candidates]
