"""Makes a process that runs scenarios repeatable, and keeps it away from real services."""

import os
import sys

ENV_OVERRIDES = {
    "PYTHONHASHSEED": "0",  # The order of sets decides the order in which some tasks start.
    "AWS_ACCESS_KEY_ID": "AKIDEXAMPLE",
    "AWS_SECRET_ACCESS_KEY": "not-a-real-key",
    "AWS_EC2_METADATA_DISABLED": "true",
    "AWS_CONFIG_FILE": os.devnull,
    "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
}
INHERITED_ENV_VARS = (
    "PATH",
    "PYTHONPATH",
    "PYTHONPYCACHEPREFIX",
    "PYTHONDONTWRITEBYTECODE",
    "TMPDIR",
)


def restart_in_fixed_environment() -> None:
    if any(os.environ.get(name) != value for name, value in ENV_OVERRIDES.items()):
        inherited_vars = {
            name: os.environ[name] for name in INHERITED_ENV_VARS if name in os.environ
        }
        os.execve(sys.executable, sys.orig_argv, inherited_vars | ENV_OVERRIDES)


def forbid_real_io(event: str, arguments: tuple[object, ...]) -> None:
    if event in ("socket.connect", "socket.sendto", "subprocess.Popen"):
        raise AssertionError(f"the simulation has no stand-in for {event}{arguments}")
