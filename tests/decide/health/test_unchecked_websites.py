"""After a restart, a server also leaves the unchecked websites that the agents presume down."""

import pytest

from dnslb.model.balancers.auto_checks.check_sets import checks_before_detection
from dnslb.model.balancers.auto_checks.endpoints import template_endpoint
from dnslb.model.balancers.loadbalancer import LoadBalancer, Policy
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.votes.health import PRESUMED_DOWN
from tests.decide.controller_sim import ControllerSim, settings
from tests.decide.website_reports import report, websites

A, B = "192.0.2.1", "192.0.2.2"
NAMES = [f"s{number:02}.example.org" for number in range(20)]
UNCHECKED = NAMES[-1]
TIMEOUT = Reason("timeout")

PRESUMED = websites(A, NAMES, PRESUMED_DOWN)


def restarted(names: list[str] = NAMES, **policy: object) -> ControllerSim:
    lbs = []
    for name in names:
        checks = checks_before_detection([template_endpoint(name, address) for address in (A, B)])
        lbs.append(LoadBalancer(name, checks.checks, Policy(**policy), visits=checks))
    sim = ControllerSim(settings(*lbs)).start()
    report(sim, websites(A, names) | websites(B, names), seconds=15)
    assert sim.dns(names[-1]) == (A, B)
    return ControllerSim(sim.settings, records=sim.records, state=sim.state, now=sim.now).start()


@pytest.mark.slow
@pytest.mark.parametrize("failure", [TIMEOUT, Reason("status", status=502)])
def test_failed_server_leaves_its_unchecked_names_until_their_own_checks_pass(failure) -> None:
    sim = restarted()
    first_results = PRESUMED | websites(A, NAMES[:7], failure) | websites(B, NAMES[:7])
    report(sim, first_results)
    assert {sim.dns(name) for name in NAMES} == {(B,)}
    assert "presumed down" in sim.status.loadbalancers[UNCHECKED].endpoints[0].reason
    assert not [alert for alert in sim.status.attention if alert.severity == "critical"]
    report(sim, first_results | websites(A, [UNCHECKED]) | websites(B, [UNCHECKED]), seconds=30)
    assert sim.dns(UNCHECKED) == (A, B)


@pytest.mark.slow
def test_failures_without_a_presumption_leave_unchecked_names_alone() -> None:
    sim = restarted()
    report(sim, websites(A, NAMES[:7], TIMEOUT) | websites(B, NAMES[:7]))
    assert sim.dns(UNCHECKED) == (A, B)


@pytest.mark.slow
def test_address_is_unknown_where_the_presumption_does_not_count() -> None:
    sim = restarted(failback="manual")
    first_results = PRESUMED | websites(A, NAMES[:7], TIMEOUT) | websites(B, NAMES)
    report(sim, first_results)
    assert sim.dns(UNCHECKED) == (A, B)
    assert sim.status.loadbalancers[UNCHECKED].endpoints[0].counts_as == "unknown"
    report(sim, first_results | websites(A, [UNCHECKED], TIMEOUT))
    assert sim.dns(UNCHECKED) == (B,)


@pytest.mark.slow
def test_name_that_is_left_with_a_presumed_failure_pages() -> None:
    """The other server has recovered, but returns to its unchecked websites only one by one."""
    names = [f"s{number:02}.example.org" for number in range(90)]
    sampled, unchecked = names[:7], names[-1]
    sim = restarted(names)
    first_failure = websites(A, names, PRESUMED_DOWN) | websites(A, sampled, TIMEOUT)
    report(sim, first_failure | websites(B, sampled))
    report(sim, websites(A, sampled) | websites(B, sampled))
    assert sim.dns(unchecked) == (B,)
    assert not [alert for alert in sim.status.attention if alert.severity == "critical"]

    second_failure = websites(B, names, PRESUMED_DOWN) | websites(B, sampled, TIMEOUT)
    for checked_count in range(8, 14):  # First results keep arriving.
        report(sim, second_failure | websites(A, names[:checked_count]), seconds=10)

    assert sim.dns(unchecked) == (B,)
    alerts = (*sim.status.attention, *sim.status.unlisted_alerts)
    critical = {(alert.kind, alert.subject) for alert in alerts if alert.severity == "critical"}
    assert ("failover-blocked", unchecked) in critical
