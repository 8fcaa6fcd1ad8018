"""The programs that are measured, each with the settings that a user would write.

All of them serve the same names with the same addresses, which they check by HTTP. They listen on
loopback only, at high ports, without recursion, notifications and zone transfers.
"""

import os
import re
import secrets
import shutil
import subprocess
import sys
import time
from base64 import b64encode
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.system.ports import HOST, free_port

TTL_S = 60
STOP_TIMEOUT_S = 10.0
BOOTSTRAP_ATTEMPTS_MAX = 50
DNSLB_SCRIPT = "from dnslb.cli.main import cli; cli()"
_SBIN_PATH = "/usr/sbin:/usr/local/sbin"
_APPARMOR_PROFILE = Path("/etc/apparmor.d/usr.sbin.named")
_ZONE_HEAD = f"$TTL {TTL_S}\n@ SOA ns1 hostmaster 1 3600 900 604800 60\n@ NS ns1\nns1 A 127.0.0.1\n"


class ProgramNotFound(Exception):
    """A program was not found. The message names its Debian package."""


def find_program(program: str, package: str) -> str:
    path = shutil.which(program) or shutil.which(program, path=_SBIN_PATH)
    if path is None:
        raise ProgramNotFound(f"there is no `{program}` here (Debian: {package})")
    return path


@dataclass(frozen=True, slots=True)
class Site:
    """``www`` in a zone of its own, and the addresses of its web servers."""

    zone: str
    addresses: Sequence[str]

    @property
    def name(self) -> str:
        return f"www.{self.zone}"


@dataclass(frozen=True, slots=True)
class CheckWorkload:
    """A program's job: to check the web servers at ``port`` every ``interval_s`` seconds."""

    sites: Sequence[Site]
    port: int
    interval_s: int


class Program:
    """The processes that together serve the name. A restart keeps their files."""

    title: str
    interval_s_min = 1
    """The shortest time between two checks that the program accepts."""

    def __init__(self, directory: Path, workload: CheckWorkload) -> None:
        directory.mkdir()
        self.directory = directory
        self.workload = workload
        self.port = free_port()
        self._processes: list[subprocess.Popen[bytes]] = []

    @classmethod
    def version(cls) -> str:
        """Return the version. Raises `ProgramNotFound` if the program is not installed."""
        raise AssertionError("each program says it")

    def commands(self) -> list[list[str]]:
        """Return the command line of each process, in starting order."""
        raise AssertionError("each program says it")

    def start(self) -> None:
        with (self.directory / "log").open("ab") as log:
            for command in self.commands():
                self._processes.append(
                    subprocess.Popen(
                        command,
                        cwd=self.directory,
                        stdin=subprocess.DEVNULL,
                        stdout=log,
                        stderr=log,
                        start_new_session=True,  # Ctrl-C is for the measurement, which ends them.
                    )
                )

    def stop(self) -> None:
        """Stop the processes in reverse order, as a service manager would."""
        for process in reversed(self._processes):
            process.terminate()
            try:
                process.wait(STOP_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
        self._processes.clear()

    def restart(self) -> None:
        self.stop()
        self.start()

    @property
    def has_exited(self) -> bool:
        """Whether a process ended by itself."""
        return any(process.poll() is not None for process in self._processes)

    @property
    def log(self) -> str:
        """Return the end of the log."""
        return (self.directory / "log").read_text(errors="replace")[-3000:]

    @property
    def pids(self) -> list[int]:
        """Return the process IDs, in the order of `commands`."""
        return [process.pid for process in self._processes]

    @property
    def cpu_s(self) -> float:
        return sum(map(cpu_s, self.pids))

    @property
    def resident_mb(self) -> float:
        return sum(map(resident_mb, self.pids))


def resident_mb(pid: int) -> float:
    page_count = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return page_count * os.sysconf("SC_PAGE_SIZE") / 1e6


def cpu_s(pid: int) -> float:
    """Return a process's CPU time, including that of its finished threads."""
    # As clock_getcpuclockid(3) makes it. /proc/PID/stat counts only in steps of 10 ms.
    return time.clock_gettime(~pid << 3 | 2)


def _read_version(*command: str) -> str:
    result = subprocess.run(command, capture_output=True, text=True, check=False, timeout=10)
    match = re.search(r"\d+\.\d+[\w.+~-]*", result.stdout + result.stderr)
    return match[0] if match else "unknown"


class Dnslb(Program):
    """dnslb with default settings, which writes to BIND."""

    title = "dnslb + BIND"
    script = DNSLB_SCRIPT
    """The Python code that runs one instance."""
    transfer_acl = "none"
    """Who may transfer the zones."""

    @classmethod
    def version(cls) -> str:
        return f"BIND {_read_version(find_program('named', 'bind9'), '-v')}"

    def commands(self) -> list[list[str]]:
        named_path = find_program("named", "bind9")
        if _APPARMOR_PROFILE.exists():
            # Debian's profile keeps the installed program out of our directory.
            named_copy = self.directory / "named"
            named_path = str(
                named_copy if named_copy.exists() else shutil.copy(named_path, named_copy)
            )
        if not (self.directory / "named.conf").exists():
            self._write_zones()
        dnslb_argv = sys.executable, "-c", self.script
        return [
            [named_path, "-g", "-c", str(self.directory / "named.conf")],
            *([*dnslb_argv, "-cfg", str(path)] for path in self._write_configurations()),
        ]

    def _write_configurations(self) -> list[Path]:
        """Write a configuration for each instance."""
        election_toml = f'election = "singleton"\nstate-dir = "{self.directory}/state"\n'
        return [self._write_configuration("dnslb", election_toml)]

    def _write_zones(self) -> None:
        directory = self.directory
        secret = b64encode(secrets.token_bytes(32)).decode()
        (directory / "key").write_text(
            f'key "dnslb-key" {{ algorithm hmac-sha256; secret "{secret}"; }};\n'
        )
        (directory / "key").chmod(0o600)
        zone_statements = []
        for site in self.workload.sites:
            (directory / f"{site.zone}.db").write_text(_ZONE_HEAD)
            zone_statements.append(f"""\
zone "{site.zone}" {{
    type primary;
    file "{site.zone}.db";
    update-policy {{
        grant "dnslb-key." zonesub A AAAA;
        grant "dnslb-key." name _dnslb.{site.zone}. TXT;
    }};
}};
""")
        (directory / "named.conf").write_text(f"""\
include "{directory}/key";
controls {{ }};
options {{
    directory "{directory}"; pid-file none; session-keyfile "{directory}/session.key";
    listen-on port {self.port} {{ {HOST}; }}; listen-on-v6 {{ none; }};
    recursion no; notify no; allow-transfer {{ {self.transfer_acl}; }};
    dnssec-validation no; empty-zones-enable no;
}};
{"".join(zone_statements)}""")

    def _write_configuration(self, name: str, election_toml: str) -> Path:
        directory = self.directory
        path = directory / f"{name}.toml"
        path.write_text(f"""\
{election_toml}provider = "bind"
owner-id = "example"
bind-server = "{HOST}:{self.port}"
bind-key-file = "{directory}/key"
verify-servers = "{HOST}:{self.port}"
port = 0
control-socket = "{directory}/{name}.sock"
{"".join(map(self._lb_table, self.workload.sites))}""")
        return path

    def _lb_table(self, site: Site) -> str:
        endpoints = ", ".join(
            f'"http://{address}:{self.workload.port}"' for address in site.addresses
        )
        interval_line = (
            "" if self.workload.interval_s == 1 else f"interval = {self.workload.interval_s}\n"
        )
        return f'\n[lb."{site.name}"]\nendpoints = [{endpoints}]\n{interval_line}'


class DnslbCluster(Dnslb):
    """Three members of dnslb, each of which checks and votes."""

    title = "3 × dnslb + BIND"

    def __init__(self, directory: Path, task: CheckWorkload) -> None:
        super().__init__(directory, task)
        self._addresses_by_member = {f"m{i}": f"{HOST}:{free_port()}" for i in (1, 2, 3)}
        self._is_formed = False

    def _write_configurations(self) -> list[Path]:
        return [
            self._write_configuration(
                name,
                f'election = "raft"\ninstance-identifier = "{name}"\nraft-address = "{address}"\n'
                f'raft-dir = "{self.directory}"\nraft-bootstrap = {str(name == "m1").lower()}\n',
            )
            for name, address in self._addresses_by_member.items()
        ]

    def start(self) -> None:
        super().start()
        if not self._is_formed:
            for name in ("m2", "m3"):
                self._add_voter(name)
            self._is_formed = True

    def _add_voter(self, name: str) -> None:
        command = [sys.executable, "-m", "dnslbctl", "--socket", str(self.directory / "m1.sock")]
        command += ["raft", "add_voter", name, self._addresses_by_member[name]]
        for _ in range(BOOTSTRAP_ATTEMPTS_MAX):
            result = subprocess.run(
                command, capture_output=True, text=True, check=False, timeout=60
            )
            if result.returncode == 0:
                return
            time.sleep(0.2)
        raise SystemExit(f"{name} does not become a member: {result.stderr}\n{self.log}")


class PowerDns(Program):
    """PowerDNS with a LUA record that checks by HTTP."""

    title = "PowerDNS"

    @classmethod
    def version(cls) -> str:
        cls._find_module_dir()
        return f"PowerDNS {_read_version(find_program('pdns_server', 'pdns-server'), '--version')}"

    @staticmethod
    def _find_module_dir() -> Path:
        """Return the module directory, relative to the program so that an unpacked package works
        too.
        """
        server_path = Path(find_program("pdns_server", "pdns-server")).resolve()
        for module in server_path.parents[1].glob("lib/**/libbindbackend.so"):
            return module.parent
        raise ProgramNotFound("there is no BIND backend (Debian: pdns-backend-bind)")

    def commands(self) -> list[list[str]]:
        directory = self.directory
        zone_statements = []
        for site in self.workload.sites:
            (directory / f"{site.zone}.db").write_text(f"{_ZONE_HEAD}{self._lua_record(site)}")
            zone_statements.append(
                f'zone "{site.zone}" {{ type native; file "{directory}/{site.zone}.db"; }};\n'
            )
        (directory / "zones.conf").write_text("".join(zone_statements))
        (directory / "pdns.conf").write_text(f"""\
launch=bind
module-dir={self._find_module_dir()}
bind-config={directory}/zones.conf
local-address={HOST}
local-port={self.port}
socket-dir={directory}
enable-lua-records=shared
lua-health-checks-interval={self.workload.interval_s}
disable-axfr=yes
security-poll-suffix=
""")
        return [
            [
                find_program("pdns_server", "pdns-server"),
                f"--config-dir={directory}",
                "--daemon=no",
                "--guardian=no",
            ]
        ]

    def _lua_record(self, site: Site) -> str:
        # A string of a zone file has at most 255 characters; PowerDNS joins them.
        parts = [
            f"ifurlup('http://{site.name}:{self.workload.port}/healthz', {{{{",
            *(f"'{address}'," for address in site.addresses),
            "}}, {selector='all', backupSelector='all', timeout=1})",
        ]
        text = "\n".join(f'    "{part}"' for part in parts)
        return f"www {TTL_S} LUA A (\n{text}\n)\n"


class Gdnsd(Program):
    """gdnsd, whose thresholds are as low as they go."""

    title = "gdnsd"
    interval_s_min = 2

    @classmethod
    def version(cls) -> str:
        return f"gdnsd {_read_version(find_program('gdnsd', 'gdnsd'))}"

    def commands(self) -> list[list[str]]:
        directory = self.directory
        (directory / "zones").mkdir(exist_ok=True)
        groups = []
        for index, site in enumerate(self.workload.sites):
            record = f"www {TTL_S} DYNA multifo!site{index}\n"
            (directory / "zones" / site.zone).write_text(_ZONE_HEAD + record)
            addresses = ", ".join(f"web{i} => {a}" for i, a in enumerate(site.addresses, 1))
            groups.append(f"site{index} => {{ {addresses} }}")
        (directory / "config").write_text(f"""\
options => {{
    listen => "{HOST}:{self.port}", run_dir => "{directory}/run", state_dir => "{directory}/state"
}}
service_types => {{
    http => {{
        plugin => http_status, port => {self.workload.port}, url_path => /healthz,
        interval => {self.workload.interval_s}, timeout => 1,
        up_thresh => 1, ok_thresh => 1, down_thresh => 1
    }}
}}
plugins => {{ multifo => {{ service_types => http, {", ".join(groups)} }} }}
""")
        return [[find_program("gdnsd", "gdnsd"), "-c", str(directory), "start"]]


ALL_PROGRAMS = (Dnslb, DnslbCluster, PowerDns, Gdnsd)
