"""Tracks which withdrawals are old enough that no name server or cache should have the address."""

from dnslb.model.dns.served_answers import WithdrawnAddress
from dnslb.ports import PublishedRecords


class WithdrawalAges:
    """Calls a withdrawal *complete* once both ``verify-timeout`` and its TTL have passed.

    They count from the first `update` at which the name has no change under way.
    """

    def __init__(self, published: PublishedRecords, verify_timeout_s: float) -> None:
        self._published = published
        self._verify_timeout_s = verify_timeout_s
        self._complete_at: dict[WithdrawnAddress, float] = {}
        self._complete: set[WithdrawnAddress] = set()

    def update(self, now_mono: float) -> set[str]:
        """Return the zones in which a withdrawal has become complete since the last call."""
        earlier = self._complete_at
        self._complete_at = {}
        for withdrawal in self._published.withdrawals():
            if withdrawal in earlier:
                self._complete_at[withdrawal] = earlier[withdrawal]
            elif self._published.records(withdrawal.name) is not None:
                wait_s = max(self._verify_timeout_s, withdrawal.ttl)
                self._complete_at[withdrawal] = now_mono + wait_s
        complete = {entry for entry, mono in self._complete_at.items() if mono <= now_mono}
        zones = {withdrawal.zone for withdrawal in complete - self._complete}
        self._complete = complete
        return zones

    def sample(self, zone: str, preferred_name: str) -> list[WithdrawnAddress]:
        """Return the complete withdrawals of ``preferred_name``, or else of the latest name."""
        withdrawals = sorted(entry for entry in self._complete if entry.zone == zone)
        if not withdrawals:
            return []
        best = max(withdrawals, key=lambda entry: (entry.name == preferred_name, entry.expiry_wall))
        return [withdrawal for withdrawal in withdrawals if withdrawal.name == best.name]

    def is_current(self, withdrawal: WithdrawnAddress) -> bool:
        """Return whether the address is still withdrawn, and no write may be adding it."""
        is_settled = self._published.records(withdrawal.name) is not None
        return is_settled and withdrawal in self._published.withdrawals()
