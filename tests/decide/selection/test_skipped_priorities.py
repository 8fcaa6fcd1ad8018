"""A name leaves a priority that could serve only IPv6 clients (`votes.md` 4.3)."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.decide.selection.ipv6_loss import LAST_IPV6_WAIT_S
from dnslb.model.operator_commands import CommandKind
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings
from tests.decide.dual_stack import (
    NAME,
    OTHER_V4,
    PRIMARY,
    PRIMARY_V4,
    PRIMARY_V6,
    STANDBY,
    STANDBY_V4,
    STANDBY_V6,
    endpoints_of,
    healthy_sim,
    published,
    settings_of,
)


@pytest.mark.slow
def test_whole_name_moves_when_the_primary_loses_ipv4_and_returns_with_it() -> None:
    sim = healthy_sim(settings_of(PRIMARY, STANDBY, names=10))
    sim.vote_all({PRIMARY_V4: "down"})
    assert (published(sim), sim.held_ids()) == (STANDBY, [])
    view = sim.status.loadbalancers[NAME]
    reason = "priority 0 is skipped: it has no available IPv4 address"
    assert (
        view.sentence == f"3 of 4 addresses healthy; the standby (priority 1) is active; {reason}"
    )
    assert view.endpoints[1].omission_reason == reason
    sim.vote_all({PRIMARY_V4: "up"})
    assert (published(sim), sim.alert_kinds()) == (PRIMARY, [])


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["drain", "force-down"])
@pytest.mark.parametrize("family_count", [1, 2])
def test_override_and_its_end_need_no_approval(kind: CommandKind, family_count: int) -> None:
    primary, standby = PRIMARY[:family_count], STANDBY[:family_count]
    sim = healthy_sim(settings_of(primary, standby, names=10, total=0.1))
    assert sim.command(kind, PRIMARY_V4).ok
    assert (published(sim), sim.held_ids()) == (standby, [])
    assert sim.command("clear", PRIMARY_V4).ok
    assert (published(sim), sim.alert_kinds()) == (primary, [])


def test_end_of_a_drain_needs_no_approval_after_a_restart() -> None:
    old = healthy_sim(settings_of([PRIMARY_V4], [STANDBY_V4], names=10))
    assert old.command("drain", PRIMARY_V4).ok
    sim = ControllerSim(old.settings, records=old.records, state=old.state, now=old.now).start()
    sim.vote_all("up")
    sim.wait(5)
    assert sim.command("clear", PRIMARY_V4).ok
    assert (published(sim), sim.held_ids()) == ((PRIMARY_V4,), [])


@pytest.mark.parametrize("limit", [{"total": 0.0}, {"max_withdraw": 0.0}])
def test_limit_of_zero_holds_skipped_addresses_and_standbys(limit: dict[str, float]) -> None:
    sim = healthy_sim(settings_of(PRIMARY, STANDBY, names=5, **limit))
    assert sim.command("drain", PRIMARY_V4).ok
    assert set(published(sim)) == {PRIMARY_V6, *STANDBY}
    assert sim.command("clear", PRIMARY_V4).ok
    assert set(published(sim)) == {*PRIMARY, *STANDBY}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("votes", "expected"),
    [
        ({PRIMARY_V6: "down"}, (PRIMARY_V4,)),
        ({PRIMARY_V4: "unknown"}, PRIMARY),
        ({PRIMARY_V4: "down", STANDBY_V4: "unknown"}, PRIMARY),
        ({PRIMARY_V4: "down", STANDBY_V4: "down"}, PRIMARY),
        ({PRIMARY_V4: "down", STANDBY_V6: "down"}, (STANDBY_V4,)),
    ],
)
def test_name_moves_only_to_gain_ipv4(votes: dict[str, str], expected: tuple[str, ...]) -> None:
    sim = healthy_sim(settings_of(PRIMARY, STANDBY))
    sim.vote_all(votes)
    sim.wait(LAST_IPV6_WAIT_S)
    assert published(sim) == expected


@pytest.mark.slow
@pytest.mark.parametrize("unknown", [[PRIMARY_V4], [STANDBY_V4], STANDBY, [*PRIMARY, *STANDBY]])
def test_unknown_health_does_not_move_the_name_back(unknown: list[str]) -> None:
    sim = healthy_sim(settings_of(PRIMARY, STANDBY))
    sim.vote_all({PRIMARY_V4: "down"})
    sim.vote_all(dict.fromkeys(unknown, "unknown"))
    sim.wait(20)
    assert published(sim) == STANDBY


def test_priority_with_only_ipv6_is_not_skipped() -> None:
    assert published(healthy_sim(settings_of([PRIMARY_V6], STANDBY))) == (PRIMARY_V6,)


def test_several_priorities_are_skipped() -> None:
    sim = healthy_sim(settings_of(PRIMARY, STANDBY, [OTHER_V4]))
    sim.vote_all({PRIMARY_V4: "down", STANDBY_V4: "down"})
    assert published(sim) == (OTHER_V4,)


def test_priority_is_skipped_if_its_ipv4_address_serves_only_at_a_later_one() -> None:
    strict_check = make_endpoint(f"tcp://{OTHER_V4}:80", PRIMARY_V4)
    lb = make_balancer(NAME, strict_check, *endpoints_of([PRIMARY_V6], [PRIMARY_V4]))
    sim = healthy_sim(settings(lb))
    sim.vote_all({OTHER_V4: "down"})
    assert published(sim) == (PRIMARY_V4,)


def test_new_name_waits_for_the_first_result_of_the_primary_ipv4_address() -> None:
    sim = ControllerSim(settings_of(PRIMARY, STANDBY)).start()
    sim.vote_all(dict.fromkeys((PRIMARY_V6, *STANDBY), "up"))
    sim.wait(5)
    assert published(sim) == ()
    sim.vote_all("up")
    sim.wait(4)
    assert published(sim) == PRIMARY


def test_replacing_the_primary_ipv4_address_does_not_move_the_name() -> None:
    sim = healthy_sim(settings_of(PRIMARY, STANDBY))
    sim.settings = settings_of((OTHER_V4, PRIMARY_V6), STANDBY)
    sim.feed(SettingsChanged(sim.settings))
    sim.wait(15)
    assert published(sim) == PRIMARY
    sim.vote_all("up")
    sim.wait(5)
    assert published(sim) == (OTHER_V4, PRIMARY_V6)


def test_name_stays_on_the_standby_until_a_manual_failback() -> None:
    sim = healthy_sim(settings_of(PRIMARY, STANDBY, failback="manual"))
    sim.vote_all({PRIMARY_V4: "down"})
    sim.vote_all("up")
    sim.wait(20)
    assert published(sim) == STANDBY
    assert sim.command("approve", *sim.held_ids()).ok
    assert published(sim) == PRIMARY


def test_active_standby_needs_failback_approval_although_the_skipped_primary_is_healthy() -> None:
    sim = healthy_sim(settings_of(PRIMARY, (*STANDBY, OTHER_V4), failback="manual"))
    for votes in ({PRIMARY_V4: "down"}, {OTHER_V4: "down"}, {OTHER_V4: "up"}):
        sim.vote_all(votes)
    sim.wait(20)
    assert (published(sim), len(sim.held_ids())) == (STANDBY, 1)


def test_crashed_primary_that_awaits_failback_is_the_last_resort_in_both_families() -> None:
    sim = healthy_sim(settings_of(PRIMARY, STANDBY, failback="manual"))
    for votes in ({PRIMARY_V4: "down"}, {PRIMARY_V6: "down"}, "up"):
        sim.vote_all(votes)
    sim.wait(20)
    for address in STANDBY:
        sim.vote_all({address: "down"})
        assert published(sim) == PRIMARY


@pytest.mark.parametrize(
    ("cordoned", "down", "expected"),
    [
        ([PRIMARY_V4], [], STANDBY),
        ([PRIMARY_V4], [STANDBY_V4], PRIMARY),
        ([PRIMARY_V4, STANDBY_V4], [], PRIMARY),
        ([STANDBY_V4], [PRIMARY_V4], STANDBY),
        ([STANDBY_V6], [PRIMARY_V4], STANDBY),
        (STANDBY, [PRIMARY_V4], STANDBY),
    ],
)
def test_cordon_moves_the_name_but_never_takes_its_last_ipv4_address(
    cordoned: list[str], down: list[str], expected: tuple[str, ...]
) -> None:
    sim = healthy_sim(settings_of(PRIMARY, STANDBY))
    sim.vote_all(dict.fromkeys(down, "down"))
    lb = replace(sim.settings.by_name[NAME], cordoned=tuple((ip, "node") for ip in cordoned))
    sim.feed(SettingsChanged(settings(lb)))
    sim.wait(5)
    assert published(sim) == expected


@pytest.mark.parametrize("min_published", [2, 0.5])
def test_watchdog_applies_min_published_to_the_standby(min_published: float) -> None:
    sim = healthy_sim(settings_of(PRIMARY, STANDBY, min_published=min_published))
    sim.holds_writes = True
    sim.vote_all({PRIMARY_V4: "down"})
    sim.wait(40)
    assert "failover-blocked" in sim.alert_kinds()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("failed_address", "expected"),
    [(None, {PRIMARY_V6}), (PRIMARY_V4, set(STANDBY)), (PRIMARY_V6, set(STANDBY))],
)
def test_new_name_stays_with_a_primary_whose_ipv4_address_passes_last(
    failed_address: str | None, expected: set[str]
) -> None:
    (lb,) = settings_of(PRIMARY, STANDBY).loadbalancers
    sim = ControllerSim(settings(replace(lb, policy=replace(lb.policy, up_after_s=5)))).start()
    sim.vote_all("unknown")
    sim.wait(11)  # Just after startup, even a failed address waits for a primary.
    for addresses in ([PRIMARY_V6], STANDBY, [PRIMARY_V4]):
        sim.vote_all(dict.fromkeys(addresses, "up"))
        sim.wait(2)
    sim.wait(1.5)
    if failed_address is not None:
        sim.vote_all({failed_address: "down"})
    sim.wait(0.1)
    assert set(published(sim)) == expected
    sim.vote_all("up")
    sim.wait(30)
    assert published(sim) == PRIMARY
