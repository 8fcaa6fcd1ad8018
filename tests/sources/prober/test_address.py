"""The limits and the order of the first checks and rechecks of a shared server's pages."""

import pytest

from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from dnslb.sources.prober.result import REFUSED, RETRY_RESULT, CheckResult
from dnslb.sources.prober.scheduling.limits import HANDSHAKES_MAX
from tests.sources.prober.hosting_sim import TURN_S, Application, HostingSim
from tests.sources.prober.schedule_sim import monitor_list

pytestmark = pytest.mark.slow


def started() -> HostingSim:
    return HostingSim(name_count=100).started()


def test_rechecks_take_every_turn() -> None:
    sim = started()
    sim.recheck(sim.pages)
    assert sim.run(20 * TURN_S).request_count(sim.pages) >= 20


def test_slow_application_gets_four_rechecks_at_once_besides_the_regular_checks() -> None:
    sim = HostingSim(name_count=100)
    sim.application = Application(1, 0.7)
    sim.started().recheck(sim.pages)
    sim.run(110)
    assert all(sim.request_count([page]) for page in sim.pages)
    assert 4 <= sim.application.in_flight_peak <= 6


def test_failure_report_overtakes_other_rechecks() -> None:
    sim = started()
    *others, reported_page = sim.pages_by_due_time()
    sim.recheck([*others, reported_page])
    sim.schedule.rechecks.recheck_if_up(reported_page, sim.now)
    assert sim.run(TURN_S + 0.02).request_count([reported_page]) == 1


def test_rechecks_run_once_each_in_the_order_of_their_requests() -> None:
    sim = started()
    pages = sim.pages_by_due_time()[:-6:-1]
    sim.recheck([*pages, *reversed(pages)])
    since = sim.now
    assert sim.run(6).request_count(pages) == len(pages)
    assert sorted(pages, key=sim.start_times_by_monitor.get) == pages
    assert all(sim.schedule.rechecks.has_settled_since(page, since, sim.now) for page in pages)


def test_retry_of_a_failure_beside_an_idle_connection_overtakes_other_rechecks() -> None:
    sim = started()
    *others, broken_page = sim.pages_by_due_time()
    sim.fail([broken_page], RETRY_RESULT)
    sim.recheck([broken_page, *others])
    while not sim.run(0.1).request_count([broken_page]):
        pass
    sim.run(0.02).fail([broken_page])
    assert sim.run(4 * TURN_S).reported([broken_page]) == {DOWN}


def test_sweep_overtakes_other_rechecks() -> None:
    sim = HostingSim("/app", name_count=45).started()
    sim.fail(sim.options)
    sim.recheck([*sim.options[:7], *sim.pages])
    assert sim.run(4).request_count(sim.pages) <= 3


def test_pages_that_hang_do_not_hold_up_the_other_rechecks() -> None:
    sim = started()
    hung_pages = sim.pages_by_due_time()[-2:]
    sim.faults = dict.fromkeys(hung_pages, None)
    sim.recheck(hung_pages)
    sim.run(45).recheck([*hung_pages, *sim.pages[:5]])
    assert sim.run(9).request_count(sim.pages[:5]) == 5


def test_page_that_timed_out_does_not_wait_for_those_that_returned_without_a_check() -> None:
    """Its requests are left over from the outage, and would otherwise send an alert."""
    sim = started()
    page = sim.pages_by_due_time()[-1]
    sim.restart_server()
    sim.run(2).faults = {page: None}
    sim.schedule.rechecks.recheck_if_up(page, sim.now)
    while sim.schedule.probes[page].vote.value == UP:
        sim.run(0.1)
    sim.faults = {}
    assert sim.run(5).reported([page]) == {UP}
    assert any(sim.schedule.probes[other].vote.is_unverified for other in sim.pages)


def test_hanging_pages_block_only_routine_rechecks() -> None:
    sim = started()
    *others, routine_page, suspect_page, reported_page = sim.pages_by_due_time()
    sim.faults = dict.fromkeys(others[-4:], None)
    sim.recheck([*others[-4:], routine_page])
    sim.run(9 * TURN_S).schedule.rechecks.recheck_suspect(
        sim.schedule.probes[suspect_page], sim.now
    )
    sim.schedule.rechecks.recheck_if_up(reported_page, sim.now)
    sim.run(4.5)
    assert sim.request_count([suspect_page]) == sim.request_count([reported_page]) == 1
    assert sim.request_count([routine_page]) == 0
    assert sim.request_count(others[:4]) >= 2


def test_no_page_is_rechecked_while_the_port_is_down() -> None:
    sim = started()
    sim.recheck(sim.pages)
    sim.fail([sim.port, *sim.pages], CheckResult(False, REFUSED))
    sim.run(2).recheck(sim.pages)
    assert sim.run(5).request_count(sim.pages) <= 3
    assert sim.schedule.rechecks.has_settled_since(sim.pages[0], sim.now, sim.now)


@pytest.mark.parametrize(("name_count", "interval_s"), [(41, 80.0), (100, 320.0)])
def test_first_checks_do_not_flood_a_slow_application(name_count: int, interval_s: float) -> None:
    sim = HostingSim(name_count=name_count, interval_s=interval_s)
    sim.application = Application(1, 0.7)
    assert sim.run(name_count + 5).reported(sim.pages) == {UP}
    assert sim.application.in_flight_peak <= 7


def test_first_round_of_many_frequent_pages_takes_less_than_their_interval() -> None:
    sim = HostingSim(name_count=100, interval_s=15.0)
    sim.application = Application(100, 1.2)
    assert not sim.run(5).is_report_complete()
    assert sim.run(7).is_report_complete()


@pytest.mark.parametrize(("name_count", "interval_s"), [(40, 40.0), (100, 160.0)])
@pytest.mark.parametrize("options", [{}, {"check": None}], ids=["restart", "detection"])
@pytest.mark.parametrize("step", [1, 2], ids=["all", "half"])
def test_pages_that_hang_at_a_start_fail_on_schedule(
    name_count: int, interval_s: float, options: dict[str, None], step: int
) -> None:
    sim = HostingSim(name_count=name_count, interval_s=interval_s, **options)
    hung_pages = sim.pages[::step]
    sim.faults = dict.fromkeys(hung_pages, None)
    request_count = 2 * len(hung_pages) + (len(sim.pages) - len(hung_pages))
    sample_count = len(hung_pages) // 4  # The sample retries some of the failed websites.
    sim.run((request_count + sample_count) * TURN_S + 2 * 10 + 0.5)
    assert {sim.schedule.probes[page].vote.value for page in hung_pages} == {DOWN}


def test_first_checks_yield_to_urgent_work_for_ten_seconds() -> None:
    sim = HostingSim(name_count=100)
    sim.has_urgent_work = True
    assert sim.run(10).request_count(sim.pages) <= 4
    assert sim.is_report_complete()
    assert sim.run(100 * TURN_S).reported(sim.pages) == {UP}


def test_urgent_work_slows_down_neither_a_failure_sweep_nor_a_recovery() -> None:
    sim = started()
    sim.has_urgent_work = True
    sim.restart_server()
    sim.run(2)
    assert {sim.schedule.probes[page].vote.value for page in sim.pages} == {UP}
    sim.fail(sim.pages)
    assert sim.run(13).reported(sim.pages) == {DOWN}


def test_detection_tries_http_at_once_only_for_a_name_whose_https_fails() -> None:
    sim = HostingSim(check=None, name_count=45)
    https_pages, http_pages = sim.pages[::2], sim.pages[1::2]
    sim.fail([sim.other_pages[2]])
    assert sim.run(15).reported([http_pages[1]]) == {UP}
    assert sim.request_count(http_pages) <= 4
    assert sim.run(50).reported(https_pages + http_pages) == {UP}


def test_detection_finishes_for_a_server_without_https() -> None:
    sim = HostingSim(check=None, name_count=45)
    https_pages, http_pages = sim.pages[::2], sim.pages[1::2]
    sim.fail([sim.port, *https_pages], CheckResult(False, REFUSED))
    assert sim.run(42).reported(https_pages) == {DOWN}
    assert sim.reported(http_pages) == {UP}


@pytest.mark.parametrize("kept_count", [5, 20], ids=["no longer shared", "still shared"])
def test_waiting_pages_are_checked_after_others_are_removed(kept_count: int) -> None:
    sim = HostingSim(name_count=100).run(1)
    sim.recheck(sim.pages[:50])
    kept_pages = sim.pages[-kept_count:]
    assert UNKNOWN in sim.reported(kept_pages)
    sim.schedule.set_monitors(monitor_list(sim.port, *kept_pages), sim.now)
    assert sim.run(20).reported(kept_pages) == {UP}
    assert sim.request_count(sim.pages[:50]) == 0


def test_first_round_is_not_slowed_down_by_a_cpu_shortage_while_it_waits() -> None:
    sim = HostingSim(name_count=10, interval_s=10.0)
    for backlog in (HANDSHAKES_MAX, 0):
        sim.schedule.concurrency.backlog = backlog
        for _ in range(30):
            sim.run(0.2).schedule.record_cpu_wait(0.2, sim.now)
    assert sim.schedule.throttle.is_active
    assert sim.is_report_complete()


def test_forced_rechecks_have_the_pace_of_a_first_start() -> None:
    sim = HostingSim(name_count=900, interval_s=1280.0).started().run(5)
    for page in sim.pages:
        sim.schedule.rechecks.force_recheck(page, sim.now)
    assert 80 <= sim.run(20).request_count(sim.pages) <= 101
