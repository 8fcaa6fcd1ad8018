"""A scheduled drain starts when it is due and safe; otherwise it changes nothing, and pages."""

import pytest

from dnslb.control.command_preview import build_preview
from dnslb.decide.coordination.drain_scheduler import MISSED_ALERT_S, RETRY_S
from dnslb.decide.events_and_actions import LeaseChanged, RespondToCommand, SettingsChanged
from dnslb.decide.state.override_expiry import CLOCK_TRUST_DELAY_S
from dnslb.decide.status.explanations import format_time
from dnslb.decide.steps import run_to_completion
from dnslb.model.command_stamp import Stamp
from dnslb.model.current_time import Now
from dnslb.model.operator_commands import Command
from dnslb.model.views.status import StatusAlert
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW, SHOP = "www.example.org", "shop.example.org"
A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
LEAD_S = 600.0
DURATION_S = 1800.0


def start(*addresses: str, **policy: object) -> ControllerSim:
    return settle(ControllerSim(settings(make_balancer(WWW, *addresses, **policy))))


def settle(sim: ControllerSim) -> ControllerSim:
    sim.start().vote_all("up")
    sim.wait(4)
    return sim


def restart(sim: ControllerSim, downtime_s: float, *, with_lease: bool = True) -> ControllerSim:
    now = sim.now.advanced_by(downtime_s)
    restarted = ControllerSim(sim.settings, records=sim.records, state=sim.state, now=now)
    restarted.start(with_lease).vote_all("up")
    return restarted


def schedule(
    sim: ControllerSim, subject: str = A, lead_s: float = LEAD_S, **fields: object
) -> RespondToCommand:
    start_wall = sim.now.wall + lead_s
    window = {"starts_wall": start_wall, "expires_wall": start_wall + DURATION_S}
    options = {"reason": "kernel", "keep_others": True, **window, **fields}
    return sim.command("drain", subject, **options)  # type: ignore[arg-type]


def drain_alerts(sim: ControllerSim) -> list[StatusAlert]:
    return [alert for alert in sim.status.attention if alert.kind.startswith("drain-")]


def page(sim: ControllerSim) -> StatusAlert:
    (alert,) = drain_alerts(sim)
    assert (alert.kind, alert.severity) == ("drain-refused", "critical")
    return alert


@pytest.mark.slow
def test_drain_starts_and_ends_on_time_without_an_alert() -> None:
    sim = start(A, B)
    start_text = format_time(sim.now.wall + LEAD_S)
    assert f"will be drained from {start_text} (in 10m)" in schedule(sim).sentence
    sim.wait(LEAD_S - 1)
    assert sim.dns(WWW) == (A, B)
    sim.wait(1)
    assert sim.dns(WWW) == (B,)
    assert sim.state.windows == {}
    (override,) = sim.status.operator.overrides.values()
    assert (override.by, override.reason) == ("kim", "kernel")
    assert drain_alerts(sim) == []
    sim.wait(DURATION_S - 1)
    assert sim.dns(WWW) == (B,)
    sim.wait(2)
    assert sim.dns(WWW) == (A, B)


def test_time_that_has_just_passed_drains_at_once() -> None:
    sim = start(A, B)
    assert "is drained until" in schedule(sim, lead_s=-120).sentence
    assert sim.dns(WWW) == (B,)
    assert (sim.state.windows, drain_alerts(sim)) == ({}, [])


@pytest.mark.parametrize(
    ("subject", "fields", "error"),
    [
        (A, {"expires_wall": None}, "requires --for"),
        (A, {"reason": ""}, "requires --reason"),
        ("192.0.2.9", {}, "no endpoint matches"),
        (A, {}, "below min-published"),
    ],
)
def test_drain_that_would_be_refused_now_is_not_scheduled(
    subject: str, fields: dict[str, object], error: str
) -> None:
    sim = start(A, B, min_published=2)
    response = schedule(sim, subject, **fields)
    assert not response.ok
    assert error in response.sentence
    assert sim.state.windows == {}


@pytest.mark.slow
def test_unsafe_drain_changes_nothing_pages_and_starts_once_it_is_safe() -> None:
    sim = start(A, B)
    schedule(sim)
    sim.vote_all({B: "down"})
    sim.wait(LEAD_S)
    assert sim.dns(WWW) == (A,)
    assert f"would leave {WWW} with no healthy endpoint" in page(sim).sentence
    sim.wait(5 * RETRY_S + 1)
    assert sim.status.operator.overrides == {}
    sim.vote_all({B: "up"})
    sim.wait(RETRY_S)
    assert sim.dns(WWW) == (B,)
    (late,) = drain_alerts(sim)
    assert (late.kind, late.severity) == ("drain-late", "warning")
    assert "started 6m late" in late.sentence
    sim.wait(600)
    assert drain_alerts(sim) == []


@pytest.mark.slow
def test_page_outlasts_a_restart_and_the_window() -> None:
    sim = start(A, B)
    schedule(sim)
    sim.vote_all({B: "down"})
    sim.wait(LEAD_S)
    key = page(sim).key
    sim = restart(sim, 10)
    assert page(sim).key == key
    sim.vote_all({B: "down"})
    sim.wait(DURATION_S)
    sim.vote_all({B: "up"})
    sim.wait(2 * RETRY_S)
    assert page(sim).key == key
    assert "never started" in page(sim).sentence
    assert sim.dns(WWW) == (A, B)


@pytest.mark.slow
def test_yes_covers_only_the_names_that_needed_it() -> None:
    lbs = (make_balancer(WWW, A, B, C, min_published=2), make_balancer(SHOP, A))
    sim = settle(ControllerSim(settings(*lbs)))
    assert f"--yes applies only to {SHOP}" in schedule(sim, is_confirmed=True).sentence
    sim.vote_all({C: "down"})
    sim.wait(LEAD_S)
    assert f"{WWW} would keep 1 of 2" in page(sim).sentence
    assert sim.dns(WWW) == (A, B)
    sim.vote_all({C: "up"})
    sim.wait(RETRY_S)
    assert (sim.dns(WWW), sim.dns(SHOP)) == ((B, C), (A,))


def test_name_that_was_added_since_needs_its_own_confirmation() -> None:
    sim = start(A, B, min_published=2)
    assert schedule(sim, is_confirmed=True).ok
    sim.feed(SettingsChanged(settings(*sim.settings.loadbalancers, make_balancer(SHOP, A))))
    sim.vote_all("up")
    sim.wait(LEAD_S)
    assert f"{SHOP} has no other server" in page(sim).sentence
    assert sim.dns(WWW) == (A, B)


@pytest.mark.slow
def test_drain_of_a_removed_server_pages() -> None:
    sim = start(A, B, C)
    schedule(sim, lead_s=7200)
    sim.feed(SettingsChanged(settings(make_balancer(WWW, B, C))))
    sim.vote_all("up")
    sim.wait(7200)
    assert f"no endpoint matches {A}" in page(sim).sentence


@pytest.mark.slow
def test_pause_refuses_the_drain_until_it_ends() -> None:
    sim = start(A, B)
    schedule(sim)
    sim.command("pause")
    sim.wait(LEAD_S)
    assert f"DNS updates for {WWW} are paused" in page(sim).sentence
    sim.command("resume")
    sim.wait(RETRY_S)
    assert sim.dns(WWW) == (B,)


@pytest.mark.slow
def test_two_drains_for_the_same_time_cannot_take_both_servers() -> None:
    sim = start(A, B)
    schedule(sim, A)
    sentence = schedule(sim, B, user="lee").sentence
    assert f"kim has scheduled a drain of {A}" in sentence
    assert f"{WWW} cannot spare both" in sentence
    sim.wait(LEAD_S)
    assert sim.dns(WWW) == (B,)
    assert f"the drain of {B} that lee scheduled" in page(sim).sentence


def test_drain_names_only_overlapping_drains_of_other_servers() -> None:
    sim = start(A, B, C)
    schedule(sim, A)
    assert "scheduled" not in schedule(sim, B, lead_s=LEAD_S + DURATION_S).sentence
    short = {"expires_wall": sim.now.wall + 60}
    assert "scheduled" not in sim.command("drain", C, **short).sentence  # type: ignore[arg-type]
    sentence = sim.command("drain", A, user="lee").sentence
    assert f"kim has scheduled a drain of {B}" in sentence
    assert f"a drain of {A}" not in sentence


@pytest.mark.slow
def test_start_after_downtime_waits_for_the_clock_is_notified_and_ends_on_time() -> None:
    sim = start(A, B)
    end_wall = sim.now.wall + LEAD_S + DURATION_S
    schedule(sim)
    sim = restart(sim, LEAD_S + 300)
    sim.wait(CLOCK_TRUST_DELAY_S - 1)
    assert (sim.dns(WWW), drain_alerts(sim)) == ((A, B), [])
    sim.wait(1)
    assert sim.dns(WWW) == (B,)
    assert [alert.kind for alert in drain_alerts(sim)] == ["drain-late"]
    sim = restart(sim, 1)
    assert [alert.kind for alert in drain_alerts(sim)] == ["drain-late"]
    sim.wait(end_wall - sim.now.wall + 1)
    assert sim.dns(WWW) == (A, B)


@pytest.mark.slow
def test_window_that_passed_during_downtime_pages_for_an_hour() -> None:
    sim = start(A, B)
    schedule(sim)
    sim = restart(sim, 86400)
    sim.wait(CLOCK_TRUST_DELAY_S)
    assert "never started" in page(sim).sentence
    assert "dnslb was down" in page(sim).sentence
    sim.wait(MISSED_ALERT_S - 1)
    assert page(sim)
    sim.wait(RETRY_S + 1)
    assert (drain_alerts(sim), sim.state.windows, sim.dns(WWW)) == ([], {}, (A, B))


@pytest.mark.slow
def test_member_without_a_leader_shows_the_alert_and_the_next_leader_keeps_it() -> None:
    sim = start(A, B)
    schedule(sim)
    sim = restart(sim, 0, with_lease=False)
    sim.wait(LEAD_S + 61)
    key = page(sim).key
    sim.wait(DURATION_S + 2 * MISSED_ALERT_S)
    sim.feed(LeaseChanged(sim.make_lease(term=2, nonce="n2")))
    sim.wait(RETRY_S)
    assert page(sim).key == key
    assert sim.dns(WWW) == (A, B)


@pytest.mark.slow
def test_brief_wrong_clock_neither_starts_nor_erases_a_drain() -> None:
    sim = start(A, B)
    sim.wait(CLOCK_TRUST_DELAY_S)
    schedule(sim)
    for step_s in (LEAD_S + 10, 86400, -86400 - LEAD_S - 10):
        sim.now = Now(sim.now.mono, sim.now.boot, sim.now.wall + step_s)
        sim.wait(30)
        assert (sim.dns(WWW), drain_alerts(sim)) == ((A, B), [])
    sim.wait(LEAD_S - 90)
    assert sim.dns(WWW) == (B,)


def test_failed_commit_keeps_the_row_and_is_retried() -> None:
    sim = start(A, B)
    schedule(sim)
    sim.wait(LEAD_S - 1)
    sim.commit_errors.append("the disk is full")
    sim.wait(1)
    assert (len(sim.state.windows), sim.state.overrides) == (1, {})
    sim.wait(10)
    assert (sim.state.windows, sim.dns(WWW)) == ({}, (B,))


@pytest.mark.slow
def test_start_does_not_shorten_a_drain_with_the_same_reason() -> None:
    sim = start(A, B)
    schedule(sim)
    sim.command("drain", A, reason="kernel", keep_others=True)
    sim.wait(LEAD_S + DURATION_S + 10)
    assert (sim.state.windows, sim.dns(WWW)) == ({}, (B,))


def test_repeated_command_replaces_the_window_and_another_night_adds_one() -> None:
    sim = start(A, B)
    schedule(sim)
    schedule(sim, expires_wall=sim.now.wall + 7200)
    schedule(sim, lead_s=86400)
    ends_s = sorted(window.end_wall - sim.now.wall for window in sim.state.windows.values())
    assert ends_s == [7200, 86400 + DURATION_S]


def test_only_a_clear_with_the_time_cancels_a_future_drain() -> None:
    sim = start(A, B)
    start_wall = sim.now.wall + LEAD_S
    schedule(sim)
    cancel_command = f"dnslbctl clear {A} --reason kernel --at {format_time(start_wall)}"
    assert cancel_command in sim.command("clear", A).sentence
    sim.command("drain", A, reason="deploy", keep_others=True)
    for fields in ({"starts_wall": start_wall + 60}, {"starts_wall": start_wall, "lb": WWW}):
        response = sim.command("clear", A, **fields)  # type: ignore[arg-type]
        assert not response.ok
        assert cancel_command in response.sentence
    assert len(sim.state.windows) == 1
    assert "this cancels the drain" in sim.command("clear", A, starts_wall=start_wall).sentence
    assert (sim.state.windows, sim.dns(WWW)) == ({}, (B,))
    assert "omit --at" in sim.command("clear", A, starts_wall=start_wall).sentence


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["clear", "drain"])
def test_operator_takes_over_a_refused_drain_but_another_job_does_not(kind: str) -> None:
    sim = start(A, B, C, min_published=2)
    schedule(sim)
    sim.vote_all({C: "down"})
    sim.wait(LEAD_S)
    sim.command("clear", A, reason="deploy", keep_others=True)
    assert page(sim)
    options = {"reason": "kernel", "keep_others": True, "is_confirmed": True}
    assert sim.command(kind, A, **options).ok  # type: ignore[arg-type]
    assert (sim.state.windows, drain_alerts(sim)) == ({}, [])


@pytest.mark.slow
def test_delayed_clear_is_superseded_by_the_start_but_not_by_the_scheduling() -> None:
    sim = start(A, B)

    def stamp() -> Stamp:
        return Stamp.make(sim.state.revision, sim.token, sim.now.boot)

    sim.command("drain", A, stamp=stamp())
    sim.wait(1)
    early_stamp = stamp()
    sim.wait(1)
    schedule(sim, stamp=stamp())
    assert sim.command("clear", A, stamp=early_stamp).ok
    sim.wait(LEAD_S - 1)
    early_stamp = stamp()
    sim.wait(2)
    assert "superseded" in sim.command("clear", A, stamp=early_stamp).sentence
    assert sim.dns(WWW) == (B,)


def test_forecast_judges_scheduled_drains_together_and_stores_nothing() -> None:
    sim = start(A, B)
    commands = [Command("drain", (a,), "kim", starts_wall=sim.now.wall + LEAD_S) for a in (A, B)]
    forecast = run_to_completion(sim.controller.forecast(commands, sim.now))
    assert [outcome.is_refused for outcome in forecast.commands] == [False, True]
    assert [effect["text"] for effect in build_preview(commands, forecast)["effects"][:1]] == [
        "DNS stays as it is for now; if nothing else changes, then at the start:"
    ]
    assert forecast.names[0].withdrawn == {A}
    assert sim.state.windows == {}
