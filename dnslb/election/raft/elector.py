"""Publishes the Raft leader's lease to the daemon, and handles resignation and leadership transfer.

Before another member is asked to take over, all DNS writes have finished and no new one can start
in this term. A lease that was given up is never regained in the same term (`leadership.md` 1.5).
"""

import math
from collections import deque
from collections.abc import Awaitable, Callable, Sequence

import trio

from dnslb.election.interfaces import DnsWriters, EventRecorder
from dnslb.election.raft.consensus.core import RaftMember
from dnslb.election.raft.node import RaftNode
from dnslb.election.resignation_backoff import ResignationBackoff
from dnslb.errors import CommandRefused, NoLeader
from dnslb.model.election.lease import FencingToken, Lease
from dnslb.net.clock import move_deadline
from dnslb.ports import PublishLease

CATCH_UP_TIMEOUT_S = 2.0
PREFERRED_SUCCESSOR_WAIT_S = 0.5
"""How long a transfer waits for the best successor to catch up before it also tries the others."""
LEAVE_TIMEOUT_S = 1.2
UNSTABLE_LOSSES = 8
UNSTABLE_WINDOW_S = 10.0
"""The lease counts as unstable if a leader loses it this many times within this many seconds."""
NO_LEASE_S_MAX = 5.0
"""If a leader has had no lease for this long, its lease counts as unstable.

A newly elected leader normally gets its lease sooner.
"""
LEASE_WAIT_S_MAX = 3.0
"""How long an operator command waits for a newly elected leader to get its lease.

The new lease starts only after the previous leader's lease has expired.
"""


class RaftElector:
    """Implements `dnslb.ports.Elector` on top of a `RaftNode`.

    Call `after_event` after each event of the node, in the same turn of the event loop, so that a
    lost lease is published before anything else runs. ``nonce`` identifies this process in fencing
    tokens. ``rank_successors`` returns the voters that could take over, best first.
    """

    def __init__(
        self,
        node: RaftNode,
        dns_writers: DnsWriters,
        *,
        owner_id: str,
        nonce: str,
        record_event: EventRecorder,
        rank_successors: Callable[[], Awaitable[list[str]]],
    ) -> None:
        self.rank_successors = rank_successors
        self._node = node
        self._dns_writers = dns_writers
        self._owner_id = owner_id
        self._nonce = nonce
        self._log = record_event
        self._publish_lease: PublishLease | None = None
        self._published_lease: Lease | None = None
        self._lease_loss_times: deque[float] = deque(maxlen=UNSTABLE_LOSSES)
        self._no_lease_since_mono = math.inf
        self._last_token: FencingToken | None = None
        # The term in which this leader resigned, or -1.
        self._resigned_term = -1
        # If this leader has given up its lease, the time at which it also gives up the Raft
        # leadership, so that a new term can start.
        self._step_down_at = math.inf
        self._resignation_backoff = ResignationBackoff()
        self._sleep_scope = trio.CancelScope()
        self._transfer_lock = trio.Lock()
        self.interruption_count = 0
        """How often the lease was lost, or a leadership transfer was begun."""
        self.designated_term = -1
        """The last term for which an operator named this member as the leader."""

    @property
    def stable_lease(self) -> Lease | None:
        """The lease, unless it has expired or the leadership is being transferred."""
        lease = None if self._transfer_lock.locked() else self._published_lease
        return lease if lease and lease.is_valid_at(self._node.clock.now().boot) else None

    @property
    def _member(self) -> RaftMember:
        return self._node.member

    def on_designated(self, term: int) -> None:
        """Record that an operator named this member as the leader for ``term``."""
        self.designated_term = term

    def after_event(self) -> None:
        """Publish the lease to the daemon if it has changed."""
        lease = self._refresh_lease()
        if self._publish_lease is not None and lease != self._published_lease:
            is_planned = self._transfer_lock.locked()
            if lease is None and not is_planned and self._is_leader_in(self._member.term):
                self._lease_loss_times.append(self._node.clock.now().mono)
            self.interruption_count += lease is None
            self._published_lease = lease
            self._publish_lease(lease)
        if self._resigned_term >= 0 and self._member.term != self._resigned_term:
            self._resigned_term = -1
            self._step_down_at = math.inf
        if lease is not None or self._member.role != "leader" or self._resigned_term >= 0:
            self._no_lease_since_mono = math.inf
        elif self._no_lease_since_mono == math.inf:
            self._no_lease_since_mono = self._node.clock.now().mono

    def is_lease_unstable(self) -> bool:
        """Return whether this leader often lacks a lease because its quorum is too slow."""
        now = self._node.clock.now().mono
        loss_times = self._lease_loss_times
        is_frequent = len(loss_times) == UNSTABLE_LOSSES and now - loss_times[0] < UNSTABLE_WINDOW_S
        return self._member.role == "leader" and (
            is_frequent or now - self._no_lease_since_mono > NO_LEASE_S_MAX
        )

    def _refresh_lease(self) -> Lease | None:
        """Return the current lease, and schedule a wake-up for when it starts or expires."""
        member = self._member
        interval = member.lease()
        due_mono = math.inf
        lease = None
        if interval is not None and member.term != self._resigned_term:
            now = self._node.clock.now()
            if interval.contains(now.boot):
                lease = Lease(member.id, self._fencing_token(member), interval.ends_at)
                due_mono = now.mono + (interval.ends_at - now.boot)
            elif now.boot < interval.begins_at:
                due_mono = now.mono + (interval.begins_at - now.boot)
        move_deadline(self._sleep_scope, min(due_mono, self._step_down_at))
        return lease

    def _fencing_token(self, member: RaftMember) -> FencingToken:
        """Return the fencing token for the current Raft term.

        The token stays the same throughout a term. If the cluster's epoch changes during the term,
        the new epoch is used only from the next term on.
        """
        if self._last_token is None or self._last_token.term != member.term:
            epoch = member.committed_configuration.epoch
            self._last_token = FencingToken(self._owner_id, epoch, member.term, self._nonce)
        return self._last_token

    async def run(self, publish_lease: PublishLease) -> None:
        self._publish_lease = publish_lease
        while True:
            self._sleep_scope = trio.CancelScope()
            self.after_event()
            with self._sleep_scope:
                await trio.sleep_forever()
            if self._node.clock.now().mono >= self._step_down_at:
                self._step_down_at = math.inf
                self._node.step_down()

    async def wait_for_lease(self) -> None:
        """Wait until this leader has a lease, or clearly will not get one soon."""
        await trio.lowlevel.checkpoint()
        with trio.move_on_after(LEASE_WAIT_S_MAX):
            while self._published_lease is None and self._is_leader_in(self._member.term):
                if self._member.term == self._resigned_term:
                    return
                await self._node.wait_event()

    async def resign(self, reason: str) -> None:
        """Give up the lease for the rest of this term, and step down after a backoff.

        This or another member can then try again in a new term.
        """
        await trio.lowlevel.checkpoint()
        member = self._member
        now = self._node.clock.now()
        if member.role != "leader" or self._resigned_term == member.term:
            return
        backoff_s, text = self._resignation_backoff.record_resignation(reason, now.mono)
        # Until the backoff ends, this member stays the leader, but without a lease.
        self._resigned_term = member.term
        self._step_down_at = now.mono + backoff_s
        self._log("resigned", text, term=member.term)
        self.after_event()

    async def confirm_leadership(self, since_boot: float) -> str | None:
        """Confirm leadership before a DNS write; return None, or why the write must not be sent.

        A quorum must have acknowledged a heartbeat that was sent after ``since_boot``
        (`leadership.md` 1.8). Replicating the decision usually provides that; otherwise an extra
        heartbeat is sent.
        """
        member = self._member
        if member.confirmed_heartbeat_sent_boot > since_boot:
            await trio.lowlevel.checkpoint()
            return None
        try:
            if await self._node.verify_leader(member.settings.timings.lease_s):
                return None
        except CommandRefused as refusal:
            return f"not sent: {refusal}"
        return (
            f"not sent: a majority of voters did not confirm in time that {member.id} is still the "
            "leader"
        )

    # ------------------------------------------------------------------------------ handing over

    async def hand_over(self, target: str | None) -> tuple[str, int]:
        """Transfer the leadership, and return the new leader and its term.

        If ``target`` is None, the best-ranked voter is chosen. Raises `CommandRefused` if the
        transfer fails; either this member or another one may then be the leader.
        """
        targets = await self.rank_successors() if target is None else [target]
        async with self._transfer_lock:
            self.interruption_count += 1
            return await self._hand_over_to_one_of(targets)

    async def hand_over_with_reason(self, target: str | None, reason: str) -> None:
        """Transfer the leadership as `hand_over` does, and log the transfer with its reason."""
        successor, term = await self.hand_over(target)
        self._log("transfer", f"leadership transferred to {successor} (term {term}): {reason}")

    async def _hand_over_to_one_of(self, targets: Sequence[str]) -> tuple[str, int]:
        member = self._member
        timings = self._member.settings.timings
        if member.role != "leader":
            raise CommandRefused(f"{member.id} is no longer the leader.")
        if member.configuration.voters == {member.id}:
            raise CommandRefused(f"{member.id} is the only voter, so no member can take over.")
        term = member.term
        lease = self._published_lease
        try:
            if lease is not None:
                await self._dns_writers.quiesce(lease.token)
            successor = await self._start_transfer(targets, term)
        except BaseException:
            if self._is_leader_in(term):
                member.transfer.freeze_reason = None
            if lease is not None:
                self._dns_writers.resume(lease.token)
            raise
        with trio.move_on_after(2 * timings.election_s_max):
            while member.leader in (None, member.id) or member.term == term:
                await self._node.wait_event()
            assert member.leader is not None
            return member.leader, member.term
        raise NoLeader(
            f"The leadership transfer to {successor} started, but no new leader is elected "
            f"yet. Check `dnslbctl status`, and try again if {successor} has not taken over."
        )

    async def _start_transfer(self, targets: Sequence[str], term: int) -> str:
        """Block new proposals until the successor has the whole log, then tell it to start an
        election.

        This member's lease ends in the same turn of the event loop, so `after_event` stops DNS
        writes before the successor is sent the `TimeoutNow` message.
        """
        member = self._member
        start_mono = self._node.clock.now().mono
        deadline = start_mono + CATCH_UP_TIMEOUT_S
        while True:
            if not self._is_leader_in(term):
                raise CommandRefused(
                    "This member lost the leadership before it could transfer it; `dnslbctl "
                    "status` shows the current leader."
                )
            member.transfer.freeze_reason = "A leadership transfer is in progress; try again."
            now = self._node.clock.now().mono
            peers = targets[:1] if now < start_mono + PREFERRED_SUCCESSOR_WAIT_S else targets
            up_to_date = (peer for peer in peers if member.match_of(peer) == member.log.last)
            try:
                return self._node.transfer_leadership(next(up_to_date, peers[0] if peers else None))
            except CommandRefused:
                if now >= deadline:
                    raise
                # A member that has disconnected keeps its log position, so do not choose it again.
                targets = [t for t in targets if t in self._node.transport.peers] or targets
            with trio.move_on_at(deadline):
                await self._node.wait_event()

    def _is_leader_in(self, term: int) -> bool:
        return self._member.role == "leader" and self._member.term == term

    async def hand_over_before_shutdown(self) -> None:
        """Transfer the leadership before shutdown, within about a second, or else step down."""
        member = self._member
        connected_voters = member.configuration.voters & self._node.transport.peers
        if member.role == "leader" and connected_voters:
            with trio.move_on_after(LEAVE_TIMEOUT_S):
                try:
                    await self.hand_over_with_reason(None, "this member is shutting down")
                    return
                except CommandRefused as error:
                    self._log("transfer", f"shutting down without a leadership transfer: {error}")
        if member.role == "leader":
            self._node.step_down()
