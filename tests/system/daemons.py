"""Starts dnslb processes by forking a preloaded one, since imports take most of the startup time.

Each is a separate process, which can be killed, stopped and waited for. Tests of startup itself
(the console script, lazy imports) do not use this module.

A daemon has 20 s to stop here instead of 5, because a busy machine may need them.
"""

import array
import atexit
import contextlib
import functools
import json
import os
import select
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import IO, Any

from tests import host_files
from tests.patience import WAIT_TIMEOUT_S
from tests.system.faults.network import HOST_NETNS, NetNamespace, enter_namespace

REPO_ROOT = Path(__file__).resolve().parents[2]
PRELOADED_MODULES = (
    "dnslb.agent.main",
    "dnslb.cli.certificates.ca",
    "dnslb.daemon.coordinators.kubernetes",
    "dnslb.daemon.process",
    "dnslb.daemon.coordinators.raft",
    "dnslb.net.kubernetes.connection",
    "dnslb.providers.autodns.provider",
    "dnslb.providers.bind.provider",
    "dnslb.providers.zonefile.provider",
    "dnslbctl.__main__",
    "dnslbctl.command.commands",
    "dnslbctl.raft.admin",
)
ENTRY_POINT_BY_PROGRAM = {
    "dnslb": ("dnslb.cli.main", "cli"),
    "dnslbctl": ("dnslbctl.__main__", "main"),
    "raftadmin": ("dnslbctl.__main__", "raftadmin"),
    "octodns-worker": ("dnslb.providers.octodns.worker", "main"),
}
OCTODNS_PRELOADS = ("dnslb.providers.octodns.worker", "octodns.provider.yaml", "octodns_bind")
REQUEST_BYTES_MAX = 150_000
EXIT_S_MAX = 20.0
STOP_SIGNALS = {signal.SIGINT, signal.SIGTERM, signal.SIGHUP}


class Process:
    """Runs ``program`` with these arguments, with the interface of `subprocess.Popen`.

    ``preset`` is one of `PRESETS`, and ``environ`` replaces our environment.
    """

    def __init__(
        self,
        *argv: str,
        stdin: IO[bytes] | None = None,
        stdout: IO[bytes] | None = None,
        stderr: IO[bytes],
        program: str = "dnslb",
        preset: str = "",
        netns: NetNamespace = HOST_NETNS,
        directory: Path | None = None,
        environ: Mapping[str, str] = os.environ,
    ) -> None:
        self.returncode: int | None = None
        self.status_socket, child_socket = socket.socketpair()
        cwd_and_namespaces = [str(directory or Path.cwd()), netns.namespace_paths]
        request = json.dumps([program, argv, preset, cwd_and_namespaces, dict(environ)]).encode()
        assert len(request) < REQUEST_BYTES_MAX
        files = [child_socket, stdout or stderr, stderr, *([stdin] if stdin else [])]
        with child_socket:
            preloads = OCTODNS_PRELOADS if program == "octodns-worker" else PRELOADED_MODULES
            socket.send_fds(
                _ensure_fork_server(preloads), [request], [file.fileno() for file in files]
            )
        self.pid = self._receive_int()

    def _receive_int(self) -> int:
        numbers = array.array("i")
        numbers.frombytes(self.status_socket.recv(numbers.itemsize))
        return numbers[0]

    def wait(self, timeout: float = WAIT_TIMEOUT_S) -> int:
        if self.returncode is None:
            if not select.select([self.status_socket], [], [], timeout)[0]:
                raise subprocess.TimeoutExpired("dnslb", timeout)
            self.returncode = self._receive_int()
            self.status_socket.close()
        return self.returncode

    def poll(self) -> int | None:
        try:
            return self.wait(0)
        except subprocess.TimeoutExpired:
            return None

    def send_signal(self, signum: int) -> None:
        if self.poll() is None:
            # It may have ended since.
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, signum)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


def run(*argv: str, **options: Any) -> subprocess.CompletedProcess[str]:
    """A command of ``dnslb``, with its output; ``options``: see `Process`."""
    with tempfile.TemporaryFile() as stdout, tempfile.TemporaryFile() as stderr:
        process = Process(*argv, stdout=stdout, stderr=stderr, **options)
        try:
            exit_code = process.wait()
        finally:
            process.kill()
            process.wait()
        outputs = []
        for file in (stdout, stderr):
            file.seek(0)
            outputs.append(file.read().decode())
    return subprocess.CompletedProcess(argv, exit_code, *outputs)


def run_dnslbctl(socket: Path, *argv: str) -> subprocess.CompletedProcess[str]:
    """``dnslbctl`` on the daemon at this socket."""
    environ = {**os.environ, "NO_COLOR": "1"}
    return run("--socket", str(socket), *argv, program="dnslbctl", environ=environ)


def preload() -> None:
    """Start preloading what most tests need."""
    _ensure_fork_server(PRELOADED_MODULES)
    _ensure_fork_server(OCTODNS_PRELOADS)


@functools.cache
def _ensure_fork_server(preloads: tuple[str, ...]) -> socket.socket:
    """Start the fork server, which exits when this process has closed its socket."""
    parent_end, child_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    command = [sys.executable, "-m", "tests.system.daemons", str(child_end.fileno()), *preloads]
    with child_end:
        server = subprocess.Popen(
            command, cwd=REPO_ROOT, stdin=subprocess.DEVNULL, pass_fds=[child_end.fileno()]
        )
    server.returncode = 0  # It is never waited for.
    atexit.register(parent_end.close)
    return parent_end


def run_fork_server(requests: socket.socket) -> None:
    """Run the fork server. Returns in each child, with its program's name and with `sys.argv` set.

    Each child has its own process group, as workers do. So a signal to the tests' group must not
    end the server before it has seen them exit and has stopped its children.
    """
    signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
    wake_reader, wake_writer = socket.socketpair()
    wake_reader.setblocking(False)
    wake_writer.setblocking(False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    signal.set_wakeup_fd(wake_writer.fileno())
    sockets_by_pid: dict[int, socket.socket] = {}
    while True:
        readable_sockets, _, _ = select.select([requests, wake_reader], [], [])
        if wake_reader in readable_sockets:
            wake_reader.recv(4096)
            report_exits(sockets_by_pid)
        if requests not in readable_sockets:
            continue
        request, fds, _, _ = socket.recv_fds(requests, REQUEST_BYTES_MAX, 4)
        if not request:  # The tests are over, or were killed.
            for pid in sockets_by_pid:
                os.kill(pid, signal.SIGKILL)
            sys.exit()
        pid = os.fork()
        if pid == 0:
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)
            for sock in (requests, wake_reader, wake_writer, *sockets_by_pid.values()):
                sock.close()
            set_up_child(request, fds)
            return
        os.setpgid(pid, pid)
        status_file, *stdio_fds = fds
        for fd in stdio_fds:
            os.close(fd)
        sockets_by_pid[pid] = socket.socket(fileno=status_file)
        sockets_by_pid[pid].send(array.array("i", [pid]).tobytes())


def report_exits(sockets_by_pid: dict[int, socket.socket]) -> None:
    while sockets_by_pid:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == 0:
            return
        with sockets_by_pid.pop(pid) as status_file:
            try:
                status_file.send(array.array("i", [os.waitstatus_to_exitcode(status)]).tobytes())
            except BrokenPipeError:
                continue  # The test is over, and sends no more requests.


def set_up_child(request: bytes, fds: list[int]) -> None:
    program, argv, preset, (directory, namespaces), environment = json.loads(request)
    for namespace in namespaces:
        enter_namespace(namespace)
    for target_fd, fd in zip((1, 2, 0), fds[1:], strict=False):
        os.dup2(fd, target_fd)
    for fd in fds:
        os.close(fd)
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    # Those of the server know what kind of file its own output is.
    sys.stdout = os.fdopen(1, "w", encoding="utf-8", closefd=False)
    sys.stderr = os.fdopen(2, "w", 1, encoding="utf-8", errors="backslashreplace", closefd=False)
    sys.argv = [program, *argv]
    if program == "dnslb":
        from dnslb.daemon import process

        process.EXIT_TIMEOUT_S = EXIT_S_MAX
    if preset:
        PRESETS[preset]()


def relax_leader_timeout() -> None:
    """Keep a leader through up to four seconds without contact, which a busy machine can cause."""
    from dnslb.election.raft.consensus import lease
    from dnslb.election.raft.status import local_alerts

    lease.TIMING_PROFILES["wan"] = lease.RaftTimings(
        election_s_min=4.0, election_s_max=6.0, heartbeat_s=0.25, lease_s=4.0
    )
    # Elections take three times as long as with the real profile.
    local_alerts.LEADERLESS_S *= 3


def disable_rate_limit() -> None:
    """Remove the rate limit on AutoDNS calls."""
    from dnslb.providers.autodns import rate_limit

    rate_limit.CALLS_PER_S_WITH_DAEMON = 1000.0


def send_warnings_early() -> None:
    """Notify of a warning after a second instead of a minute."""
    from dnslb.incidents import hold_down

    hold_down._HOLD_DOWN_S_BY_SEVERITY["warning"] = hold_down.SAMPLE_S


def complete_starts_early() -> None:
    """Count a start as complete after a second instead of a minute, with a steady leader."""
    from dnslb.daemon import process

    process.START_S = 1.0
    relax_leader_timeout()


PRESETS: dict[str, Callable[[], None]] = {
    "early-warnings": send_warnings_early,
    "short-starts": complete_starts_early,
    "steady": relax_leader_timeout,
    "unhurried": disable_rate_limit,
}


def main() -> int:
    import gc
    import importlib

    for module_name in sys.argv[2:]:
        importlib.import_module(module_name)
    if sys.argv[2:] == list(PRELOADED_MODULES):
        host_files.hide(os.getppid())
    gc.freeze()
    run_fork_server(socket.socket(fileno=int(sys.argv[1])))
    module_name, function_name = ENTRY_POINT_BY_PROGRAM[sys.argv[0]]
    return getattr(importlib.import_module(module_name), function_name)() or 0


if __name__ == "__main__":
    sys.exit(main())
