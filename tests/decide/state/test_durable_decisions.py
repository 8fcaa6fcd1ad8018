"""An acknowledged decision survives restarts and leader changes; a failed one has no effect."""

from collections.abc import Callable
from dataclasses import replace

import pytest
from msgspec import structs

from dnslb.decide.events_and_actions import (
    CommandReceived,
    LeaseChanged,
    SettingsChanged,
    StateLoaded,
)
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import Command, CommandKind
from dnslb.model.state.decision_settings import Settings
from tests.decide.changes.released_name_setup import OLD_NAME, sim_with_released_name
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW, API = "www.example.org", "api.example.org"
A, B, IP_C, IP_D = ALL_IPS = ("192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4")
FOREIGN_IP = "198.51.100.9"
type Votes = dict[str, str]
ALL_UP_VOTES = dict.fromkeys(ALL_IPS, "up")


def vote_and_wait(sim: ControllerSim, votes_by_ip: Votes) -> ControllerSim:
    sim.vote_all(votes_by_ip)
    sim.wait(5)
    return sim


def set_up_held_adoption() -> tuple[ControllerSim, Votes]:
    sim = ControllerSim(settings(make_balancer(WWW, *ALL_IPS)))
    sim.publish(WWW, FOREIGN_IP)
    return vote_and_wait(sim.start(), ALL_UP_VOTES), ALL_UP_VOTES


def set_up_held_drift() -> tuple[ControllerSim, Votes]:
    sim = vote_and_wait(
        ControllerSim(settings(make_balancer(WWW, *ALL_IPS), drift="hold")).start(), ALL_UP_VOTES
    )
    sim.publish(WWW, FOREIGN_IP)
    assert sim.command("sync").ok
    return sim, ALL_UP_VOTES


def set_up_held_withdrawal() -> tuple[ControllerSim, Votes]:
    sim = vote_and_wait(
        ControllerSim(settings(make_balancer(WWW, *ALL_IPS, max_withdraw=0.25))).start(),
        ALL_UP_VOTES,
    )
    votes_by_ip = ALL_UP_VOTES | dict.fromkeys((A, B, IP_C), "down")
    vote_and_wait(sim, votes_by_ip)
    assert sim.command("force-down", sim.dns(WWW)[0]).ok
    return sim, votes_by_ip


def set_up_held_failback() -> tuple[ControllerSim, Votes]:
    sim = vote_and_wait(
        ControllerSim(settings(make_balancer(WWW, *ALL_IPS, failback="manual"))).start(),
        ALL_UP_VOTES,
    )
    return vote_and_wait(vote_and_wait(sim, ALL_UP_VOTES | {A: "down"}), ALL_UP_VOTES), ALL_UP_VOTES


def sim_with_rejected_change(
    set_up_hold: Callable[[], tuple[ControllerSim, Votes]],
) -> tuple[ControllerSim, Votes]:
    sim, votes_by_ip = set_up_hold()
    (held_id,) = sim.held_ids()
    assert sim.command("drop", held_id).ok
    return sim, votes_by_ip


def start_successor(sim: ControllerSim, new_settings: Settings | None = None) -> ControllerSim:
    """Return another process on the same state and DNS, without the lease."""
    records_by_key, markers_by_zone = dict(sim.records), dict(sim.markers_by_zone)
    new_settings = new_settings or sim.settings
    new_sim = ControllerSim(
        new_settings, sim.zones, records_by_key, state=sim.state, markers_by_zone=markers_by_zone
    )
    new_sim.now, new_sim.token = sim.now, sim.token
    return new_sim.start(with_lease=False)


def gain_lease(sim: ControllerSim) -> ControllerSim:
    sim.feed(LeaseChanged(sim.make_lease(term=sim.token.term + 1, nonce="n2")))
    return sim


def restart(sim: ControllerSim, votes_by_ip: Votes) -> ControllerSim:
    """Zones are read before any agent reports, and the endpoints become known one by one."""
    new_sim = gain_lease(start_successor(sim))
    new_sim.wait(2)
    for address in ALL_IPS:
        vote_and_wait(new_sim, {address: votes_by_ip[address]})
    return new_sim


def fail_over_to_follower(sim: ControllerSim, votes_by_ip: Votes) -> ControllerSim:
    return vote_and_wait(gain_lease(vote_and_wait(start_successor(sim), votes_by_ip)), votes_by_ip)


def regain_lease(sim: ControllerSim, votes_by_ip: Votes) -> ControllerSim:
    sim.feed(LeaseChanged(None))
    sim.feed(StateLoaded(sim.state, 0.0))
    sim.log.clear()
    return vote_and_wait(gain_lease(sim), votes_by_ip)


each_hold_kind = pytest.mark.parametrize(
    "held", [set_up_held_adoption, set_up_held_drift, set_up_held_withdrawal, set_up_held_failback]
)
each_transition = pytest.mark.parametrize("change", [restart, fail_over_to_follower, regain_lease])
type HeldChangeSetup = Callable[[], tuple[ControllerSim, Votes]]
type Transition = Callable[[ControllerSim, Votes], ControllerSim]


@pytest.mark.slow
@each_hold_kind
@each_transition
@pytest.mark.parametrize("storing_version", ["this release", "0.3.0"])
def test_rejection_survives_restart_and_leader_change(
    held: HeldChangeSetup, change: Transition, storing_version: str
) -> None:
    sim, votes_by_ip = sim_with_rejected_change(held)
    if storing_version == "0.3.0":
        rejections_by_id = {
            i: replace(rejection, lb="", kind="") for i, rejection in sim.state.rejections.items()
        }
        sim.state = structs.replace(sim.state, rejections=rejections_by_id)
    old_rejections_by_id, old_addresses = sim.state.operator.rejections, sim.dns(WWW)
    sim = change(sim, votes_by_ip)
    assert (sim.state.operator.rejections, sim.dns(WWW)) == (old_rejections_by_id, old_addresses)
    assert "dropped" in sim.alert_kinds()
    assert not [kind for kind in sim.alert_kinds() if kind.startswith("held-")]
    assert not [
        text
        for kind, text in sim.log
        if kind == "held" and next(iter(old_rejections_by_id)) in text
    ]


@pytest.mark.slow
def test_rejection_survives_a_restart_while_all_endpoints_are_down() -> None:
    sim, _ = sim_with_rejected_change(set_up_held_adoption)
    sim = vote_and_wait(restart(sim, dict.fromkeys(ALL_IPS, "down")), ALL_UP_VOTES)
    assert sim.alert_kinds() == ["dropped"]


@each_transition
def test_rejection_lapses_if_the_record_was_fixed_meanwhile(change: Transition) -> None:
    sim, votes_by_ip = sim_with_rejected_change(set_up_held_adoption)
    sim.publish(WWW, *ALL_IPS)
    assert not change(sim, votes_by_ip).state.operator.rejections


def test_rejection_lapses_although_another_load_balancer_has_no_health_state() -> None:
    sim, votes_by_ip = sim_with_rejected_change(set_up_held_adoption)
    sim.publish(WWW, *ALL_IPS)
    sim.settings = settings(make_balancer(WWW, *ALL_IPS), make_balancer(API, "192.0.2.77"))
    assert not restart(sim, votes_by_ip).state.operator.rejections


def test_rejected_configuration_stays_rejected_while_another_member_leads() -> None:
    usual_settings = settings(make_balancer(WWW, A, B), digest="usual")
    other_settings = settings(make_balancer(WWW, A, B, IP_C), digest="other")
    sim = vote_and_wait(
        gain_lease(
            start_successor(
                vote_and_wait(ControllerSim(usual_settings).start(), ALL_UP_VOTES), other_settings
            )
        ),
        ALL_UP_VOTES,
    )
    assert sim.command("drop", *sim.held_ids()).ok
    sim = vote_and_wait(gain_lease(start_successor(sim, usual_settings)), ALL_UP_VOTES)
    sim = vote_and_wait(gain_lease(start_successor(sim, other_settings)), ALL_UP_VOTES)
    assert ("dropped" in sim.alert_kinds(), "held-configuration" in sim.alert_kinds()) == (
        True,
        False,
    )


@pytest.mark.slow
@each_hold_kind
@each_transition
def test_approval_given_during_a_pause_survives_restart_and_leader_change(
    held: HeldChangeSetup, change: Transition
) -> None:
    sim, votes_by_ip = held()
    old_addresses = sim.dns(WWW)
    assert sim.command("pause").ok
    assert sim.command("approve", *sim.held_ids()).ok
    sim = change(sim, votes_by_ip)
    assert sim.dns(WWW) == old_addresses
    assert sim.command("resume").ok
    assert sim.dns(WWW) == tuple(a for a in ALL_IPS if votes_by_ip[a] == "up")


def test_release_is_stored_before_it_is_acknowledged() -> None:
    sim = sim_with_released_name()
    sim.holds_commits = True
    sim.feed(CommandReceived(99, Command("release", (OLD_NAME,), "kim")))
    assert 99 not in sim.responses_by_ticket
    sim.finish_commits()
    assert sim.responses_by_ticket[99].ok
    assert RRsetKey(OLD_NAME, "A") not in sim.state.owned
    assert not sim.status.released_names


def test_release_that_cannot_be_stored_has_no_effect() -> None:
    sim = sim_with_released_name()
    sim.commit_errors.append("the disk is full")
    assert not sim.command("release", OLD_NAME).ok
    sim.wait(60)
    assert sim.status.released_names == (OLD_NAME,)


def test_deletion_survives_a_change_to_a_leader_with_another_key() -> None:
    def make_settings(location: str, *names: str) -> Settings:
        return settings(*(make_balancer(name, A) for name in names), place=location)

    old_name = "old.example.net"
    sim = ControllerSim(make_settings("one", WWW, old_name), ("example.org", "example.net"))
    vote_and_wait(sim.start(), ALL_UP_VOTES).feed(SettingsChanged(make_settings("one", WWW)))
    assert sim.command("pause").ok
    assert sim.command("release", old_name, delete=True).ok
    sim = vote_and_wait(start_successor(sim, make_settings("two", WWW)), ALL_UP_VOTES)
    sim.holds_reads = True
    gain_lease(sim).pending_reads.sort(key=lambda read: read.zone != "example.org")
    sim.finish_read()
    assert old_name in sim.state.operator.deletions


def test_expiry_does_not_remove_a_drain_that_is_being_renewed() -> None:
    sim, _ = sim_with_rejected_change(set_up_held_adoption)
    assert sim.command("drain", A, expires_wall=sim.now.wall + 10).ok
    sim.holds_commits = True
    sim.feed(CommandReceived(99, Command("drain", (A,), "kim", "longer")))
    sim.wait(11)
    sim.finish_commits()
    assert sim.responses_by_ticket[99].ok
    assert [override.reason for override in sim.state.operator.overrides.values()] == ["longer"]


@pytest.mark.slow
@pytest.mark.parametrize("is_uncertain", [False, True])
@pytest.mark.parametrize(
    "command_kind",
    ["drain", "force-up", "force-down", "clear", "pause", "resume", "approve", "drop"],
)
def test_command_that_is_not_stored_is_not_logged_as_done(
    command_kind: CommandKind, is_uncertain: bool
) -> None:
    sim, _ = set_up_held_adoption()
    assert sim.command("force-up", A).ok
    assert sim.command("pause", WWW).ok
    by_kind = {"pause": WWW, "resume": WWW, "approve": sim.held_ids()[0], "drop": sim.held_ids()[0]}
    subject = by_kind.get(command_kind, A)
    sim.log.clear()
    sim.commit_errors.append("the disk is full")
    sim.is_commit_uncertain = is_uncertain
    response = sim.command(command_kind, subject)
    assert not response.ok
    command_description = f'the command "{command_kind} {subject}" from kim'
    assert [entry for entry in sim.log if entry[0] != "state-store"] == [
        ("unconfirmed", f"{command_description} may not have been saved: the disk is full")
        if is_uncertain
        else ("refused", f"{command_description} failed and had no effect: the disk is full")
    ]


def test_store_alert_clears_by_itself_after_a_refused_command() -> None:
    sim = vote_and_wait(ControllerSim(settings(make_balancer(WWW, *ALL_IPS))).start(), ALL_UP_VOTES)
    sim.commit_errors.extend(["the disk is full"] * 3)
    assert not sim.command("drain", A).ok
    sim.wait(2)
    assert sim.alert_kinds() == ["state-store"]
    sim.wait(60)
    assert (sim.alert_kinds(), sim.dns(WWW)) == ([], ALL_IPS)


@pytest.mark.slow
@pytest.mark.parametrize(
    "held", [set_up_held_adoption, set_up_held_withdrawal, set_up_held_failback]
)
def test_rejection_survives_a_brief_removal_of_its_name(held: HeldChangeSetup) -> None:
    """Held drift is left out: releasing an edited record ends ownership (`leadership.md` 3.9)."""
    sim, votes_by_ip = sim_with_rejected_change(held)
    for _ in range(2):
        sim.feed(SettingsChanged(settings()))
        sim.wait(400)
        sim.feed(SettingsChanged(sim.settings))
        vote_and_wait(sim, votes_by_ip)
    assert "dropped" in sim.alert_kinds()
    assert not [kind for kind in sim.alert_kinds() if kind.startswith("held-")]


@pytest.mark.slow
@pytest.mark.parametrize("held", [set_up_held_adoption, set_up_held_withdrawal])
def test_rejection_for_a_removed_name_lapses_after_ten_minutes(held: HeldChangeSetup) -> None:
    sim, _ = sim_with_rejected_change(held)
    sim.feed(SettingsChanged(settings()))
    sim.wait(590)
    assert sim.state.operator.rejections
    sim.wait(20)
    assert not sim.state.operator.rejections
