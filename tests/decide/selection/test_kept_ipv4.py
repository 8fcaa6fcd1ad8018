"""A failed check never costs a name its A record (`votes.md` 4.3)."""

from collections.abc import Sequence
from itertools import permutations

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.incidents.problems import problems_by_key
from dnslb.model.operator_commands import CommandKind
from tests.decide.controller_sim import ControllerSim
from tests.decide.dual_stack import (
    NAME,
    OTHER_V4,
    PRIMARY,
    PRIMARY_V4,
    PRIMARY_V6,
    STANDBY,
    STANDBY_V4,
    STANDBY_V6,
    critical_kinds,
    healthy_sim,
    published,
    settings_of,
)

FALLBACK = {"when_all_down": "fallback", "fallback": (OTHER_V4, "2001:db8::3")}


def replace_ipv4_address(sim: ControllerSim) -> None:
    sim.settings = settings_of((OTHER_V4, PRIMARY_V6))
    sim.feed(SettingsChanged(sim.settings))
    sim.vote_all({OTHER_V4: "down"})
    sim.wait(60)


@pytest.mark.slow
@pytest.mark.parametrize("policy", [{}, {"when_all_down": "all"}, FALLBACK, {"failback": "manual"}])
@pytest.mark.parametrize("priorities", [[PRIMARY, STANDBY], [(*PRIMARY, *STANDBY)]])
def test_record_survives_every_order_of_failure_and_recovery(
    priorities: Sequence[Sequence[str]], policy: dict[str, object]
) -> None:
    for order in permutations((*PRIMARY, *STANDBY)):
        sim = healthy_sim(settings_of(*priorities, **policy))
        for vote in ("down", "up"):
            for address in order:
                sim.vote_all({address: vote})
                assert sim.dns(NAME), (order, address, vote)
                sim.wait(6)
                assert sim.dns(NAME), (order, address, vote)


@pytest.mark.slow
@pytest.mark.parametrize("min_published", [1, 3, 0.5])
def test_blocked_ipv4_checks_keep_every_record_and_page_once(min_published: float) -> None:
    sim = healthy_sim(settings_of((*PRIMARY, *STANDBY), names=3, min_published=min_published))
    sim.vote_all({PRIMARY_V4: "down", STANDBY_V4: "down"})
    sim.wait(90)
    assert PRIMARY_V4 in published(sim)
    assert (critical_kinds(sim), sim.held_ids()) == ({"family-down"}, [])
    assert not any("no A record" in alert.sentence for alert in sim.status.attention)


def test_withdrawn_address_stays_out_until_it_can_replace_the_kept_one() -> None:
    sim = healthy_sim(settings_of((*PRIMARY, OTHER_V4), up_after_s=2))
    sim.vote_all({OTHER_V4: "down"})
    sim.vote_all({PRIMARY_V4: "down"})
    assert published(sim) == PRIMARY
    reason = f"no IPv4 endpoint is available, so {PRIMARY_V4} is published as a last resort"
    assert sim.status.loadbalancers[NAME].sentence.endswith(reason)
    sim.vote_all({OTHER_V4: "up"})
    sim.wait(3)
    assert published(sim) == (OTHER_V4, PRIMARY_V6)


def test_record_follows_the_ipv6_addresses_away_from_a_failed_standby() -> None:
    sim = healthy_sim(settings_of(PRIMARY, STANDBY))
    sim.vote_all({PRIMARY_V4: "down"})
    sim.vote_all(dict.fromkeys(STANDBY, "down"))
    assert published(sim) == PRIMARY


def test_fallback_replaces_only_the_ipv4_addresses_and_stays_while_they_are_unknown() -> None:
    sim = healthy_sim(settings_of(PRIMARY, **FALLBACK))
    for vote in ("down", "unknown"):
        sim.vote_all({PRIMARY_V4: vote})
        sim.wait(45)
        assert (published(sim), critical_kinds(sim)) == ((OTHER_V4, PRIMARY_V6), {"family-down"})
    sim.vote_all("up")
    assert (published(sim), critical_kinds(sim)) == (PRIMARY, set())


def test_no_fallback_is_added_while_an_ipv4_address_is_unknown() -> None:
    sim = healthy_sim(settings_of((*PRIMARY, STANDBY_V4), **FALLBACK))
    sim.vote_all({STANDBY_V4: "down"})
    sim.vote_all({STANDBY_V4: "unknown", PRIMARY_V4: "down"})
    assert published(sim) == PRIMARY


def test_drained_endpoint_is_not_added_as_the_fallback() -> None:
    sim = healthy_sim(settings_of((*PRIMARY, OTHER_V4), **FALLBACK))
    assert sim.command("drain", OTHER_V4).ok
    sim.vote_all({PRIMARY_V4: "down"})
    assert published(sim) == PRIMARY


@pytest.mark.parametrize("kind", ["drain", "force-down"])
def test_override_deletes_the_record_and_no_failed_address_creates_it(kind: CommandKind) -> None:
    sim = healthy_sim(settings_of((*PRIMARY, OTHER_V4)))
    sim.vote_all({OTHER_V4: "down"})
    sim.vote_all({PRIMARY_V4: "down"})
    for command in (kind, "clear"):
        assert sim.command(command, PRIMARY_V4, is_confirmed=True).ok
        assert published(sim) == (PRIMARY_V6,)


@pytest.mark.parametrize("kind", ["drain", "force-down"])
def test_record_moves_to_a_standby_whose_ipv4_result_is_still_missing(kind: CommandKind) -> None:
    """After a start, the result of a server's IPv6 address can be seconds ahead."""
    sim = healthy_sim(settings_of(PRIMARY, STANDBY))
    sim.vote_all({STANDBY_V4: "unknown"})
    for address in (PRIMARY_V6, PRIMARY_V4):
        assert sim.command(kind, address, is_confirmed=True).ok
    assert published(sim) == STANDBY


def test_policy_none_deletes_the_record() -> None:
    sim = healthy_sim(settings_of(PRIMARY, when_all_down="none"))
    sim.vote_all({PRIMARY_V4: "down"})
    assert published(sim) == (PRIMARY_V6,)


def test_standby_with_only_ipv6_gets_no_record_from_the_primary() -> None:
    sim = healthy_sim(settings_of(PRIMARY, [STANDBY_V6]))
    sim.vote_all(dict.fromkeys(PRIMARY, "down"))
    assert published(sim) == (STANDBY_V6,)


def test_removed_address_stays_with_a_warning_while_its_replacement_fails() -> None:
    sim = healthy_sim(settings_of(PRIMARY))
    replace_ipv4_address(sim)
    assert published(sim) == PRIMARY
    (problem,) = problems_by_key(sim.status).values()
    assert (problem.root.kind, problem.severity) == ("degraded", "warning")
    assert f"IPv4 clients of {NAME} depend on a removed address" in problem.alert.sentence
    sim.vote_all({PRIMARY_V4: "down"})
    assert (published(sim), critical_kinds(sim)) == ((OTHER_V4, PRIMARY_V6), {"family-down"})


def test_drain_of_a_removed_address_does_not_publish_its_failed_replacement() -> None:
    sim = healthy_sim(settings_of(PRIMARY))
    replace_ipv4_address(sim)
    assert sim.command("drain", PRIMARY_V4, is_confirmed=True).ok
    assert published(sim) == (PRIMARY_V6,)
