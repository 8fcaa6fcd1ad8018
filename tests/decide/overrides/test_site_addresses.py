"""A site's drain or force-down keeps every address that it has covered (`drains.md` 8.1)."""

from collections.abc import Callable

import pytest

from dnslb.control.serializers import active_command_messages
from dnslb.model.operator_commands import CommandKind
from tests.decide.controller_sim import ControllerSim
from tests.decide.overrides.harness import (
    API,
    IP_1,
    IP_2,
    IP_3,
    WWW,
    reload,
    restart,
    settle,
    start,
    with_sites,
)

IN_SITE = with_sites(WWW, {IP_1: "ams", IP_2: "fra"})
RELABELLED = with_sites(WWW, {IP_1: "ams", IP_2: "fra-1"})


def listed_subjects(sim: ControllerSim) -> list[str]:
    return [row["subject"] for row in active_command_messages(sim.status)]


@pytest.fixture
def relabelled_sim() -> ControllerSim:
    sim = start(IN_SITE)
    assert sim.command("drain", "site:fra").ok
    return reload(sim, RELABELLED)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["drain", "force-down"])
@pytest.mark.parametrize("change", [reload, restart])
@pytest.mark.parametrize("new_site", ["fra-1", "ams", ""])
def test_address_stays_out_under_a_new_label_and_is_listed(
    kind: CommandKind, change: Callable[..., ControllerSim], new_site: str
) -> None:
    sim = start(IN_SITE)
    assert sim.command(kind, "site:fra").ok
    sim = change(sim, with_sites(WWW, {IP_1: "ams", IP_2: new_site}))
    assert sim.dns(WWW) == (IP_1,)
    assert listed_subjects(sim) == ["site:fra", IP_2]


def test_address_that_joined_the_site_later_is_kept_through_an_absence() -> None:
    sim = start(IN_SITE)
    sim.command("drain", "site:fra")
    reload(sim, with_sites(WWW, {IP_1: "ams", IP_3: "fra"}))
    reload(sim, with_sites(WWW, {IP_1: "ams"}))
    assert reload(sim, with_sites(WWW, {IP_1: "ams", IP_3: "fra-1"})).dns(WWW) == (IP_1,)


def test_clear_of_the_address_releases_only_that_address(relabelled_sim: ControllerSim) -> None:
    sim = relabelled_sim
    assert sim.command("clear", IP_2).ok
    assert settle(sim).dns(WWW) == (IP_1, IP_2)
    assert listed_subjects(restart(sim, RELABELLED)) == ["site:fra"]
    assert reload(sim, IN_SITE).dns(WWW) == reload(sim, RELABELLED).dns(WWW) == (IP_1,)


def test_clear_of_the_site_releases_its_former_addresses(relabelled_sim: ControllerSim) -> None:
    assert relabelled_sim.command("clear", "site:fra").addresses == (IP_2,)
    assert settle(relabelled_sim).dns(WWW) == (IP_1, IP_2)
    assert not relabelled_sim.state.operator.overrides


def test_repeated_drain_renews_the_former_addresses(relabelled_sim: ControllerSim) -> None:
    sim = relabelled_sim
    assert sim.command("drain", "site:fra", expires_wall=sim.now.wall + 30).addresses == (IP_2,)
    assert settle(sim).dns(WWW) == (IP_1,)
    sim.wait(30)
    assert sim.dns(WWW) == (IP_1, IP_2)


def test_force_up_of_a_former_address_prevails_only_while_it_lasts(
    relabelled_sim: ControllerSim,
) -> None:
    sim = relabelled_sim
    assert sim.command("force-up", IP_2, expires_wall=sim.now.wall + 30).ok
    assert settle(sim).dns(WWW) == (IP_1, IP_2)
    sim.wait(30)
    assert sim.dns(WWW) == (IP_1,)


def test_former_address_is_a_last_resort_as_inside_the_site(relabelled_sim: ControllerSim) -> None:
    assert settle(relabelled_sim, IP_1).dns(WWW) == (IP_2,)
    assert "drain-ignored" in relabelled_sim.alert_kinds()


def test_name_that_always_had_the_address_outside_the_site_keeps_it() -> None:
    api_lb = with_sites(API, {IP_1: "", IP_2: ""})
    sim = start(IN_SITE, api_lb)
    sim.command("drain", "site:fra")
    reload(sim, RELABELLED, api_lb)
    assert (sim.dns(WWW), sim.dns(API)) == ((IP_1,), (IP_1, IP_2))


def test_force_up_of_a_site_ends_with_the_label() -> None:
    sim = start(IN_SITE)
    sim.command("force-up", "site:fra")
    assert settle(reload(sim, RELABELLED), IP_2).dns(WWW) == (IP_1,)


def test_force_down_of_the_new_site_prevails_over_the_former_sites_drain(
    relabelled_sim: ControllerSim,
) -> None:
    sim = relabelled_sim
    assert sim.command("force-down", "site:fra-1").ok
    assert settle(sim, IP_1).dns(WWW) == (IP_1,)
    assert sim.command("clear", "site:fra-1").ok
    assert settle(sim).dns(WWW) == (IP_1,)


@pytest.mark.slow
@pytest.mark.parametrize("kinds", [("drain", "force-down"), ("force-down", "drain")])
def test_force_down_prevails_among_former_sites(kinds: tuple[CommandKind, CommandKind]) -> None:
    sim = start(IN_SITE)
    assert sim.command(kinds[0], "site:fra").ok
    assert reload(sim, RELABELLED).command(kinds[1], "site:fra-1").ok
    last_lb = with_sites(WWW, {IP_1: "ams", IP_2: "fra-2"})
    assert settle(reload(sim, last_lb), IP_1).dns(WWW) == (IP_1,)
    assert settle(restart(sim, last_lb), IP_1).dns(WWW) == (IP_1,)


def test_site_is_unmatched_only_while_it_covers_no_address(relabelled_sim: ControllerSim) -> None:
    sim = relabelled_sim
    assert "unmatched" not in active_command_messages(sim.status)[0]
    assert active_command_messages(reload(sim, with_sites(WWW, {IP_1: ""})).status)[0]["unmatched"]
    assert "unmatched" not in active_command_messages(reload(sim, RELABELLED).status)[0]
    assert sim.command("clear", IP_2).ok
    assert active_command_messages(sim.status)[0]["unmatched"]


@pytest.mark.parametrize(("first_lb", "second_lb"), [(None, WWW), (WWW, None)])
def test_repeated_drain_with_another_scope_extends_the_former_addresses(
    first_lb: str | None, second_lb: str | None
) -> None:
    sim = start(IN_SITE)
    assert sim.command("drain", "site:fra", lb=first_lb, expires_wall=sim.now.wall + 30).ok
    assert reload(sim, RELABELLED).command("drain", "site:fra", lb=second_lb).ok
    sim.wait(60)
    assert settle(sim).dns(WWW) == restart(sim, RELABELLED).dns(WWW) == (IP_1,)
