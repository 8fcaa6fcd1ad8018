"""An IPv4 vote shows that only IPv6 fails once it has passed the same request since the failure."""

from collections import Counter

import pytest

from dnslb.decide.selection.ipv6_loss import LAST_IPV6_WAIT_S
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UNCOMPARED, UP
from dnslb.sources.prober.result import PASS_RESULT, REFUSED, CheckResult
from tests.sources.prober.hosting_sim import BAD_GATEWAY, UNAVAILABLE, HostingSim
from tests.sources.prober.schedule_sim import TimedResult

pytestmark = pytest.mark.slow

INTERVAL_S_BY_NAME_COUNT = {30: 40.0, 100: 160.0}


class DualStackSim(HostingSim):
    """Two dual-stack servers, whose names have a detected check."""

    def __init__(self, name_count: int) -> None:
        self.cached: set[Monitor] = set()
        super().__init__(
            name_count=name_count,
            interval_s=INTERVAL_S_BY_NAME_COUNT[name_count],
            ipv6_addresses=("2001:db8::1", "2001:db8::2"),
            usual_statuses=(),
        )
        self.ipv4 = self.pages + self.other_pages
        self.ipv6 = [m for m in self.schedule.probes if m.path and ":" in m.host]

    def _respond(self, request: Monitor, now: float) -> TimedResult:
        if not request.bypasses_caches and self._probe.monitor in self.cached:
            return PASS_RESULT, 0.01
        return super()._respond(request, now)

    def uncompared(self) -> set[Monitor]:
        reasons = self.schedule.report.reasons
        return {m for m, p in self.schedule.probes.items() if reasons.get(p.index) == UNCOMPARED}

    def names_that_seem_to_lack_ipv6(self) -> set[str | None]:
        """Return the names that are down over IPv6, and have an IPv4 vote that counts as proof."""
        probes = self.schedule.probes
        proofs = set(self.ipv4) - self.uncompared()
        with_ipv4 = {m.host_header for m in proofs if probes[m].vote.value != DOWN}
        return with_ipv4 - {m.host_header for m in self.ipv6 if probes[m].vote.value != DOWN}

    def longest_loss_of_ipv6_s(self, seconds: int) -> int:
        """Run for a while, and return for how long a name has seemed to lack only IPv6."""
        seconds_by_name: Counter[str | None] = Counter()
        for _ in range(seconds):
            seconds_by_name.update(self.run(1).names_that_seem_to_lack_ipv6())
        return max(seconds_by_name.values(), default=0)


@pytest.mark.parametrize("name_count", INTERVAL_S_BY_NAME_COUNT)
@pytest.mark.parametrize("is_settled", [True, False], ids=["settled", "just started"])
@pytest.mark.parametrize(
    "outcome", [(BAD_GATEWAY, 0.01), (UNAVAILABLE, 0.01), None], ids=["502", "503", "hang"]
)
def test_outage_of_both_families_never_looks_like_a_loss_of_ipv6(outcome, is_settled, name_count):
    sim = DualStackSim(name_count)
    if is_settled:
        sim.started()
    sim.run(7).faults = dict.fromkeys(sim.ipv4 + sim.ipv6, outcome)
    assert sim.longest_loss_of_ipv6_s(130) < LAST_IPV6_WAIT_S
    sim.faults = {}
    assert sim.longest_loss_of_ipv6_s(130) < LAST_IPV6_WAIT_S
    assert (sim.reported(sim.ipv4 + sim.ipv6), sim.uncompared()) == ({UP}, set())


@pytest.mark.parametrize("name_count", INTERVAL_S_BY_NAME_COUNT)
def test_websites_that_fail_only_over_ipv6_are_compared_in_time(name_count):
    sim = DualStackSim(name_count).started()
    sim.fail(sim.ipv6)
    seconds_by_check: Counter[Monitor] = Counter()
    for _ in range(2 * name_count):
        seconds_by_check.update(sim.run(1).uncompared())
    assert len(sim.names_that_seem_to_lack_ipv6()) == name_count
    assert 0 < max(seconds_by_check.values()) <= LAST_IPV6_WAIT_S


def test_closed_ipv6_ports_need_no_website_checks_over_ipv4():
    sim = DualStackSim(100).started()
    sim.fail([m for m in sim.schedule.probes if ":" in m.host], CheckResult(False, REFUSED))
    sim.run(3)
    for page in sim.ipv4:  # The daemon asks for these checks.
        sim.schedule.rechecks.recheck_if_up(page, sim.now)
    assert len(sim.names_that_seem_to_lack_ipv6()) == 100


def test_check_that_the_daemon_requests_is_awaited():
    sim = DualStackSim(100).started()
    ipv4 = sim.pages_by_due_time()[50]
    ipv6 = next(m for m in sim.ipv6 if m.host_header == ipv4.host_header)
    sim.fail([ipv6])
    sim.recheck([ipv6])
    assert (sim.run(3).reported([ipv6]), sim.uncompared()) == ({DOWN}, set())
    sim.faults[ipv4] = PASS_RESULT, 2.0
    sim.schedule.rechecks.recheck_if_up(ipv4, sim.now)
    assert sim.run(1).uncompared() == {ipv4}
    report_count = len(sim.reports)
    assert sim.run(4).uncompared() == set()
    assert len(sim.reports) > report_count


def test_recovery_over_ipv4_is_no_proof_until_ipv6_has_been_checked_again():
    sim = DualStackSim(100).started()
    sim.fail(sim.ipv4 + sim.ipv6)
    sim.run(130).fail(sim.ipv6)
    assert sim.run(10).reported(sim.ipv4) == {UP}
    assert len(sim.names_that_seem_to_lack_ipv6()) < 20
    assert len(sim.run(120).names_that_seem_to_lack_ipv6()) == 100


def test_cached_page_over_ipv4_is_not_compared_with_a_query_that_fails_over_ipv6():
    sim = DualStackSim(30).started()
    name = sim.pages[0].host_header
    ipv4 = {m for m in sim.ipv4 if m.host_header == name}
    ipv6 = {m for m in sim.ipv6 if m.host_header == name}
    sim.cached = ipv4 | ipv6
    sim.fail(ipv4, CheckResult(False, Reason("status", status=400)))
    sim.run(600).fail(ipv4 | ipv6)
    sim.recheck(ipv6)
    assert sim.longest_loss_of_ipv6_s(60) == 0
    assert (sim.reported(ipv4), sim.reported(ipv6), sim.uncompared()) == ({UP}, {DOWN}, ipv4)
    sim.faults = {}
    assert sim.run(45).uncompared() == set()
