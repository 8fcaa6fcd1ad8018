"""A sample of failed pages shows that a server's application has failed."""

from dataclasses import replace

import pytest

from dnslb.decide.selection.ipv6_loss import LAST_IPV6_WAIT_S
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, PRESUMED_DOWN, UP
from dnslb.sources.prober.result import PASS_RESULT, failed
from tests.sources.prober.hosting_sim import BAD_GATEWAY, TURN_S, UNAVAILABLE, HostingSim
from tests.sources.prober.schedule_sim import monitor_list

A6 = "2001:db8::1"


def started() -> HostingSim:
    sim = HostingSim(name_count=70, interval_s=80.0).started()
    assert sim.reported(sim.pages + sim.other_pages) == {UP}
    del sim.reports[:-1]
    return sim


def hung() -> HostingSim:
    sim = started()
    sim.faults = dict.fromkeys(sim.pages, None)
    return sim.run(20)


def presumed(sim: HostingSim) -> list[Monitor]:
    reasons = sim.schedule.report.reasons.items()
    return [sim.schedule.monitors.monitors[i] for i, reason in reasons if reason == PRESUMED_DOWN]


def test_hung_application_fails_all_pages_with_few_requests() -> None:
    sim = hung()
    assert sim.reported(sim.pages) == {DOWN}
    assert sim.request_count(sim.pages) <= 45
    assert sim.ever_reported(sim.other_pages) == {UP}


def test_page_that_is_presumed_down_gets_no_second_check() -> None:
    sim = hung()
    idle_pages = [page for page in presumed(sim) if sim.schedule.probes[page].state == "idle"]
    sim.run(9)
    assert max(sim.request_count([page]) for page in idle_pages) == 1


@pytest.mark.parametrize(
    ("response_times_s", "request_count"), [([2.4], 2), ([2.6], 1), ([2.6, 0.1], 2)]
)
def test_hung_page_gets_a_second_check_unless_the_latest_pass_of_its_server_was_slow(
    response_times_s: list[float], request_count: int
) -> None:
    sim = started()
    for response_s in response_times_s:
        sim.faults = dict.fromkeys(sim.pages, (PASS_RESULT, response_s))
        sim.run(6)
    page = sim.pages_by_due_time()[30]
    sim.faults[page] = None
    sim.recheck([page])
    assert sim.run(9).request_count([page]) == request_count


def test_slow_application_that_hangs_fails_all_pages_one_timeout_later() -> None:
    sim = started()
    sim.faults = dict.fromkeys(sim.pages, (PASS_RESULT, 3.0))
    sim.run(6).faults = dict.fromkeys(sim.pages, None)
    assert sim.run(30).reported(sim.pages) == {DOWN}


@pytest.mark.slow
def test_every_presumed_page_gets_its_own_check() -> None:
    sim = started()
    sim.fail(sim.pages)
    assert sim.run(9).reported(sim.pages) == {DOWN}
    assert len(presumed(sim)) > 40
    assert not presumed(sim.run(2 * 70 * TURN_S))
    assert sim.request_count(sim.other_pages) <= 75, "only their regular checks"


def test_static_sites_return_on_one_pass_and_stay_without_restoring_the_others() -> None:
    sim = started()
    pages = sim.pages_by_due_time()
    static_pages = pages[30:45]
    failed_pages = pages[:30] + pages[45:]
    sim.fail(failed_pages)
    assert sim.run(9).reported(pages) == {DOWN}
    sim.reports.clear()
    assert sim.run(60).reported(static_pages) == {UP}
    assert all(sim.request_count([page]) <= 4 for page in static_pages), "they are the sample"
    assert sim.ever_reported(failed_pages) == {DOWN}
    del sim.reports[:-1]
    assert sim.run(5).ever_reported(static_pages) == {UP}


def test_database_outage_leaves_static_sites_up() -> None:
    sim = started()
    sim.fail(sim.pages[7:] + sim.other_pages[7:])
    assert sim.run(3 * 70 * TURN_S).reported(sim.faults) == {DOWN}
    assert sim.ever_reported(sim.pages[:7] + sim.other_pages[:7]) == {UP}


def test_page_that_is_down_on_the_other_server_is_not_presumed_down() -> None:
    sim = started()
    page = sim.pages_by_due_time()[-1]
    sibling = sim.other_pages[sim.pages.index(page)]
    sim.fail([sibling, *(other for other in sim.pages if other != page)])
    sim.recheck([sibling])
    assert presumed(sim.run(11))
    assert sim.ever_reported([page]) == {UP}


def test_passed_retry_restarts_the_sample() -> None:
    sim = started()
    pages = sim.pages_by_due_time()
    sim.fail(pages[:10])
    while sim.schedule.probes[pages[5]].vote.state == "up":
        sim.run(0.02)
    del sim.faults[pages[5]]
    assert sim.run(10).ever_reported(pages[10:]) == {UP}


def test_presumed_page_needs_the_usual_number_of_failures() -> None:
    sim = hung()
    page = sim.pages_by_due_time()[30]
    sim.faults[page] = (BAD_GATEWAY, 0.01)
    sim.schedule.rechecks.recheck_if_up(page, sim.now)
    while sim.schedule.probes[page].vote.state == "up":
        sim.run(0.02)
    assert page in presumed(sim)
    assert page not in presumed(sim.run(10))


def test_presumed_pages_return_with_the_failed_ones_and_are_then_checked() -> None:
    sim = started()
    for _ in range(2):  # The second outage must be found like the first.
        sim.fail(sim.pages)
        assert sim.run(11).reported(sim.pages) == {DOWN}
        sim.faults = {}
        repaired_at = sim.now
        assert sim.run(1.5).reported(sim.pages) == {UP}
        sim.run(2 * 70 * TURN_S)
        assert all(sim.schedule.probes[page].vote.passed_at > repaired_at for page in sim.pages)


def test_requests_that_time_out_after_the_recovery_start_no_new_outage() -> None:
    sim = hung()
    unchecked_pages = [page for page in sim.pages if not sim.request_count([page])]
    sim.faults = {}
    assert sim.run(9).reported(unchecked_pages) == {UP}
    del sim.reports[:-1]
    assert sim.run(10).ever_reported(unchecked_pages) == {UP}
    assert sim.reported(sim.pages) == {UP}


def test_presumptions_survive_a_new_monitor_list() -> None:
    sim = hung()
    pages = set(presumed(sim))
    sim.schedule.set_monitors(monitor_list(*reversed(sim.schedule.probes)), sim.now)
    assert set(presumed(sim)) == pages
    assert sim.run(0.5).reported(sim.pages) == {DOWN}


@pytest.mark.parametrize("outage_s", [3, 9])
def test_pages_recover_right_after_a_short_database_restart(outage_s: int) -> None:
    sim = started()
    pages = sim.pages + sim.other_pages
    sim.fail(pages)
    assert sim.run(outage_s).reported(pages) == {UP, DOWN}
    sim.faults = {}
    assert sim.run(3).reported(pages) == {UP}
    assert sim.run(5).request_count(sim.pages) <= 15, "the sweep has ended"


def test_retries_do_not_displace_the_sample_while_cpu_is_short() -> None:
    sim = started()
    sim.schedule.throttle.queued_s_max = 22
    for step in range(300):
        if step == 50:
            sim.fail(sim.pages)
        sim.run_until(sim.now + 0.2)
        sim.schedule.record_cpu_wait(0.2, sim.now)
        if presumed(sim):
            break
    assert sim.schedule.throttle.is_active
    assert presumed(sim)


def test_routine_checks_do_not_hold_up_a_recovery_while_cpu_is_short() -> None:
    sim = started()
    sim.schedule.throttle.queued_s_max = 22
    sim.fail(sim.pages)
    sim.run(30)
    for _ in range(40):
        sim.run(0.2).schedule.record_cpu_wait(0.2, sim.now)
    sim.faults = {}
    for _ in range(32):
        sim.run(0.25).schedule.record_cpu_wait(0.15, sim.now)
    assert sim.schedule.throttle.is_active
    assert sim.reported(sim.pages) == {UP}


def dual_stack_site() -> tuple[HostingSim, list[Monitor], list[Monitor]]:
    """Return a simulation, and the IPv4 and IPv6 pages of one of its names."""
    sim = HostingSim(name_count=12, ipv6_addresses=("2001:db8::1", "2001:db8::2")).started()
    name = sim.pages_by_due_time()[-1].host_header
    pages = [monitor for monitor in sim.schedule.probes if monitor.host_header == name]
    assert sim.reported(pages) == {UP}
    return sim, [p for p in pages if ":" not in p.host], [p for p in pages if ":" in p.host]


def test_site_that_fails_on_all_ipv6_addresses_is_checked_over_ipv4() -> None:
    sim, ipv4_pages, ipv6_pages = dual_stack_site()
    sim.fail(ipv4_pages + ipv6_pages)
    sim.recheck(ipv6_pages[:1])
    assert sim.run(4).reported(ipv4_pages + ipv6_pages) == {DOWN}


@pytest.mark.parametrize("gap_s", [2, 9])
def test_ipv4_failure_soon_after_ipv6_is_seen_before_aaaa_would_be_deleted(gap_s: int) -> None:
    sim, ipv4_pages, ipv6_pages = dual_stack_site()
    sim.fail(ipv6_pages)
    sim.recheck(ipv6_pages)
    assert sim.run(gap_s).reported(ipv4_pages) == {UP}
    sim.fail(ipv4_pages)
    assert sim.run(13 - gap_s).reported(ipv4_pages) == {DOWN}


def test_ipv4_check_after_a_loss_of_ipv6_does_not_wait_for_hung_pages() -> None:
    sim, ipv4_pages, ipv6_pages = dual_stack_site()
    hung_pages = [page for page in sim.pages + sim.other_pages if page not in ipv4_pages]
    sim.fail(ipv6_pages)
    sim.faults |= dict.fromkeys(hung_pages, None)
    sim.recheck(hung_pages)
    sim.run(2)
    sim.recheck(ipv6_pages)
    assert sim.run(4).request_count(ipv4_pages) == len(ipv4_pages)


def test_loss_of_ipv6_costs_two_checks_of_each_ipv4_page() -> None:
    sim, ipv4_pages, ipv6_pages = dual_stack_site()
    sim.fail(ipv6_pages)
    sim.recheck(ipv6_pages)
    assert sim.run(30).request_count(ipv4_pages) == 2 * len(ipv4_pages)


def test_ipv4_check_that_starts_slightly_early_is_not_repeated() -> None:
    sim, ipv4_pages, ipv6_pages = dual_stack_site()
    sim.fail(ipv6_pages)
    sim.faults |= dict.fromkeys(ipv4_pages, (PASS_RESULT, 0.0001))
    sim.recheck(ipv6_pages)
    sim.run(5)
    due_at = sim.schedule.probes[ipv4_pages[0]].due_at
    sim.run(due_at - 0.0015 - sim.now).recheck(ipv4_pages)
    assert sim.run(1).request_count(ipv4_pages[:1]) == 1


@pytest.mark.parametrize("gap_s", [0.05, 0.3, 0.6, 1.2])
@pytest.mark.parametrize("rejection", [UNAVAILABLE, failed("connection reset")])
def test_rate_limited_ipv4_page_stays_up_when_ipv6_fails_just_after_its_pass(
    gap_s: float, rejection
) -> None:
    sim, ipv4_pages, ipv6_pages = dual_stack_site()
    sim.rate_limit_result = rejection
    sim.rate_limited = dict.fromkeys(ipv4_pages, 0.0)
    sim.fail(ipv6_pages)
    sim.recheck(ipv4_pages)
    sim.run(gap_s).recheck(ipv6_pages)
    for _ in range(150):
        assert sim.run(0.1).reported(ipv4_pages) == {UP}
    assert sim.reported(ipv6_pages) == {DOWN}


@pytest.mark.parametrize("gap_s", [0.05, 0.3, 0.6, 1.2])
def test_503_just_after_a_pass_is_confirmed_over_both_families(gap_s: float) -> None:
    sim, ipv4_pages, ipv6_pages = dual_stack_site()
    sim.recheck(ipv4_pages)
    sim.run(gap_s).fail(ipv4_pages + ipv6_pages, UNAVAILABLE)
    sim.recheck(ipv6_pages)
    assert sim.run(5).reported(ipv4_pages + ipv6_pages) == {DOWN}


@pytest.mark.parametrize("offset_s", range(0, 40, 10))
def test_broken_site_of_a_dual_stack_server_leaves_ipv4_within_30_s(
    offset_s: int,
) -> None:
    sim = HostingSim(name_count=40, interval_s=40.0, ipv6_addresses=(A6,)).started().run(offset_s)
    pages = [sim.pages[0], replace(sim.pages[0], host=A6)]
    sim.fail(pages)
    assert sim.run(30).reported(pages[:1]) == {DOWN}


def test_site_that_keeps_an_ipv6_address_gets_no_extra_ipv4_checks() -> None:
    sim, ipv4_pages, ipv6_pages = dual_stack_site()
    sim.fail(ipv6_pages[:1])
    sim.recheck(ipv6_pages[:1])
    assert sim.run(2).reported(ipv6_pages) == {UP, DOWN}
    assert sim.request_count(ipv4_pages) == 0


def test_site_that_recovers_over_ipv4_is_checked_over_ipv6() -> None:
    sim, ipv4_pages, ipv6_pages = dual_stack_site()
    sim.fail(ipv4_pages + ipv6_pages)
    sim.recheck(ipv4_pages + ipv6_pages)
    assert sim.run(13).reported(ipv6_pages) == {DOWN}
    sim.faults = {}
    sim.recheck(ipv4_pages[:1])
    sim.run(1)
    assert {sim.schedule.probes[page].vote.value for page in ipv6_pages} == {UP}


@pytest.mark.slow
@pytest.mark.parametrize("page_s", [0.05, 3.0])
def test_ipv6_follows_ipv4_after_a_hang_before_aaaa_would_be_deleted(page_s: float) -> None:
    for hang_s in range(40, 110, 7):
        sim = HostingSim(name_count=40, interval_s=40.0, ipv6_addresses=(A6,)).started()
        ipv6_pages = [replace(page, host=A6) for page in sim.pages]
        sim.faults = dict.fromkeys(sim.pages + ipv6_pages, None)
        sim.run(hang_s)
        sim.faults = dict.fromkeys(sim.faults, (PASS_RESULT, page_s))
        assert sim.run(90).reported(sim.faults) == {UP}
        for pages in zip(sim.pages, ipv6_pages, strict=True):
            ipv4_at, ipv6_at = (sim.schedule.probes[page].vote.recovered_at for page in pages)
            assert ipv6_at < ipv4_at + LAST_IPV6_WAIT_S, hang_s


@pytest.mark.slow
@pytest.mark.parametrize("hang_s", [40, 47, 68, 89])
def test_ipv6_follows_ipv4_after_a_hang_while_cpu_is_short(hang_s: int) -> None:
    sim = HostingSim("/app", name_count=14, interval_s=20.0, ipv6_addresses=(A6, "2001:db8::2"))
    sim.run(60).schedule.throttle.queued_s_max = 22
    ipv4_pages = sim.pages + sim.options
    ipv6_pages = [replace(page, host=A6) for page in ipv4_pages]
    sim.faults = dict.fromkeys(ipv4_pages + ipv6_pages, None)
    sim.run(hang_s)
    sim.faults = dict.fromkeys(sim.faults, (PASS_RESULT, 0.3))
    for _ in range(2000):
        sim.run(0.25).schedule.record_cpu_wait(0.2, sim.now)
    assert sim.reported(sim.faults) == {UP}
    for pages in zip(ipv4_pages, ipv6_pages, strict=True):
        ipv4_at, ipv6_at = (sim.schedule.probes[page].vote.changed_at for page in pages)
        assert ipv6_at < ipv4_at + LAST_IPV6_WAIT_S


@pytest.mark.slow
@pytest.mark.parametrize("fall", [1, 2])
@pytest.mark.parametrize("page_s", [0.05, 1.0])
def test_requests_left_over_from_a_hang_keep_no_page_down(page_s: float, fall: int) -> None:
    for hang_s in range(50, 70, 2):
        sim = HostingSim(name_count=125, interval_s=160.0, fall=fall).started()
        sim.faults = dict.fromkeys(sim.pages, None)
        assert presumed(sim.run(hang_s))
        sim.faults = dict.fromkeys(sim.pages, (PASS_RESULT, page_s))
        for _ in range(40):
            if not presumed(sim.run(0.5)):
                break
        for _ in range(15):
            assert sim.run(1).reported(sim.pages) == {UP}, hang_s


@pytest.mark.slow
@pytest.mark.parametrize(("fall", "vote_state"), [(1, "up"), (2, "up-failing")])
def test_page_that_still_hangs_after_its_server_has_recovered_is_withdrawn_again(
    fall: int, vote_state: str
) -> None:
    sim = HostingSim(name_count=125, interval_s=160.0, fall=fall).started()
    sim.faults = dict.fromkeys(sim.pages, None)
    probes = sim.run(52).schedule.probes
    running_pages = (page for page in sim.pages if probes[page].state == "running")
    hung_page = next(page for page in running_pages if probes[page].vote.state == vote_state)
    sim.faults = {hung_page: None}
    assert sim.run(30 + 125 * TURN_S).reported([hung_page]) == {DOWN}
    assert sim.reported(set(sim.pages) - {hung_page}) == {UP}


def test_ipv6_checks_skip_the_queue_once_ipv4_is_up() -> None:
    sim = HostingSim(name_count=40, interval_s=40.0, ipv6_addresses=(A6,)).started()
    pages = sim.pages_by_due_time()[-4:]
    all_ipv6_pages = [replace(page, host=A6) for page in sim.pages]
    ipv6_pages = [replace(page, host=A6) for page in pages]
    sim.fail(pages + ipv6_pages)
    sim.recheck(sim.faults)
    assert sim.run(12).reported(sim.faults) == {DOWN}
    sim.faults = dict.fromkeys(all_ipv6_pages, None) | dict.fromkeys(pages, (PASS_RESULT, 0.5))
    sim.recheck(page for page in all_ipv6_pages if page not in ipv6_pages)
    sim.recheck(pages)
    sim.run(11)
    assert all(sim.request_count([page]) for page in ipv6_pages)


def test_failed_pages_do_not_wait_for_the_sweep_after_a_database_restart() -> None:
    sim = HostingSim(name_count=40, interval_s=40.0).started()
    sim.fail(sim.pages + sim.other_pages)
    sim.recheck(sim.pages[:7])
    probes = [sim.schedule.probes[page] for page in sim.pages]
    while len(failed_probes := [probe for probe in probes if probe.vote.value == DOWN]) < 7:
        sim.run(0.1)
    sim.faults = {}
    sim.run(4)
    assert {probe.vote.value for probe in failed_probes} == {UP}
