"""The common interface of the three leader election modes (``--election``).

It is implemented in `singleton`, `kubernetes` and `raft`. The rest of the daemon does not know
which mode is in use.
"""

from collections.abc import Mapping, Sequence

import trio

from dnslb.config.config import Config
from dnslb.control.handlers import ControlHandlers
from dnslb.election.interfaces import DaemonServices, SuccessorCandidates
from dnslb.errors import CommandRefused
from dnslb.model.command_stamp import Stamp
from dnslb.model.dns.records import Plan
from dnslb.model.election.cluster import Backup, MemberResponses
from dnslb.model.operator_commands import Command, CommandReply
from dnslb.model.state.applied_commands import RevisionTimeline
from dnslb.model.views.status import StatusAlert
from dnslb.model.votes.health import Report
from dnslb.net.clock import mono_s
from dnslb.ports import Alerts, Cluster, Elector, Fence, Operations, ReportSource, StateStore

_NEW_LEASE_WAIT_S = 5.0


class Coordinator:
    """Elects the instance that may write to DNS, stores its decisions, and tracks cluster
    membership.

    The default implementations suit an instance without peers. The call order is ``open``,
    ``serve``, ``store.run``, ``elector.run``, and at shutdown ``leave``, ``close_connections``,
    ``aclose``. A dry run calls neither ``elector.run`` nor ``leave``.
    """

    voters: tuple[str, ...] = ()
    """The members that vote on endpoint health, as known at startup.

    Later changes are reported through `DaemonServices.on_voters_changed`.
    """
    report_sources: tuple[ReportSource, ...] = ()
    """The sources that deliver health reports from other members."""
    polls_member_alerts = False
    """Whether the leader learns of the alerts that other instances put in `member_alerts`."""
    successors: SuccessorCandidates | None = None
    """The instances that could take over the lease; None for a singleton."""

    def __init__(
        self, daemon: DaemonServices, store: StateStore, elector: Elector, cluster: Cluster
    ) -> None:
        self._daemon = daemon
        self._serve_scope = trio.CancelScope()
        self.store = store
        self.elector = elector
        self.cluster = cluster
        self.revision_timeline = RevisionTimeline()
        """Kept up to date by the daemon. A Raft member has its own, which is not delayed."""

    # ------------------------------------------------------------------------------ lifecycle

    async def open(self) -> None:
        """Open sockets and read credentials, before anything else starts. Raises `DnslbError`."""
        await trio.lowlevel.checkpoint()

    async def serve(
        self,
        handlers: ControlHandlers,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Communicate with the other members until shut down or cancelled.

        ``handlers`` is the control API, which is offered to remote operators and members.
        """
        task_status.started()
        with self._serve_scope:
            await self._run()

    async def _run(self) -> None:
        """Run the election mode's background task, until `close_connections` cancels it."""

    def reload(self, config: Config) -> None:
        """Apply the settings that can change without a restart."""

    async def leave(self, *, clean: bool) -> None:
        """Release the lease before shutdown, handing it to another instance if there is one.

        ``clean`` means that every write finished without being cancelled, and that no more will
        start.
        """
        await self.elector.resign("stopping")

    def close_connections(self) -> None:
        """Close the connections to and from other members."""
        self._serve_scope.cancel()

    async def aclose(self) -> None:
        """Release the remaining resources.

        After this last call, another process may use the state directory.
        """
        await trio.lowlevel.checkpoint()

    # ------------------------------------------------------------------------- the right to write

    async def confirm_lease(self, plan: Plan) -> str | None:
        """Confirm that this instance still held the lease after ``plan`` was made.

        Returns None if it did, and otherwise the reason not to write. The check matters where
        another member could take the lease without this instance noticing.
        """
        return None

    def wrap_fence(self, fence: Fence) -> Fence:
        """Wrap ``fence`` so that it also compares each zone's ownership marker with the markers
        that the cluster has seen before.
        """
        return fence

    # -------------------------------------------------------------------------- the other members

    @property
    def member_alerts(self) -> Alerts:
        """The registry for alerts about this instance; other members also show them if possible."""
        return self._daemon.alerts

    @property
    def could_lead(self) -> bool:
        """Whether this instance would take the lease and write if it were handed over now."""
        return True

    def was_named_leader(self, term: int) -> bool:
        """Return whether an operator chose this instance by name as the leader of ``term``."""
        return False

    async def stamp(self, age_s: float, timeout_s: float, local: Operations) -> Stamp | None:
        """Stamp a command where it will run: on ``local`` or on the leader.

        See `dnslb.ports.Operations.stamp`.
        """
        issued_at = mono_s() - age_s
        # The status shows a new lease a moment late. A command that ran unstamped meanwhile would
        # count as issued on its arrival, and could undo a later one.
        with trio.move_on_after(min(timeout_s, _NEW_LEASE_WAIT_S)):
            status = local.status
            while self.cluster.view().role == "leader" and status.value.lease is None:
                await status.wait_changed(status.revision)
        stamp = await local.stamp(mono_s() - issued_at, timeout_s)
        return stamp and self.revision_timeline.backdate(stamp)

    async def perform(self, command: Command, timeout_s: float) -> CommandReply:
        """Run an operator command, locally or on the leader. Raises `CommandRefused`."""
        return await self._daemon.execute_command(command, timeout_s)

    async def forward_read(self, path: str, parameters: Mapping[str, str]) -> bytes | None:
        """Forward a control API read to the leader; return None if this instance should respond
        itself.

        Raises `CommandRefused` if the leader is unreachable.
        """
        return None

    async def query_members(self, path: str, parameters: Mapping[str, str]) -> MemberResponses:
        """Send a control API read to every other member, and return each member's own response."""
        return MemberResponses({}, {})

    async def query_member(self, member: str, path: str, parameters: Mapping[str, str]) -> bytes:
        """Return one other member's own response. Raises `CommandRefused` if there is none."""
        raise CommandRefused("this instance has no connection to other instances")

    async def query_receivers(self) -> dict[str, bool | None]:
        """Return whether each other member has a [notify] receiver; None if it does not respond."""
        return {}

    async def take_backup(self) -> Backup:
        """Return a backup of the stored state that can be restored elsewhere.

        Raises `CommandRefused`.
        """
        advice = "to back up this instance, see docs/operations/upgrading.md"
        raise CommandRefused(f"snapshots require --election raft; {advice}")

    def share_report(self, report: Report) -> None:
        """Forward a health report that this instance received to the other members."""

    @property
    def shared_reports(self) -> tuple[Report, ...]:
        """The latest health report of each agent that was forwarded by other members."""
        return ()

    def share_alerts(self, alerts: Sequence[StatusAlert]) -> None:
        """Send these alerts to the other members to display, while this instance is the leader."""

    def unchecked_alert_reason(self, kind: str, subject: str) -> str:
        """Return why the cluster cannot evaluate an alert that has just ended, or "" if it can."""
        return ""
