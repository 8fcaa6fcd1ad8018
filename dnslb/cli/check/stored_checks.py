"""Lets ``dnslb check`` judge bare addresses by the checks that the running daemon has stored.

Detecting them afresh would accept whatever the servers return now, also during an outage.
"""

from __future__ import annotations

import os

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
from dnslb.model.balancers.auto_checks import AutoCheck, is_applicable

_WAIT_S_MAX = 3.0


async def fetch_stored_checks(config: Config) -> tuple[dict[str, AutoCheck], list[str]]:
    """Return the daemon's website checks that apply to ``config``, by name, and any warning."""
    lbs = {lb.name: lb for lb in config.loadbalancers if lb.auto_checks.servers}
    if not lbs or not await trio.to_thread.run_sync(os.path.exists, socket := find_socket(config)):
        return {}, []
    try:
        with trio.fail_after(_WAIT_S_MAX):
            messages = (await call_control_api(socket, "/detected-checks")).body
    except (DaemonNotRunning, UnknownToDaemon):  # Before an upgrade, the daemon lacks the route.
        return {}, []
    except (LocalError, CommandRefused, trio.TooSlowError) as error:
        reason = str(error) or f"no response within {_WAIT_S_MAX:g} s"
        warning = (
            f"cannot get the daemon's auto-detected checks ({reason}); they were detected again, "
            "and may pass a response that the daemon rejects"
        )
        return {}, [warning]
    checks = {message["lb"]: _to_check(message) for message in messages}
    return {
        name: check
        for name, check in checks.items()
        if name in lbs
        and check.protocol != "tcp"
        and is_applicable(check, lbs[name].auto_checks.servers[0].monitor)
    }, []


def _to_check(message: DetectedCheck) -> AutoCheck:
    return AutoCheck(
        message["protocol"],
        message["port"],
        message["status"],
        message["redirect"],
        message["unverified"],
    )
