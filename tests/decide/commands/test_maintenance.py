"""The commands that start, schedule, end and cancel maintenance."""

from dataclasses import replace

import pytest

from dnslb.decide.commands import maintenance_commands
from dnslb.decide.events_and_actions import RespondToCommand
from dnslb.model.command_stamp import Stamp
from dnslb.model.current_time import Now
from tests.decide.controller_sim import (
    ControllerSim,
    assert_commands_are_valid,
    make_balancer,
    settings,
)

WWW, API, BLOG = "www.example.org", "api.example.org", "blog.example.org"
IPS = ("192.0.2.1", "192.0.2.2")
EIGHT = 1_800_000_000.0
"""2027-01-15T08:00:00Z"""
HOUR_S = 3600


@pytest.fixture
def sim() -> ControllerSim:
    acme = [replace(make_balancer(n, *IPS), labels=(("customer", "acme"),)) for n in (WWW, API)]
    config = settings(*acme, make_balancer(BLOG, *IPS))
    sim = ControllerSim(config, now=Now(1000.0, 1000.0, EIGHT - 60)).start()
    sim.vote_all("up")
    sim.wait(60)
    return sim


def start(
    sim: ControllerSim, *subjects: str, at_h: float = 0, for_h: float = 2, **fields: object
) -> RespondToCommand:
    starts_wall = EIGHT + at_h * HOUR_S if at_h else None
    expires_wall = EIGHT + (at_h + for_h) * HOUR_S
    return sim.command(
        "maintenance", *subjects, starts_wall=starts_wall, expires_wall=expires_wall, **fields
    )


def end(sim: ControllerSim, *subjects: str, reason: str = "", **fields: object) -> RespondToCommand:
    return sim.command("end-maintenance", *subjects, reason=reason, **fields)


def names_in_maintenance(sim: ControllerSim) -> set[str]:
    return {view.name for view in sim.status.loadbalancers.values() if view.maintenance}


def test_maintenance_starts_now_and_touches_no_override(sim: ControllerSim) -> None:
    assert sim.command("drain", IPS[0]).ok
    overrides = sim.state.overrides
    reply = start(sim, "WWW.example.org.")
    assert reply.sentence == f"{WWW}: maintenance until 10:00Z; failover continues"
    assert names_in_maintenance(sim) == {WWW}
    assert end(sim, WWW).sentence == f'{WWW}: maintenance ended; it was set by kim (reason "test")'
    assert (names_in_maintenance(sim), sim.state.windows) == (set(), {})
    assert sim.state.overrides == overrides


def test_reply_does_not_promise_failover_during_a_pause(sim: ControllerSim) -> None:
    assert sim.command("pause", "example.org").ok
    assert start(sim, WWW).sentence.endswith("; paused DNS updates stay paused")


def test_label_selects_the_names_that_have_it_now(sim: ControllerSim) -> None:
    assert start(sim, "label:customer=acme").sentence.startswith(f"{API}, {WWW}: maintenance")
    assert {window.subject for window in sim.state.windows.values()} == {API, WWW}
    assert end(sim, "label:customer=acme").ok
    assert sim.state.windows == {}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("subjects", "error"),
    [
        ((WWW, "shop.example.org"), "unknown name shop.example.org"),
        (("www",), f"did you mean {WWW}?"),
        ((IPS[0],), "take it out of DNS with dnslbctl drain"),
        (("label:customer=zeta",), "no name has the label customer=zeta"),
        (("label:customer",), "expected KEY=VALUE"),
    ],
)
def test_bad_subject_changes_nothing(sim: ControllerSim, subjects, error: str) -> None:
    for reply in (start(sim, *subjects), end(sim, *subjects)):
        assert not reply.ok
        assert error in reply.sentence
    assert sim.state.windows == {}


def test_every_window_needs_a_reason_and_an_end(sim: ControllerSim) -> None:
    assert "requires --reason" in start(sim, WWW, reason=" ").sentence
    assert "requires a duration" in sim.command("maintenance", WWW).sentence
    assert sim.state.windows == {}


def test_number_of_windows_is_limited(sim: ControllerSim, monkeypatch) -> None:
    monkeypatch.setattr(maintenance_commands, "WINDOWS_MAX", 2)
    assert start(sim, WWW, API).ok
    assert "the limit is 2" in start(sim, BLOG).sentence


def test_ending_maintenance_keeps_a_later_window(sim: ControllerSim) -> None:
    reply = start(sim, WWW, at_h=15)
    assert reply.sentence == (
        f"{WWW}: maintenance from 23:00Z (in 15h) until 01:00Z; failover continues"
    )
    assert names_in_maintenance(sim) == set()
    start(sim, WWW, reason="deploy")
    advice = f"dnslbctl maintenance {WWW} --end --at 2027-01-15T23:00:00Z"
    assert end(sim, WWW).sentence.endswith(f"a later window stays; to cancel it, run {advice}")
    assert_commands_are_valid(advice)
    again = end(sim, WWW)
    assert again.ok
    assert again.sentence.startswith(f"{WWW} is not in maintenance; a later window stays")
    assert len(sim.state.windows) == 1


def test_window_is_cancelled_only_by_its_own_start(sim: ControllerSim) -> None:
    start(sim, WWW, at_h=15)
    start(sim, WWW)
    wrong = end(sim, WWW, starts_wall=EIGHT + 14 * HOUR_S)
    assert not wrong.ok
    assert "2027-01-15T23:00:00Z" in wrong.sentence
    reply = end(sim, WWW, starts_wall=EIGHT + 15 * HOUR_S)
    assert reply.sentence.startswith(f"{WWW}: maintenance from 23:00Z cancelled")
    assert names_in_maintenance(sim) == {WWW}


def test_overlapping_windows_coexist_and_a_reason_ends_only_its_own(sim: ControllerSim) -> None:
    start(sim, WWW, reason="upgrade", user="lee")
    note = f'another window of {WWW} lasts until 10:00Z (by lee, reason "upgrade")'
    assert start(sim, WWW, for_h=1, reason="deploy").sentence.endswith(note)
    assert not end(sim, WWW, reason="typo").ok
    reply = end(sim, WWW, reason="deploy")
    assert reply.sentence.startswith(f"{WWW}: a maintenance window ended")
    assert reply.sentence.endswith(note)
    assert names_in_maintenance(sim) == {WWW}


def test_window_of_a_removed_name_can_be_ended(sim: ControllerSim) -> None:
    start(sim, BLOG)
    restarted = ControllerSim(settings(make_balancer(WWW, *IPS)), state=sim.state, now=sim.now)
    assert end(restarted.start(), BLOG).ok
    assert restarted.state.windows == {}


@pytest.mark.parametrize("subject", [WWW, "label:customer=acme"])
def test_delayed_command_does_not_undo_a_later_one(sim: ControllerSim, subject: str) -> None:
    def make_stamp() -> Stamp:
        sim.now = sim.now.advanced_by(0.001)
        return Stamp.make(sim.state.operator.revision, sim.token, sim.now.boot)

    early_start, early_end = make_stamp(), make_stamp()
    assert start(sim, subject, stamp=make_stamp()).ok
    assert "superseded" in end(sim, WWW, stamp=early_end).sentence
    assert end(sim, subject, stamp=make_stamp()).ok
    assert "superseded" in start(sim, WWW, stamp=early_start).sentence
    assert start(sim, BLOG, stamp=early_start).ok


@pytest.mark.parametrize("kind", ["drain", "force-up"])
def test_override_of_a_whole_name_points_to_maintenance(sim: ControllerSim, kind) -> None:
    reply = sim.command(kind, WWW)
    assert f"for planned downtime, run dnslbctl maintenance {WWW} " in reply.sentence
    assert_commands_are_valid(reply.sentence)
