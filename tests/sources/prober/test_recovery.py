"""Pages that failed together with their server return together."""

import pytest

from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.prober.limiter_rules import QUIET_S
from dnslb.sources.prober.result import PASS_RESULT, REFUSED, CheckResult
from tests.sources.prober.guarded_sim import HANG, GuardedSim
from tests.sources.prober.hosting_sim import TURN_S, A, Application, HostingSim
from tests.sources.prober.schedule_sim import monitor_list

pytestmark = pytest.mark.slow


def restarted(options_path: str = "", **settings: object) -> HostingSim:
    sim = HostingSim(options_path, name_count=100, **settings).started()
    sim.restart_server()
    assert sim.reported(sim.pages) == {DOWN}
    return sim


def test_pages_return_after_ten_have_passed_and_are_then_checked() -> None:
    sim = restarted()
    restarted_at = sim.now
    assert DOWN in sim.run(0.8).reported(sim.pages)
    assert sim.run(1).reported(sim.pages) == {UP}
    assert not sim.schedule.report.reasons
    sim.run(100 * TURN_S)
    assert all(sim.schedule.probes[page].vote.passed_at > restarted_at for page in sim.pages)


def test_pages_wait_for_an_application_that_starts_late_and_do_not_flood_it() -> None:
    sim = restarted("/app")
    pages = sim.pages + sim.options
    sim.fail(pages)
    assert sim.run(8).reported(pages) == {DOWN}
    sim.faults = {}
    sim.application = Application(2, 0.2)
    assert sim.run(6).reported(pages) == {UP}
    assert sim.run(40).request_count(pages) <= 210
    assert sim.application.in_flight_peak <= 7


def test_site_that_was_broken_before_stays_out() -> None:
    sim = HostingSim(name_count=100).started()
    broken_pages = sim.pages[:2]
    sim.fail(broken_pages)
    sim.recheck(broken_pages)
    sim.run(3).reports.clear()
    sim.restart_server()
    sim.fail(broken_pages)
    assert sim.run(4).reported(sim.pages[2:]) == {UP}
    assert sim.request_count(broken_pages) >= 2
    assert sim.ever_reported(broken_pages) == {DOWN}


def test_site_that_the_restart_broke_is_up_until_its_turn() -> None:
    sim = restarted()
    page = max(sim.pages_by_due_time()[:50], key=lambda m: sim.schedule.probes[m].vote.checked_at)
    sim.fail([page])
    assert sim.run(2).reported([page]) == {UP}
    assert sim.run(100 * TURN_S).reported([page]) == {DOWN}


def test_site_that_fails_during_the_sample_stays_out_and_restarts_the_count() -> None:
    sim = restarted()
    page = sorted(sim.pages, key=lambda m: sim.schedule.probes[m].vote.checked_at)[7]
    others = [other for other in sim.pages if other != page]
    sim.fail([page])
    sim.reports.clear()
    assert DOWN in sim.run(1.5).reported(others)
    assert sim.run(2.5).reported(others) == {UP}
    assert sim.ever_reported([page]) == {DOWN}


@pytest.mark.parametrize("settings", [{"rise": 3}, {"interval_s": 15.0}])
def test_rise_or_interval_makes_each_page_pass_by_itself(settings: dict[str, object]) -> None:
    sim = restarted(**settings).run(2)
    unchecked_pages = [page for page in sim.pages if not sim.request_count([page])]
    assert sim.reported(unchecked_pages) == {DOWN}


def test_page_that_has_never_passed_is_not_voted_up_without_a_check() -> None:
    sim = HostingSim(name_count=100)
    sim.fail([sim.port, *sim.pages], CheckResult(False, REFUSED))
    sim.started().faults = {}
    sim.run(4)
    assert sim.reported(page for page in sim.pages if not sim.request_count([page])) == {DOWN}
    assert sim.run(18).reported(sim.pages) == {UP}


@pytest.mark.parametrize("hang_s", [25, 34, 45])
def test_pages_that_hung_at_a_start_do_not_wait_for_their_regular_checks(hang_s: int) -> None:
    sim = HostingSim(name_count=100)
    sim.faults = dict.fromkeys(sim.pages, None)
    assert DOWN in sim.run(hang_s).reported(sim.pages)
    sim.faults = {}
    assert sim.run(100 * TURN_S + 5).reported(sim.pages) == {UP}


def test_cached_pages_do_not_bring_back_the_options_checks() -> None:
    sim = restarted("/app")
    sim.fail(sim.options)
    sim.reports.clear()
    assert sim.run(7).reported(sim.pages) == {UP}
    assert sim.ever_reported(sim.options) == {DOWN}
    sim.faults = {}
    assert sim.run(2).reported(sim.options) == {UP}


def test_pages_that_a_sweep_found_return_together() -> None:
    sim = HostingSim(name_count=100).started()
    sim.fail(sim.pages + sim.other_pages)
    sim.recheck(sim.pages[:7])
    assert sim.run(8).reported(sim.pages) == {UP, DOWN}
    sim.faults = {}
    assert sim.run(3.5).reported(sim.pages) == {UP}


def test_response_during_a_graceful_stop_does_not_count_as_a_recovery() -> None:
    sim = HostingSim(name_count=100)
    slow_page = sim.pages[1]
    sim.faults = {slow_page: (PASS_RESULT, 1.8)}
    sim.started().run(TURN_S).recheck([slow_page])
    while sim.schedule.probes[slow_page].state == "idle":
        sim.run(0.01)
    sim.run(0.01).restart_server()
    sim.fail(sim.pages)
    sim.run(7).faults = {}
    assert sim.run(2).reported(sim.pages[2:]) == {UP}


def test_marks_survive_a_new_monitor_list() -> None:
    sim = restarted()
    sim.schedule.set_monitors(monitor_list(sim.port, *sim.pages[5:]), sim.now)
    assert sim.run(2).reported(sim.pages[5:]) == {UP}


@pytest.mark.parametrize("startup_s", [0, 8])
def test_three_agents_restore_a_slow_dual_stack_server_within_nine_seconds(startup_s: int) -> None:
    # Each agent has a queue for each address, and all six share the application.
    sims = [restarted("/app") for _ in range(6)]
    application = Application(5, 0.2)
    for sim in sims:
        sim.fail(sim.pages + sim.options)
        sim.run(startup_s).faults = {}
        sim.application = application
    for _ in range(180):
        for sim in sims:
            sim.run(0.05)
    assert [sim.reported(sim.pages + sim.options) for sim in sims] == [{UP}] * 6


def test_pages_of_the_sample_do_not_each_cause_a_report() -> None:
    sim = restarted()
    sim.reports.clear()
    assert sim.run(1.8).reported(sim.pages) == {UP}
    assert len(sim.reports) <= 4


def test_single_pass_among_failures_does_not_bring_a_page_back() -> None:
    sim = restarted()
    page = sim.pages_by_due_time()[-1]
    probe = sim.schedule.probes[page]
    sim.fail(other for other in sim.pages if other != page)
    suspected_at = sim.run(0.5).now
    sim.schedule.rechecks.recheck_suspect(probe, suspected_at)
    while probe.vote.passed_at < suspected_at:
        assert sim.run(0.03).now < suspected_at + 5
    assert probe.vote.state == "down-rising"


def test_cached_pages_and_four_working_sites_do_not_bring_back_the_options_checks() -> None:
    sim = restarted("/app")
    broken_options = sorted(sim.options, key=lambda m: sim.schedule.probes[m].vote.checked_at)[4:]
    sim.fail(broken_options)
    sim.reports.clear()
    assert sim.run(10).reported(sim.pages) == {UP}
    assert sim.ever_reported(broken_options) == {DOWN}


@pytest.mark.parametrize("failure_s", [12, 40])
@pytest.mark.parametrize("start_s", [0, 7])
def test_first_website_to_fail_returns_with_a_server_that_redirects(start_s, failure_s):
    sim = GuardedSim(60, redirects=True).started().run(start_s)
    sim.status_by_host[A] = 502
    assert DOWN in sim.run(failure_s).reported(sim.pages)
    sim.status_by_host[A] = 200
    assert sim.run(10).reported(sim.pages) == {UP}


@pytest.mark.parametrize("redirects", [False, True])
@pytest.mark.parametrize("broken_count", [1, 3])
def test_broken_website_is_retried_before_its_next_regular_check(broken_count, redirects):
    sim = GuardedSim(300, redirects=redirects).started()
    broken_pages = sim.pages_by_due_time()[:broken_count]
    sim.status_by_website = dict.fromkeys(broken_pages, 502)
    sim.recheck(broken_pages)
    assert sim.run(60).reported(broken_pages) == {DOWN}
    sim.status_by_website = {}
    # The retries are a tenth of the interval apart, and then wait for a turn.
    assert sim.run(sim.pages[0].interval_s / 5).reported(broken_pages) == {UP}


@pytest.mark.parametrize("status", [403, 429])
@pytest.mark.parametrize("name_count", [60, 300])
def test_server_returns_to_all_names_together_after_a_status_like_a_limiters(name_count, status):
    sim = GuardedSim(name_count).started()
    sim.status_by_host[A] = status
    assert sim.run(70).reported(sim.pages) == {DOWN}
    sim.status_by_host[A] = 200
    # The recovery may begin in a quiet period.
    assert sim.run(QUIET_S + 15).reported(sim.pages) == {UP}


def test_forbidden_website_does_not_return_with_a_server_that_failed_later():
    sim = GuardedSim(300).started()
    forbidden_pages = sim.pages_by_due_time()[-20:]
    sim.status_by_website = dict.fromkeys(forbidden_pages, 403)
    sim.recheck(forbidden_pages)
    assert sim.run(150).reported(forbidden_pages) == {DOWN}
    sim.forget_history()
    sim.status_by_host[A] = 502
    assert sim.run(20).reported(sim.pages) == {DOWN}
    sim.status_by_host[A] = 200
    other_pages = [page for page in sim.pages if page not in forbidden_pages]
    assert sim.run(10).reported(other_pages) == {UP}
    assert sim.ever_reported(forbidden_pages) == {DOWN}


def test_recovery_of_a_retried_website_has_the_broken_ones_checked():
    sim = GuardedSim(300).started()
    first_page, later_page = sim.pages_by_due_time()[-2:]
    sim.status_by_website = {first_page: HANG, later_page: 502}
    sim.recheck([first_page])
    assert sim.run(60).reported([first_page]) == {DOWN}
    sim.recheck([later_page])
    assert sim.run(5).reported([later_page]) == {DOWN}
    sim.status_by_website = {}
    assert sim.run(8).reported(sim.pages) == {UP}


def test_recovery_does_not_repeat_a_rejected_check_at_every_turn():
    sim = GuardedSim(60).started()
    failed_pages = sim.pages[:2]
    sim.status_by_website = dict.fromkeys(failed_pages, 502)
    sim.recheck(failed_pages)
    assert sim.run(6).reported(failed_pages) == {DOWN}
    sim.status_by_website = {failed_pages[1]: 429}
    assert sim.run(25).request_count(failed_pages[1:]) <= 6
