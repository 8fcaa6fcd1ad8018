"""Every member follows the maintenance windows by its own wall clock."""

import pytest

from dnslb.decide.events_and_actions import DeadlineReached
from dnslb.model.current_time import Now
from dnslb.model.state.stored_state import State
from dnslb.model.windows import Window
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW = "www.example.org"
API = "api.example.org"
NOW = Now(1000.0, 1000.0, 1_800_000_000.0)


def make_window(start_s: float, end_s: float, reason: str = "upgrade", name: str = WWW) -> Window:
    return Window("maintenance", name, "", reason, "kim", NOW.wall + start_s, NOW.wall + end_s)


def start_sim(*windows: Window, with_lease: bool = True) -> ControllerSim:
    state = State(windows={window.key: window for window in windows})
    config = settings(make_balancer(WWW, "192.0.2.1"), make_balancer(API, "192.0.2.1"))
    sim = ControllerSim(config, state=state, now=NOW).start(with_lease)
    sim.vote_all("up")
    return sim


def maintenance_events(sim: ControllerSim) -> list[str]:
    return [message for kind, message in sim.log if kind == "maintenance"]


@pytest.mark.parametrize("with_lease", [True, False])
def test_view_has_the_window_from_its_start_until_its_end(with_lease: bool) -> None:
    window = make_window(15, 25)
    sim = start_sim(window, with_lease=with_lease)
    seen = []
    for wait_s in (14.9, 0.2, 9.8, 0.2):
        sim.wait(wait_s)
        view = sim.status.loadbalancers[WWW]
        seen.append((view.maintenance, view.next_maintenance))
        assert sim.status.loadbalancers[API].maintenance is None
    assert seen == [(None, window), (window, None), (window, None), (None, None)]


def test_controller_wakes_up_at_the_start_of_a_window() -> None:
    sim = start_sim(make_window(0.25, 25))
    assert sim.controller.deadline() == NOW.mono + 0.25


def test_maintenance_lasts_through_windows_that_follow_without_a_gap() -> None:
    windows = (make_window(0, 10), make_window(5, 20, "b"), make_window(20, 30, "c"))
    sim = start_sim(*windows, make_window(31, 40, "d"))
    assert sim.status.loadbalancers[WWW].maintenance == make_window(0, 30)
    sim.wait(30.5)
    assert maintenance_events(sim) == [f'maintenance of {WWW} ended (set by kim, reason "c")']


def test_start_and_end_are_logged_once_for_the_names_of_a_command() -> None:
    sim = start_sim(make_window(60, 120), make_window(60, 120, name=API))
    sim.wait(130)
    origin = '(set by kim, reason "upgrade")'
    assert maintenance_events(sim) == [
        f"maintenance of {API}, {WWW} started, and lasts until 2027-01-15T08:02:00Z {origin}",
        f"maintenance of {API}, {WWW} ended {origin}",
    ]


def test_restart_within_a_window_logs_no_start() -> None:
    assert maintenance_events(start_sim(make_window(-60, 60))) == []


def test_clock_steps_end_and_resume_a_window_at_once() -> None:
    window = make_window(0, 600)
    sim = start_sim(window)
    for step_s, expected in ((3600, None), (-3600, window)):
        sim.now = sim.now._replace(wall=sim.now.wall + step_s)
        sim.feed(DeadlineReached())
        assert sim.status.loadbalancers[WWW].maintenance == expected
