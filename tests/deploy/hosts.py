"""Debian hosts in a private network, on which a guide's commands run as written.

Each boots systemd in a container with this machine's /usr, so a unit's restrictions are enforced.
Programs that would need other machines have stubs in /stand-ins, which is first in PATH.
"""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import uuid
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from importlib.metadata import distribution
from pathlib import Path

from tests.deploy.sandbox import KILL_WITH_PARENT_ARGV
from tests.deploy.supervisor import FakeSupervisor
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.repository import ROOT

SOURCE_DIR = "/opt/source"
# The services see neither /root nor /tmp, where both of these may be.
PYTHON_DIR, SITE_PACKAGES_DIR = Path("/opt/python"), "/opt/packages"
PATH = "/stand-ins:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_HOSTS_COMMENT_PATTERN = re.compile(r"# on ([\w, -]+)\n")
_BOOT_ATTEMPTS_MAX = 3
_BOOT_SCRIPT = """
set -eu
if [ -d /sys/fs/cgroup/systemd ]; then
    group=/sys/fs/cgroup/systemd/$NAME
    export SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=0
else
    group=/sys/fs/cgroup/$NAME
fi
mkdir "$group"
echo $$ >"$group/cgroup.procs"
ip link set lo up
exec systemd-nspawn --quiet --register=no --keep-unit --notify-ready=yes --console=read-only \
    --machine="$NAME" "$@" --boot systemd.unit=basic.target
"""
STUB_SCRIPTS = {
    "apt": """#!/bin/sh
set -e
case "$1 $2" in
"install ./"*) dpkg --install "$2" ;;
"purge dnslb") dpkg --purge dnslb ;;
*) exit 1 ;;
esac
""",
    # Between two other hosts, both of which are this one.
    "scp": '#!/bin/sh\ntest "$1" = -3 && exec cp "${2#*:}" "${3#*:}"\n',
    # An environment in which pip installs the project out of the one that the tests run in.
    "python3.15": f"""#!/bin/bash
set -e
test "$1 $2" = "-m venv"
{PYTHON_DIR / "bin/python3"} -m venv --without-pip "$3"
printf '%s\\n' {SOURCE_DIR} {SITE_PACKAGES_DIR} >"$(echo "$3"/lib/python3*/site-packages)/tests.pth"
cat >"$3/bin/pip" <<END
#!/bin/bash
set -e
test "\\$*" = "install ." && grep -q '^name = "dnslb"' pyproject.toml
for program in /stand-ins/programs/*; do
    {{ echo "#!$3/bin/python3"; cat "\\$program"; }} >"$3/bin/\\${{program##*/}}"
    chmod +x "$3/bin/\\${{program##*/}}"
done
END
chmod +x "$3/bin/pip"
""",
}


@dataclass(frozen=True)
class CommandBlock:
    """Commands of a guide, and the hosts that their first line names; none on a page that is about
    one host."""

    hosts: tuple[str, ...]
    script: str


def read_command_blocks(guide: Path) -> Iterator[CommandBlock]:
    """All shell commands of the page in their order."""
    for text in re.findall(r"(?ms)^```sh\n(.*?)^```$", guide.read_text()):
        match = _HOSTS_COMMENT_PATTERN.match(text)
        yield CommandBlock(tuple(match[1].split(", ")) if match else (), text)


class BootError(Exception):
    """Systemd cannot run here, for example in a container without its own control groups."""


class SystemdHost:
    """A host that runs systemd. The caller closes it.

    ``directory`` is shared by all hosts of a test. ``names`` maps other hosts to their addresses.
    ``has_packages`` lets dpkg install there.
    """

    def __init__(
        self, directory: Path, name: str, names: Mapping[str, str], *, has_packages: bool
    ) -> None:
        self.name, self.root_dir = name, directory / name
        self._write_files(names)
        stub_dir = directory / "stand-ins"
        if not stub_dir.exists():
            _write_stubs(stub_dir)
        (local_bin := directory / f"{name}.local").mkdir()
        (local_bin / "python3.15").symlink_to(PYTHON_DIR / "bin/python3.15")
        site_packages_dir = next(Path(path) for path in sys.path if path.endswith("site-packages"))
        read_only_source_by_target = {
            SOURCE_DIR: ROOT,
            SITE_PACKAGES_DIR: site_packages_dir,
            PYTHON_DIR: sys.base_prefix,
            "/stand-ins": stub_dir,
        }
        nspawn_options = [
            f"--bind-ro={source}:{target}" for target, source in read_only_source_by_target.items()
        ]
        if has_packages:
            (writable_usr := directory / f"{name}.usr").mkdir()
            # The policy of a container image would keep packages from stopping their services.
            (writable_usr / "sbin").mkdir()
            (policy_script := writable_usr / "sbin/policy-rc.d").write_text("#!/bin/sh\nexit 0\n")
            policy_script.chmod(0o755)
            nspawn_options.append(f"--overlay=/usr:{writable_usr}:/usr")
            _write_dpkg_database(self.root_dir)
        else:
            nspawn_options.append("--bind-ro=/usr:/usr")
        nspawn_options.append(f"--bind={local_bin}:/usr/local/bin")
        # A dozen programs run at each reload, for what no host here has: disks, consoles, rc.local.
        nspawn_options.append("--tmpfs=/usr/lib/systemd/system-generators")
        self._supervisor = FakeSupervisor(directory, f"{name}.notify")
        self._log = directory / f"{name}.log"
        self._nspawn_options = nspawn_options
        self._is_closed = False
        self._boot()

    def _boot(self) -> None:
        self._machine_name = f"{self.name}-{uuid.uuid4().hex[:8]}"
        with self._log.open("w") as log:
            self._nspawn_process = subprocess.Popen(
                [
                    *(*KILL_WITH_PARENT_ARGV, "unshare", "--net", "sh", "-c", _BOOT_SCRIPT, "boot"),
                    *(
                        f"--directory={self.root_dir}",
                        f"--hostname={self.name}",
                        *self._nspawn_options,
                    ),
                ],
                env={
                    "PATH": os.environ["PATH"] + ":/usr/sbin:/sbin",
                    "NAME": self._machine_name,
                    "NOTIFY_SOCKET": str(self._log.with_name(f"{self.name}.notify")),
                },
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def _write_files(self, names: Mapping[str, str]) -> None:
        for path in ("etc/systemd/system", "etc/bind", "opt", "root", "var/lib", "tmp", "usr"):
            (self.root_dir / path).mkdir(parents=True)
        (self.root_dir / "tmp").chmod(0o1777)
        for link in ("bin", "sbin", "lib", "lib64"):
            if Path("/", link).is_symlink():
                (self.root_dir / link).symlink_to(f"usr/{link}")
        address_by_host = {"localhost": "127.0.0.1", **names}
        for path, text in {
            "os-release": "ID=tests\n",
            "machine-id": f"{uuid.uuid4().hex}\n",
            "passwd": "root:x:0:0::/root:/bin/bash\nkim:x:1001:1001::/:/bin/bash\n",
            "group": "root:x:0:\nkim:x:1001:\n",
            "nsswitch.conf": "passwd: files systemd\ngroup: files systemd\nhosts: files\n",
            "hosts": "".join(f"{address} {name}\n" for name, address in address_by_host.items()),
            "systemd/system.conf": (
                f"[Manager]\nDefaultEnvironment=LD_LIBRARY_PATH={PYTHON_DIR}/lib\n"
            ),
        }.items():
            (self.root_dir / "etc" / path).write_text(text)
        for path in ("alternatives", "ld.so.cache"):
            if (source_path := Path("/etc", path)).is_dir():
                shutil.copytree(source_path, self.root_dir / "etc" / path, symlinks=True)
            elif source_path.exists():
                shutil.copy(source_path, self.root_dir / "etc")

    @property
    def pid(self) -> str:
        """Return the ID of a process in its network namespace."""
        return str(self._nspawn_process.pid)

    def wait_booted(self) -> None:
        """Wait until the host has booted.

        While other hosts start and stop, systemd may fail to create its control group ("No such
        device"), so the boot is retried.
        """
        attempt_count = 1
        for has_time_left in poll_attempts():
            if self._supervisor.values_of("READY"):
                return
            if (
                has_time_left
                and self._nspawn_process.poll() is not None
                and attempt_count < _BOOT_ATTEMPTS_MAX
            ):
                attempt_count += 1
                wait_for(self._try_remove_cgroups)
                self._boot()
            elif not has_time_left or self._nspawn_process.poll() is not None:
                raise BootError(self._log.read_text()[-2000:])

    def _child_pids(self) -> list[int]:
        """Return the child processes; the first is the host's PID 1."""
        pids_text = Path(f"/proc/{self.pid}/task/{self.pid}/children").read_text()
        return [int(pid) for pid in pids_text.split()]

    def run(self, script: str) -> str:
        """Run commands as root in the source directory, and return their output. Fails if one
        fails.
        """
        result = subprocess.run(
            [
                *("nsenter", f"--target={self._child_pids()[0]}", "--mount", "--uts", "--ipc"),
                *("--net", "--pid", "--cgroup", "--", "/bin/bash", "-ec"),
                f"cd {SOURCE_DIR}\n{script}",
            ],
            env={
                "PATH": PATH,
                "HOME": "/root",
                "NO_COLOR": "1",
                "LD_LIBRARY_PATH": f"{PYTHON_DIR}/lib",
            },
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
            timeout=2 * WAIT_TIMEOUT_S,
        )
        assert result.returncode == 0, f"{self.name}: {script}\n{result.stdout}"
        return result.stdout

    def remove_python(self) -> None:
        """Leave the host without Python 3.15."""
        self.run(f"rm /usr/local/bin/python3.15 && umount --lazy {PYTHON_DIR}")

    def close(self) -> None:
        """Stop the host as a power cut would. Killing only the holder would leave its PID 1
        running. A second call does nothing.
        """
        if self._is_closed:
            return
        self._is_closed = True
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            for child_pid in self._child_pids():
                os.kill(child_pid, signal.SIGKILL)
        self._nspawn_process.kill()
        self._nspawn_process.wait()
        self._supervisor.close()
        wait_for(self._try_remove_cgroups)

    def _try_remove_cgroups(self) -> bool:
        """Return whether its processes have exited, which happens shortly after its PID 1 is
        killed.
        """
        for cgroup in Path("/sys/fs/cgroup").glob(f"*/{self._machine_name}"):
            try:
                for path in [*sorted(cgroup.rglob("*/"), reverse=True), cgroup]:
                    path.rmdir()
            except OSError:
                return False
        return True


def wait_for(condition: Callable[[], bool]) -> None:
    for has_time_left in poll_attempts():
        if condition():
            return
        assert has_time_left


def _write_dpkg_database(root_dir: Path) -> None:
    """The database of dpkg, with those packages that dnslb depends on."""
    package_names = (
        "ca-certificates",
        "init-system-helpers",
        "libc6",
        "libgcc-s1",
        "python3",
        "systemd",
    )
    status = subprocess.run(
        ["dpkg", "--status", *package_names], capture_output=True, check=True
    ).stdout
    (dpkg_dir := root_dir / "var/lib/dpkg").mkdir()
    for path in ("info", "triggers", "updates"):
        (dpkg_dir / path).mkdir()
    (dpkg_dir / "status").write_bytes(status)
    (root_dir / "var/log").mkdir()


def _write_stubs(directory: Path) -> None:
    (directory / "programs").mkdir(parents=True)
    for program, text in STUB_SCRIPTS.items():
        (directory / program).write_text(text)
        (directory / program).chmod(0o755)
    for entry_point in distribution("dnslb").entry_points:
        module, _, name = entry_point.value.partition(":")
        text = f"import sys\nfrom {module} import {name}\nsys.exit({name}())\n"
        (directory / "programs" / entry_point.name).write_text(text)
