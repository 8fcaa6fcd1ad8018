"""Stored windows reach every member's status, and the leader removes those that have ended."""

from dataclasses import replace

from dnslb.model.current_time import Now
from dnslb.model.state.stored_state import State
from dnslb.model.windows import Window, WindowKind
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW = "www.example.org"
NOW = Now(1000.0, 1000.0, 1_800_000_000.0)


def make_window(kind: WindowKind, duration_s: float) -> Window:
    return Window(kind, WWW, "", "upgrade", "kim", NOW.wall, NOW.wall + duration_s)


def start_sim(*windows: Window, now: Now = NOW, with_lease: bool = True) -> ControllerSim:
    state = State(windows={window.key: window for window in windows})
    sim = ControllerSim(settings(make_balancer(WWW, "192.0.2.1")), state=state, now=now)
    sim.start(with_lease).vote_all("up")
    return sim


def test_overlapping_windows_have_different_keys() -> None:
    window = make_window("maintenance", 100)
    windows = [
        window,
        replace(window, kind="drain"),
        replace(window, subject="api.example.org"),
        replace(window, scope=WWW),
        replace(window, reason="backup"),
        replace(window, by="lee"),
        replace(window, start_wall=NOW.wall + 1),
        replace(window, end_wall=NOW.wall + 1),
    ]
    assert len({window.key for window in windows}) == len(windows)


def test_leader_removes_each_ended_window_except_a_scheduled_drain() -> None:
    drain = make_window("drain", 100)
    ack = make_window("ack", 200)
    sim = start_sim(make_window("maintenance", 100), drain, ack)
    sim.wait(99)
    assert len(sim.status.operator.windows) == 3
    sim.wait(2)
    assert sim.status.operator.windows.keys() == {drain.key, ack.key}
    sim.wait(100)
    assert sim.state.windows.keys() == {drain.key}


def test_follower_shows_a_window_and_never_removes_it() -> None:
    window = make_window("maintenance", 100)
    sim = start_sim(window, with_lease=False)
    sim.wait(200)
    assert sim.status.operator.windows == {window.key: window}


def test_clock_that_is_ahead_after_boot_erases_no_window() -> None:
    window = make_window("maintenance", 3600)
    sim = start_sim(window, now=NOW._replace(wall=NOW.wall + 86400))
    sim.wait(30)
    sim.now = sim.now._replace(wall=sim.now.wall - 86400)
    sim.wait(100)
    assert sim.state.windows == {window.key: window}
