"""An agent's website checks stay below common limits, and back off from stricter ones."""

import pytest

from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from dnslb.sources.prober.limiter_rules import PATIENCE_S, QUIET_S
from dnslb.sources.prober.result import REFUSED, CheckResult
from dnslb.sources.prober.scheduling.limits import HANDSHAKES_MAX
from dnslb.sources.prober.scheduling.request_budget import (
    LIMITED_S,
    RequestBudget,
)
from dnslb.sources.prober.scheduling.turn_costs import take_redirect_turn
from dnslb.sources.prober.scheduling.websites import WebsiteMemory
from tests.scorecard.limiters import LIMITERS, Ban, SlidingWindow, TokenBucket
from tests.sources.prober.guarded_sim import HANG, GuardedSim
from tests.sources.prober.hosting_sim import TURN_S, A, B

API = AutoCheck("https", 443, 404)
"""The check of a website whose front page is missing. It also accepts 403."""


# ------------------------------------------------------------------------------------ the rate


@pytest.mark.slow
@pytest.mark.parametrize("failure", [502, 503, HANG])
@pytest.mark.parametrize("name_count", [1, 8, 12, 60])
@pytest.mark.parametrize(
    "settings",
    [{}, {"check": None}, {"expect": (200, 200)}],
    ids=["restart", "detection", "expect"],
)
def test_start_and_failure_send_fewer_than_two_requests_a_second(settings, name_count, failure):
    sim = GuardedSim(name_count, **settings).run(name_count * TURN_S + 1)
    sim.status_by_host[A] = failure
    assert sim.run(40 + 4 * len(sim.pages) * TURN_S).reported(sim.pages) == {DOWN}
    assert sim.peak_requests(1) <= 2
    assert sim.peak_requests(10) <= 17


@pytest.mark.slow
def test_only_the_first_checks_of_very_many_names_are_faster():
    sim = GuardedSim(2000).started()
    assert sim.now < 210
    assert sim.peak_requests(10) <= 101
    sim.run(5).forget_history()
    sim.status_by_host[A] = 502
    assert sim.run(30).reported(sim.pages) == {DOWN}
    assert sim.peak_requests(10) <= 17


def test_first_checks_of_300_names_take_three_minutes():
    assert 175 < GuardedSim(300).started().now < 185


def test_rate_rises_if_the_regular_checks_need_it():
    sim = GuardedSim(8, options_path="/app").started().run(100)
    assert min(sim.request_count([check]) for check in sim.pages + sim.options) >= 10


def test_redirect_takes_a_turn():
    sim = GuardedSim(1).started().run(2)
    probe = sim.schedule.probes[sim.pages[0]]
    first_at, second_at = (take_redirect_turn(probe, probe.website, sim.now) for _ in range(2))
    assert second_at == pytest.approx(first_at + TURN_S)
    sim.recheck(sim.pages)
    assert sim.run(3).request_times[-1] == pytest.approx(second_at + TURN_S, abs=0.01)


def test_checks_that_waited_for_the_cpu_do_not_start_together():
    sim = GuardedSim(60)
    sim.schedule.concurrency.backlog = HANDSHAKES_MAX
    sim.run(20).schedule.concurrency.backlog = 0
    assert sim.run(10).peak_requests(1) <= 2


def test_crash_is_detected_without_a_turn():
    sim = GuardedSim(12).started()
    sim.recheck(sim.pages)
    sim.run(1).fail([sim.port, *sim.pages], CheckResult(False, REFUSED))
    sim.schedule.rechecks.recheck_suspect(sim.schedule.probes[sim.pages[0]], sim.now)
    assert sim.run(0.1).reported([sim.port]) == {DOWN}


@pytest.mark.parametrize("name_count", [8, 12, 60])
def test_failed_websites_return_quickly_without_a_limiter(name_count):
    sim = GuardedSim(name_count).started()
    sim.status_by_host[A] = 502
    sim.run(30).status_by_host[A] = 200
    assert sim.run(3.5).reported(sim.pages) == {UP}


def test_waiting_for_a_turn_is_not_blamed_on_this_machine():
    sim = GuardedSim(8).started()
    sim.limiters[A] = Ban(403, requests_max=1, window_s=5, pause_s=1000)
    assert sim.run(200).schedule.counts.skipped_count
    assert sim.schedule.counts.missed == 0


# ------------------------------------------------------------------------------------ limiters

USUAL_LIMITERS = [pytest.param(new_limiter, id=name) for name, new_limiter in LIMITERS.items()]
STRICT_LIMITERS = [
    pytest.param(lambda: TokenBucket(503, requests_per_s=1, burst=0), id="no-burst"),
    pytest.param(lambda: TokenBucket(429, requests_per_s=1, burst=0), id="no-burst-429"),
    pytest.param(lambda: SlidingWindow(429, requests_max=12, window_s=10), id="small-window"),
    pytest.param(lambda: Ban(403, requests_max=12, window_s=10, pause_s=10), id="strict-ban"),
]


@pytest.mark.slow
@pytest.mark.parametrize("name_count", [1, 12, 60])
@pytest.mark.parametrize("new_limiter", USUAL_LIMITERS)
def test_usual_limiter_rejects_nothing_in_a_start_and_a_failure(new_limiter, name_count):
    sim = GuardedSim(name_count)
    sim.limiters = {A: new_limiter(), B: new_limiter()}
    sim.started().status_by_host[A] = 502
    assert sim.run(90).reported(sim.pages) == {DOWN}
    assert not sim.rejection_counts


@pytest.mark.slow
@pytest.mark.parametrize("name_count", [8, 12, 60])
@pytest.mark.parametrize("new_limiter", USUAL_LIMITERS + STRICT_LIMITERS)
def test_limiter_neither_causes_nor_ends_a_failure(new_limiter, name_count):
    sim = GuardedSim(name_count)
    sim.limiters = {A: new_limiter(), B: new_limiter()}
    assert DOWN not in sim.run(200).ever_reported(sim.pages)
    assert sim.reported(sim.pages) == {UP}
    sim.status_by_host[A] = 502
    assert sim.run(90).reported(sim.pages) == {DOWN}
    sim.forget_history()
    assert sim.run(200).ever_reported(sim.pages) == {DOWN}
    sim.status_by_host[A] = 200
    assert sim.run(90).reported(sim.pages) == {UP}
    assert DOWN not in sim.ever_reported(sim.other_pages)


def test_ban_ends_in_the_quiet_period_and_halves_the_rate():
    sim = GuardedSim(60).started()
    ban = sim.limiters[A] = LIMITERS["ban"]()
    assert [ban.admits(sim.now) for _ in range(3)] == [True, True, False]
    sim.forget_history()
    assert sim.run(30).ever_reported(sim.pages) == {UP}
    assert sim.rejection_counts[A] == 3
    assert QUIET_S < sim.longest_pause_s() < QUIET_S + 3
    sim.forget_history()
    sim.recheck(sim.pages)
    assert sim.run(60).peak_requests(10) == 9


def test_states_expire():
    budget = RequestBudget()
    assert budget.state_at(0) == "open"
    budget.record_rejection(0)
    assert [budget.state_at(at) for at in (1, PATIENCE_S)] == ["suspected", "open"]
    budget.record_response()
    for _ in range(3):
        budget.record_rejection(100)
    assert [budget.state_at(at) for at in (101, 100 + QUIET_S)] == ["quiet", "suspected"]
    budget.confirm_limiter(403, 100, 120)
    assert budget.state_at(121) == "limited"
    for _ in range(3):
        budget.record_rejection(200)
    assert [budget.state_at(at) for at in (201, 220)] == ["limited-quiet", "limited"]
    assert budget.state_at(120 + LIMITED_S) == "open"


# ---------------------------------------------------------------------- rejections that last


def test_503_after_a_pause_counts_at_once():
    sim = GuardedSim(1).started().run(5)
    sim.status_by_host[A] = 503
    sim.recheck(sim.pages)
    assert sim.run(1).reported(sim.pages) == {DOWN}


@pytest.mark.parametrize("name_count", [1, 8, 60])
def test_503_behind_a_redirect_is_not_taken_for_a_limiter(name_count):
    sim = GuardedSim(name_count, redirects=True).started().run(30)
    sim.status_by_host[A] = 503
    assert sim.run(25).reported(sim.pages) == {DOWN}
    assert not sim.schedule.probes[sim.pages[0]].website.budget.limiter_status(sim.now)


@pytest.mark.slow
@pytest.mark.parametrize("name_count", [1, 10, 12])
@pytest.mark.parametrize(("requests_per_s", "burst"), [(1, 0), (2, 0), (1, 5)])
def test_limit_that_rejects_redirects_neither_causes_nor_prolongs_a_failure(
    requests_per_s, burst, name_count
):
    sim = GuardedSim(name_count, redirects=True)
    sim.limiters[A] = TokenBucket(503, requests_per_s, burst)
    assert DOWN not in sim.run(LIMITED_S + 100).ever_reported(sim.pages)
    assert sim.schedule.counts.failed < 0.02 * sim.request_count(sim.pages) + 3
    sim.status_by_host[A] = 502
    assert sim.run(45).reported(sim.pages) == {DOWN}
    sim.status_by_host[A] = 200
    assert sim.run(90).reported(sim.pages) == {UP}


@pytest.mark.parametrize("name_count", [1, 8])
def test_403_on_all_servers_fails_after_the_quiet_period_each_time(name_count):
    sim = GuardedSim(name_count).started()
    for _ in range(2):
        sim.status_by_host = {A: 403, B: 403}
        assert sim.run(QUIET_S).reported(sim.pages) == {UP}
        assert sim.run(18).reported(sim.pages + sim.other_pages) == {DOWN}
        sim.status_by_host = {A: 200, B: 200}
        assert sim.run(60).reported(sim.pages + sim.other_pages) == {UP}


def test_403_fails_as_soon_as_it_has_outlasted_the_quiet_period():
    sim = GuardedSim(1).started().run(5)
    sim.status_by_host[A] = 403
    sim.recheck(sim.pages)
    assert sim.run(PATIENCE_S - 3).reported(sim.pages) == {DOWN}
    assert sim.longest_pause_s() > QUIET_S


def failover_s(sim, status):
    """Return the time from server A's first response with ``status`` until all names are down."""
    sim.forget_history()
    sim.status_by_host[A] = status
    ends_at = sim.now + 120
    while sim.reported(sim.pages) != {DOWN} and sim.now < ends_at:
        sim.run(0.5)
    return sim.now - sim.request_times[0]


@pytest.mark.parametrize("status", [403, 429, 502, 503])
@pytest.mark.parametrize("name_count", [1, 3, 8, 12])
@pytest.mark.parametrize(
    ("maintenance_statuses", "calm_s"), [([403], 10), ([403], 60), ([429], 30), ([429] * 3, 60)]
)
def test_maintenance_that_looked_like_a_limiter_does_not_block_a_failover(
    maintenance_statuses, calm_s, name_count, status
):
    usual_s = failover_s(GuardedSim(name_count).started(), 502)
    sim = GuardedSim(name_count).started()
    for maintenance_status in maintenance_statuses:
        sim.status_by_host = {A: maintenance_status, B: maintenance_status}
        sim.run(12).status_by_host = {A: 200, B: 200}
        sim.run(calm_s)
    assert DOWN not in sim.ever_reported(sim.pages)
    assert failover_s(sim, status) <= usual_s + 45
    assert sim.reported(sim.other_pages) == {UP}


@pytest.mark.slow
@pytest.mark.parametrize("hosts", [[A], [A, B]], ids=["one", "both"])
@pytest.mark.parametrize("requests_max", [50, 60])
def test_checks_do_not_keep_a_window_of_a_minute_closed(requests_max, hosts):
    sim = GuardedSim(60)
    sim.limiters = {host: SlidingWindow(429, requests_max, window_s=60) for host in hosts}
    assert sim.run(300).reported(sim.pages + sim.other_pages) == {UP}


def test_429_of_many_websites_on_all_servers_fails_none():
    """The other server's older passes do not show that it works."""
    sim = GuardedSim(60).started()
    sim.status_by_host = {A: 429, B: 429}
    assert DOWN not in sim.run(300).ever_reported(sim.pages + sim.other_pages)


@pytest.mark.parametrize("status", [403, 429])
def test_server_that_rejects_all_of_many_websites_fails_within_a_minute(status):
    sim = GuardedSim(60).started()
    sim.status_by_host[A] = status
    assert sim.run(60).reported(sim.pages) == {DOWN}


def test_suspended_websites_do_not_stop_the_checks_of_the_others():
    sim = GuardedSim(60)
    sim.status_by_website = dict.fromkeys(sim.pages_by_due_time()[:10], 403)
    sim.started().run(60).forget_history()
    assert sim.run(300).longest_pause_s() < 5
    assert sim.reported(sim.status_by_website) == {DOWN}


@pytest.mark.parametrize("status", [403, 429])
def test_accepted_status_fails_if_it_replaces_the_usual_one(status):
    """A ban of a day, or Traefik's limit on the requests in flight to a hung application."""
    sim = GuardedSim(1, check=API)
    sim.status_by_host = {A: 404, B: 404}
    sim.started().status_by_host[A] = status
    assert sim.run(10 + PATIENCE_S + 5).reported(sim.pages) == {DOWN}
    (reason,) = sim.reasons(sim.pages)
    assert "exempt the agents" in str(reason)
    assert not reason.status, "detection would learn it"


@pytest.mark.parametrize("ipv6_addresses", [(), ("2001:db8::1",)])
def test_429_on_all_ipv4_addresses_is_unknown_with_advice(ipv6_addresses):
    sim = GuardedSim(1, ipv6_addresses=ipv6_addresses).started()
    sim.status_by_host = {A: 429, B: 429}
    assert sim.run(300).reported(sim.pages + sim.other_pages) == {UNKNOWN}
    assert DOWN not in sim.ever_reported(sim.pages)
    assert all("exempt the agents" in str(reason) for reason in sim.reasons(sim.pages))


@pytest.mark.parametrize("status", [403, 429])
def test_website_that_has_always_returned_an_accepted_status_passes(status):
    sim = GuardedSim(1, check=API)
    sim.status_by_host[A] = status
    assert sim.run(PATIENCE_S + 5).reported(sim.pages) == {UP}
    sim.forget_history()
    assert sim.run(100).ever_reported(sim.pages) == {UP}
    assert sim.request_count(sim.pages) == 10


@pytest.mark.parametrize("status", [403, 429])
@pytest.mark.parametrize("is_upgrade", [False, True], ids=["detected", "former-file"])
def test_rejection_does_not_pass_after_a_restart(status, is_upgrade):
    former = {f"{A}:443 GET s0.example.org/": 404} if is_upgrade else {}
    usual = None if is_upgrade else (404,)
    sim = GuardedSim(1, check=API, memory=WebsiteMemory(former, {}), usual_statuses=usual)
    sim.status_by_host[A] = status
    assert UP not in sim.run(300).ever_reported(sim.pages)
    assert sim.reported(sim.pages) == {DOWN}


@pytest.mark.parametrize("status", [403, 429])
@pytest.mark.parametrize("is_upgrade", [False, True], ids=["detected", "former-file"])
def test_usual_status_passes_at_once_after_a_restart(status, is_upgrade):
    former = {f"{A}:443 GET s0.example.org/": status} if is_upgrade else {}
    usual = None if is_upgrade else (status,)
    sim = GuardedSim(1, check=API, memory=WebsiteMemory(former, {}), usual_statuses=usual)
    sim.status_by_host[A] = status
    assert sim.run(3).reported(sim.pages) == {UP}
    if is_upgrade:  # The leader stores what the notice reports.
        assert {reason.status for reason in sim.reasons(sim.pages)} == {status}


def test_former_file_does_not_overrule_the_detected_statuses():
    former = {f"{A}:443 GET s0.example.org/": 429}
    sim = GuardedSim(1, memory=WebsiteMemory(former, {}), usual_statuses=())
    sim.status_by_host[A] = 429
    assert UP not in sim.run(100).ever_reported(sim.pages)


@pytest.mark.parametrize("is_restarted", [False, True], ids=["running", "restarted"])
@pytest.mark.parametrize("failure", [502, 503, HANG])
@pytest.mark.parametrize("status", [403, 429])
def test_rejection_does_not_end_the_failure_of_a_website_that_has_never_worked(
    status, failure, is_restarted
):
    """The server was broken when it was added, or when this agent first started."""
    sim = GuardedSim(1, check=API)
    sim.status_by_host = {A: failure, B: 404}
    assert sim.run(60).reported(sim.pages) == {DOWN}
    if is_restarted:
        sim = GuardedSim(1, check=API, usual_statuses=(404,))
    sim.status_by_host = {A: status, B: 404}
    assert UP not in sim.run(300).ever_reported(sim.pages)
    assert sim.reported(sim.pages) == {DOWN}
    (reason,) = sim.reasons(sim.pages)
    assert "exempt the agents" in str(reason)
    sim.status_by_host[A] = 404
    assert sim.run(40).reported(sim.pages) == {UP}


@pytest.mark.parametrize("status", [403, 429])
def test_rejection_does_not_end_an_outage_that_preceded_the_agent(status):
    sim = GuardedSim(1, check=API)
    sim.status_by_host = {A: 502, B: 502}
    sim.run(60).status_by_host = {A: status, B: status}
    assert UP not in sim.run(300).ever_reported(sim.pages + sim.other_pages)


@pytest.mark.parametrize("status", [403, 429])
def test_repaired_new_server_passes_with_the_usual_status_of_the_other_servers(status):
    sim = GuardedSim(1, check=API)
    sim.status_by_host = {A: 502, B: status}
    sim.run(60).status_by_host[A] = status
    assert sim.run(12).reported(sim.pages) == {UP}


def test_server_that_starts_after_the_agent_may_always_return_429():
    sim = GuardedSim(1)
    sim.fail([sim.port, *sim.pages], CheckResult(False, REFUSED))
    sim.accepts_connections = False
    sim.run(60).faults = {}
    sim.accepts_connections = True
    sim.status_by_host[A] = 429
    assert sim.run(60).reported(sim.pages) == {UP}


def test_ban_that_detection_provokes_is_not_taken_for_the_detected_status():
    sim = GuardedSim(1, check=API, usual_statuses=(404,))
    sim.status_by_host = {A: 403, B: 404}
    assert UP not in sim.run(100).ever_reported(sim.pages)


def test_operator_can_have_a_lasting_403_learned():
    sim = GuardedSim(1, usual_statuses=()).started()
    sim.status_by_host = {A: 403, B: 403}
    assert {reason.status for reason in sim.run(60).reasons(sim.pages)} == {403}
    learned_sim = GuardedSim(1, check=API, usual_statuses=(403,))
    learned_sim.status_by_host = {A: 403, B: 403}
    assert learned_sim.run(3).reported(learned_sim.pages) == {UP}


@pytest.mark.slow
@pytest.mark.parametrize("status", [403, 429])
@pytest.mark.parametrize("name_count", [60, 300])
def test_sample_does_not_delay_the_check_that_ends_the_doubt(name_count, status):
    sim = GuardedSim(name_count).started()
    pages = [page for n, page in enumerate(sim.pages) if n % 5]
    sim.status_by_website = dict.fromkeys(pages, status)
    sim.run(25)
    rejected_pages = [page for page in pages if sim.schedule.probes[page].website.is_rejected]
    assert len(rejected_pages) >= 2
    assert sim.run(45).reported(rejected_pages) == {DOWN}
