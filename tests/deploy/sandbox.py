"""A sandbox in which a process sees what a systemd unit or a container would give it.

The file system is read-only except for the named directories. The network is a private loopback
interface with arbitrary addresses and names. The paths are those of the deployment files, so that
their command lines run unchanged. Creating the namespaces needs root.

Any further restrictions of a container runtime or of systemd are not tested here.
"""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.programs import require_program
from tests.repository import ROOT

SEARCH_PATH = "/opt/dnslb/bin:/usr/bin:/bin:/usr/sbin:/sbin"
PROGRAMS = ("dnslb", "dnslbctl", "raftadmin")
KILL_WITH_PARENT_ARGV = ("setpriv", "--pdeathsig=KILL")
"""Makes the process that holds a sandbox or network exit with the tests, even if they are
killed.
"""
_SCRIPT_PROLOGUE = """
set -eu
mount -t tmpfs -o mode=755 none "$R"
for name in bin sbin lib lib32 lib64 libx32; do
    if [ -L /$name ]; then cp -P /$name "$R/$name"; fi
done
bind() {
    if [ -d "$1" ]; then mkdir -p "$R$2"; else mkdir -p "$R$(dirname "$2")"; : >"$R$2"; fi
    mount --rbind "$1" "$R$2"
    mount -o remount,bind,$3 "$R$2"
}
"""
# After the places: the project may lie below one of them, as in /tmp.
_BIND_MOUNT_SCRIPT = 'for place in $READ_ONLY; do bind "$place" "$place" ro; done\n'
_SCRIPT_EPILOGUE = """
mkdir -p "$R/proc" "$R/dev" "$R/tmp" "$R/run"
mount -t proc -o hidepid=invisible,subset=pid proc "$R/proc" || mount -t proc proc "$R/proc"
for device in null zero urandom random full; do bind /dev/$device /dev/$device rw; done
for program in $PROGRAMS; do
    mkdir -p "$R/opt/dnslb/bin"
    ln -s "$BIN/$program" "$R/opt/dnslb/bin/$program"
done
cp -a "$SEED/." "$R/"
ip link set lo up
for address in $ADDRESSES; do ip address add "$address" dev lo; done
mount -o remount,ro "$R"
echo sealed
exec sleep infinity
"""


@dataclass(frozen=True, slots=True)
class Account:
    """The account that a process runs as."""

    name: str
    uid: int
    gid: int
    groups: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class WritableDirectory:
    """A directory that ``owner`` may write; empty at first, unless it is one of the host's."""

    path: str
    owner: Account
    mode: int = 0o755
    host: Path | None = None


@dataclass(frozen=True, slots=True)
class ReadOnlyFile:
    """A read-only file."""

    path: str
    content: bytes
    owner: Account
    mode: int = 0o400


ROOT_ACCOUNT = Account("root", 0, 0)


@dataclass
class Sandbox:
    """A sandbox. `open` creates it, and `close` ends it with all its processes."""

    directory: Path
    accounts: Sequence[Account] = ()
    read_only_files: Sequence[ReadOnlyFile] = ()
    writable_dirs: Sequence[WritableDirectory] = ()
    addresses: Sequence[str] = ()
    hosts: Mapping[str, str] = field(default_factory=dict)
    programs: Sequence[str] = PROGRAMS
    """The project's programs that are installed in /opt/dnslb/bin."""
    _namespace_holder: subprocess.Popen[str] | None = None
    _processes: list[subprocess.Popen[bytes]] = field(default_factory=list)

    def open(self) -> None:
        seed_dir = self.directory / "seed"
        root = self.directory / "root"
        root.mkdir()
        self._write_seed_files(seed_dir)
        bind_mounts = [ROOT, Path(sys.prefix), Path(sys.base_prefix), Path("/usr")]
        bind_mounts += [
            path for path in (Path("/etc/ssl"), Path("/etc/ld.so.cache")) if path.exists()
        ]
        environ = {
            "PATH": os.environ["PATH"] + ":/usr/sbin:/sbin",
            "R": str(root),
            "SEED": str(seed_dir),
            "BIN": str(Path(sys.executable).parent),
            "READ_ONLY": " ".join(_outermost_paths(bind_mounts)),
            "PROGRAMS": " ".join(self.programs),
            "ADDRESSES": " ".join(self.addresses),
        }
        usr_dirs = [mount for mount in self.writable_dirs if mount.path.startswith("/usr/")]
        other_dirs = [mount for mount in self.writable_dirs if mount not in usr_dirs]
        script = (
            _SCRIPT_PROLOGUE + "".join(map(self._mount_command, other_dirs)) + _BIND_MOUNT_SCRIPT
        )
        script += "".join(map(self._mount_command, usr_dirs)) + _SCRIPT_EPILOGUE
        log = self.directory / "seal.log"
        with log.open("w") as log_file:
            self._namespace_holder = subprocess.Popen(
                [
                    *KILL_WITH_PARENT_ARGV,
                    "unshare",
                    "--mount",
                    "--net",
                    "--propagation",
                    "private",
                    "sh",
                    "-c",
                    script,
                ],
                env=environ,
                stdout=subprocess.PIPE,
                stderr=log_file,
                text=True,
            )
        assert self._namespace_holder.stdout is not None
        assert self._namespace_holder.stdout.readline() == "sealed\n", log.read_text()

    def _mount_command(self, mount: WritableDirectory) -> str:
        path, owner = f'"$R{mount.path}"', f"{mount.owner.uid}:{mount.owner.gid}"
        if mount.host is not None:
            return f'bind "{mount.host}" "{mount.path}" rw\n'
        return (
            f"mkdir -p {path}\nmount -t tmpfs -o mode={mount.mode:o} none {path}\n"
            f"chown {owner} {path}\n"
        )

    def _write_seed_files(self, seed_dir: Path) -> None:
        accounts = [ROOT_ACCOUNT, *self.accounts]
        ips_by_host = {"localhost": "127.0.0.1", **self.hosts}
        lines_by_path = {
            "/etc/passwd": [f"{a.name}:x:{a.uid}:{a.gid}::/nowhere:/bin/false" for a in accounts],
            "/etc/group": [f"{a.name}:x:{a.gid}:" for a in accounts],
            "/etc/hosts": [f"{address} {name}" for name, address in ips_by_host.items()],
            "/etc/nsswitch.conf": ["passwd: files", "group: files", "hosts: files"],
        }
        read_only_files = [
            ReadOnlyFile(path, "".join(f"{line}\n" for line in lines).encode(), ROOT_ACCOUNT, 0o444)
            for path, lines in lines_by_path.items()
        ]
        for file in (*read_only_files, *self.read_only_files):
            path = seed_dir / file.path.lstrip("/")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(file.content)
            os.chown(path, file.owner.uid, file.owner.gid)
            path.chmod(file.mode)

    def close(self) -> None:
        for process in self._processes:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        if self._namespace_holder is not None:
            self._namespace_holder.kill()
            self._namespace_holder.wait()
            assert self._namespace_holder.stdout is not None
            self._namespace_holder.stdout.close()

    @property
    def pid(self) -> str:
        """Return the ID of the process that holds the namespaces."""
        assert self._namespace_holder is not None
        return str(self._namespace_holder.pid)

    # ------------------------------------------------------------------------------ processes

    def wrap_command(self, argv: Sequence[str], account: Account) -> list[str]:
        """Return the host command line that runs ``argv`` in the sandbox without privileges."""
        groups = ",".join(map(str, account.groups))
        return [
            *("nsenter", f"--target={self.pid}", "--mount", "--net", "--"),
            *(_find_program("chroot") or "chroot", str(self.directory / "root")),
            _find_program("setpriv") or "setpriv",
            *(f"--reuid={account.uid}", f"--regid={account.gid}"),
            f"--groups={groups}" if groups else "--clear-groups",
            *("--inh-caps=-all", "--bounding-set=-all", "--no-new-privs", "--"),
            *argv,
        ]

    def start(
        self, argv: Sequence[str], account: Account, environ: Mapping[str, str], log: Path
    ) -> subprocess.Popen[bytes]:
        with log.open("ab") as log_file:
            process = subprocess.Popen(
                self.wrap_command(argv, account),
                env={"PATH": SEARCH_PATH, **environ},
                stdin=subprocess.DEVNULL,
                stdout=log_file,
                stderr=log_file,
                start_new_session=True,
            )
        self._processes.append(process)
        return process

    def run(
        self, argv: Sequence[str], account: Account, environ: Mapping[str, str] | None = None
    ) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            self.wrap_command(argv, account),
            env={"PATH": SEARCH_PATH, **(environ or {})},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=WAIT_TIMEOUT_S,
        )


def require_sandbox() -> None:
    """Skip the test if a sandbox cannot be created here."""
    for program in ("unshare", "nsenter", "setpriv", "ip", "mount"):
        require_program(program)
    result = subprocess.run(
        ["unshare", "--mount", "--net", "true"], capture_output=True, check=False
    )
    if os.geteuid() != 0 or result.returncode:
        pytest.skip("cannot create namespaces: run as root with CAP_SYS_ADMIN")


def _find_program(program: str) -> str | None:
    """Return a program's absolute path, which is independent of the sandbox's PATH."""
    return shutil.which(program, path=os.environ["PATH"] + ":/usr/sbin:/sbin")


def wait_until(condition: Callable[[], bool], process: subprocess.Popen[bytes], log: Path) -> None:
    """Wait for a condition; fail on a timeout, or if the process exits first."""
    for is_in_time in poll_attempts():
        if condition():
            return
        assert is_in_time, log.read_text()[-3000:]
        assert process.poll() is None, log.read_text()[-3000:]


def _outermost_paths(paths: Iterable[Path]) -> list[str]:
    """Return the paths that are not inside another one, with the project's root last."""
    roots: list[Path] = []
    for path in sorted(set(paths), key=lambda path: len(path.parts)):
        if not any(path.is_relative_to(root) for root in roots):
            roots.append(path)
    return [str(path) for path in roots]
