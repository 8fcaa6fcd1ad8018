"""Stamps an operator's command on arrival, and runs it for as long as its client is there."""

import secrets
from collections.abc import Awaitable, Callable

import trio
from msgspec import structs

from dnslb.control.request_parsing import parse_command_parameters
from dnslb.errors import CommandRefused, NoLeader
from dnslb.model.command_stamp import earliest_stamp
from dnslb.model.operator_commands import Command, CommandReply
from dnslb.model.views.status import ControllerStatus
from dnslb.net.clock import mono_s
from dnslb.net.http.messages import ServerRequest
from dnslb.ports import Cluster, Operations

DISCONNECT_POLL_INTERVAL_S = 0.2
_DISCONNECT_REASON = "the client has disconnected"


async def run_command(
    request: ServerRequest,
    command: Command,
    timeout_s: float,
    *,
    arrived_mono: float,
    operations: Operations,
    cluster: Cluster,
) -> CommandReply:
    """Run the command of ``request``, unless its client goes first. Raises `CommandRefused`."""
    client_command_id, client_stamp, age_s = parse_command_parameters(request.parameters)
    if command.kind == "ack":
        _require_open_incident(command.subjects[0], operations.status.value)

    async def stamp_and_perform() -> CommandReply:
        stamp = await operations.stamp(age_s + mono_s() - arrived_mono, timeout_s)
        if stamp is None and not operations.status.value.dry_run:
            _require_leader(cluster)
        # A request may have waited unread for any time. Its stamp is right only if the client was
        # still there when it was made (`drains.md` 5.9).
        if await request.has_left():
            raise CommandRefused(_DISCONNECT_REASON)
        command_id = client_command_id or (secrets.token_hex(8) if stamp else "")
        stamped_command = structs.replace(
            command, id=command_id, stamp=earliest_stamp(client_stamp, stamp)
        )
        remaining_s = max(timeout_s - int(mono_s() - arrived_mono), min(timeout_s, 1.0))
        return await operations.perform(stamped_command, remaining_s)

    return await _run_while_connected(request, stamp_and_perform)


def _require_open_incident(incident_id: str, status: ControllerStatus) -> None:
    """Refuse an unknown id here, since the leader lacks the incidents local to a follower."""
    if all(incident.id != incident_id for incident in status.incidents):
        raise CommandRefused(
            f"no open incident has the id {incident_id[:40]!r} on this instance; dnslbctl status "
            "lists the open ones"
        )


def _require_leader(cluster: Cluster) -> None:
    cluster_view = cluster.view()
    if cluster_view.leader is None and cluster_view.role == "removed":
        raise NoLeader(
            "this instance was removed from its cluster, so nothing was changed; "
            "run the command on a current member"
        )
    if cluster_view.leader is None:
        raise NoLeader("no leader is known, so the command cannot run; nothing was changed")


async def _run_while_connected(
    request: ServerRequest, action: Callable[[], Awaitable[CommandReply]]
) -> CommandReply:
    outcome: CommandReply | Exception = CommandRefused(_DISCONNECT_REASON)

    async def watch_connection() -> None:
        await trio.sleep(DISCONNECT_POLL_INTERVAL_S)
        while not await request.has_left():  # noqa: ASYNC110 - trio cannot wait for a hangup alone
            await trio.sleep(DISCONNECT_POLL_INTERVAL_S)
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch_connection)
        try:
            outcome = await action()
        except Exception as error:  # noqa: BLE001 - raised again below, outside an exception group
            outcome = error
        nursery.cancel_scope.cancel()
    if isinstance(outcome, Exception):
        raise outcome
    return outcome
