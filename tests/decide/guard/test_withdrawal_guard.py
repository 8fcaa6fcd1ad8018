"""The withdrawal guard in isolation: budgets, windows, the latch and their stored state."""

import random
from fractions import Fraction

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.decide.guard.withdrawal_guard import Withdrawal, WithdrawalGuard
from dnslb.model.current_time import Now
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.decision_settings import GuardSettings
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.guard.limits import apply_limits

NOW = Now(1000.0, 1000.0, 1_700_000_000.0)


def make_withdrawal(
    lb: str, address_count: int, max_withdraw: float = 1.0, has_healthy_endpoint: bool = True
) -> Withdrawal:
    key = RRsetKey(lb, "A")
    addresses = frozenset(f"{lb}-{i:03}" for i in range(address_count))
    return Withdrawal(lb, key, addresses, frozenset(), has_healthy_endpoint, max_withdraw)


@pytest.mark.slow
@pytest.mark.parametrize("published_count", [1, 3, 10, 100, 1000])
def test_percentage_limit_is_rounded_up_without_floating_point_error(published_count: int) -> None:
    """7 % of 100 is 7, despite binary rounding."""
    for percent in range(100):
        withdrawals = [make_withdrawal("w", published_count, percent / 100)]
        held_ips_by_key = apply_limits(
            WithdrawalGuard(), withdrawals, {"w": published_count}, GuardSettings(1.0), NOW
        )
        expected_count = -(-Fraction(percent, 100) * published_count // 1)
        assert (
            published_count - len(held_ips_by_key.get(RRsetKey("w", "A"), ())) == expected_count
        ), percent


def test_name_with_a_healthy_endpoint_gets_the_withdrawal_budget_first() -> None:
    withdrawals = [
        make_withdrawal("a", 6, has_healthy_endpoint=False),
        make_withdrawal("b", 6, has_healthy_endpoint=True),
    ]
    for ordered_withdrawals in (withdrawals, withdrawals[::-1]):
        guard = WithdrawalGuard()
        held_ips_by_key = apply_limits(
            guard, ordered_withdrawals, {"a": 6, "b": 6}, GuardSettings(0.5), NOW
        )
        assert set(held_ips_by_key) == {RRsetKey("a", "A")}
        assert len(held_ips_by_key[RRsetKey("a", "A")]) == 6


def test_repeated_withdrawal_of_one_address_counts_once() -> None:
    """An address that is withdrawn, republished and withdrawn again counts once."""
    guard = WithdrawalGuard()
    one_ip_requests = [make_withdrawal("w", 1, 0.1)]
    for elapsed_s in range(0, 60, 10):
        now = NOW.advanced_by(elapsed_s)
        assert not apply_limits(guard, one_ip_requests, {"w": 10}, GuardSettings(1.0, 60.0), now)
    two_ip_requests = [make_withdrawal("w", 2, 0.1)]
    assert apply_limits(
        guard, two_ip_requests, {"w": 10}, GuardSettings(1.0, 60.0), NOW.advanced_by(59)
    )


def test_held_withdrawal_stays_held_after_the_window_expires() -> None:
    guard = WithdrawalGuard()
    key = RRsetKey("w", "A")
    withdrawals = [make_withdrawal("w", 4, 0.5)]
    held_ips = apply_limits(guard, withdrawals, {"w": 4}, GuardSettings(1.0), NOW)[key]
    for elapsed_s in (61, 200, 10_000, 10_000_000):
        held_withdrawals = [withdrawals[0]._replace(addresses=held_ips)]
        assert apply_limits(
            guard, held_withdrawals, {"w": 2}, GuardSettings(1.0), NOW.advanced_by(elapsed_s)
        ) == {key: held_ips}
    guard.release_held_addresses(key, held_ips)
    assert guard.episode(key) is None


def test_restored_guard_keeps_its_remaining_window_and_held_withdrawals() -> None:
    """A successor has the same window, for the rest of it, and the same latch."""
    key = RRsetKey("w", "A")
    old_guard = WithdrawalGuard()
    held_ips = apply_limits(
        old_guard, [make_withdrawal("w", 3, 0.5)], {"w": 4}, GuardSettings(1.0, 60.0), NOW
    )[key]
    snapshot = old_guard.to_stored(NOW.advanced_by(10))
    for age_s, budget in ((20.0, 0), (60.0, 2)):
        new_guard = WithdrawalGuard()
        new_guard.restore(snapshot, age_s, Now(5.0, 5.0, NOW.wall + 10 + age_s))
        assert new_guard.episodes[key].addresses == held_ips
        extra_withdrawal = make_withdrawal("w", 4, 0.5)
        extra_withdrawal = extra_withdrawal._replace(
            addresses=frozenset(a + "x" for a in extra_withdrawal.addresses)
        )
        held_ips_by_key = apply_limits(
            new_guard, [extra_withdrawal], {"w": 4}, GuardSettings(1.0, 60.0), Now(5.0, 5.0, 0.0)
        )
        assert len(extra_withdrawal.addresses - held_ips_by_key[key]) == budget


@pytest.mark.slow
def test_stored_guard_state_is_small_and_yields_the_same_decisions() -> None:
    """It is stored with every decision, however many load balancers there are."""
    published_counts = {f"w{number:03}": 4 for number in range(200)}
    limits = GuardSettings(0.02)
    rng = random.Random(1)
    for _ in range(50):
        guard, now = WithdrawalGuard(), NOW
        for _ in range(6):
            withdrawals = [
                make_withdrawal(lb, rng.randint(1, 4), 0.5)
                for lb in rng.sample([*published_counts], 3)
            ]
            snapshot = guard.to_stored(now)
            successor = WithdrawalGuard()
            successor.restore(snapshot, 0.0, now)
            assert snapshot.window is None or len(snapshot.window.base) <= 16
            expected_held_by_key = apply_limits(guard, withdrawals, published_counts, limits, now)
            assert (
                apply_limits(successor, withdrawals, published_counts, limits, now)
                == expected_held_by_key
            )
            # A successor's successor, which never saw the whole window, too.
            guard, now = successor, now.advanced_by(5)


@pytest.mark.slow
def test_unread_zones_count_toward_the_total_with_their_last_written_records() -> None:
    """After a restart, the first zone that is read must not be treated as the whole installation.

    With eight addresses in it no percentage limit would apply, nor to any zone after it.
    """
    zones = tuple(f"z{i}.org" for i in range(5))
    lbs = [
        make_balancer(f"www.{zone}", *[f"192.0.{i}.{j}" for j in range(1, 9)])
        for i, zone in enumerate(zones)
    ]
    old_sim = ControllerSim(settings(*lbs), zones=zones).start()
    old_sim.vote_all("up")
    old_sim.wait(5)
    new_sim = ControllerSim(
        settings(*lbs),
        zones=zones,
        records=old_sim.records,
        state=old_sim.state,
        now=old_sim.now.advanced_by(100),
    )
    new_sim.holds_reads = True
    new_sim.start(guard_age_s=100)
    new_sim.vote_all({lb.addresses[j]: "down" if j < 7 else "up" for lb in lbs for j in range(8)})
    assert len(new_sim.pending_reads) == 5
    while new_sim.pending_reads:
        new_sim.finish_read()
        new_sim.wait(1)
    assert sum(len(values) for _, values in new_sim.records.values()) == 20


def twenty_address_sim() -> ControllerSim:
    sim = ControllerSim(settings(make_balancer(NAME, *TWENTY_IPS))).start()
    sim.vote_all("up")
    sim.wait(5)
    return sim


NAME = "www.example.org"
TWENTY_IPS = [f"192.0.2.{number}" for number in range(1, 21)]


@pytest.mark.slow
def test_a_rolling_restart_is_not_held() -> None:
    """More addresses are withdrawn within a minute than the limit allows at once, but each
    recovers.
    """
    sim = twenty_address_sim()
    for address in TWENTY_IPS:
        sim.vote_all({address: "down"})
        assert set(sim.dns(NAME)) == {*TWENTY_IPS} - {address}
        sim.wait(0.5)
        sim.vote_all({address: "up"})
        sim.wait(1.5)


@pytest.mark.slow
@pytest.mark.parametrize("recovery_rate", [0.0, 0.1, 0.5])
def test_storm_of_failing_checks_withdraws_at_most_half(recovery_rate: float) -> None:
    """This also holds if addresses recover meanwhile, so that they no longer count."""
    rng = random.Random(7)
    for _ in range(5):
        sim, vote_by_address = twenty_address_sim(), dict.fromkeys(TWENTY_IPS, "up")
        published_count_min, withdrawn_ips = 20, set()
        for _ in range(59):
            flipped_votes_by_address = {
                address: "down" if vote == "up" else "up"
                for address, vote in vote_by_address.items()
                if rng.random() < (0.2 if vote == "up" else recovery_rate)
            }
            vote_by_address |= flipped_votes_by_address
            sim.vote_all(flipped_votes_by_address)
            published_ips = set(sim.dns(NAME))
            withdrawn_ips |= {*TWENTY_IPS} - published_ips
            published_count_min = min(published_count_min, len(published_ips))
            sim.wait(1)
        assert published_count_min == 10
        assert recovery_rate == 0 or len(withdrawn_ips) > 10


def test_the_total_limit_holds_for_addresses_that_came_after_the_window_opened() -> None:
    """One of two published addresses fails, and only then are the other 18 found healthy."""
    sim = ControllerSim(settings(make_balancer(NAME, *TWENTY_IPS))).start()
    sim.vote_all(dict.fromkeys(TWENTY_IPS[:2], "up"))
    sim.wait(5)
    sim.vote_all({TWENTY_IPS[0]: "down"})
    assert sim.dns(NAME) == (TWENTY_IPS[1],)
    sim.vote_all("up")
    sim.wait(5)
    assert len(sim.dns(NAME)) == 20
    sim.vote_all(dict.fromkeys(TWENTY_IPS[1:], "down"))
    assert len(sim.dns(NAME)) == 10


def test_the_total_limit_holds_for_a_name_that_came_after_the_window_opened() -> None:
    first_lb, failing_ip = (
        make_balancer("first.example.org", "198.51.100.1", "198.51.100.2"),
        "198.51.100.1",
    )
    sim = ControllerSim(settings(first_lb)).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.vote_all({failing_ip: "down"})
    sim.feed(SettingsChanged(settings(first_lb, make_balancer(NAME, *TWENTY_IPS))))
    sim.vote_all(dict.fromkeys(TWENTY_IPS, "up"))
    sim.wait(5)
    assert len(sim.dns(NAME)) == 20
    sim.vote_all(dict.fromkeys(TWENTY_IPS[1:], "down"))
    assert len(sim.dns(NAME)) == 10


def test_server_withdrawn_at_two_providers_counts_as_one_withdrawal() -> None:
    """Ten servers, each with an address at two providers: five may leave, as with one provider."""
    limits, names = GuardSettings(0.5), ("w", "w@inside")
    guard = WithdrawalGuard()
    withdrawals = [make_withdrawal(lb, 6) for lb in names]
    held_ips_by_key = apply_limits(guard, withdrawals, dict.fromkeys(names, 10), limits, NOW)
    assert {key.name: len(ips) for key, ips in held_ips_by_key.items()} == dict.fromkeys(names, 1)
    snapshot = guard.to_stored(NOW)
    new_guard = WithdrawalGuard()
    new_guard.restore(snapshot, 0.0, NOW)
    assert new_guard.to_stored(NOW) == snapshot
    published_counts = dict.fromkeys(names, 9)
    assert not apply_limits(
        WithdrawalGuard(), [make_withdrawal(lb, 6) for lb in names], published_counts, limits, NOW
    )


def test_total_counts_names_that_were_published_after_the_window_opened() -> None:
    guard, limits = WithdrawalGuard(), GuardSettings(0.5)
    assert not apply_limits(guard, [make_withdrawal("w", 5)], {"w": 10}, limits, NOW)
    six_ip_requests = [make_withdrawal("w", 6)]
    assert guard.needs_published_counts(six_ip_requests, limits, NOW)
    assert not apply_limits(guard, six_ip_requests, {"w": 5, "new": 2}, limits, NOW)
    assert apply_limits(guard, [make_withdrawal("w", 7)], {"w": 4, "new": 2}, limits, NOW)
