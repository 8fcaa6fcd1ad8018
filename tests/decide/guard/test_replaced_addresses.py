"""A removed address that a healthy new one replaces does not count (`guard.md` 4.4)."""

from collections.abc import Sequence

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from tests.decide.controller_sim import ControllerSim
from tests.decide.dual_stack import critical_kinds, healthy_sim, published, settings_of

OLD = tuple(f"192.0.2.{i}" for i in range(1, 5))
NEW = tuple(f"198.51.100.{i}" for i in range(1, 5))


def move(addresses: Sequence[str], *, by_restart: bool = False, **policy: object) -> ControllerSim:
    """Move twelve healthy names from `OLD` to ``addresses``, which have no votes yet."""
    sim = healthy_sim(settings_of(OLD, names=12, **policy))
    new_settings = settings_of(addresses, names=12, **policy)
    if by_restart:
        return ControllerSim(new_settings, records=sim.records, state=sim.state).start()
    sim.settings = new_settings
    sim.feed(SettingsChanged(new_settings))
    return sim


@pytest.mark.slow
@pytest.mark.parametrize("by_restart", [False, True])
def test_names_move_to_healthy_servers_that_pass_one_after_the_other(by_restart: bool) -> None:
    sim = move(NEW, by_restart=by_restart)
    for address in NEW:
        sim.vote_all({address: "up"})
        sim.wait(5)
    assert (published(sim), sim.held_ids(), critical_kinds(sim)) == (NEW, [], set())


@pytest.mark.slow
def test_move_leaves_the_whole_limit_for_failures() -> None:
    sim = move(NEW)
    sim.vote_all("up")
    sim.wait(5)
    sim.vote_all(dict.fromkeys(NEW[:3], "down"))
    sim.wait(1)
    assert sum(len(sim.dns(name)) for name in sim.settings.by_name) <= 24


@pytest.mark.slow
@pytest.mark.parametrize(
    ("addresses", "failed"),
    [(OLD[:1], ()), (NEW[:1], ()), (NEW, NEW[1:]), ([OLD[0], "2001:db8::1", "2001:db8::2"], ())],
    ids=["only removed", "one for four", "new ones fail", "other family"],
)
def test_addresses_without_a_healthy_successor_still_count(addresses, failed) -> None:
    sim = move(addresses)
    sim.vote_all({a: "down" if a in failed else "up" for a in addresses})
    sim.wait(130)
    assert sim.held_ids()


def test_own_limit_of_a_name_still_holds_a_move() -> None:
    sim = move(NEW, max_withdraw=0.5)
    sim.vote_all("up")
    sim.wait(5)
    assert len(sim.held_ids()) == 12
