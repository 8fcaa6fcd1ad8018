"""Runs the Apprise worker. URLs are secrets, so they reach it only through a pipe."""

import json
import os
import subprocess
import sys
from collections.abc import Sequence

import msgspec
import trio

from dnslb.errors import LocalError
from dnslb.net.http.proxy import PROXY_VARIABLES
from dnslb.net.messaging.protocol import Failure, Message
from dnslb.net.messaging.services import MAIL, known_service
from dnslb.net.system.subprocesses import safe_environment
from dnslb.net.trust import TRUST_VARIABLES

WORKER_TIMEOUT_S = 30.0
MAIL_WORKER_TIMEOUT_S = 300.0
"""Each address gets its own mail, and a server may be slow to confirm each."""
# -P keeps the working directory out of the import path.
_WORKER_ARGV = (sys.executable, "-P", "-m", "dnslb.net.messaging.worker")
_INHERITED_VARIABLES = (*PROXY_VARIABLES, *TRUST_VARIABLES, "PYTHONPATH")


class WorkerError(LocalError):
    """The worker gave no result, which says nothing about the URLs."""


def validate_urls(urls: Sequence[str]) -> list[Failure | None]:
    """Return each URL's problem, if it has one. Blocks, sends nothing, and raises `WorkerError`."""
    try:
        result = subprocess.run(
            _WORKER_ARGV,
            input=json.dumps([urls, None, []]).encode(),
            capture_output=True,
            env=_environment(),
            timeout=WORKER_TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise WorkerError(f"Apprise did not finish within {WORKER_TIMEOUT_S:g} s") from None
    except OSError as error:
        raise WorkerError(f"Apprise cannot be started: {error.strerror}") from None
    return _parse_reply(result)


async def send_message(
    url: str, message: Message, reached_targets: Sequence[str] = ()
) -> Failure | None:
    """Send a message, and return None if the service accepted it.

    ``reached_targets`` is from the `Failure` of the previous attempt.
    """
    timeout_s = MAIL_WORKER_TIMEOUT_S if known_service(url) is MAIL else WORKER_TIMEOUT_S
    try:
        with trio.move_on_after(timeout_s):
            result = await trio.run_process(
                _WORKER_ARGV,
                stdin=json.dumps([[url], message, reached_targets]).encode(),
                capture_stdout=True,
                capture_stderr=True,
                env=_environment(),
                check=False,
                start_new_session=True,  # Ctrl-C at the terminal must reach only the daemon.
            )
            return _parse_reply(result)[0]
    except OSError as error:
        return Failure(f"failed (Apprise cannot be started: {error.strerror})")
    except WorkerError as error:
        return Failure(f"failed ({error})")
    return Failure(f"did not accept the message within {timeout_s:g} s")


def _environment() -> dict[str, str]:
    inherited = {name: os.environ[name] for name in _INHERITED_VARIABLES if name in os.environ}
    return safe_environment(os.environ) | inherited


def _parse_reply(result: subprocess.CompletedProcess[bytes]) -> list[Failure | None]:
    if result.returncode < 0:
        raise WorkerError(f"Apprise was killed by signal {-result.returncode}")
    if result.returncode:
        # Any other error could quote a URL.
        last_line = result.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        detail = f": {last_line}" if last_line.startswith("ModuleNotFoundError") else ""
        raise WorkerError(f"Apprise exited with {result.returncode}{detail}")
    return msgspec.json.decode(result.stdout, type=list[Failure | None])
