"""The results of a monitor's latest scheduled checks, which show a server that only half works."""

from dataclasses import dataclass

from dnslb.model.views.recurrence import RecentChecks

CHECKS_KEPT = 360
_KEPT_BITS = (1 << CHECKS_KEPT) - 1


@dataclass(slots=True)
class CheckHistory:
    """One bit per check for each count of `RecentChecks`, the latest in the lowest bit."""

    total: int = 0
    failed_bits: int = 0
    onset_bits: int = 0
    unconfirmed_bits: int = 0
    unconfirmed_error_bits: int = 0

    def record(self, *, has_failed: bool, follows_pass: bool) -> None:
        self.total += 1
        if has_failed or self.failed_bits:
            self.failed_bits = (self.failed_bits << 1 | has_failed) & _KEPT_BITS
            self.onset_bits = (self.onset_bits << 1 | (has_failed and follows_pass)) & _KEPT_BITS
            self.unconfirmed_bits = self.unconfirmed_bits << 1 & _KEPT_BITS
            self.unconfirmed_error_bits = self.unconfirmed_error_bits << 1 & _KEPT_BITS

    def record_passed_retry(self, *, was_server_error: bool = False) -> None:
        """Record that a check has passed before the latest failure could change the vote."""
        self.unconfirmed_bits |= self.onset_bits & 1
        if was_server_error:
            self.unconfirmed_error_bits |= self.onset_bits & 1

    def latest(self, count: int) -> RecentChecks:
        """Return the counts for the latest ``count`` checks, or for as many as there are."""
        total = min(count, self.total, CHECKS_KEPT)
        mask = (1 << total) - 1
        return RecentChecks(
            total,
            (self.failed_bits & mask).bit_count(),
            (self.onset_bits & mask).bit_count(),
            (self.unconfirmed_bits & mask).bit_count(),
            (self.unconfirmed_error_bits & mask).bit_count(),
        )
