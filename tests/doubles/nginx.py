"""Runs Debian's nginx on loopback, as a single process with a configuration of the test's own.

With one process, one signal crashes the server. That also limits it to 512 connections.
"""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

from tests.patience import poll_attempts
from tests.programs import require_program
from tests.system.faults.network import HOST_NETNS, NetNamespace
from tests.system.ports import free_port

_TEMP_PATH_KINDS = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")


def free_ports(count: int) -> list[int]:
    """Return distinct TCP ports that are unused on 127.0.0.1, and reserved for this process."""
    return [free_port() for _ in range(count)]


@contextlib.contextmanager
def running_nginx(
    directory: Path, http_block: str, netns: NetNamespace = HOST_NETNS
) -> Iterator[subprocess.Popen[bytes]]:
    """Run nginx with ``http_block`` as the content of its http block, and wait until it listens.

    Relative paths refer to ``directory``, which also gets access.log and error.log. Skips the test
    if nginx is not installed.
    """
    program = require_program("nginx")
    config, pid_file, log = (directory / name for name in ("nginx.conf", "nginx.pid", "error.log"))
    temp_directives = " ".join(f"{kind}_temp_path {kind}_temp;" for kind in _TEMP_PATH_KINDS)
    config.write_text(
        f"daemon off; master_process off; pid {pid_file}; error_log {log}; events {{}}\n"
        f"http {{ access_log access.log; {temp_directives}\n{http_block}\n}}\n"
    )
    pid_file.unlink(missing_ok=True)
    command = [*netns.command, program, "-p", directory, "-e", log, "-c", config]
    with subprocess.Popen(command) as process:
        try:
            for _ in poll_attempts():
                assert process.poll() is None, log.read_text()
                if pid_file.exists():  # written after the listening sockets are open
                    break
            assert pid_file.exists(), "nginx did not start"
            yield process
        finally:
            process.kill()
