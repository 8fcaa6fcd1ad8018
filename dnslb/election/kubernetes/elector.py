"""Runs leader election on a Kubernetes Lease, and publishes this instance's lease to the daemon.

`LeaseElection` decides which request to send to the API server; this module sends it. A lost right
to write is revoked in the same turn of the event loop. The Lease is released only when no DNS write
is in flight; if that is uncertain, it is left to expire (`leadership.md` 1.7, 1.10).
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.election.interfaces import DnsWriters, EventRecorder
from dnslb.election.kubernetes.api_codec import KubernetesObject, KubernetesObjectApi, ObjectKind
from dnslb.election.kubernetes.error_advice import advice_for_error
from dnslb.election.kubernetes.lease import (
    PAUSE_S_MAX,
    LeaseElection,
    LeaseTenure,
    ReadLease,
    Wait,
    WriteLease,
)
from dnslb.election.resignation_backoff import BACKOFF_S_MIN, ResignationBackoff, did_clock_jump
from dnslb.errors import (
    CommandRefused,
    InvalidValue,
    KubernetesConflict,
    KubernetesError,
    KubernetesInvalidResponse,
    KubernetesOutcomeUnknown,
    KubernetesRefusal,
    KubernetesThrottled,
    StoreError,
)
from dnslb.model.current_time import Now
from dnslb.model.election.lease import FencingToken, Lease
from dnslb.net.clock import Clock
from dnslb.net.watchable import Watchable
from dnslb.ports import Alerts, PublishLease


class TermStore(Protocol):
    """The state store that a new Lease holder must claim before it may write.

    A term's lease is published only after the state of all earlier terms has been loaded and their
    holders can no longer change it.
    """

    async def begin_term(self, lease_uid: str, term: int, nonce: str) -> int:
        """Claim the stored state for this term, publish it, and return the epoch.

        The epoch is the stored one, or a higher one if the Lease was recreated or its term went
        backwards. Call this after each acquisition (not after renewals), while the Lease is held
        and before the lease is published. Raises `StoreError` if the state cannot be read, trusted
        or written; the lease must then not be published, and retrying is safe.
        """

    def end_term(self) -> None:
        """Stop accepting state changes until the next `begin_term`."""


SLEEP_S_MAX = 1.0
"""The longest sleep, so that clock jumps are detected even when nothing else happens."""
SLEEP_S_MIN = 0.001
"""The shortest sleep. Clocks differ slightly, so a shorter one could wake too early and spin."""
CLAIM_TIMEOUT_S_MIN = 5.0
"""The minimum timeout for claiming the state. The Lease keeps being renewed meanwhile."""
QUIESCE_TIMEOUT_S = 2.5
RELEASE_TIMEOUT_S = 1.2
FAILURES_BEFORE_ALERT = 2
"""The number of consecutive failed API calls that raises an alert."""


@dataclass(frozen=True, slots=True)
class LeaseIdentity:
    """The name of the Lease, and the identity under which this process competes for it."""

    namespace: str
    name: str
    instance_id: str
    owner_id: str
    nonce: str
    """A random value that distinguishes this process from others with the same instance id."""

    @property
    def holder(self) -> str:
        return f"{self.instance_id}_{self.nonce}"

    @property
    def subject(self) -> str:
        return f"{self.namespace}/{self.name}"


@dataclass(frozen=True, slots=True)
class ElectorContext:
    """The collaborators of a `KubernetesElector`."""

    client: KubernetesObjectApi
    term_store: TermStore
    dns_writers: DnsWriters
    log: EventRecorder
    alerts: Alerts
    on_error: Callable[[], None]
    """Called for each failed API call, to count it."""


class KubernetesElector:
    """Implements `dnslb.ports.Elector` with a Kubernetes Lease.

    Three tasks run: the main loop sends the requests that `LeaseElection` asks for, one watches the
    Lease, and one claims the stored state after each acquisition. The daemon gets a lease only
    while the Lease is held and the state is claimed for that term.
    """

    def __init__(
        self,
        identity: LeaseIdentity,
        election: LeaseElection,
        context: ElectorContext,
        clock: Clock,
    ) -> None:
        self._identity = identity
        self._election = election
        self._context = context
        self._clock = clock
        self._publish_callback: PublishLease | None = None
        self._current_lease: Lease | None = None
        self._claimed_term: tuple[str, int] | None = None
        self._epoch = 0
        self._wakeup = trio.Event()
        self._claim_needed = trio.Event()
        self._step_waiters = trio.lowlevel.ParkingLot()
        self._failure_count = 0
        self._call_scope: trio.CancelScope | None = None
        self._last_clock_reading: Now | None = None
        self._resignation_backoff = ResignationBackoff()
        self.watched_lease: Watchable[KubernetesObject | None] = Watchable(None)
        """The Lease as last reported by the watch."""

    @property
    def lease(self) -> Lease | None:
        """The lease most recently published to the daemon, or None."""
        return self._current_lease

    # ------------------------------------------------------------------------------ its life

    async def run(self, publish_lease: PublishLease) -> None:
        self._publish_callback = publish_lease
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_lease)
            nursery.start_soon(self._claim_state_loop)
            while True:
                self._publish_lease()
                next_call = self._election.next_call(self._now())
                self._update_stuck_alert()
                if isinstance(next_call, Wait):
                    await self._wait(next_call.until_boot)
                else:
                    await self._call_api(next_call)
                self._step_waiters.unpark_all()

    def _update_stuck_alert(self) -> None:
        subject = self._identity.subject
        problem = self._election.problem
        if problem is None:
            self._context.alerts.clear(Kind.LEASE_STUCK)
            return
        impact = "there is no leader and no failover"
        message = f"no instance can acquire the Lease {subject}, so {impact}: {problem}"
        delete_command = f"kubectl delete lease {self._identity.name} -n {self._identity.namespace}"
        self._context.alerts.put("critical", Kind.LEASE_STUCK, subject, message, delete_command)

    async def _wait(self, until_boot: float) -> None:
        """Sleep until ``until_boot``, or until a watch event arrives or our lease expires."""
        now = self._clock.now()
        tenure = self._election.tenure_at(now.boot)
        expiry_boot = math.inf if tenure is None else tenure.valid_until_boot
        wait_s = min(until_boot - now.boot, expiry_boot - now.boot, SLEEP_S_MAX)
        with trio.move_on_after(max(wait_s, SLEEP_S_MIN)):
            await self._wakeup.wait()
        self._wakeup = trio.Event()

    def _now(self) -> Now:
        """Return the time, dropping the lease if the wall clock jumped (`leadership.md` 1.1)."""
        now = self._clock.now()
        if self._last_clock_reading is not None and did_clock_jump(self._last_clock_reading, now):
            self._election.invalidate_tenure(now)
        self._last_clock_reading = now
        return now

    # ------------------------------------------------------------------------ what is public

    def _publish_lease(self) -> None:
        """Publish the current lease, or None, to the daemon if it has changed."""
        tenure = self._election.tenure_at(self._now().boot)
        is_claimed = tenure is not None and self._claimed_term == (tenure.uid, tenure.term)
        if not is_claimed and self._claimed_term is not None:
            self._claimed_term = None
            self._context.term_store.end_term()
        if tenure is not None and not is_claimed:
            self._claim_needed.set()
        lease = self._to_lease(tenure) if tenure is not None and is_claimed else None
        if self._publish_callback is not None and lease != self._current_lease:
            self._current_lease = lease
            self._publish_callback(lease)

    def _to_lease(self, tenure: LeaseTenure) -> Lease:
        identity = self._identity
        token = FencingToken(identity.owner_id, self._epoch, tenure.term, identity.nonce)
        return Lease(identity.instance_id, token, tenure.valid_until_boot)

    async def _claim_state_loop(self) -> None:
        """Claim the stored state after each acquisition, before any write happens in that term."""
        while True:
            await self._claim_needed.wait()
            self._claim_needed = trio.Event()
            tenure = self._election.tenure_at(self._clock.now().boot)
            if tenure is None or self._claimed_term == (tenure.uid, tenure.term):
                continue
            deadline = self._clock.now().mono + self._election.timing.renew_deadline_s
            while not await self._try_claim_state(tenure):
                if self._clock.now().mono > deadline:
                    reason = "this instance cannot register as the leader in the state ConfigMap"
                    await self.step_down(reason)
                    break
                await trio.sleep(self._election.timing.retry_s / 2)
            self._publish_lease()

    async def _try_claim_state(self, tenure: LeaseTenure) -> bool:
        """Try once to claim the stored state. Return False if the attempt should be retried."""
        timeout_s = max(self._election.timing.renew_deadline_s, CLAIM_TIMEOUT_S_MIN)
        context = self._context
        identity = self._identity
        try:
            with trio.move_on_after(timeout_s) as scope:
                epoch = await context.term_store.begin_term(tenure.uid, tenure.term, identity.nonce)
            if scope.cancelled_caught:
                action = "Registering as the leader in the state ConfigMap"
                raise KubernetesOutcomeUnknown(f"{action} timed out after {timeout_s:g} s.")
        except (StoreError, KubernetesOutcomeUnknown) as error:
            if not self._still_holds_lease(tenure):
                return True
            message = f"this instance acquired the Lease, but cannot update DNS: {error}"
            advice = f"{advice_for_error(error, identity.namespace)}; DNS is not updated until then"
            context.alerts.put("critical", Kind.LEASE_STATE, identity.subject, message, advice)
            return False
        context.alerts.clear(Kind.LEASE_STATE)
        # This instance may have lost the Lease while it was claiming the stored state. That is
        # safe, because `_publish_lease` checks the Lease again before it allows any DNS write.
        self._epoch = epoch
        self._claimed_term = (tenure.uid, tenure.term)
        return True

    def _still_holds_lease(self, tenure: LeaseTenure) -> bool:
        """Return whether this instance still holds the Lease in the same term as ``tenure``."""
        now = self._election.tenure_at(self._clock.now().boot)
        return now is not None and (now.uid, now.term) == (tenure.uid, tenure.term)

    # -------------------------------------------------------------------------------- asking

    async def _call_api(self, next_call: ReadLease | WriteLease) -> None:
        election = self._election
        self._call_scope = trio.CancelScope(deadline=self._clock.now().mono + next_call.within_s)
        try:
            with self._call_scope:
                await self._send(next_call)
                self._on_call_succeeded()
                return
            message = f"no response within {next_call.within_s:.1f} s"
            self._on_call_failed(KubernetesOutcomeUnknown(message))
        except KubernetesConflict:
            election.on_conflict(self._now())
        except InvalidValue as error:
            self._on_call_failed(KubernetesInvalidResponse(str(error)))
        except KubernetesError as error:
            self._on_call_failed(error)
        finally:
            self._call_scope = None

    async def _send(self, next_call: ReadLease | WriteLease) -> None:
        client = self._context.client
        election = self._election
        if isinstance(next_call, ReadLease):
            election.on_read(await client.read(ObjectKind.LEASE, self._identity.name), self._now())
            return
        now = self._now()
        was_holder = election.tenure_at(now.boot) is not None
        election.on_write_sent(next_call, now)
        if next_call.base_lease is None:
            resp = await client.create(ObjectKind.LEASE, self._identity.name, next_call.payload)
        else:
            resp = await client.replace(next_call.base_lease, next_call.payload)
        election.on_write_succeeded(resp, self._now())
        if next_call.op != "renew" or not was_holder:
            self._context.log("lease", _MESSAGES[next_call.op].format(where=self._identity.subject))

    def _on_call_succeeded(self) -> None:
        self._failure_count = 0
        self._context.alerts.clear(Kind.KUBERNETES)

    def _on_call_failed(self, error: KubernetesError) -> None:
        """Handle a failed API call, and raise an alert if it was rejected or keeps failing.

        One transient failure raises no alert: there is time to retry before the Lease expires.
        """
        self._context.on_error()
        self._failure_count += 1
        retry_after_s = error.retry_after_s if isinstance(error, KubernetesThrottled) else None
        in_doubt = isinstance(error, KubernetesOutcomeUnknown | KubernetesInvalidResponse)
        self._election.on_failure(self._now(), unknown=in_doubt, retry_after_s=retry_after_s or 0.0)
        is_refused = isinstance(error, KubernetesRefusal)
        if self._failure_count >= FAILURES_BEFORE_ALERT or is_refused:
            lease_name = self._identity.subject
            message = f"the Lease {lease_name} cannot be read or written. {error}"
            advice = f"{advice_for_error(error, self._identity.namespace)}; {_NO_LEASE_TEXT}"
            self._context.alerts.put("critical", Kind.KUBERNETES, lease_name, message, advice)

    # ------------------------------------------------------------------------------ watching

    async def _watch_lease(self) -> None:
        """Watch the Lease for changes. Election still works without the watch, only more slowly."""
        context = self._context
        identity = self._identity
        while True:
            pause_s = self._election.timing.retry_s
            try:
                async with context.client.watch(ObjectKind.LEASE, identity.name) as changes:
                    async for lease_object in changes:
                        self._on_watch_event(lease_object)
                        context.alerts.clear(Kind.KUBERNETES_WATCH)
            except KubernetesError as error:
                context.on_error()
                if isinstance(error, KubernetesRefusal):
                    message = (
                        "the Lease cannot be watched, so this instance polls it and takes "
                        f"over more slowly when the leader stops. {error}"
                    )
                    subject = identity.subject
                    advice = advice_for_error(error, identity.namespace)
                    context.alerts.put("warning", Kind.KUBERNETES_WATCH, subject, message, advice)
                if isinstance(error, KubernetesThrottled):
                    pause_s = max(pause_s, min(error.retry_after_s or 0.0, PAUSE_S_MAX))
            await trio.sleep(pause_s)

    def _on_watch_event(self, lease_object: KubernetesObject | None) -> None:
        old_holder = self._election.holder
        try:
            self._election.on_watch_event(lease_object, self._now())
        except InvalidValue:
            # Ignore a malformed Lease here; the next direct read reports it.
            return
        self.watched_lease.set(lease_object)
        if self._election.holder != old_holder:
            self._log_holder_change()
        self._wakeup.set()

    def _log_holder_change(self) -> None:
        holder = self._election.holder
        if holder == self._identity.holder:
            return
        if holder:
            self._context.alerts.clear(Kind.LEASE_STATE)
        holder_text = f"{holder} holds" if holder else "no instance holds"
        self._context.log("lease", f"{holder_text} the Lease {self._identity.subject}")

    # ---------------------------------------------------------------------------- giving it up

    async def resign(self, reason: str) -> None:
        """Release the Lease to let another instance lead; compete again after a backoff."""
        await self._release_lease(reason, should_back_off=True)

    async def step_down(self, reason: str) -> None:
        """Release the Lease because the state cannot be stored, and try to acquire it again
        shortly.

        The delay does not grow with repeated attempts, because they put no load on the DNS
        provider, and failover must resume soon after the cause is fixed.
        """
        await self._release_lease(reason, should_back_off=False)

    async def _release_lease(self, reason: str, *, should_back_off: bool) -> None:
        await trio.lowlevel.checkpoint()
        now = self._clock.now()
        election = self._election
        if not election.is_candidate or (not election.tenure_at(now.boot) and election.has_left):
            return
        if should_back_off:
            pause_s, text = self._resignation_backoff.record_resignation(reason, now.mono)
        else:
            pause_s = BACKOFF_S_MIN
            text = (
                f"releasing the Lease for another instance to take over, because {reason}; "
                f"this instance will not try to reacquire it for {pause_s:g} s"
            )
        self._context.log("resigned", text)
        token = None if self._current_lease is None else self._current_lease.token
        self._election.give_up_tenure(now.boot + pause_s)
        self._publish_lease()
        if token is not None:
            await self._context.dns_writers.quiesce(token)
        self._election.allow_release()
        self._wakeup.set()

    async def hand_over(self, successor: str) -> None:
        """Wait for in-flight writes, then release the Lease to the replica ``successor``.

        ``successor`` is a ``holderIdentity``. Raises `CommandRefused` if the handover fails.
        """
        lease = self._current_lease
        election = self._election
        if lease is not None:
            await self._context.dns_writers.quiesce(lease.token)
        if lease is None or self._current_lease is None or self._current_lease.token != lease.token:
            if lease is not None:
                # Unblock the writers: a late renewal may still continue this term with the same
                # fencing token.
                self._context.dns_writers.resume(lease.token)
            raise CommandRefused("this instance lost the Lease before it could hand it over")
        election.give_up_tenure(self._clock.now().boot + election.timing.duration_s, successor)
        self._publish_lease()
        election.allow_release()
        self._wakeup.set()
        with trio.move_on_after(election.timing.renew_deadline_s):
            while not election.has_left:
                await self._step_waiters.park()
            if election.holder == successor:
                return
        raise CommandRefused(
            "the API server did not confirm that this instance released the Lease, so the leader "
            "may not have changed"
        )

    async def leave(self) -> None:
        """Release the Lease at shutdown, so that another instance need not wait for it to expire.

        If a DNS write may still be in flight, the Lease is left to expire instead.
        """
        is_quiescent = self._current_lease is None
        if self._current_lease is not None:
            with trio.move_on_after(QUIESCE_TIMEOUT_S):
                await self._context.dns_writers.quiesce(self._current_lease.token)
                is_quiescent = True
        self._election.give_up_tenure(math.inf)
        self._publish_lease()
        if not is_quiescent:
            return
        self._election.allow_release()
        if self._call_scope is not None:
            self._call_scope.cancel()
        self._wakeup.set()
        with trio.move_on_after(RELEASE_TIMEOUT_S):
            while not self._election.has_left:
                await self._step_waiters.park()


_NO_LEASE_TEXT = (
    "this instance cannot update DNS without the Lease, so failover works only if another "
    "instance holds it"
)
_MESSAGES = {
    "create": "created the missing Lease {where}; no instance is the leader yet",
    "acquire": "acquired the Lease {where}",
    "renew": "renewed the Lease {where} later than scheduled; this instance is still the leader",
    "release": "released the Lease {where}",
}
