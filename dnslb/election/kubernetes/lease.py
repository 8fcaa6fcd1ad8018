"""Decides who may write, by a Lease in Kubernetes. Pure: instants are arguments.

    absent ──create, held by nobody──► unheld ──wait──► acquire ──► ours ──renew──► ours
    foreign ──changed: wait its whole duration again──► acquire      └─give up─► release

The right to write lasts until the *sending* of the last renewal that was answered, plus the renew
deadline (`safety.md` 1.7). An instance takes the Lease only by replacing exactly the version that
it has known for as long as the holder could rely on it: the recorded duration, and at least our
own, which is longer than the deadline even for a clock that runs a tenth slower. So nobody writes
sooner when a person deletes, empties or shortens the Lease. Only a release by its holder ends it
at once. A release can name a successor: that instance may take the Lease at once, and to all others
it looks like a Lease that the successor holds.

Instants are of this instance's boot clock, and are not compared with another machine's.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Literal

from dnslb.election.kubernetes.codec import JsonValue, KubernetesObject, Payload, version_of
from dnslb.errors import InvalidValue
from dnslb.model.instant import Now

RELEASED_S = 1
"""What a release writes for a duration; a Lease of 0 s is none that a server takes."""
TRANSITIONS_MAX = 2**31 - 1
"""An int32 for the server."""


@dataclass(frozen=True, slots=True)
class LeaseRecord:
    """The ``spec`` of a Lease, which Go instances of dnslb write, too (client-go,
    tools/leaderelection). What is missing there is empty or 0.

    ``holder``: "" when it was released. ``duration_s``: whole seconds for which others wait after
    they saw a change; 1 when it was released. ``acquired``, ``renewed``: by the holder's wall
    clock, for people, and to tell two writes apart. ``transitions``: how often it has changed
    hands, which is the term of its holder."""

    holder: str = ""
    duration_s: int = 0
    acquired: str = ""
    renewed: str = ""
    transitions: int = 0

    @property
    def is_released(self) -> bool:
        """Its last holder gave it up, in the words of client-go: both times are that of the
        release. An empty holder alone is none: a person emptied it, or it was made by somebody
        who does not hold it yet."""
        times_agree = self.acquired != "" and self.acquired == self.renewed
        return not self.holder and self.duration_s == RELEASED_S and times_agree


def from_spec(spec: Payload) -> LeaseRecord:
    """Raises `InvalidValue` for what no server would keep."""
    record = LeaseRecord(
        holder=_spec_text(spec, "holderIdentity"),
        duration_s=_number(spec, "leaseDurationSeconds"),
        acquired=_spec_text(spec, "acquireTime"),
        renewed=_spec_text(spec, "renewTime"),
        transitions=_number(spec, "leaseTransitions"),
    )
    if record.duration_s < 0 or not 0 <= record.transitions <= TRANSITIONS_MAX:
        raise InvalidValue("the Lease has a negative duration or an impossible leaseTransitions")
    return record


def to_spec(record: LeaseRecord, over: Payload) -> dict[str, JsonValue]:
    """``over``: the spec that it replaces, whose other keys (strategy, preferredHolder) stay."""
    return {
        **over,
        "holderIdentity": record.holder,
        "leaseDurationSeconds": record.duration_s,
        "acquireTime": record.acquired or None,
        "renewTime": record.renewed or None,
        "leaseTransitions": record.transitions,
    }


def micro_time(wall: float) -> str:
    """Seconds since 1970 as a MicroTime: RFC 3339 in UTC with six digits, as Go writes it."""
    return datetime.fromtimestamp(wall, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def _spec_text(spec: Payload, key: str) -> str:
    value = spec.get(key)
    if value is None:
        return ""
    if not isinstance(value, str):
        raise InvalidValue(f"{key} of the Lease is no text")
    return value


def _number(spec: Payload, key: str) -> int:
    value = spec.get(key)
    if value is None:
        return 0
    if not isinstance(value, int) or isinstance(value, bool):
        raise InvalidValue(f"{key} of the Lease is no whole number")
    return value


Jitter = Callable[[], float]
"""Uniform within 0 and 1."""
Step = Literal["create", "acquire", "renew", "release"]

SPREAD_S = 0.1
"""Within which those who wait for the same instant spread."""
ACQUIRE_JITTER = 1.2
"""client-go's JitterFactor for attempts of those who do not hold it."""
PAUSE_S_MIN = 0.1
PAUSE_S_MAX = 30.0
CALL_S_MIN = 1.0
MARKS_MAX = 8


@dataclass(frozen=True, slots=True)
class Timing:
    """``deadline_s`` and a tenth of it are less than ``duration_s`` (the configuration's check)."""

    duration_s: int
    deadline_s: float
    retry_s: float


@dataclass(frozen=True, slots=True)
class Holding:
    """To write, until an instant of the boot clock, as the ``term``th holder of this Lease."""

    uid: str
    term: int
    good_until: float


@dataclass(frozen=True, slots=True)
class ReadLease:
    """Read the Lease; without an answer within so many seconds it counts as failed."""

    within_s: float


@dataclass(frozen=True, slots=True)
class WriteLease:
    """Create the Lease (``existing`` None) or replace exactly that version of it."""

    step: Step
    existing: KubernetesObject | None
    record: LeaseRecord
    within_s: float

    @property
    def payload(self) -> Payload:
        return to_spec(self.record, {} if self.existing is None else self.existing.payload)


@dataclass(frozen=True, slots=True)
class Wait:
    """Nothing to ask before this instant of the boot clock, unless something is heard."""

    until: float


NextCall = ReadLease | WriteLease | Wait


@dataclass(frozen=True, slots=True)
class _OwnWrite:
    """What we wrote, or may have written, over which version."""

    uid: str
    basis: str
    record: LeaseRecord

    def is_in(self, uid: str, record: LeaseRecord) -> bool:
        """A person may change the duration; what tells two writes apart is the rest."""
        return self.uid == uid and replace(self.record, duration_s=record.duration_s) == record


@dataclass(frozen=True, slots=True)
class _SentWrite:
    write: WriteLease
    at: float


class LeaseContest:
    """One instance's part. ``identity``: `<instance-id>_<nonce>`, of this process alone.
    ``record``: what the Lease says, as last heard; ``changed_at``: since when, on the boot clock.
    ``trouble``: why it cannot be taken at all.

    Follow `next_call`, one call at a time: `begin` a write right before it is sent, then say what
    came of it. `see` may be called at any time.
    """

    def __init__(self, identity: str, timing: Timing, jitter: Jitter) -> None:
        self.identity = identity
        self.timing = timing
        self.record: LeaseRecord | None = None
        self.trouble: str | None = None
        self._jitter = jitter
        self._object: KubernetesObject | None = None
        self._must_look = True
        self.changed_at = -math.inf
        self._free_at = -math.inf
        self._again_at = -math.inf
        self._renew_at = -math.inf
        self._conflicts = 0
        self._own_writes: tuple[_OwnWrite, ...] = ()
        self._sent: _SentWrite | None = None
        self._holding: Holding | None = None
        self._counts_from = -math.inf
        self._candidate_from: float | None = None
        self._may_release = False
        self._successor = ""

    # ------------------------------------------------------------------------ what it comes to

    def holding(self, at: float) -> Holding | None:
        """What this instance may rely on at that instant."""
        holding = self._holding
        return holding if holding is not None and at < holding.good_until else None

    @property
    def holder(self) -> str:
        """As last heard; "" where nobody holds it, or nothing was heard yet."""
        return "" if self.record is None else self.record.holder

    def leader(self, at: float) -> str:
        """Who holds the Lease at that instant, as far as is known; "" where nobody may."""
        if self.is_ours:
            return self.holder if self.holding(at) is not None else ""
        return self.holder if at < self._free_at else ""

    @property
    def is_candidate(self) -> bool:
        """It wants the Lease; False while it gives up or has given up what it had."""
        return self._candidate_from is None

    @property
    def is_ours(self) -> bool:
        """What is known to stand there was written by this process."""
        return self._is_ours(self._object, self.record)

    def _is_ours(self, found: KubernetesObject | None, record: LeaseRecord | None) -> bool:
        if found is None or record is None:
            return False
        return any(own_write.is_in(found.uid, record) for own_write in self._own_writes)

    # --------------------------------------------------------------------------- what is heard

    def see(self, found: KubernetesObject | None, now: Now) -> None:
        """What a watch says, which may be late: who holds the Lease looks for itself. Raises
        `InvalidValue` for a Lease that cannot be read."""
        record = None if found is None else from_spec(found.payload)
        if self._holding is None:
            self._take(found, record, now.boot)
        elif not self._continues(found, record):
            self._must_look = True

    def _continues(self, found: KubernetesObject | None, record: LeaseRecord | None) -> bool:
        """Whether this is a version of our own holding, the newest or an earlier one."""
        ours = self.record
        if found is None or record is None or ours is None or self._holding is None:
            return False
        return found.uid == self._holding.uid and record == replace(
            ours, renewed=record.renewed, duration_s=record.duration_s
        )

    def found(self, found: KubernetesObject | None, now: Now) -> None:
        """The answer to a `Look`. Raises `InvalidValue` for a Lease that cannot be read."""
        record = None if found is None else from_spec(found.payload)
        self._must_look = False
        if not self._is_ours(found, record):
            self._holding = None
            # What we wrote over another version can never be carried out any more.
            self._own_writes = tuple(
                m for m in self._own_writes if (m.uid, m.basis) == version_of(found)
            )
        self._take(found, record, now.boot)

    def _take(self, found: KubernetesObject | None, record: LeaseRecord | None, at: float) -> None:
        # By version, not by what it says: a holder whose wall clock stands still renews, too.
        if version_of(found) != version_of(self._object):
            self.changed_at, self._free_at = at, self._wait_until(found, record, at)
        self._object, self.record = found, record

    def _wait_until(
        self, found: KubernetesObject | None, record: LeaseRecord | None, at: float
    ) -> float:
        """Until when a holder may rely on what was first seen at that instant."""
        spread_s = self._jitter() * SPREAD_S
        own_s = self.timing.duration_s
        if found is None or record is None:
            return self._free_at
        if record.is_released and own_s > RELEASED_S:
            return at + spread_s
        if self._is_handed_to_us(found, record):
            return at
        return max(self._free_at, at + max(record.duration_s, own_s) + spread_s)

    def _is_handed_to_us(self, found: KubernetesObject, record: LeaseRecord) -> bool:
        """Return whether the holder that we last saw has released the Lease to this process. An
        edited ``holderIdentity`` keeps the old times, and a restored copy has an older term."""
        before = self.record
        return (
            before is not None
            and self._object is not None
            and self._object.uid == found.uid
            and record.holder == self.identity != before.holder
            and record.transitions == before.transitions
            and record.acquired == record.renewed != before.acquired
        )

    # ---------------------------------------------------------------------------- what is asked

    def next_call(self, now: Now) -> NextCall:
        """What to do now; ask again after whatever happens, and at the end of a `Wait`."""
        at, self.trouble = now.boot, None
        if at < self._again_at:
            return Wait(self._again_at)
        if self._candidate_from is not None:
            if at < self._candidate_from:
                return self._next_call_leaving(now)
            self._candidate_from, self._own_writes, self._may_release = None, (), False
        if self._must_look:
            return ReadLease(self._within_s(at))
        record = self.record
        if record is None:
            return self._write("create", now, LeaseRecord(duration_s=self.timing.duration_s))
        if self.is_ours:
            if at < self._renew_at:
                return Wait(self._renew_at)
            return self._write("renew", now, record)
        if at < self._free_at:
            return Wait(self._free_at)
        if record.transitions >= TRANSITIONS_MAX:
            self.trouble = "its leaseTransitions can grow no more"
            return Wait(math.inf)
        return self._write("acquire", now, replace(record, transitions=record.transitions + 1))

    def _next_call_leaving(self, now: Now) -> NextCall:
        assert self._candidate_from is not None
        if self._may_release and self._own_writes:
            if self._must_look:
                return ReadLease(self._within_s(now.boot))
            if self.is_ours:
                assert self.record is not None
                return self._write("release", now, self.record)
        return Wait(self._candidate_from)

    def _write(self, step: Step, now: Now, record: LeaseRecord) -> WriteLease:
        time = micro_time(now.wall)
        match step:
            case "renew":
                record = replace(record, renewed=time, duration_s=self.timing.duration_s)
            case "release" if self._successor:
                duration_s = self.timing.duration_s
                record = LeaseRecord(self._successor, duration_s, time, time, record.transitions)
            case "release":
                record = LeaseRecord("", RELEASED_S, time, time, record.transitions)
            case "acquire":
                duration_s = self.timing.duration_s
                record = LeaseRecord(self.identity, duration_s, time, time, record.transitions)
            case "create":
                # client-go before 0.17 ends with a panic on a missing time. With two equal ones and
                # a duration of 1 s the Lease would pass for released.
                record = replace(record, acquired=micro_time(0), renewed=time)
        return WriteLease(step, self._object, record, self._within_s(now.boot))

    def _within_s(self, at: float) -> float:
        """A call that hangs must leave time for another one."""
        holding = self.holding(at)
        if holding is None:
            return max(self.timing.deadline_s / 2, CALL_S_MIN)
        left_s = holding.good_until - at
        return max(left_s / 2, min(left_s, CALL_S_MIN))

    # -------------------------------------------------------------------------- what came of it

    def begin(self, write: WriteLease, now: Now) -> None:
        """To be called right before it is sent: its time counts from here."""
        self._sent = _SentWrite(write, now.boot)

    def written(self, answer: KubernetesObject, now: Now) -> None:
        """It was carried out. Raises `InvalidValue` for an answer that cannot be read."""
        sent, record = self._sent, from_spec(answer.payload)
        assert sent is not None
        self._sent, self._conflicts, existing = None, 0, sent.write.existing
        if existing is not None and (answer.uid != existing.uid or record != sent.write.record):
            # Another object, or another word than ours: no renewal.
            self._must_look = True
            return
        self._take(answer, record, now.boot)
        match sent.write.step:
            case "acquire" | "renew":
                assert existing is not None
                self._own_writes = (_OwnWrite(answer.uid, existing.resource_version, record),)
                self._renew_at = sent.at + self.timing.retry_s
                if self._candidate_from is None:
                    self._holding = Holding(
                        answer.uid, record.transitions, self._good_until(sent.at)
                    )
            case "release":
                self._own_writes = ()

    def _good_until(self, sent_at: float) -> float:
        return sent_at + self.timing.deadline_s if sent_at >= self._counts_from else -math.inf

    def conflict(self, now: Now) -> None:
        """It was not carried out: another version stands there, or none."""
        self._sent, self._must_look = None, True
        # The first one is looked at at once; who insists is given way.
        pause_s = PAUSE_S_MIN * self._conflicts
        self._conflicts += 1
        self._again_at = now.boot + min(pause_s, self.timing.retry_s)

    def failed(self, now: Now, *, unknown: bool = False, retry_after_s: float = 0.0) -> None:
        """A look or a write came to nothing. ``unknown``: nobody knows whether it was carried
        out, so it is looked at. ``retry_after_s``: when the server wants to be asked again."""
        sent, self._sent = self._sent, None
        self._must_look = True
        if sent is not None and unknown and sent.write.step in ("acquire", "renew"):
            existing = sent.write.existing
            assert existing is not None
            own_write = _OwnWrite(existing.uid, existing.resource_version, sent.write.record)
            self._own_writes = (*self._own_writes, own_write)[-MARKS_MAX:]
        holding = self.holding(now.boot)
        if holding is None:
            pause_s = self.timing.retry_s * (1 + ACQUIRE_JITTER * self._jitter())
        else:
            pause_s = min(self.timing.retry_s, (holding.good_until - now.boot) / 4)
        if self._candidate_from is not None and self._may_release:
            pause_s = 0.0
        pause_s = max(pause_s, PAUSE_S_MIN, min(retry_after_s, PAUSE_S_MAX))
        self._again_at = now.boot + pause_s

    # ------------------------------------------------------------------------------ giving it up

    def drop(self, now: Now) -> None:
        """Nothing that was sent before counts any more, e.g. since a clock jumped; a renewal
        sent from now on does."""
        self._counts_from = now.boot
        if self._holding is not None:
            self._holding = replace(self._holding, good_until=-math.inf)
        self._renew_at = self._again_at = -math.inf

    def give_up(self, candidate_from: float, successor: str = "") -> None:
        """The right is gone at once, and no Lease is taken before that instant of the boot clock
        (infinite: for good). The Lease itself stays as it is until `allow_release`.
        ``successor``: the identity to release it to; empty for whoever comes first."""
        self._holding, self._successor = None, successor
        self._candidate_from = max(candidate_from, self._candidate_from or -math.inf)

    def allow_release(self) -> None:
        """Nothing that was begun under the right that was given up is under way any more."""
        self._may_release = self._candidate_from is not None
        self._again_at = -math.inf

    @property
    def has_left(self) -> bool:
        """Nothing is left to be given back."""
        return self._holding is None and not self._own_writes and self._sent is None
