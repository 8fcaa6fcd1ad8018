"""The order and the pace of checks while the process is short of CPU."""

from collections.abc import Sequence

import pytest

from dnslb.model.checks.monitor import DEFAULT_INTERVAL_S, Monitor
from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.prober.result import PASS_RESULT, CheckResult, failed
from dnslb.sources.prober.scheduling.limits import HANDSHAKES_MAX
from dnslb.sources.prober.scheduling.probe import RATE_LIMIT_PAUSE_S
from dnslb.sources.prober.scheduling.throttle import (
    ACTIVE_S,
    BATCH_GAP_S_MAX,
    BATCH_SIZE,
    URGENT_BATCH_GAP_S_MAX,
    CheckThrottle,
)
from tests.sources.prober.schedule_sim import ScheduleSim, TimedResult, monitor_list

HOSTS = ("192.0.2.1", "192.0.2.2", "192.0.2.3")
DUAL_STACK_SERVER = ("192.0.2.1", "2001:db8::1")


class StarvedSchedule(ScheduleSim):
    """Three servers with ``counts`` monitors. All have passed, and all are queued."""

    def __init__(
        self,
        protocol: str = "http",
        counts: Sequence[int] = (40, 40, 40),
        hosts: Sequence[str] = HOSTS,
        interval_s: float = DEFAULT_INTERVAL_S,
    ) -> None:
        self.monitors = [
            Monitor(protocol, host, 80, f"/{number}", interval_s=interval_s)
            for number in range(max(counts))
            for host, count in zip(hosts, counts, strict=True)
            if number < count
        ]
        self.results_by_host: dict[str, TimedResult] = dict.fromkeys(hosts, (PASS_RESULT, 0.01))
        super().__init__(
            monitor_list(*self.monitors), lambda monitor, _: self.results_by_host[monitor.host]
        )
        self.run_until(2)
        for _ in range(20):
            self.schedule.record_cpu_wait(0.25, self.now)
        self.starve(2.5)

    def starve(self, duration_s: float) -> list[Monitor]:
        """Let other tasks wait for the CPU all the time; return the checks that start meanwhile."""
        began_at = self.now
        for _ in range(round(duration_s * 10)):
            self.run_until(self.now + 0.1)
            self.schedule.record_cpu_wait(0.1, self.now)
        return self.started_since(began_at)

    def started_since(self, since_at: float) -> list[Monitor]:
        starts = self.start_times_by_monitor.items()
        return [monitor for monitor, times in starts for at in times if at > since_at]

    def votes(self, monitors: Sequence[Monitor]) -> set[int]:
        return {self.schedule.probes[monitor].vote.value for monitor in monitors}


@pytest.mark.parametrize(
    ("wait_s", "period_s", "is_active"),
    [
        (0.095, 0.1, True),
        (0.03, 0.04, True),
        (0.9, 0.95, True),
        (0.04, 0.1, False),
        (30.0, 31.0, False),
    ],
)
def test_only_sustained_waiting_activates_the_throttle(
    wait_s: float, period_s: float, is_active: bool
) -> None:
    throttle = CheckThrottle()
    for number in range(300):
        throttle.record_cpu_wait(wait_s, number * period_s)
    assert throttle.is_active == is_active


def test_short_bursts_of_work_on_a_busy_machine_do_not_activate_the_throttle() -> None:
    throttle = CheckThrottle()
    for began_s in range(0, 100, 6):
        for number in range(30):
            throttle.record_cpu_wait(0.09, began_s + number * 0.1)
    assert not throttle.is_active


@pytest.mark.parametrize(("protocol", "check_count"), [("http", 6 * BATCH_SIZE), ("https", 3)])
def test_checks_give_way_to_other_work_but_never_stop(protocol: str, check_count: int) -> None:
    sim = StarvedSchedule(protocol)
    assert len(sim.starve(6 * BATCH_GAP_S_MAX)) == check_count


def test_checks_speed_up_to_a_limit_before_their_votes_can_expire() -> None:
    sim = StarvedSchedule()
    sim.schedule.throttle.queued_s_max = 1
    sim.starve(0.1)
    monitors = sim.starve(15 * URGENT_BATCH_GAP_S_MAX)
    assert sorted(monitors, key=sim.monitors.index) == sim.monitors


def test_overdue_checks_take_no_more_from_other_work_than_their_votes_need() -> None:
    sim = StarvedSchedule()
    sim.schedule.throttle.queued_s_max = 11
    sim.starve(15)
    assert len(sim.starve(3)) == 3 * BATCH_SIZE


def test_failure_moves_the_monitors_of_its_server_ahead_but_not_to_the_exclusion_of_others() -> (
    None
):
    sim = StarvedSchedule()
    sim.results_by_host[HOSTS[1]] = failed("HTTP 500"), 0.01
    sim.starve(1)
    for _ in range(5):
        hosts = [monitor.host for monitor in sim.starve(URGENT_BATCH_GAP_S_MAX)]
        assert hosts.count(HOSTS[1]) == BATCH_SIZE - 1 or set(hosts) == {HOSTS[1]}
    sim.starve(7 * URGENT_BATCH_GAP_S_MAX)
    assert sim.votes(sim.monitors[1::3]) == {DOWN}
    assert sim.votes([*sim.monitors[0::3], *sim.monitors[2::3]]) == {UP}
    assert len({m for m in sim.started_since(4.5) if m.host != HOSTS[1]}) >= 12


def with_returning_dual_stack_server() -> StarvedSchedule:
    sim = StarvedSchedule(hosts=(*DUAL_STACK_SERVER, HOSTS[2]))
    sim.results_by_host |= dict.fromkeys(DUAL_STACK_SERVER, (failed("HTTP 500"), 0.01))
    sim.starve(30)
    assert sim.votes([*sim.monitors[0::3], *sim.monitors[1::3]]) == {DOWN}
    sim.results_by_host |= dict.fromkeys(DUAL_STACK_SERVER, (PASS_RESULT, 0.01))
    return sim


def test_returning_server_is_up_over_ipv6_no_later_than_over_ipv4() -> None:
    sim = with_returning_dual_stack_server()
    sim.starve(60)
    assert sim.votes(sim.monitors) == {UP}
    for monitors in zip(sim.monitors[0::3], sim.monitors[1::3], strict=True):
        ipv4_at, ipv6_at = (sim.schedule.probes[monitor].vote.changed_at for monitor in monitors)
        assert ipv6_at <= ipv4_at


def test_returning_server_does_not_hold_up_the_failure_of_another() -> None:
    sim = with_returning_dual_stack_server()
    sim.starve(1)
    sim.results_by_host[HOSTS[2]] = failed("HTTP 500"), 0.01
    sim.starve(1 + 12 * URGENT_BATCH_GAP_S_MAX)
    assert sim.votes(sim.monitors[2::3]) == {DOWN}


def test_requested_check_goes_ahead_of_the_suspects() -> None:
    """An anchor is rechecked this way, and must not wait behind the failures that it explains."""
    sim = StarvedSchedule()
    sim.results_by_host[HOSTS[1]] = failed("HTTP 500"), 0.01
    anchor = next(monitor for monitor in sim.starve(1) if monitor.host == HOSTS[0])
    for _ in range(3):
        sim.schedule.rechecks.recheck_if_up(anchor, sim.now)
        assert anchor in sim.starve(URGENT_BATCH_GAP_S_MAX)
    assert sim.schedule.throttle.expects_down_votes


def test_requested_check_keeps_its_priority_during_the_pause_after_a_pass() -> None:
    sim = StarvedSchedule(interval_s=20)
    sim.starve(20)
    while not (passed := sim.starve(0.1)):
        pass
    sim.starve(0.1)
    sim.schedule.rechecks.recheck_if_up(passed[0], sim.now)
    assert passed[0] in sim.starve(RATE_LIMIT_PAUSE_S + URGENT_BATCH_GAP_S_MAX)


def test_suspects_stay_ahead_while_tls_handshakes_are_backed_up() -> None:
    sim = StarvedSchedule("https")
    sim.results_by_host[HOSTS[1]] = failed("HTTP 500"), 0.01
    sim.schedule.concurrency.backlog = HANDSHAKES_MAX
    assert not sim.starve(60)
    sim.schedule.concurrency.backlog = 0
    hosts = [monitor.host for monitor in sim.starve(20)]
    assert hosts.count(HOSTS[1]) > 0.7 * len(hosts) > 20


@pytest.mark.parametrize("crowd_size", [50, 200])
@pytest.mark.parametrize("crowd_result", [PASS_RESULT, failed("HTTP 500")], ids=["up", "failing"])
def test_many_monitors_of_one_server_do_not_delay_the_down_vote_of_another(
    crowd_size: int, crowd_result: CheckResult
) -> None:
    sim = StarvedSchedule("https", (crowd_size, 1, 1))
    victim = sim.monitors[1]
    assert any(victim in sim.starve(1) for _ in range(500))
    sim.results_by_host[HOSTS[0]] = crowd_result, 0.01
    sim.results_by_host[HOSTS[1]] = failed("HTTP 500"), 0.01
    sim.starve(20)
    assert sim.votes([victim]) == {DOWN}


def test_server_with_many_monitors_keeps_half_of_the_checks() -> None:
    sim = StarvedSchedule("https", (20, 1, 1))
    assert set(sim.starve(2 * 22 * 2 * BATCH_GAP_S_MAX)) == set(sim.monitors)


def test_removed_monitor_leaves_the_queue() -> None:
    sim = StarvedSchedule()
    kept_monitors = sim.monitors[:3]
    sim.schedule.set_monitors(monitor_list(*kept_monitors), sim.now)
    assert set(sim.starve(3)) == set(kept_monitors)


def test_intervals_are_normal_again_after_the_shortage() -> None:
    sim = StarvedSchedule()
    sim.run_until(sim.now + ACTIVE_S + 1.05)
    assert not sim.schedule.throttle.is_active
    recovered_at = sim.now
    sim.run_until(recovered_at + 3)
    assert len(sim.started_since(recovered_at)) == 3 * len(sim.monitors)
