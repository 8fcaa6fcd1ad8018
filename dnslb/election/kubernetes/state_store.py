"""Stores the state in a ConfigMap next to the Lease, using compare-and-swap.

Only the Lease holder changes the ConfigMap, under the claim that it wrote when it acquired the
Lease. A late write from a former holder fails with a version conflict. A change takes effect when
the server confirms it, or when a read shows it. Watch events only trigger a read, because their
data could be older than what a direct request has already returned.

While an instance has the claim, its memory is authoritative. If the ConfigMap is deleted, emptied,
damaged or replaced, the holder rewrites it in three steps: read it, confirm the Lease, and write
over the version that was read. A successor acquires the Lease before it claims the state, so either
the confirmation fails, or the write conflicts, or the successor reads what was written.

A holder that cannot update the ConfigMap raises a critical alert (`leadership.md` 3.16). After
`HAND_OVER_AFTER_S` it releases the Lease, provided that a successor could do better. That is not so
if the ConfigMap is immutable, or if this instance may have the only copy of the state.

If the ConfigMap is deleted, emptied or replaced by an earlier copy, the other instances keep the
newest state that they have seen, and write it back when they take over.

Data in an earlier format is backed up before the first write (`format_backup`). While the API
server would refuse that backup, or the converted state would be too large, a new replica neither
becomes ready nor competes for the Lease. That stops a rolling update while an old replica leads.

Another application's data is never overwritten, and nor is data that is unreadable at the takeover.
A replica that has never seen any state starts empty, and warns if an ownership marker shows that
there were earlier writes.
"""

import math
import random
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Literal

import trio

from dnslb.api.alert_key import AlertKey
from dnslb.api.alert_kinds import Kind
from dnslb.election.interfaces import EventRecorder, GetNewestEpoch
from dnslb.election.kubernetes.api_codec import (
    KubernetesObject,
    KubernetesObjectApi,
    ObjectKind,
    Payload,
    version_of,
)
from dnslb.election.kubernetes.configmap_codec import (
    ClaimedState,
    StateClaim,
    decode_configmap,
    dnslb_entries,
    encode_configmap,
)
from dnslb.election.kubernetes.error_advice import advice_for_error
from dnslb.election.kubernetes.format_backup import FormatBackup, backup_needed_for
from dnslb.election.state_codec import SavedState
from dnslb.errors import (
    DnslbError,
    KubernetesConflict,
    KubernetesError,
    KubernetesOutcomeUnknown,
    KubernetesRefusal,
    KubernetesTemporary,
    StoreError,
    StoreImmutable,
    StoreUncertain,
)
from dnslb.model.election.lease import Lease, next_epoch
from dnslb.model.state.stored_state import State, StateChange
from dnslb.model.views.status import AlertFacts, Severity
from dnslb.net.backoff import Backoff
from dnslb.net.clock import Clock
from dnslb.ports import Alerts, PublishState

CONFLICTS_MAX = 5
INLINE_ENCODE_RRSETS_MAX = 500
"""A state with more RRsets than this is encoded in a thread, so as not to block the event loop."""
READ_BACK_TIMEOUT_S = 5.0
"""The timeout of the read that checks whether an unconfirmed write was applied."""
CHECK_S_MAX = 10.0
PROBE_INTERVAL_S = 30.0
"""How often the holder tests that it can still update the ConfigMap."""
RETRY_S = 2.0
"""The polling interval after a failure, and while the watch is down."""
REPAIR_INTERVAL_S_MIN = 0.5
"""The minimum interval between two repairs of the ConfigMap, in case another controller keeps
reverting them.
"""
HAND_OVER_AFTER_S = 10.0
"""How long the holder retries failing updates of an intact ConfigMap before it steps down."""
STATE_LOST_ALERT_DURATION_S = 3600.0
"""How long the lost-state alert stays active; dnslb cannot detect when it has been handled."""
STATE_ALERT_KIND = Kind.KUBERNETES_STATE
LOSS_ALERT = Kind.KUBERNETES_STATE_LOST
_DNS_NOT_UPDATED = "DNS is not updated"
_RETRY_BACKOFF = Backoff(initial_s=0.5, max_s=30.0)

type _LossCause = Literal["deleted", "emptied", "damaged", "replaced"]
type _Alert = tuple[Severity, str, str]
"""The severity, message and next step of an alert."""


class _TermSuperseded(StoreError):
    """A write was abandoned because this instance no longer holds the Lease in the claimed term."""


class _ConversionBlocked(StoreError):
    """The first write in the current format would fail."""


@dataclass(frozen=True, slots=True)
class _Snapshot:
    """The newest known state, and the ConfigMap as it was last read or written."""

    state: ClaimedState
    configmap: KubernetesObject | None
    """The ConfigMap object, or None if it does not exist."""
    loss_cause: _LossCause | None = None
    """Why the ConfigMap no longer contains the newest known state, such as "damaged" or "replaced".

    None if it does, or if nothing was ever stored.
    """
    decoded_from: KubernetesObject | None = None
    """The version of the ConfigMap that ``state`` was read from; None if this instance wrote it."""

    def needed_backup(self) -> FormatBackup | None:
        """Return the backup to create before the next write, if ``state`` had an earlier format."""
        return None if self.decoded_from is None else backup_needed_for(self.decoded_from)

    def is_intact_in(self, configmap: KubernetesObject) -> bool:
        """Return whether ``configmap`` still has the data that was last read or written."""
        if self.loss_cause is not None or self.configmap is None or self.state.claim is None:
            return False
        return dnslb_entries(configmap) == dnslb_entries(self.configmap)


def _ignore_event(kind: str, message: str, **fields: object) -> None:
    """Discard an event, for a store that has no event log."""


class KubernetesStateStore:
    """Implements `dnslb.ports.StateStore` and the elector's `TermStore` with a ConfigMap.

    ``name`` names both the ConfigMap and the Lease in ``namespace``. ``get_lease`` returns this
    instance's current lease. ``get_newest_epoch`` returns the highest epoch in our ownership
    markers, and is called when a new epoch is chosen. ``hand_over`` releases the Lease with a
    reason; it is None if there is no elector. ``is_dry_run`` means that this instance never leads.
    """

    def __init__(
        self,
        client: KubernetesObjectApi,
        namespace: str,
        name: str,
        clock: Clock,
        alerts: Alerts,
        get_lease: Callable[[], Lease | None],
        get_newest_epoch: GetNewestEpoch,
        *,
        record_event: EventRecorder = _ignore_event,
        hand_over: Callable[[str], Awaitable[None]] | None = None,
        is_dry_run: bool = False,
    ) -> None:
        self._client = client
        self._namespace = namespace
        self._name = name
        self._clock = clock
        self._alerts = alerts
        self._get_lease = get_lease
        self._get_max_epoch = get_newest_epoch
        self._record_event = record_event
        self._hand_over = hand_over
        self._is_dry_run = is_dry_run
        self._description = f"The ConfigMap {namespace}/{name}"
        self._lock = trio.Lock()
        self._loaded_event = trio.Event()
        self._wakeup = trio.Event()
        self._state_lost_event = trio.Event()
        self._publish_state: PublishState | None = None
        self._published_state: State | None = None
        self._claim: StateClaim | None = None
        self._last_snapshot: _Snapshot | None = None
        self._must_read = True
        # The ConfigMap versions that we recently wrote. The watch reports them too,
        # possibly late, and they must not be mistaken for external changes.
        self._own_versions: deque[tuple[str, str] | None] = deque(maxlen=16)
        self._has_watch_event = False
        self._probe_at = math.inf
        self._failing_since: float | None = None
        self._alert: _Alert | None = None
        self._watch_alert: _Alert | None = None

    # --------------------------------------------------------------------------------- its life

    async def run(self, publish_state: PublishState) -> None:
        self._publish_state = publish_state
        await self._load_with_retries()
        self._loaded_event.set()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_configmap)
            nursery.start_soon(self._report_lost_state)
            await self._run_check_loop()

    async def _load_with_retries(self) -> None:
        """Retry until the ConfigMap has been read, and can be converted if it needs that.

        An unreachable API server is not an empty state.
        """
        failure_count = 0
        while True:
            try:
                async with self._lock:
                    snapshot = await self._read_configmap()
                    if not self._is_dry_run:
                        await self._check_conversion(snapshot)
                    self._publish_if_changed()
                self._set_alert(None)
                return
            except (KubernetesError, _ConversionBlocked) as error:
                failure_count += 1
                message = str(error)
                if isinstance(error, KubernetesError):
                    message = f"{self._description} cannot be read. {error}"
                advice = self._next_step(error, f"until then, {_DNS_NOT_UPDATED} by this instance")
                self._set_alert(("critical", message, advice))
            await trio.sleep(_RETRY_BACKOFF.delay_s(failure_count, random.random()))

    async def _check_conversion(self, snapshot: _Snapshot) -> None:
        """Check that a state in an earlier format can be backed up, and fits once converted."""
        if (backup := snapshot.needed_backup()) is None:
            return
        try:
            await backup.check(self._client, self._description)
            await self._encode_state(snapshot.state)
        except StoreError as error:
            message = f"The state of an earlier release cannot be converted. {error}"
            raise _ConversionBlocked(message) from error.__cause__

    async def _watch_configmap(self) -> None:
        """Watch the ConfigMap, and request a check whenever an unknown version appears."""
        failure_count = 0
        while True:
            try:
                async with self._client.watch(ObjectKind.CONFIG_MAP, self._name) as changes:
                    async for configmap in changes:
                        failure_count = 0
                        self._watch_alert = None
                        self._set_alert(self._alert)
                        # Wait for any write in progress, so that the event for that write is
                        # recognized as ours.
                        async with self._lock:
                            versions = (version_of(self._snapshot.configmap), *self._own_versions)
                            if version_of(configmap) not in versions:
                                self._request_check()
            except KubernetesError as error:
                failure_count += 1
                message = f"{self._description} cannot be watched. {error}"
                consequence = f"until this is fixed, dnslb polls the ConfigMap every {RETRY_S:g} s"
                self._watch_alert = ("warning", message, self._next_step(error, consequence))
                self._set_alert(self._alert)
                self._request_check()
            await trio.sleep(_RETRY_BACKOFF.delay_s(max(1, failure_count), random.random()))

    def _request_check(self) -> None:
        self._has_watch_event = True
        self._wakeup.set()

    @property
    def _snapshot(self) -> _Snapshot:
        assert self._last_snapshot is not None
        return self._last_snapshot

    def _publish_if_changed(self) -> None:
        saved_state = self._snapshot.state.saved_state
        if self._publish_state is not None and saved_state.state != self._published_state:
            self._published_state = saved_state.state
            self._publish_state(saved_state.state, saved_state.guard_age_s(self._clock.now().wall))

    # ---------------------------------------------------------------------------------- checking

    async def _run_check_loop(self) -> None:
        """Verify the state ConfigMap whenever it changes, after a failure, and at each periodic
        write test.
        """
        while True:
            is_polling = self._failing_since is not None or self._watch_alert is not None
            due_mono = self._clock.now().mono + RETRY_S if is_polling else self._probe_at
            with trio.move_on_at(due_mono):
                await self._wakeup.wait()
            self._wakeup = trio.Event()
            is_probe_due = self._clock.now().mono >= self._probe_at
            if not (is_polling or self._has_watch_event or is_probe_due):
                continue
            self._has_watch_event = False
            if self._claim is None:
                self._probe_at = math.inf
            try:
                async with self._lock:
                    was_rewritten = await self._check_and_repair()
            except _TermSuperseded:
                # This instance has lost the Lease. The elector will notice that too, and end the
                # term.
                self._probe_at = self._clock.now().mono + RETRY_S
            except (StoreError, KubernetesError) as error:
                await self._on_check_failed(error)
            else:
                self._failing_since = None
                self._set_alert(None)
                if was_rewritten:
                    await trio.sleep(REPAIR_INTERVAL_S_MIN)

    async def _check_and_repair(self) -> bool:
        """Read the ConfigMap; as the holder, also restore it or test that it is writable.

        Returns whether it had to be restored. Raises `StoreError` or `KubernetesError` on failure.
        """
        with trio.move_on_after(CHECK_S_MAX):
            for _ in range(CONFLICTS_MAX):
                snapshot = await self._read_configmap()
                self._publish_if_changed()
                if self._claim is None:
                    return False
                try:
                    if snapshot.loss_cause is None:
                        await self._probe_write_access(snapshot)
                    else:
                        await self._write_configmap(snapshot, snapshot.state)
                except KubernetesConflict:
                    continue
                return snapshot.loss_cause is not None
            raise StoreError("Another Kubernetes client keeps changing the ConfigMap.")
        raise KubernetesTemporary(f"No response from the API server within {CHECK_S_MAX:g} s.")

    async def _probe_write_access(self, snapshot: _Snapshot) -> None:
        """Send a no-op update, to detect a missing permission before a failover depends on it.

        The API server runs authorization and admission for such an update, but does not store it.
        """
        assert snapshot.configmap is not None
        self._refuse_immutable(snapshot.configmap)
        if self._failing_since is not None or self._clock.now().mono >= self._probe_at:
            configmap = await self._client.replace(snapshot.configmap, snapshot.configmap.payload)
            self._last_snapshot = replace(snapshot, configmap=configmap)
            self._postpone_probe()

    def _probe_soon(self) -> None:
        self._probe_at = min(self._probe_at, self._clock.now().mono + RETRY_S)
        self._wakeup.set()

    def _postpone_probe(self) -> None:
        self._probe_at = self._clock.now().mono + PROBE_INTERVAL_S if self._claim else math.inf

    async def _on_check_failed(self, error: StoreError | KubernetesError) -> None:
        now = self._clock.now().mono
        loss_cause = self._snapshot.loss_cause
        is_first_error = self._failing_since is None
        if self._failing_since is None:
            self._failing_since = now
        if is_first_error and not (loss_cause or isinstance(error, StoreError | KubernetesRefusal)):
            return
        if self._claim is None:
            if isinstance(error, StoreError):
                advice = self._next_step(error, f"{_DNS_NOT_UPDATED} until then")
                self._set_alert(("critical", str(error), advice))
            else:
                advice = self._next_step(
                    error,
                    "DNS is not affected now, because this instance is not the leader; it "
                    "will read the ConfigMap again when it takes over",
                )
                self._set_alert(("warning", f"{self._description} cannot be read. {error}", advice))
            return
        problem = f"was {loss_cause} and cannot be rewritten" if loss_cause else "cannot be updated"
        message = (
            f"{self._description} {problem}, so drain, force and pause commands are rejected and "
            f"{_DNS_NOT_UPDATED}. {error}"
        )
        consequence = "dnslb keeps retrying"
        if loss_cause:
            reason = "its memory may hold the only copy of the state"
            consequence += f"; do not restart this instance, because {reason}"
        self._set_alert(("critical", message, self._next_step(error, consequence)))
        # Hand over only if that can help. No successor can write an immutable ConfigMap, and if the
        # stored state was lost, this instance may have the only copy.
        may_handover_help = loss_cause is None and not isinstance(error, StoreImmutable)
        if may_handover_help and self._hand_over and now - self._failing_since >= HAND_OVER_AFTER_S:
            await self._hand_over("this instance cannot update the ConfigMap")

    # ----------------------------------------------------------------------------------- reading

    async def _read_configmap(self) -> _Snapshot:
        """Read the ConfigMap. If that fails, the known state is kept.

        Raises `KubernetesError`, and `StoreError` if its content cannot be trusted.
        """
        configmap = await self._client.read(ObjectKind.CONFIG_MAP, self._name)
        old_snapshot = self._last_snapshot
        if configmap is None or not configmap.payload:
            known = old_snapshot or _Snapshot(ClaimedState(SavedState(), None), None)
            loss_cause: _LossCause = "deleted" if configmap is None else "emptied"
            was_stored = known.state.claim is not None
            snapshot = replace(
                known, configmap=configmap, loss_cause=loss_cause if was_stored else None
            )
        elif old_snapshot is not None and old_snapshot.is_intact_in(configmap):
            snapshot = replace(old_snapshot, configmap=configmap)
        else:
            snapshot = self._reconcile(configmap, old_snapshot)
        self._last_snapshot = snapshot
        self._must_read = False
        return snapshot

    def _reconcile(self, obj: KubernetesObject, old_snapshot: _Snapshot | None) -> _Snapshot:
        """Choose between the changed ConfigMap and the state in memory.

        Raises `StoreError` if the ConfigMap is unreadable and this instance must not overwrite it.
        """
        try:
            stored_state = decode_configmap(obj, self._description, self._namespace)
        except StoreError:
            # Overwrite an unreadable ConfigMap only as the leader that claimed it; otherwise its
            # data may be newer than ours. If it has none of our keys, it belongs to another
            # application.
            if old_snapshot is None or self._claim is None or not dnslb_entries(obj):
                raise
            return replace(old_snapshot, configmap=obj, loss_cause="damaged")
        stored_snapshot = _Snapshot(stored_state, obj, decoded_from=obj)
        if old_snapshot is None:
            return stored_snapshot
        prev = old_snapshot.state
        if self._claim is None:
            is_current = not stored_state.predates(prev)
        else:
            # If the ConfigMap still has our claim but a newer state, we wrote that state and the
            # response was lost.
            is_newer = stored_state.saved_state.saved_wall > prev.saved_state.saved_wall
            is_current = stored_state == prev or (stored_state.claim == self._claim and is_newer)
        if is_current:
            return stored_snapshot
        return replace(old_snapshot, configmap=obj, loss_cause="replaced")

    async def _confirm_lease(self, claim: StateClaim) -> None:
        """Read the Lease, and raise `_TermSuperseded` unless it still matches ``claim``."""
        lease = await self._client.read(ObjectKind.LEASE, self._name)
        if (
            lease is None
            or lease.uid != claim.lease_uid
            or lease.payload.get("leaseTransitions") != claim.term
            or not str(lease.payload.get("holderIdentity")).endswith(f"_{claim.nonce}")
        ):
            raise _TermSuperseded(
                f"{self._description} was not updated: this instance no longer holds the "
                "Lease; `dnslbctl status` shows the leader."
            )

    # ---------------------------------------------------------------------------- taking it over

    async def begin_term(self, lease_uid: str, term: int, nonce: str) -> int:
        await self._loaded_event.wait()
        claim = StateClaim(lease_uid, term, nonce)
        max_epoch = None
        async with self._lock:
            with self._as_store_error("cannot be claimed"):
                for _ in range(CONFLICTS_MAX):
                    snapshot = await self._read_configmap()
                    saved_state, previous_claim = snapshot.state
                    if not claim.keeps_epoch_of(previous_claim):
                        if previous_claim is not None:
                            # The existing claim on the ConfigMap is either from a newer leader, or
                            # from before the Lease was recreated or restored. Read the Lease to
                            # make sure that we still hold it.
                            await self._confirm_lease(claim)
                        max_epoch = await self._get_max_epoch() if max_epoch is None else max_epoch
                        epoch = next_epoch(self._clock.now().wall, saved_state.epoch, max_epoch)
                        saved_state = replace(saved_state, epoch=epoch)
                    try:
                        await self._write_configmap(snapshot, ClaimedState(saved_state, claim))
                    except KubernetesConflict:
                        continue
                    if previous_claim is None and max_epoch:
                        self._state_lost_event.set()
                    self._claim = claim
                    self._failing_since = None
                    self._postpone_probe()
                    self._wakeup.set()
                    self._set_alert(None)
                    self._publish_if_changed()
                    return saved_state.epoch
        raise StoreError(
            f"{self._description} cannot be claimed: another client keeps changing it."
        )

    def end_term(self) -> None:
        self._claim = None
        self._probe_at = math.inf
        self._must_read = True
        self._request_check()

    # --------------------------------------------------------------------------------- proposing

    async def propose(self, changes: tuple[StateChange, ...]) -> State:
        async with self._lock:
            claim, remaining_s = self._require_claim()
            with trio.move_on_after(remaining_s), self._as_store_error("is unchanged"):
                for _ in range(CONFLICTS_MAX):
                    snapshot = await self._read_configmap() if self._must_read else self._snapshot
                    if snapshot.state.claim != claim:
                        # Another instance may have become leader and claimed the ConfigMap while we
                        # waited, so check that we still hold the Lease.
                        await self._confirm_lease(claim)
                    state = snapshot.state.saved_state.with_changes(changes, self._clock.now().wall)
                    try:
                        await self._write_configmap(snapshot, ClaimedState(state, claim))
                    except KubernetesConflict:
                        continue
                    except KubernetesError, StoreUncertain:
                        self._probe_soon()
                        raise
                    self._published_state = state.state
                    self._failing_since = None
                    self._set_alert(None)
                    return state.state
                raise StoreError(
                    f"{self._description} could not be updated: another client keeps changing it."
                )
            self._probe_soon()
            raise StoreUncertain(
                f"{self._description} may or may not have been updated: this instance lost the "
                "Lease before the API server responded."
            )

    def _require_claim(self) -> tuple[StateClaim, float]:
        """Return our claim and the seconds left on the lease, or raise `StoreError` if not the
        holder.
        """
        claim = self._claim
        lease = self._get_lease()
        now = self._clock.now().boot
        if claim is None or lease is None or lease.term != claim.term or not lease.is_valid_at(now):
            raise StoreError(
                "This instance does not hold the Lease, so nothing was changed; `dnslbctl "
                "status` shows the leader."
            )
        return claim, lease.good_until_boot - now

    # ----------------------------------------------------------------------------------- writing

    async def _write_configmap(self, snapshot: _Snapshot, claimed_state: ClaimedState) -> None:
        """Write ``claimed_state`` to the ConfigMap by compare-and-swap against ``snapshot``.

        If there is no response, a read determines the outcome. The write may still arrive later,
        but will conflict once anything else has been written.
        """
        claim = claimed_state.claim
        assert claim is not None
        # Keep the save time strictly increasing even if the clock goes back, so that copies can be
        # ordered.
        wall = max(self._clock.now().wall, snapshot.state.saved_state.saved_wall + 0.001)
        claimed_state = ClaimedState(replace(claimed_state.saved_state, saved_wall=wall), claim)
        payload = await self._encode_state(claimed_state)
        if (backup := snapshot.needed_backup()) is not None:
            await backup.create(self._client, self._description)
        self._must_read = True
        if snapshot.loss_cause is not None:
            await self._confirm_lease(claim)
        try:
            if snapshot.configmap is None:
                configmap = await self._client.create(ObjectKind.CONFIG_MAP, self._name, payload)
            else:
                self._refuse_immutable(snapshot.configmap)
                configmap = await self._client.replace(snapshot.configmap, payload)
        except KubernetesOutcomeUnknown as error:
            configmap = await self._read_back(payload, error)
        self._last_snapshot = _Snapshot(claimed_state, configmap)
        self._must_read = False
        self._own_versions.append(version_of(configmap))
        self._postpone_probe()
        if snapshot.loss_cause is not None:
            message = f"{self._description} was {snapshot.loss_cause}; rewritten from memory"
            self._record_event("state-rewritten", message)
        if backup is not None:
            message = (
                f"{self._description} was converted from an earlier format; a rollback needs its "
                f"backup, the ConfigMap {backup.name}"
            )
            self._record_event("state-rewritten", message)

    def _refuse_immutable(self, configmap: KubernetesObject) -> None:
        if configmap.document.get("immutable") is True:
            raise StoreImmutable(f"{self._description} is immutable.", self._name)

    async def _encode_state(self, claimed_state: ClaimedState) -> Payload:
        if len(claimed_state.saved_state.state.owned) <= INLINE_ENCODE_RRSETS_MAX:
            return encode_configmap(claimed_state, self._description)
        return await trio.to_thread.run_sync(
            encode_configmap, claimed_state, self._description, abandon_on_cancel=True
        )

    async def _read_back(self, data: object, error: KubernetesOutcomeUnknown) -> KubernetesObject:
        """Return the ConfigMap if an unconfirmed write was applied, or raise `StoreUncertain`."""
        message = f"{self._description} may or may not have been updated. {error}"
        with trio.move_on_after(READ_BACK_TIMEOUT_S):
            try:
                configmap = await self._client.read(ObjectKind.CONFIG_MAP, self._name)
            except KubernetesError as read_error:
                raise StoreUncertain(message) from read_error
            if configmap is not None and configmap.payload == data:
                return configmap
        raise StoreUncertain(message) from error

    @contextmanager
    def _as_store_error(self, failure_text: str) -> Iterator[None]:
        try:
            yield
        except KubernetesError as error:
            raise StoreError(f"{self._description} {failure_text}. {error}") from error

    # ------------------------------------------------------------------------------------ alerts

    async def _report_lost_state(self) -> None:
        """Alert if this instance became the leader without any stored state, although there should
        be one.

        The evidence is an ownership marker which shows that this installation has written DNS
        before.
        """
        await self._state_lost_event.wait()
        message = (
            f"any earlier overrides (drain, force, pause) are lost: {self._description} was "
            "missing or empty when this instance became the leader, although this "
            "installation has written DNS before"
        )
        advice = (
            "check what is in effect with dnslbctl overrides and dnslbctl changes, then "
            "reapply the missing overrides. This alert clears after an hour"
        )
        self._alerts.put("warning", LOSS_ALERT, f"{self._namespace}/{self._name}", message, advice)
        await trio.sleep(STATE_LOST_ALERT_DURATION_S)
        self._alerts.clear(LOSS_ALERT)

    def _next_step(self, error: DnslbError, consequence: str) -> str:
        return f"{advice_for_error(error, self._namespace)}; {consequence}"

    def _set_alert(self, alert: _Alert | None) -> None:
        """Set the state store's alert.

        With None, show the alert about a failing ConfigMap watch if there is one, and otherwise
        clear the alert.
        """
        self._alert = alert
        if (active_alert := alert or self._watch_alert) is None:
            self._alerts.clear(STATE_ALERT_KIND)
        else:
            severity, message, advice = active_alert
            subject = f"{self._namespace}/{self._name}"
            facts = AlertFacts(causes=(AlertKey(Kind.KUBERNETES, subject),))
            self._alerts.put(severity, STATE_ALERT_KIND, subject, message, advice, facts)
