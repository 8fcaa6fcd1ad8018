"""The drain or force-down of an address also covers names that get the address later."""

from dataclasses import replace

import pytest

from dnslb.control.serializers import active_command_messages
from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged
from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.operator_commands import CommandKind, Override
from dnslb.model.state.stored_state import State
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.migrated_overrides import with_migrated
from tests.decide.overrides.harness import with_sites

IP_1, IP_2, IP_3 = "192.0.2.1", "192.0.2.2", "192.0.2.3"
LB_A, LB_B, LB_C = (make_balancer(f"{name}.example.org", IP_1, IP_2) for name in "abc")


def vote_and_wait(sim: ControllerSim, *down_ips: str) -> ControllerSim:
    sim.vote_all({ip: "down" if ip in down_ips else "up" for ip in (IP_1, IP_2, IP_3)})
    sim.wait(10)
    return sim


def start_sim(*lbs: LoadBalancer, state: State | None = None) -> ControllerSim:
    return vote_and_wait(ControllerSim(settings(*lbs), state=state or State()).start())


def reload(sim: ControllerSim, *lbs: LoadBalancer) -> ControllerSim:
    sim.settings = settings(*lbs)
    sim.feed(SettingsChanged(sim.settings))
    return vote_and_wait(sim)


@pytest.mark.parametrize("command_kind", ["drain", "force-down"])
def test_later_name_never_publishes_the_address_until_clear(command_kind: CommandKind) -> None:
    sim = start_sim(LB_A)
    assert sim.command(command_kind, IP_2).ok
    vote_and_wait(sim).applied_plans.clear()
    reload(sim, LB_A, LB_B)
    assert sim.dns(LB_B.name) == (IP_1,)
    assert len(sim.applied_plans) == 1
    assert sim.command("clear", IP_2).ok
    assert vote_and_wait(sim).dns(LB_A.name) == sim.dns(LB_B.name) == (IP_1, IP_2)
    assert not sim.state.operator.overrides
    assert reload(sim, LB_A, LB_B, LB_C).dns(LB_C.name) == (IP_1, IP_2)


def test_existing_name_that_gets_the_address_is_covered() -> None:
    sim = start_sim(LB_A, make_balancer(LB_B.name, IP_1))
    sim.command("drain", IP_2)
    assert reload(sim, LB_A, LB_B).dns(LB_B.name) == (IP_1,)


def test_name_added_during_downtime_is_covered_even_if_it_replaces_the_first() -> None:
    sim = start_sim(LB_A)
    sim.command("drain", IP_2)
    state = from_bytes(to_bytes(SavedState(sim.state)), "the file").state
    new_sim = ControllerSim(settings(LB_B), state=state, now=sim.now).start(with_lease=False)
    new_sim.feed(LeaseChanged(new_sim.make_lease(term=1)))
    assert vote_and_wait(new_sim).dns(LB_B.name) == (IP_1,)


@pytest.mark.parametrize(("selector", "lb"), [(IP_2, LB_A.name), (f"tcp://{IP_2}:80", None)])
def test_drain_of_one_name_or_one_check_does_not_spread(selector: str, lb: str | None) -> None:
    sim = start_sim(LB_A)
    assert sim.command("drain", selector, lb=lb).ok
    assert reload(sim, LB_A, LB_B).dns(LB_B.name) == (IP_1, IP_2)


def test_override_of_an_earlier_release_does_not_spread() -> None:
    old_override = Override(
        LB_A.name, LB_A.endpoints[1].id, "drain", "test", "kim", 1_700_000_000.0
    )
    sim = start_sim(LB_A, LB_B, state=with_migrated(State(), [old_override]))
    assert (sim.dns(LB_A.name), sim.dns(LB_B.name)) == ((IP_1,), (IP_1, IP_2))


def test_only_later_names_have_the_drained_address_as_a_last_resort() -> None:
    sim = start_sim(LB_A)
    sim.command("drain", IP_2)
    vote_and_wait(reload(sim, LB_A, LB_B, make_balancer(LB_C.name, IP_2)), IP_1)
    assert IP_2 not in sim.dns(LB_A.name)
    assert sim.dns(LB_B.name) == sim.dns(LB_C.name) == (IP_2,)
    assert vote_and_wait(vote_and_wait(vote_and_wait(sim))).dns(LB_B.name) == (IP_1,)


def test_force_down_has_no_last_resort() -> None:
    sim = start_sim(LB_A)
    sim.command("force-down", IP_2)
    assert IP_2 not in vote_and_wait(reload(sim, LB_A, LB_B), IP_1).dns(LB_B.name)


@pytest.mark.slow
@pytest.mark.parametrize("command_kind", ["clear", "force-up"])
@pytest.mark.parametrize(("target_lb", "other_lb"), [(LB_A, LB_B), (LB_B, LB_A)])
def test_command_for_one_name_sticks_and_the_drain_still_spreads(
    command_kind: CommandKind, target_lb: LoadBalancer, other_lb: LoadBalancer
) -> None:
    sim = start_sim(LB_A)
    sim.command("drain", IP_2)
    assert reload(sim, LB_A, LB_B).command(command_kind, IP_2, lb=target_lb.name).ok
    reload(sim, LB_A, LB_B, LB_C)
    assert [sim.dns(lb.name) for lb in (target_lb, other_lb, LB_C)] == [
        (IP_1, IP_2),
        (IP_1,),
        (IP_1,),
    ]


def test_drain_stops_spreading_once_no_name_has_the_address() -> None:
    sim = start_sim(LB_A)
    sim.command("drain", IP_2)
    lb_without_ip_2 = make_balancer(LB_A.name, IP_1)
    reload(sim, lb_without_ip_2)
    assert reload(sim, lb_without_ip_2, LB_B).dns(LB_B.name) == (IP_1, IP_2)


def test_configuration_error_does_not_stop_the_spreading() -> None:
    sim = start_sim(LB_A)
    sim.command("drain", IP_2)
    reload(sim, replace(LB_A, endpoints=(), fault="invalid endpoint"))
    assert reload(sim, LB_A, LB_B).dns(LB_B.name) == (IP_1,)


def test_newer_force_up_stops_the_drain_left_in_a_removed_name() -> None:
    sim = start_sim(LB_A, LB_B)
    sim.command("drain", IP_2)
    assert reload(sim, LB_B).command("force-up", IP_2).ok
    assert reload(sim, LB_B, LB_C).dns(LB_C.name) == (IP_1, IP_2)


def test_inherited_drain_expires_with_the_original() -> None:
    sim = start_sim(LB_A)
    sim.command("drain", IP_2, expires_wall=sim.now.wall + 100)
    assert reload(sim, LB_A, LB_B).dns(LB_B.name) == (IP_1,)
    sim.wait(100)
    assert sim.dns(LB_B.name) == (IP_1, IP_2)
    assert not sim.state.operator.overrides


@pytest.mark.parametrize("narrow_kind", ["force-up", "force-down"])
def test_command_for_the_only_name_leaves_later_names_covered(narrow_kind: CommandKind) -> None:
    sim = start_sim(LB_A)
    assert sim.command("drain", IP_2).ok
    assert sim.command(narrow_kind, IP_2, lb=LB_A.name).ok
    assert reload(sim, LB_A, LB_B).dns(LB_B.name) == (IP_1,)
    assert (IP_2 in sim.dns(LB_A.name)) == (narrow_kind != "force-down")


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["drain", "force-down"])
@pytest.mark.parametrize("replacement", [None, "drain", "force-up"])
@pytest.mark.parametrize(
    ("selector", "lb"), [(IP_2, LB_A.name), (f"tcp://{IP_2}:80", None), (f"{IP_2}:80", None)]
)
def test_clear_in_the_last_name_ends_the_override_for_later_names(
    kind: CommandKind, replacement: CommandKind | None, selector: str, lb: str | None
) -> None:
    sim = start_sim(LB_A)
    assert sim.command(kind, IP_2).ok
    if replacement is not None:
        assert sim.command(replacement, IP_2, lb=LB_A.name).ok
    assert "later" not in sim.command("clear", selector, lb=lb).sentence
    assert not sim.state.operator.overrides
    assert not sim.state.overrides
    assert reload(sim, LB_A, LB_B).dns(LB_B.name) == (IP_1, IP_2)


def test_name_that_temporarily_lacks_the_address_keeps_later_names_covered() -> None:
    sim = start_sim(LB_A, LB_B)
    sim.command("drain", IP_2)
    reload(sim, LB_A, make_balancer(LB_B.name, IP_1))
    assert sim.command("clear", IP_2, lb=LB_A.name).ok
    reload(sim, LB_A, LB_B, LB_C)
    assert sim.dns(LB_B.name) == sim.dns(LB_C.name) == (IP_1,)


def test_clear_of_another_server_leaves_later_names_covered() -> None:
    sim = start_sim(LB_A)
    sim.command("drain", IP_2)
    sim.command("force-up", IP_2, lb=LB_A.name)
    assert sim.command("force-down", IP_1).ok
    assert sim.command("clear", IP_1).ok
    assert reload(sim, LB_A, LB_B).dns(LB_B.name) == (IP_1,)


def test_drain_of_a_site_outlasts_the_clear_of_its_last_address() -> None:
    first, later = (with_sites(lb.name, {IP_1: "ams", IP_2: "fra"}) for lb in (LB_A, LB_B))
    sim = start_sim(first)
    assert sim.command("drain", "site:fra").ok
    assert sim.command("drain", IP_2).ok
    assert sim.command("clear", IP_2, lb=first.name).ok
    assert reload(sim, first, later).dns(later.name) == (IP_1,)
    assert sim.command("clear", "site:fra").ok
    assert not sim.state.operator.overrides


def test_drain_that_covers_only_later_names_is_reported_listed_and_cleared() -> None:
    sim = start_sim(LB_A, LB_C)
    sim.command("drain", IP_2)
    sim.command("force-down", IP_2, lb=LB_C.name)
    assert sim.command("clear", IP_2, lb=LB_A.name).sentence.endswith(
        f"still applies to names that get it later. To end that, run dnslbctl clear {IP_2}"
    )
    rows = active_command_messages(vote_and_wait(sim).status)
    assert [(row["subject"], row["lb"]) for row in rows if row["kind"] == "drain"] == [(IP_2, None)]
    assert sim.command("clear", IP_2).ok
    assert not sim.state.operator.overrides
    assert not sim.state.overrides
    assert reload(sim, LB_A, LB_B).dns(LB_B.name) == (IP_1, IP_2)


def test_command_is_stored_once_however_many_names_it_covers() -> None:
    sim = start_sim(LB_A, LB_B)
    sim.command("drain", IP_2)
    (record,) = reload(sim, LB_A, LB_B, LB_C).state.overrides.values()
    assert (record.kind, record.selector, record.lb) == ("drain", IP_2, "")
    assert [coverage.is_inherited for coverage in record.covered] == [False, False, True]


@pytest.mark.parametrize(("first_lb", "second_lb"), [(None, LB_A.name), (LB_A.name, None)])
def test_later_command_replaces_the_expiry_and_says_in_which_names(
    first_lb: str | None, second_lb: str | None
) -> None:
    sim = start_sim(LB_A, LB_B)
    assert sim.command("drain", IP_1, lb=first_lb).ok
    response = sim.command("drain", IP_1, lb=second_lb, expires_wall=sim.now.wall + 3)
    assert response.sentence.endswith(
        f"this replaces the drain by kim in {LB_A.name}, which had no expiry"
    )
    assert vote_and_wait(sim).dns(LB_A.name) == (IP_1, IP_2)


def test_command_reports_each_override_that_it_replaces() -> None:
    sim = start_sim(LB_A, LB_B, LB_C)
    assert sim.command("drain", IP_1).ok
    assert sim.command("force-down", IP_1, lb=LB_C.name).ok
    assert sim.command("force-up", IP_1).sentence.endswith(
        f"this replaces the drain by kim in {LB_A.name}, {LB_B.name}, which had no expiry, "
        f"and the force-down by kim in {LB_C.name}, which had no expiry"
    )
