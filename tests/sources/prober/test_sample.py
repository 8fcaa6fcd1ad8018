"""One rule judges a shared server, whatever else its agent is doing."""

import random
from dataclasses import replace

import pytest

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.votes.health import DOWN, PRESUMED_DOWN, UNKNOWN, UP
from dnslb.sources.prober.result import PASS_RESULT, CheckResult
from dnslb.sources.prober.scheduling.websites import WebsiteMemory
from tests.sources.prober.hosting_sim import BAD_GATEWAY, HostingSim
from tests.sources.prober.schedule_sim import monitor_list

pytestmark = pytest.mark.slow

INTERVAL_S_BY_NAME_COUNT = {12: 20.0, 200: 320.0, 2000: 2560.0}
NAME_COUNTS = [12, 200, pytest.param(2000, marks=pytest.mark.slow)]


def start(name_count: int, memory: WebsiteMemory | None = None) -> HostingSim:
    interval_s = INTERVAL_S_BY_NAME_COUNT[name_count]
    return HostingSim(name_count=name_count, interval_s=interval_s, memory=memory)


def settled(name_count: int) -> HostingSim:
    return start(name_count).started().run(7)


def restarted(name_count: int) -> HostingSim:
    memory = WebsiteMemory({}, {})
    start(name_count, memory).started()
    return start(name_count, memory).run(10)


def rechecking_all(name_count: int) -> HostingSim:
    sim = settled(name_count)
    sim.recheck(sim.pages + sim.other_pages)
    return sim.run(3)


def reloaded(name_count: int) -> HostingSim:
    """Return an agent whose websites have just been given a longer interval."""
    sim = HostingSim(name_count=name_count, interval_s=25.0).started()
    interval_s = INTERVAL_S_BY_NAME_COUNT[name_count]
    monitors = [replace(m, interval_s=interval_s) if m.path else m for m in sim.schedule.probes]
    sim.pages = [replace(page, interval_s=interval_s) for page in sim.pages]
    sim.schedule.set_monitors(monitor_list(*monitors), sim.now)
    return sim.run(20)


def names_in_dns(sim: HostingSim) -> int:
    """Return how many websites of the first server are neither down nor presumed down."""
    return sum(not sim.schedule.probes[page].vote.is_out for page in sim.pages)


MOMENTS = [settled, restarted, rechecking_all, reloaded]


@pytest.mark.parametrize("name_count", NAME_COUNTS)
@pytest.mark.parametrize("moment", MOMENTS)
def test_failed_application_leaves_all_names_within_ten_seconds(moment, name_count):
    sim = moment(name_count)
    sim.fail(sim.pages)
    assert names_in_dns(sim.run(10)) == 0


@pytest.mark.parametrize("name_count", NAME_COUNTS)
@pytest.mark.parametrize("moment", MOMENTS)
def test_hung_application_leaves_all_names_within_22_seconds(moment, name_count):
    sim = moment(name_count)
    sim.faults = dict.fromkeys(sim.pages, None)
    assert names_in_dns(sim.run(22)) == 0


def test_failures_that_another_agent_reports_do_not_starve_the_sample():
    sim = settled(200)
    sim.fail(sim.pages)
    first_page, *pages = sim.pages_by_due_time()[-10:]
    sim.schedule.rechecks.recheck_if_up(first_page, sim.now)
    for page in pages:  # That agent stays one website ahead.
        sim.schedule.rechecks.recheck_if_up(page, sim.now)
        sim.run(1.2)
    assert names_in_dns(sim) == 0


def test_unchecked_website_is_presumed_down_without_a_vote():
    sim = restarted(200)
    sim.fail(sim.pages)
    sim.run(10)
    unchecked = [page for page in sim.pages if not sim.schedule.probes[page].has_result]
    reasons = sim.schedule.report.reasons
    assert sim.reported(unchecked) == {UNKNOWN}
    assert {reasons[sim.schedule.probes[page].index] for page in unchecked} == {PRESUMED_DOWN}


def test_unchecked_websites_stay_if_the_other_server_fails_too():
    sim = restarted(200)
    sim.fail(sim.pages + sim.other_pages)
    assert PRESUMED_DOWN not in sim.run(40).schedule.report.reasons.values()


def test_new_websites_that_are_not_set_up_say_nothing_about_their_server():
    sim = start(200)
    sim.fail(sim.pages, CheckResult(False, Reason("status", status=404)))
    assert PRESUMED_DOWN not in sim.run(40).schedule.report.reasons.values()


@pytest.mark.parametrize("name_count", NAME_COUNTS)
def test_rebooted_server_returns_to_its_unchecked_names_after_a_restart(name_count):
    sim = restarted(name_count)
    sim.restart_server()
    assert sim.reported(sim.pages) == {DOWN}
    assert sim.run(3).reported(sim.pages) == {UP}


def restarted_during_an_outage(name_count):
    """Return the new agent, and a website that was broken before the outage."""
    memory = WebsiteMemory({}, {})
    sim = start(name_count, memory).started()
    broken_page = sim.pages_by_due_time()[0]
    sim.fail([broken_page])
    sim.run(30)
    sim.fail(sim.pages)
    assert names_in_dns(sim.run(15)) == 0
    return start(name_count, memory), broken_page


@pytest.mark.parametrize("failing_s", [0, 3, 30])
@pytest.mark.parametrize("name_count", NAME_COUNTS)
def test_server_returns_to_the_names_that_it_left_before_a_restart(name_count, failing_s):
    sim, broken_page = restarted_during_an_outage(name_count)
    sim.fail(sim.pages)
    assert UP not in sim.run(failing_s).ever_reported(sim.pages)
    sim.fail([broken_page])
    assert sim.run(15).reported(set(sim.pages) - {broken_page}) == {UP}
    assert UP not in sim.ever_reported([broken_page])


def test_static_websites_do_not_end_an_outage_from_before_a_restart():
    sim, _ = restarted_during_an_outage(200)
    failed_pages = [page for n, page in enumerate(sim.pages) if n % 4]
    sim.fail(failed_pages)
    assert UP not in sim.run(120).ever_reported(failed_pages)


def test_website_that_was_broken_before_a_restart_does_not_return_with_its_server():
    memory = WebsiteMemory({}, {})
    sim = start(200, memory).started()
    broken_page = sim.pages_by_due_time()[0]
    sim.fail([broken_page])
    sim.run(30)
    sim = start(200, memory).run(2)
    assert not sim.schedule.probes[broken_page].has_result
    sim.restart_server()
    sim.fail([broken_page])
    assert sim.run(5).reported(set(sim.pages) - {broken_page}) == {UP}
    assert UP not in sim.ever_reported([broken_page])


def test_website_that_this_agent_has_never_seen_working_does_not_return_with_its_server():
    sim = start(200).run(10)
    sim.restart_server()
    sim.run(5)
    unchecked = [page for page in sim.pages if not sim.schedule.probes[page].has_result]
    assert sim.reported(unchecked) == {UNKNOWN}


def test_failures_that_other_agents_report_do_not_make_a_few_websites_look_like_most():
    sim = settled(200)
    broken_pages = sim.pages_by_due_time()[100:120]
    sim.fail(broken_pages)
    for page in broken_pages:
        sim.schedule.rechecks.recheck_if_up(page, sim.now)
    assert sim.run(60).reported(broken_pages) == {DOWN}
    assert sim.ever_reported(set(sim.pages) - set(broken_pages)) <= {UNKNOWN, UP}


def test_failure_is_found_although_most_websites_were_broken_before():
    sim = settled(200)
    working_pages = sim.pages[::10]
    sim.fail(set(sim.pages) - set(working_pages))
    assert sim.run(700).reported(working_pages) == {UP}
    sim.fail(sim.pages)
    assert names_in_dns(sim.run(13)) == 0


def test_long_interval_of_the_user_is_honoured():
    sim = HostingSim(name_count=12, interval_s=600.0).started().run(600)
    assert sim.run(600).request_count(sim.pages) == 12


def test_server_that_fails_a_tenth_of_its_requests_is_never_presumed_down():
    sim = settled(200)
    rng = random.Random(1)
    for _ in range(1200):
        sim.faults = dict.fromkeys(
            sim.pages, (BAD_GATEWAY if rng.random() < 0.1 else PASS_RESULT, 0.01)
        )
        assert names_in_dns(sim.run(0.5)) > 190


@pytest.mark.parametrize("outage_s", [12, 12.3, 12.6, 30, 30.3, 30.6])
def test_end_of_a_shared_outage_presumes_no_server_down(outage_s):
    sim = settled(200)
    working_pages = sim.pages_by_due_time()[-20:]
    sim.fail(sim.pages + sim.other_pages)
    sim.run(outage_s).faults = dict.fromkeys(sim.pages, (PASS_RESULT, 1.5))
    del sim.reports[:-1]
    assert sim.run(10).ever_reported(working_pages) == {UP}
