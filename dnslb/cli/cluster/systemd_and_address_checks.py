"""Checks this host's addresses and controls its systemd service, for ``dnslb cluster join``."""

import errno
import pwd
import shutil
import socket
import subprocess
from pathlib import Path
from typing import NamedTuple

from dnslb.errors import DnslbError, LocalError
from dnslb.net.listeners import split_address
from dnslb.net.system.path_checks import is_dir

SYSTEMD_RUN_DIR = Path("/run/systemd/system")
SYSTEMCTL_TIMEOUT_S = 120.0
"""The timeout for systemctl. The unit allows up to a minute for startup."""


def check_bindable(address: str, name: str, *, allow_in_use: bool) -> None:
    """Raise `DnslbError` unless this host has the address and can bind its port.

    With ``allow_in_use``, the port may be in use, since dnslb is already running.
    """
    host, port = split_address(address)
    try:
        address_infos = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except OSError as error:
        raise DnslbError(
            f"cannot resolve {host}, the address of {name}: {error.strerror}"
        ) from None
    for family, socket_type, protocol, _, sockaddr in address_infos:
        with socket.socket(family, socket_type, protocol) as probe_socket:
            probe_socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe_socket.bind(sockaddr)
            except OSError as error:
                if error.errno == errno.EADDRINUSE and allow_in_use:
                    return
                if error.errno == errno.EADDRINUSE:
                    raise DnslbError(
                        f"port {port} of {host} is in use by another program: see 'ss -ltnp'. "
                        "Nothing was changed."
                    ) from error
                if error.errno != errno.EADDRNOTAVAIL:
                    raise LocalError(f"{address} cannot be used: {error.strerror}") from error
            else:
                return
    raise DnslbError(
        f"the host file is for {name} at {host}, but this host does not have that address. If "
        f"this host is not {name}, use the correct host file. If it is {name} behind NAT, add "
        "--listen with its local address. Nothing was changed."
    )


class FileOwnership(NamedTuple):
    """The user and group that need to read the installed files.

    Members of the service's group may use dnslbctl, so secrets must not be group-readable.
    """

    uid: int = -1
    """The service's uid; -1 for that of the current process."""
    gid: int = -1
    """The service's gid; -1 for that of the current process."""
    credential_paths: frozenset[Path] = frozenset()
    """Files and directories that systemd reads as root on the service's behalf (LoadCredential)."""

    def owner_uid(self, secret_path: Path) -> int:
        return -1 if self.credential_paths & {secret_path, secret_path.parent} else self.uid


class SystemdService:
    """A systemd service. ``exists`` is false if the host has no systemd or no such unit."""

    def __init__(self, unit: str) -> None:
        self.unit = unit
        has_systemd = is_dir(SYSTEMD_RUN_DIR) and shutil.which("systemctl") is not None
        self.exists = has_systemd and self._systemctl("cat").returncode == 0

    @property
    def is_running(self) -> bool:
        return self.exists and self._systemctl("is-active").returncode == 0

    def read_file_ownership(self) -> FileOwnership:
        user = self._systemctl("show", "--property=User", "--value").stdout.strip()
        try:
            passwd_entry = pwd.getpwnam(user)
        except KeyError:
            return FileOwnership()
        credentials = self._systemctl("show", "--property=LoadCredential", "--value").stdout.split()
        credential_paths = frozenset(Path(spec.partition(":")[2]) for spec in credentials)
        return FileOwnership(passwd_entry.pw_uid, passwd_entry.pw_gid, credential_paths)

    def stop(self) -> None:
        """Stop the service. Raises `LocalError` on failure."""
        self._systemctl_checked("stop")

    def enable_and_restart(self) -> None:
        """Enable the service, start or restart it, and wait until it is ready.

        Raises `LocalError`.
        """
        self._systemctl_checked("enable")
        self._systemctl_checked("restart")

    def _systemctl_checked(self, action: str) -> None:
        proc = self._systemctl(action)
        if proc.returncode != 0:
            raise LocalError(
                f"systemctl {action} {self.unit} failed: {proc.stderr.strip() or proc.returncode}. "
                f"See 'journalctl -u {self.unit}'."
            )

    def _systemctl(self, action: str, *options: str) -> subprocess.CompletedProcess[str]:
        command = ["systemctl", "--quiet", action, *options, self.unit]
        try:
            return subprocess.run(
                command,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                check=False,
                timeout=SYSTEMCTL_TIMEOUT_S,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            reason = error.strerror if isinstance(error, OSError) else "timed out"
            raise LocalError(f"systemctl {action} {self.unit}: {reason}") from error
