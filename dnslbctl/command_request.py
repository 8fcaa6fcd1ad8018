"""Builds the request for a command that changes state, and sends it to the daemon."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

from dnslbctl import cli, output
from dnslbctl.client import Client, Deadline, NoLeader, Reply, Unreached
from dnslbctl.session import COMMAND_TIMEOUT_S, CommandSession

if TYPE_CHECKING:
    from dnslb.api import messages

WAIT_TIMEOUT_S = 600.0
RETRY_S = 0.5


def send_command(
    session: CommandSession, kind: str, subjects: list[str], *, wait: bool = False, **fields: object
) -> messages.CommandReply:
    """Send one command with the session's options, and return the daemon's reply.

    With `wait`, the daemon replies only once the change has propagated. Raises `Failed`.
    """
    call, client = session.call, session.command_client()
    timeout_s = call.seconds("--timeout", WAIT_TIMEOUT_S if wait else COMMAND_TIMEOUT_S)
    # With --wait, a second request waits for DNS, and --timeout is meant for that one. Cap this
    # first request at the normal command timeout.
    if call.has("--wait") and not wait:
        timeout_s = min(timeout_s, COMMAND_TIMEOUT_S)
    request = {"kind": kind, "subjects": subjects, "timeout": timeout_s, **fields}
    if reason := call.given.get("--reason"):
        request["reason"] = reason
    if lb := call.given.get("--lb"):
        request["lb"] = lb
    if (length := call.given.get("--for")) and length != cli.FOREVER:
        request["for_seconds"] = cli.duration_s(length)
    if call.has("--yes"):
        request["insist"] = True
    if wait:
        reply = _post_with_retries(session, client, {**request, "wait": True}, timeout_s)
    else:
        reply = client.post("/commands", request, timeout_s)
    value: messages.CommandReply = reply.value
    return value


def show_reply(session: CommandSession, reply: messages.CommandReply) -> None:
    session.show(reply, lambda: map(output.sanitize, reply["sentences"]))


def _post_with_retries(
    session: CommandSession, client: Client, request: dict[str, object], timeout_s: float
) -> Reply:
    """Send a --wait command, retrying until the timeout if the leader or daemon goes away.

    Retrying is safe because the commands that support --wait are idempotent.
    """
    deadline = Deadline(timeout_s - session.elapsed_s)
    while True:
        try:
            left_s = max(deadline.left_s, RETRY_S)
            return client.post("/commands", {**request, "timeout": left_s}, left_s)
        except (Unreached, NoLeader):
            if deadline.left_s <= RETRY_S:
                raise
        time.sleep(RETRY_S)
        with contextlib.suppress(Unreached, NoLeader):
            client = session.renewed().command_client()
