"""Lets ``dnslb check`` judge endpoints by what the daemon and its agent have stored.

Starting afresh would accept whatever the servers return now, also during an outage.
"""

import os
from typing import NamedTuple

import trio

from dnslb.api.messages import DetectedCheck
from dnslb.cli.framework.control_client import (
    DaemonNotRunning,
    UnknownToDaemon,
    call_control_api,
    find_socket,
)
from dnslb.config.config import Config
from dnslb.errors import CommandRefused, LocalError
from dnslb.model.balancers.auto_checks.detected import AutoCheck, is_applicable
from dnslb.sources.prober.agent_memory import AgentMemory

_WAIT_S_MAX = 3.0


class StoredChecks(NamedTuple):
    """The running daemon's auto-detected checks, and their failures."""

    checks: dict[str, AutoCheck]
    """The website checks that apply to the configuration, by name."""
    failures: dict[tuple[str, str], str]
    """Why an address is down, by name and address."""
    warnings: list[str]


async def fetch_stored_checks(config: Config) -> StoredChecks:
    """Query the daemon, if it is running and ``config`` has bare addresses."""
    lbs = {lb.name: lb for lb in config.loadbalancers if lb.auto_checks.servers}
    if not lbs or not await trio.to_thread.run_sync(os.path.exists, socket := find_socket(config)):
        return StoredChecks({}, {}, [])
    try:
        with trio.fail_after(_WAIT_S_MAX):
            messages = (await call_control_api(socket, "/detected-checks")).body
    except DaemonNotRunning, UnknownToDaemon:  # Before an upgrade, the daemon lacks the route.
        return StoredChecks({}, {}, [])
    except (LocalError, CommandRefused, trio.TooSlowError) as error:
        reason = str(error) or f"no response within {_WAIT_S_MAX:g} s"
        warning = (
            f"cannot get the daemon's auto-detected checks ({reason}); they were detected again, "
            "and may pass a response that the daemon rejects"
        )
        return StoredChecks({}, {}, [warning])
    checks = {message["lb"]: _to_check(message) for message in messages}
    applicable_checks = {
        name: check
        for name, check in checks.items()
        if name in lbs
        and check.protocol != "tcp"
        and is_applicable(check, lbs[name].auto_checks.servers[0].monitor)
    }
    failures = {
        (message["lb"], address): reason
        for message in messages
        for address, reason in message["down"].items()
    }
    return StoredChecks(applicable_checks, failures, [])


def read_agent_memory(config: Config) -> tuple[AgentMemory, list[str]]:
    """Return what the daemon's agent has stored, and a warning if this user may not read that."""
    directory = config.state_dir
    if os.access(directory, os.X_OK):
        return AgentMemory(directory), []
    warning = (
        f"no permission to read the agent's earlier results in {directory}, so a check may pass "
        "that the daemon fails; run dnslb check as the daemon's user"
    )
    return AgentMemory(), [warning] if os.path.exists(directory) else []


def _to_check(message: DetectedCheck) -> AutoCheck:
    return AutoCheck(
        message["protocol"],
        message["port"],
        message["status"],
        message["redirect"],
        message["unverified"],
    )
