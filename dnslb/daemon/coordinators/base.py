"""The interface of the three elections (``-election``).

Implemented by `singleton_coordinator`, `kubernetes_coordinator` and `raft_coordinator`. The rest of
the daemon does not know which of them it has.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import trio

from dnslb.config.config import Config
from dnslb.control.handlers import Handlers
from dnslb.election.interfaces import Successors, Surroundings
from dnslb.errors import CommandRefused
from dnslb.model.cluster import Backup, MemberAnswers
from dnslb.model.health import Report
from dnslb.model.operator_commands import Command, CommandReply
from dnslb.model.records import Plan
from dnslb.model.status import Attention
from dnslb.ports import Alerts, Cluster, Elector, Fence, Source, StateStore


class Coordinator:
    """Decides who may write, stores the decisions, and knows the members.

    The defaults are those of an instance that talks to no other. Calls come in this order:
    ``open``, ``serve``, ``store.run``, ``elector.run``; ``leave``, ``shut``, ``aclose``. A dry run
    calls neither ``elector.run`` nor ``leave``.
    """

    voters: tuple[str, ...] = ()
    """Members that vote on the health of endpoints, as known at the start; later changes go to
    `Surroundings.voters`."""
    sources: tuple[Source, ...] = ()
    """Where reports from other members come in."""
    own_alerts: frozenset[str] = frozenset()
    """Kinds of alerts about this instance that another one may not know."""
    successors: Successors | None = None
    """Who could take over the lease; None for a singleton."""

    def __init__(
        self, daemon: Surroundings, store: StateStore, elector: Elector, cluster: Cluster
    ) -> None:
        self._daemon = daemon
        self.store = store
        self.elector = elector
        self.cluster = cluster

    # ------------------------------------------------------------------------------- its life

    async def open(self) -> None:
        """Opens sockets and reads credentials, before anything else begins. Raises `DnslbError`."""
        await trio.lowlevel.checkpoint()

    async def serve(
        self, handlers: Handlers, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Talks to other members, until shut or cancelled. ``handlers``: the control API, for
        people and members elsewhere."""
        await trio.lowlevel.checkpoint()
        task_status.started()

    def reload(self, config: Config) -> None:
        """Puts into force what can change without a restart."""

    async def leave(self, *, clean: bool) -> None:
        """Gives up the lease before a stop, to another instance if there is one. ``clean``: every
        write has ended by itself, and none will begin."""
        await self.elector.resign("stopping")

    def shut(self) -> None:
        """Ends the connections to and from other members."""

    async def aclose(self) -> None:
        """Called last. Another process may use the state directory from now on."""
        await trio.lowlevel.checkpoint()

    # ------------------------------------------------------------------------- the right to write

    async def confirm(self, plan: Plan) -> str | None:
        """Makes sure that the lease was still ours after the plan was made, if another member could
        have taken it without our knowledge. Returns a sentence if it was not."""
        return None

    def guard(self, fence: Fence) -> Fence:
        """``fence``, with additional checks by what the members know of zone markers."""
        return fence

    # -------------------------------------------------------------------------- the other members

    @property
    def member_alerts(self) -> Alerts:
        """For alerts about this instance that the other members should show too, if they can."""
        return self._daemon.alerts

    @property
    def could_lead(self) -> bool:
        """Whether this instance would take the lease and write if it were handed over now."""
        return True

    async def perform(self, command: Command, timeout_s: float) -> CommandReply:
        """Carries out an operator's command, here or at the leader. Raises `CommandRefused`."""
        return await self._daemon.perform(command, timeout_s)

    async def read(self, path: str, parameters: Mapping[str, str]) -> bytes | None:
        """The answer of the leader's control API; None if this instance has to answer. Raises
        `CommandRefused` if the leader cannot be asked."""
        return None

    async def read_members(self, path: str, parameters: Mapping[str, str]) -> MemberAnswers:
        """What the control API of each other member answers by itself."""
        return MemberAnswers({}, {})

    async def snapshot(self) -> Backup:
        """The stored state as a file, to be restored elsewhere. Raises `CommandRefused`."""
        raise CommandRefused(
            "only a raft cluster has snapshots; see docs/upgrading.md for backups of this instance"
        )

    def share_report(self, report: Report) -> None:
        """Sends a report that reached this instance to the other members."""

    @property
    def shared_reports(self) -> tuple[Report, ...]:
        """The newest report of each agent that came from other members."""
        return ()

    def share_attention(self, rows: Sequence[Attention]) -> None:
        """Lets the other members show these rows, too, while this instance leads."""
