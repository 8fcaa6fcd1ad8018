"""Applies the withdrawal guard's limits in one call."""

from dnslb.decide.guard.withdrawal_guard import Withdrawal, WithdrawalGuard
from dnslb.model.current_time import Now
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.decision_settings import GuardSettings

type HeldAddresses = dict[RRsetKey, frozenset[str]]


def apply_limits(
    guard: WithdrawalGuard,
    withdrawals: list[Withdrawal],
    published_counts: dict[str, int],
    limits: GuardSettings,
    now: Now,
) -> HeldAddresses:
    held_ips_by_key: HeldAddresses = {}
    for _ in guard.apply_limits(withdrawals, published_counts, limits, now, held_ips_by_key):
        pass
    return held_ips_by_key
