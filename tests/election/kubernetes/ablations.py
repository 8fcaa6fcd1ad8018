"""Ablations that each remove one rule of the Lease protocol; the simulation must detect them.

They are not options of the product: each overrides a method in a test subclass.
"""

from dataclasses import replace

from dnslb.election.kubernetes.api_codec import KubernetesObject
from dnslb.election.kubernetes.lease import (
    JitterSource,
    LeaseElection,
    LeaseRecord,
    LeaseTenure,
    LeaseTiming,
    WriteLease,
)
from dnslb.model.current_time import Now


class StartsLeaseAtResponse(LeaseElection):
    """Removes the rule that the lease runs from when a renewal was sent, not from its response."""

    def on_write_succeeded(self, answer: KubernetesObject, now: Now) -> None:
        assert self._sent_write is not None
        self._sent_write = replace(self._sent_write, sent_boot=now.boot)
        super().on_write_succeeded(answer, now)


class ExtendsOnUnknownOutcome(LeaseElection):
    """Removes the rule that a renewal with an unknown outcome does not count."""

    def on_failure(self, now: Now, *, unknown: bool = False, retry_after_s: float = 0.0) -> None:
        sent_write = self._sent_write
        if unknown and sent_write is not None and self._tenure is not None:
            self._tenure = replace(
                self._tenure, valid_until_boot=sent_write.sent_boot + self.timing.renew_deadline_s
            )
        super().on_failure(now, unknown=unknown, retry_after_s=retry_after_s)


class TrustsRecordedDuration(LeaseElection):
    """Removes the rule that the wait for a foreign Lease is at least our own lease duration."""

    def _expiry_of(self, found, record: LeaseRecord | None, at: float) -> float:
        return at if record is None else at + record.duration_s


class TreatsEmptyHolderAsReleased(LeaseElection):
    """Removes the rule that a manually cleared holder has not released the Lease."""

    def _expiry_of(self, found, record: LeaseRecord | None, at: float) -> float:
        has_no_holder = record is not None and not record.holder
        return at if has_no_holder else super()._expiry_of(found, record, at)


class NeverRestartsWait(LeaseElection):
    """Removes the rule that the wait restarts with each new version."""

    def _observe_lease(
        self, found: KubernetesObject | None, record: LeaseRecord | None, at: float
    ) -> None:
        acquirable_at, previous_record = self._acquirable_at_boot, self.record
        super()._observe_lease(found, record, at)
        if (
            previous_record is not None
            and record is not None
            and record.holder == previous_record.holder != ""
        ):
            self._acquirable_at_boot = acquirable_at


class HoldsLeaseOnCreation(LeaseElection):
    """Removes the rule that a Lease's creator also waits, since it may just have been deleted."""

    def on_write_succeeded(self, answer: KubernetesObject, now: Now) -> None:
        assert self._sent_write is not None
        was_created = self._sent_write.write.op == "create"
        super().on_write_succeeded(answer, now)
        if was_created:
            self._acquirable_at_boot = now.boot


class DetectsOwnWriteByName(LeaseElection):
    """Removes the rule that an earlier process of this instance counts as another holder."""

    def _is_own_write(self, found: KubernetesObject | None, record: LeaseRecord | None) -> bool:
        if record is None:
            return False
        return record.holder.rpartition("_")[0] == self.identity.rpartition("_")[0]


class DetectsOwnWriteByIdentity(LeaseElection):
    """Removes the rule that our identity in the Lease counts only if we wrote it."""

    def _is_own_write(self, found: KubernetesObject | None, record: LeaseRecord | None) -> bool:
        return record is not None and record.holder == self.identity


class RenewsAfterGivingUp(LeaseElection):
    """Removes the rule that a late response does not restore a lease that was given up."""

    def on_write_succeeded(self, answer: KubernetesObject, now: Now) -> None:
        sent_write = self._sent_write
        assert sent_write is not None
        super().on_write_succeeded(answer, now)
        if sent_write.write.op == "renew":
            valid_until = sent_write.sent_boot + self.timing.renew_deadline_s
            self._tenure = LeaseTenure(answer.uid, sent_write.write.record.transitions, valid_until)


class KeepsTenureAfterRelease(LeaseElection):
    """Removes the rule that an instance stops writing before it releases the Lease."""

    def on_write_sent(self, write: WriteLease, now: Now) -> None:
        super().on_write_sent(write, now)
        if write.op == "release":
            self._tenure = LeaseTenure("", write.record.transitions, now.boot + 5)


class NoClockDriftMargin(LeaseElection):
    """Removes the rule that the renew deadline plus a tenth is less than the lease duration."""

    def __init__(self, identity: str, timing: LeaseTiming, jitter: JitterSource) -> None:
        deadline_s = timing.duration_s - 0.1
        super().__init__(identity, replace(timing, renew_deadline_s=deadline_s), jitter)
