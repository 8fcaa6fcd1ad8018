"""As PID 1 in a container, dnslb forwards signals, passes on the exit code and reaps orphans."""

import os
import subprocess
import sys

import pytest

from tests.patience import WAIT_TIMEOUT_S
from tests.programs import require_program

UNSHARE_COMMAND = ("unshare", "--user", "--map-root-user", "--pid", "--fork", "--mount-proc")
WORKLOAD_SCRIPT = """
import os, signal, subprocess, sys, time
from dnslb.cli.pid1 import fork_and_act_as_init

assert os.getpid() == 1
fork_and_act_as_init()
assert os.getpid() != 1
orphan = subprocess.check_output(["sh", "-c", "sleep 0.1 >/dev/null & echo $!"], text=True).strip()
while os.path.exists(f"/proc/{orphan}"):
    time.sleep(0.01)  # for ever, were it not reaped
assert subprocess.run(["sh", "-c", "exit 3"]).returncode == 3
signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))
os.kill(1, signal.SIGTERM)
time.sleep(60)
"""


@pytest.fixture(autouse=True)
def require_namespaces() -> None:
    require_program("unshare")
    if subprocess.run([*UNSHARE_COMMAND, "true"], check=False).returncode != 0:
        pytest.skip("cannot create a PID namespace: run as root with CAP_SYS_ADMIN")


def run_as_pid_1(code: str, *args: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [*UNSHARE_COMMAND, sys.executable, "-c", code, *args],
        env={**os.environ, "PYTHONPATH": os.getcwd()},
        capture_output=True,
        text=True,
        timeout=WAIT_TIMEOUT_S,
        check=False,
    )


def test_pid_1_forwards_signals_and_reaps_orphans() -> None:
    result = run_as_pid_1(WORKLOAD_SCRIPT)
    assert (result.returncode, result.stderr) == (7, "")


@pytest.mark.slow
def test_exit_code_of_dnslb_is_preserved_as_pid_1() -> None:
    code = "from dnslb.cli.main import cli; cli()"
    assert run_as_pid_1(code, "--version").stdout.startswith("dnslb ")
    assert run_as_pid_1(code, "nonsense").returncode == 1
