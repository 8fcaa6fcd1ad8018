"""The leader election logic for a Kubernetes Lease. No I/O: the caller passes in the time.

    no Lease --create without holder--> unheld --wait--> acquire --> ours --renew--> ours
    held by another --no change for a whole lease duration--> acquire    ours --give up--> release

The right to write lasts for the renew deadline, counted from when the last confirmed renewal was
*sent* (`leadership.md` 1.7). A candidate acquires the Lease only by compare-and-swap on a version
that it has observed for longer than the holder could rely on it. It waits for the recorded lease
duration or its own, whichever is longer; that exceeds the renew deadline even if a clock runs 10%
slow. So deleting the Lease, clearing its holder or shortening its duration never lets anyone write
sooner.

Only a release by the holder ends the wait at once. A release can name a successor, which may
acquire the Lease immediately; to all other instances it looks as if the successor already holds it.

An expired Lease that no other instance took is renewed in the same term, and a released one is
acquired in the next. Terms start at 1, because term 0 is reserved for a single instance.

All times are on this instance's boot clock, and are never compared with another machine's.

A process owns a Lease only if it wrote that exact content, with ``<instance-id>_<nonce>`` as the
holder. A replica replies only once to each request for a provider probe, so that its replies cannot
keep an abandoned Lease from expiring.

A candidate can mistake an edit of the Lease for a release in two cases. Either the edit also sets
both timestamps, or the candidate missed the Lease's acquisition, and a holder that uses client-go
has not renewed it yet. Two instances then hold a lease until the old holder next reads the Lease,
and only the fence stops the old holder.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Literal

from dnslb.election.kubernetes.api_codec import JsonValue, KubernetesObject, Payload, version_of
from dnslb.errors import InvalidValue
from dnslb.model.current_time import Now

RELEASED_DURATION_S = 1
"""The lease duration that a release writes, because the API server rejects 0."""
TRANSITIONS_MAX = 2**31 - 1
"""The largest leaseTransitions value: the API server stores it as an int32."""


@dataclass(frozen=True, slots=True)
class LeaseRecord:
    """The ``spec`` of a Lease, compatible with client-go's leader election in the Go dnslb.

    Missing fields are read as "" or 0.
    """

    holder: str = ""
    """The holderIdentity; "" after a release."""
    duration_s: int = 0
    """How long other instances must wait after they observe a change; 1 after a release."""
    acquire_time: str = ""
    """The acquireTime by the holder's wall clock. Never used to compute expiry."""
    renew_time: str = ""
    """The renewTime by the holder's wall clock. Used only to distinguish two writes."""
    transitions: int = 0
    """The leaseTransitions counter, which serves as the holder's term."""

    @property
    def is_released(self) -> bool:
        """Whether the last holder released the Lease, in the way that client-go does.

        A release sets both times to the same value. An empty holder alone is not a release: an
        operator may have cleared it, or the Lease may just have been created.
        """
        has_equal_times = self.acquire_time != "" and self.acquire_time == self.renew_time
        return not self.holder and self.duration_s == RELEASED_DURATION_S and has_equal_times


def parse_lease_spec(spec: Payload) -> LeaseRecord:
    """Parse the ``spec`` of a Lease.

    Raises `InvalidValue` for values that no API server would store.
    """
    record = LeaseRecord(
        holder=_spec_text(spec, "holderIdentity"),
        duration_s=_spec_int(spec, "leaseDurationSeconds"),
        acquire_time=_spec_text(spec, "acquireTime"),
        renew_time=_spec_text(spec, "renewTime"),
        transitions=_spec_int(spec, "leaseTransitions"),
    )
    if record.duration_s < 0 or not 0 <= record.transitions <= TRANSITIONS_MAX:
        raise InvalidValue("the Lease has a negative duration or an out-of-range leaseTransitions")
    return record


def to_spec(record: LeaseRecord, base_spec: Payload) -> dict[str, JsonValue]:
    """Return ``record`` as a Lease ``spec``, keeping the other keys of ``base_spec``."""
    return {
        **base_spec,
        "holderIdentity": record.holder,
        "leaseDurationSeconds": record.duration_s,
        "acquireTime": record.acquire_time or None,
        "renewTime": record.renew_time or None,
        "leaseTransitions": record.transitions,
    }


def format_micro_time(timestamp_wall: float) -> str:
    """Format a Unix time as a MicroTime: RFC 3339 in UTC with six decimals, as Go writes it."""
    return datetime.fromtimestamp(timestamp_wall, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def _spec_text(spec: Payload, key: str) -> str:
    value = spec.get(key)
    if value is None:
        return ""
    if not isinstance(value, str):
        raise InvalidValue(f"{key} of the Lease is not a string")
    return value


def _spec_int(spec: Payload, key: str) -> int:
    value = spec.get(key)
    if value is None:
        return 0
    if not isinstance(value, int) or isinstance(value, bool):
        raise InvalidValue(f"{key} of the Lease is not an integer")
    return value


type JitterSource = Callable[[], float]
"""A function that returns a uniform random number between 0 and 1."""
type LeaseOperation = Literal["create", "acquire", "renew", "release"]

JITTER_S_MAX = 0.1
"""The maximum random delay that spreads out candidates waiting for the same expiry."""
ACQUIRE_JITTER_FACTOR = 1.2
"""client-go's JitterFactor for the retries of candidates."""
RETRY_DELAY_S_MIN = 0.1
PAUSE_S_MAX = 30.0
REQUEST_TIMEOUT_S_MIN = 1.0
OWN_WRITES_MAX = 8
"""The maximum number of unconfirmed Lease updates that are remembered."""


@dataclass(frozen=True, slots=True)
class LeaseTiming:
    """The lease duration, renew deadline and retry period, as in client-go.

    The configuration check ensures that ``renew_deadline_s`` plus 10% is less than ``duration_s``.
    """

    duration_s: int
    renew_deadline_s: float
    retry_s: float


@dataclass(frozen=True, slots=True)
class LeaseTenure:
    """This instance's right to write DNS, as the holder of the Lease object ``uid`` during
    ``term``.
    """

    uid: str
    term: int
    valid_until_boot: float
    """When this instance's right to write DNS expires, on the boot clock."""


@dataclass(frozen=True, slots=True)
class ReadLease:
    """An instruction to read the Lease, with a timeout of ``within_s`` seconds."""

    within_s: float


@dataclass(frozen=True, slots=True)
class WriteLease:
    """An instruction to update the Lease version ``base_lease``, or create it if that is None."""

    op: LeaseOperation
    base_lease: KubernetesObject | None
    record: LeaseRecord
    within_s: float

    @property
    def payload(self) -> Payload:
        return to_spec(self.record, {} if self.base_lease is None else self.base_lease.payload)


@dataclass(frozen=True, slots=True)
class Wait:
    """An instruction to wait for a watch event, or until ``until_boot`` on the boot clock."""

    until_boot: float


type NextCall = ReadLease | WriteLease | Wait


@dataclass(frozen=True, slots=True)
class _OwnLeaseUpdate:
    """A Lease update that we sent, perhaps unconfirmed, and the version that it replaces."""

    uid: str
    base_version: str
    record: LeaseRecord

    def matches(self, uid: str, record: LeaseRecord) -> bool:
        """Return whether the observed Lease is the result of this update, ignoring the lease
        duration, which someone may have edited.
        """
        return self.uid == uid and replace(self.record, duration_s=record.duration_s) == record


@dataclass(frozen=True, slots=True)
class _SentWrite:
    write: WriteLease
    sent_boot: float


class LeaseElection:
    """One instance's state machine for acquiring, renewing and releasing the Lease.

    The instance is in one of three states:

    - Candidate: it waits until the observed Lease has expired, then tries to acquire it.
    - Holder: it renews every retry period. `tenure_at` returns None once the renew deadline has
      passed, but a late renewal continues the same term unless another instance holds it by now.
    - Leaving (after `give_up_tenure`): it has no right to write, releases the Lease once
      `allow_release` is called, and becomes a candidate again at the given time.

    The caller executes `next_call`, one request at a time. It calls `on_write_sent` just before it
    sends a write, and reports the outcome with `on_read`, `on_write_succeeded`, `on_conflict` or
    `on_failure`. After a conflict or failure, the Lease is always read before the next write. Watch
    events go to `on_watch_event`, at any time.
    """

    def __init__(self, identity: str, timing: LeaseTiming, jitter: JitterSource) -> None:
        # The holderIdentity of this process: `<instance-id>_<nonce>`.
        self.identity = identity
        self.timing = timing
        # The Lease as last observed.
        self.record: LeaseRecord | None = None
        # Why no instance can acquire the Lease, if that is the case.
        self.problem: str | None = None
        self._get_jitter = jitter
        self._lease_object: KubernetesObject | None = None
        self._must_read = True
        # When the Lease's current version was first observed, on the boot clock.
        self.observed_boot = -math.inf
        # When the observed Lease expires, so that we may acquire it.
        self._acquirable_at_boot = -math.inf
        # No request is sent before this time (backoff).
        self._retry_at_boot = -math.inf
        self._renew_at_boot = -math.inf
        self._conflict_count = 0
        self._own_writes: tuple[_OwnLeaseUpdate, ...] = ()
        self._sent_write: _SentWrite | None = None
        self._tenure: LeaseTenure | None = None
        # The boot time of the last clock jump. Lease renewals sent before it grant no right to
        # write.
        self._clock_jump_boot = -math.inf
        # After giving up the Lease: the boot time from which to compete for it again. Otherwise
        # None.
        self._compete_from_boot: float | None = None
        self._may_release = False
        self._successor = ""

    # ------------------------------------------------------------------------ what it comes to

    def tenure_at(self, now_boot: float) -> LeaseTenure | None:
        """Return this instance's right to write at ``now_boot``, or None if it has none."""
        tenure = self._tenure
        return tenure if tenure is not None and now_boot < tenure.valid_until_boot else None

    @property
    def holder(self) -> str:
        """The holderIdentity as last observed; "" if the Lease is unheld or not yet read."""
        return "" if self.record is None else self.record.holder

    def leader(self, now_boot: float) -> str:
        """Return the holder's identity at ``now_boot``, or "" if the Lease has expired."""
        if self.is_own_write:
            return self.holder if self.tenure_at(now_boot) is not None else ""
        return self.holder if now_boot < self._acquirable_at_boot else ""

    @property
    def is_candidate(self) -> bool:
        """Whether this instance holds or competes for the Lease; False while it is leaving."""
        return self._compete_from_boot is None

    @property
    def is_own_write(self) -> bool:
        """Whether this process wrote the last observed version of the Lease."""
        return self._is_own_write(self._lease_object, self.record)

    def _is_own_write(self, found: KubernetesObject | None, record: LeaseRecord | None) -> bool:
        if found is None or record is None:
            return False
        return any(own_write.matches(found.uid, record) for own_write in self._own_writes)

    # --------------------------------------------------------------------------- what is heard

    def on_watch_event(self, lease_object: KubernetesObject | None, now: Now) -> None:
        """Process a watch event for the Lease. Raises `InvalidValue` if the Lease is malformed.

        Watch events can be stale. If an event suggests that this instance no longer holds the
        Lease, the instance reads the Lease to find out, instead of trusting the event.
        """
        record = None if lease_object is None else parse_lease_spec(lease_object.payload)
        if self._tenure is None:
            self._observe_lease(lease_object, record, now.boot)
        elif not self._is_own_term(lease_object, record):
            self._must_read = True

    def _is_own_term(self, lease: KubernetesObject | None, record: LeaseRecord | None) -> bool:
        """Return whether ``lease`` is the Lease of the term that this instance holds.

        Its renewal time and duration may differ, so a version from an earlier renewal also matches.
        """
        own_record = self.record
        if lease is None or record is None or own_record is None or self._tenure is None:
            return False
        expected = replace(own_record, renew_time=record.renew_time, duration_s=record.duration_s)
        return lease.uid == self._tenure.uid and record == expected

    def on_read(self, lease: KubernetesObject | None, now: Now) -> None:
        """Process the response to a `ReadLease`.

        Raises `InvalidValue` if the Lease is malformed.
        """
        record = None if lease is None else parse_lease_spec(lease.payload)
        self._must_read = False
        if not self._is_own_write(lease, record) or self._may_be_restored(lease, record, now.boot):
            self._tenure = None
            # Forget our unconfirmed writes that were based on another version of the Lease: they
            # can no longer succeed.
            writes = (w for w in self._own_writes if (w.uid, w.base_version) == version_of(lease))
            self._own_writes = tuple(writes)
        self._observe_lease(lease, record, now.boot)

    def _may_be_restored(
        self, lease_object: KubernetesObject | None, record: LeaseRecord | None, now_boot: float
    ) -> bool:
        """Return whether our last renewal reappears in a new version after our tenure has ended.

        Another instance may have acquired the Lease meanwhile, before a backup overwrote it.
        """
        if self._tenure is None or now_boot < self._tenure.valid_until_boot or record is None:
            return False
        if now_boot - self.observed_boot < self.timing.renew_deadline_s:
            return False  # Each new version restarts the candidates' wait, so none has acquired it.
        is_same_renewal = self.record is not None and record.renew_time == self.record.renew_time
        return is_same_renewal and version_of(lease_object) != version_of(self._lease_object)

    def _observe_lease(
        self, found: KubernetesObject | None, record: LeaseRecord | None, at: float
    ) -> None:
        # Compare versions, not content: a holder with a frozen wall clock renews with identical
        # content.
        if version_of(found) != version_of(self._lease_object):
            self.observed_boot, self._acquirable_at_boot = at, self._expiry_of(found, record, at)
        self._lease_object = found
        self.record = record

    def _expiry_of(
        self, found: KubernetesObject | None, record: LeaseRecord | None, at: float
    ) -> float:
        """Return when a Lease version that was first observed at ``at`` may be taken over."""
        jitter_s = self._get_jitter() * JITTER_S_MAX
        own_duration_s = self.timing.duration_s
        if found is None or record is None:
            return self._acquirable_at_boot
        if record.is_released and record == self.record:
            return self._acquirable_at_boot  # Only the metadata has changed.
        if self._is_released_by_holder(found, record, at) and own_duration_s > RELEASED_DURATION_S:
            return at + jitter_s
        if self._is_handed_to_us(found, record):
            return at
        return max(self._acquirable_at_boot, at + max(record.duration_s, own_duration_s) + jitter_s)

    def _is_released_by_holder(
        self, lease: KubernetesObject, record: LeaseRecord, now_boot: float
    ) -> bool:
        """Return whether this version is a release, as far as the preceding one can confirm it.

        A release writes a new ``acquireTime``, unlike edits of the holder and the duration. It also
        keeps the term, unlike a restored backup of an earlier release.
        """
        old_record = self.record
        if old_record is None or self._lease_object is None or self._lease_object.uid != lease.uid:
            # The holder of a deleted Lease may still be writing, and cannot have released this one.
            return record.is_released and now_boot >= self._acquirable_at_boot
        has_new_time = record.acquire_time != old_record.acquire_time
        return record.is_released and has_new_time and record.transitions >= old_record.transitions

    def _is_handed_to_us(self, lease_object: KubernetesObject, record: LeaseRecord) -> bool:
        """Return whether the previous holder has handed the Lease over to this process.

        Returns False if someone edited ``holderIdentity`` by hand, which leaves the timestamps
        unchanged. Also returns False for a Lease restored from a backup, which has an older term.
        """
        old_record = self.record
        return (
            old_record is not None
            and self._lease_object is not None
            and self._lease_object.uid == lease_object.uid
            and record.holder == self.identity != old_record.holder
            and record.transitions == old_record.transitions
            and record.acquire_time == record.renew_time != old_record.acquire_time
        )

    # ---------------------------------------------------------------------------- what is asked

    def next_call(self, now: Now) -> NextCall:
        """Return the next request to send, or a `Wait`. Call again after every event or timeout."""
        now_boot = now.boot
        self.problem = None
        if now_boot < self._retry_at_boot:
            return Wait(self._retry_at_boot)
        if self._compete_from_boot is not None:
            if now_boot < self._compete_from_boot:
                return self._next_call_while_leaving(now)
            self._compete_from_boot = None
            self._own_writes = ()
            self._may_release = False
        if self._must_read:
            return ReadLease(self._request_timeout_s(now_boot))
        record = self.record
        if record is None:
            return self._plan_write("create", now, LeaseRecord(duration_s=self.timing.duration_s))
        if self.is_own_write:
            if now_boot < self._renew_at_boot:
                return Wait(self._renew_at_boot)
            return self._plan_write("renew", now, record)
        if now_boot < self._acquirable_at_boot:
            return Wait(self._acquirable_at_boot)
        if record.transitions >= TRANSITIONS_MAX:
            self.problem = "its leaseTransitions counter has reached the maximum"
            return Wait(math.inf)
        return self._plan_write("acquire", now, replace(record, transitions=record.transitions + 1))

    def _next_call_while_leaving(self, now: Now) -> NextCall:
        assert self._compete_from_boot is not None
        if self._may_release and self._own_writes:
            if self._must_read:
                return ReadLease(self._request_timeout_s(now.boot))
            if self.is_own_write:
                assert self.record is not None
                return self._plan_write("release", now, self.record)
        return Wait(self._compete_from_boot)

    def _plan_write(self, operation: LeaseOperation, now: Now, record: LeaseRecord) -> WriteLease:
        stamp = format_micro_time(now.wall)
        duration_s = self.timing.duration_s
        match operation:
            case "renew":
                record = replace(record, renew_time=stamp, duration_s=duration_s)
            case "release" if self._successor:
                record = LeaseRecord(self._successor, duration_s, stamp, stamp, record.transitions)
            case "release":
                record = LeaseRecord("", RELEASED_DURATION_S, stamp, stamp, record.transitions)
            case "acquire":
                record = LeaseRecord(self.identity, duration_s, stamp, stamp, record.transitions)
            case "create":
                # client-go before 0.17 panics if acquireTime or renewTime is missing, so set both.
                # Use different values, because a Lease with equal times and a duration of 1 s looks
                # released.
                record = replace(record, acquire_time=format_micro_time(0), renew_time=stamp)
        if operation != "release" and record.acquire_time == record.renew_time:
            # Equal times are reserved for releases, so that no edit of other fields resembles one.
            record = replace(record, renew_time=format_micro_time(now.wall + 2e-6))
        return WriteLease(operation, self._lease_object, record, self._request_timeout_s(now.boot))

    def _request_timeout_s(self, now_boot: float) -> float:
        """Return the timeout for a request, short enough to leave time for a retry if it hangs."""
        tenure = self.tenure_at(now_boot)
        if tenure is None:
            return max(self.timing.renew_deadline_s / 2, REQUEST_TIMEOUT_S_MIN)
        remaining_s = tenure.valid_until_boot - now_boot
        return max(remaining_s / 2, min(remaining_s, REQUEST_TIMEOUT_S_MIN))

    # -------------------------------------------------------------------------- what came of it

    def on_write_sent(self, write: WriteLease, now: Now) -> None:
        """Record that ``write`` is about to be sent. The renew deadline counts from this moment."""
        self._sent_write = _SentWrite(write, now.boot)

    def on_write_succeeded(self, answer: KubernetesObject, now: Now) -> None:
        """Process a successful write. Raises `InvalidValue` if the returned Lease is malformed."""
        sent_write = self._sent_write
        record = parse_lease_spec(answer.payload)
        assert sent_write is not None
        self._sent_write = None
        self._conflict_count = 0
        base = sent_write.write.base_lease
        if base is not None and (answer.uid != base.uid or record != sent_write.write.record):
            # The API server's response differs from the Lease that we sent, so do not count the
            # update as a renewal. Read the Lease again.
            self._must_read = True
            return
        self._observe_lease(answer, record, now.boot)
        match sent_write.write.op:
            case "acquire" | "renew":
                assert base is not None
                self._own_writes = (_OwnLeaseUpdate(answer.uid, base.resource_version, record),)
                self._renew_at_boot = sent_write.sent_boot + self.timing.retry_s
                if self._compete_from_boot is None:
                    valid_until = self._tenure_expiry_boot(sent_write.sent_boot)
                    self._tenure = LeaseTenure(answer.uid, record.transitions, valid_until)
            case "release":
                self._own_writes = ()
            case _:
                pass

    def _tenure_expiry_boot(self, sent_boot: float) -> float:
        is_after_clock_jump = sent_boot >= self._clock_jump_boot
        return sent_boot + self.timing.renew_deadline_s if is_after_clock_jump else -math.inf

    def on_conflict(self, now: Now) -> None:
        """Process a write that was rejected because the Lease had changed or was deleted."""
        self._sent_write = None
        self._must_read = True
        # Reread at once after the first conflict, and back off if conflicts repeat.
        pause_s = RETRY_DELAY_S_MIN * self._conflict_count
        self._conflict_count += 1
        self._retry_at_boot = now.boot + min(pause_s, self.timing.retry_s)

    def on_failure(self, now: Now, *, unknown: bool = False, retry_after_s: float = 0.0) -> None:
        """Process a failed read or write, and schedule a new read of the Lease.

        ``unknown`` means that the write may have been applied anyway. ``retry_after_s`` is the
        delay that the server asked for.
        """
        sent_write, self._sent_write = self._sent_write, None
        self._must_read = True
        if sent_write is not None and unknown and sent_write.write.op in ("acquire", "renew"):
            base = sent_write.write.base_lease
            assert base is not None
            own_write = _OwnLeaseUpdate(base.uid, base.resource_version, sent_write.write.record)
            self._own_writes = (*self._own_writes, own_write)[-OWN_WRITES_MAX:]
        tenure = self.tenure_at(now.boot)
        if tenure is None:
            pause_s = self.timing.retry_s * (1 + ACQUIRE_JITTER_FACTOR * self._get_jitter())
        else:
            pause_s = min(self.timing.retry_s, (tenure.valid_until_boot - now.boot) / 4)
        if self._compete_from_boot is not None and self._may_release:
            pause_s = 0.0
        pause_s = max(pause_s, RETRY_DELAY_S_MIN, min(retry_after_s, PAUSE_S_MAX))
        self._retry_at_boot = now.boot + pause_s

    # ------------------------------------------------------------------------------ giving it up

    def invalidate_tenure(self, now: Now) -> None:
        """Revoke the right to write, as after a clock jump, until a new renewal succeeds."""
        self._clock_jump_boot = now.boot
        if self._tenure is not None:
            self._tenure = replace(self._tenure, valid_until_boot=-math.inf)
        self._renew_at_boot = self._retry_at_boot = -math.inf

    def give_up_tenure(self, compete_from_boot: float, successor: str = "") -> None:
        """Give up the right to write DNS at once, and do not try to acquire the Lease before
        ``compete_from_boot``.

        ``compete_from_boot`` is on the boot clock; infinity means never. The Lease object stays
        unchanged until `allow_release` is called. It is then released to the instance
        ``successor``, or to any candidate if that is "".
        """
        self._tenure = None
        self._successor = successor
        self._compete_from_boot = max(compete_from_boot, self._compete_from_boot or -math.inf)

    def allow_release(self) -> None:
        """Allow the Lease to be released, now that no DNS write is in flight any more."""
        self._may_release = self._compete_from_boot is not None
        self._retry_at_boot = -math.inf

    @property
    def has_left(self) -> bool:
        """Whether this instance has no Lease left to release and no Lease update in flight."""
        return self._tenure is None and not self._own_writes and self._sent_write is None
