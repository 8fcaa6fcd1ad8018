"""A failed server leaves all of its names while they keep enough others (`guard.md` 4.4)."""

import pytest

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.state.decision_settings import GuardSettings
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.dual_stack import critical_kinds, endpoints_of, healthy_sim, published

A, B, C, D, E = (f"192.0.2.{i}" for i in range(1, 6))
A6, B6 = "2001:db8::1", "2001:db8::2"


def two_names(*priorities: list[str], total: float = 0.5, **policy: object) -> ControllerSim:
    """Return healthy names on the same servers, to which the global limit applies."""
    endpoints = endpoints_of(*priorities)
    lbs = (make_balancer(f"n{i}.example.org", *endpoints, **policy) for i in range(2))
    return healthy_sim(settings(*lbs, guard=GuardSettings(total, total_from=2)))


def fail(sim: ControllerSim, *addresses: str) -> None:
    sim.vote_all(dict.fromkeys(addresses, "down"))
    sim.wait(5)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("priorities", "failed", "remaining"),
    [
        ([[A], [B]], [A], (B,)),
        ([[A, B], [C]], [A, B], (C,)),
        ([[A, B, C], [D]], [A, B, C], (D,)),
        ([[A, B, C]], [A, B], (C,)),
        ([[A, B, C], [D, E]], [A, B], (C,)),
        ([[A, B, C, D, E]], [A, B, C], (D, E)),
        ([[A, A6], [B, B6]], [A, A6], (B, B6)),
        ([[A, A6], [B]], [A, A6], (B,)),
    ],
)
def test_failed_servers_leave_all_names(priorities, failed, remaining):
    sim = two_names(*priorities)
    fail(sim, *failed)
    assert (published(sim), sim.held_ids(), critical_kinds(sim)) == (remaining, [], set())


@pytest.mark.parametrize(
    ("priorities", "failed"),
    [([[A, B, C, D]], [A, B, C]), ([[A, B, C, D], [E]], [A, B, C])],
)
def test_limit_applies_if_too_few_addresses_of_the_family_remain(priorities, failed):
    sim = two_names(*priorities)
    fail(sim, *failed)
    sim.wait(15)
    assert sim.held_ids()


def test_drained_server_is_not_counted():
    sim = two_names([A, B, C, D])
    assert sim.command("drain", D).ok
    fail(sim, A, B)
    assert published(sim) == (C,)


def test_server_that_is_only_forced_up_does_not_lift_the_limit():
    sim = two_names([A, B, C])
    assert sim.command("force-up", C).ok
    fail(sim, A, B, C)
    assert sim.held_ids()


def test_limit_applies_to_addresses_of_a_single_name():
    www = make_balancer("www.example.org", *endpoints_of([A, B, C]))
    api = make_balancer("api.example.org", *endpoints_of([D, E, C]))
    sim = healthy_sim(settings(www, api, guard=GuardSettings(total_from=2)))
    fail(sim, A, B, D, E)
    assert len(sim.held_ids()) == 1


@pytest.mark.slow
@pytest.mark.parametrize("limit", [{"total": 0.49}, {"max_withdraw": 0.3}, {"max_withdraw": 0.0}])
def test_stricter_limit_still_holds_in_a_later_window(limit):
    sim = two_names([A, B, C], **limit)
    fail(sim, A, B)
    held_ids = sim.held_ids()
    sim.wait(70)
    sim.vote("a1", {A: "unknown"})
    assert sim.held_ids() == held_ids != []


def test_name_within_its_own_limit_is_not_held_by_the_global_one():
    sim = two_names([A], [B], max_withdraw=0.5)
    fail(sim, A)
    assert published(sim) == (B,)


@pytest.mark.slow
@pytest.mark.parametrize("should_restart", [False, True])
@pytest.mark.parametrize("is_rejected", [False, True])
def test_recovery_of_another_server_ends_a_hold_unless_it_is_rejected(should_restart, is_rejected):
    sim = two_names([A, B, C, D])
    for address in (A, B, C):
        fail(sim, address)
    assert published(sim) == (C, D)
    if is_rejected:
        assert sim.command("drop", *sim.held_ids()).ok
    sim.wait(70)
    if should_restart:
        sim = ControllerSim(sim.settings, records=sim.records, state=sim.state, now=sim.now).start()
    sim.vote_all({A: "up", B: "down", C: "down", D: "up"})
    sim.wait(5)
    assert published(sim) == ((A, C, D) if is_rejected else (A, D))
    assert bool(sim.held_ids()) == is_rejected


@pytest.mark.slow
@pytest.mark.parametrize(
    ("addresses", "failed", "remaining"),
    [
        ([A, A6, B], [A, A6], (B,)),
        ([A, A6, B6], [A6, B6], (A,)),
        ([A, A6, B, C, D], [A, B, C, A6], (C, D, A6)),
    ],
)
def test_aaaa_record_is_deleted_only_if_half_of_the_a_record_remains(addresses, failed, remaining):
    sim = two_names(addresses)
    fail(sim, *failed)
    sim.wait(15)
    assert sim.dns("n1.example.org") + sim.dns("n1.example.org", "AAAA") == remaining


def on_fallback(**limits: float) -> ControllerSim:
    """Return names that have selected their fallback, and whose servers refuse connections."""
    sim = two_names([A, B, C], when_all_down="fallback", fallback=(E,), **limits)
    fail(sim, A, B, C)
    return sim


def respond_with(sim: ControllerSim, address: str, status: int) -> None:
    index = [monitor.host for monitor in sim.status.monitors.monitors].index(address)
    sim.vote("a3", {}, reasons={index: Reason("status", status=status)})
    sim.wait(1)


def test_server_error_moves_all_names_to_their_fallback():
    sim = on_fallback()
    assert sim.held_ids()
    respond_with(sim, A, 500)
    assert (published(sim), sim.held_ids()) == ((E,), [])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("status", "limits"),
    [(403, {}), (429, {}), (500, {"total": 0.49}), (500, {"max_withdraw": 0.3})],
)
def test_fallback_lifts_no_hold_without_5xx_or_with_a_stricter_limit(status, limits):
    sim = on_fallback(**limits)
    respond_with(sim, A, status)
    assert sim.held_ids()


def test_error_of_a_drained_server_lifts_no_hold():
    sim = on_fallback()
    assert sim.command("drain", A, is_confirmed=True).ok
    respond_with(sim, A, 503)
    assert sim.held_ids()


def own_primaries(total: float = 0.5, **policy: object) -> tuple[ControllerSim, list[str]]:
    """Return twelve healthy names that share only their standby, and their primaries."""
    primaries = [f"192.0.2.{10 + i}" for i in range(12)]
    lbs = (
        make_balancer(f"n{i}.example.org", *endpoints_of([primary], [A]), **policy)
        for i, primary in enumerate(primaries)
    )
    return healthy_sim(settings(*lbs, guard=GuardSettings(total))), primaries


@pytest.mark.slow
def test_all_primaries_leave_for_a_passing_standby():
    sim, primaries = own_primaries()
    fail(sim, *primaries)
    assert (published(sim), sim.held_ids(), critical_kinds(sim)) == ((A,), [], set())


@pytest.mark.slow
@pytest.mark.parametrize("limit", [{"total": 0.25}, {"max_withdraw": 0.0}])
def test_stricter_limit_holds_a_move_to_a_standby(limit):
    sim, primaries = own_primaries(**limit)
    fail(sim, *primaries)
    assert sim.held_ids()


@pytest.mark.slow
def test_standby_that_is_only_forced_up_does_not_lift_the_limit():
    sim, primaries = own_primaries()
    assert sim.command("force-up", A).ok
    fail(sim, A, *primaries)
    assert len(sim.held_ids()) == 6
