"""Builds the request for a command that changes state, and sends it to the daemon."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING

from dnslbctl import cli
from dnslbctl.client import Broken, Deadline, NoLeader, Reply, Unreached
from dnslbctl.connection.issued_command import IssuedCommand
from dnslbctl.connection.session import COMMAND_TIMEOUT_S, CommandSession
from dnslbctl.text import output

if TYPE_CHECKING:
    from dnslb.api import messages

WAIT_TIMEOUT_S = 600.0
RETRY_S = 0.5


def send_command(
    session: CommandSession,
    kind: str,
    subjects: list[str],
    *,
    wait: bool = False,
    issued: IssuedCommand | None = None,
    **fields: object,
) -> messages.CommandReply:
    """Send one command with the session's options, and return the daemon's reply.

    With `wait`, the daemon replies only once the change has propagated. Pass the same `issued` to
    wait for a command that was sent before. Raises `Failed`.
    """
    call = session.call
    timeout_s = call.seconds("--timeout", WAIT_TIMEOUT_S if wait else COMMAND_TIMEOUT_S)
    # With --wait, a second request waits for DNS, and --timeout is meant for that one. Cap this
    # first request at the normal command timeout.
    if call.has("--wait") and not wait:
        timeout_s = min(timeout_s, COMMAND_TIMEOUT_S)
    request: dict[str, object] = {"kind": kind, "subjects": subjects, **fields}
    if reason := call.options.get("--reason"):
        request["reason"] = reason
    if lb := call.options.get("--lb"):
        request["lb"] = lb
    if (duration := call.options.get("--for")) and duration != cli.FOREVER:
        request["for_seconds"] = cli.duration_s(duration)
    if call.has("--yes"):
        request["insist"] = True
    if wait:
        request["wait"] = True
    issued = issued or IssuedCommand(session.elapsed_s)
    value: messages.CommandReply = _post_with_retries(session, issued, request, timeout_s).value
    return value


def show_reply(session: CommandSession, reply: messages.CommandReply) -> None:
    session.show(reply, lambda: map(output.sanitize, reply["sentences"]))


def _post_with_retries(
    session: CommandSession, command: IssuedCommand, request: dict[str, object], timeout_s: float
) -> Reply:
    """Send a command, retrying until the timeout if the leader or daemon goes away.

    A retry of a command that was applied only waits for the outcome. Without --wait, a command is
    retried only with --leader, where another member can take it.
    """
    client, should_wait = session.command_client(), "wait" in request
    deadline = Deadline(timeout_s - (session.elapsed_s if should_wait else 0.0))
    left_s = max(deadline.left_s, RETRY_S) if should_wait else timeout_s
    unconfirmed_error = None
    while True:
        try:
            return command.post(client, {**request, "timeout": left_s}, left_s)
        except (Unreached, NoLeader) as error:
            is_safe = isinstance(error, NoLeader) or command.stamp is not None
            if not (should_wait or (is_safe and session.call.has("--leader"))):
                raise
            # A later "nothing was changed" is true only of that attempt.
            unconfirmed_error = error if isinstance(error.__cause__, Broken) else unconfirmed_error
            if deadline.left_s <= RETRY_S:
                raise unconfirmed_error or error from None
        time.sleep(RETRY_S)
        with contextlib.suppress(Unreached, NoLeader):
            client = session.new_session().command_client()
        left_s = max(deadline.left_s, RETRY_S)
