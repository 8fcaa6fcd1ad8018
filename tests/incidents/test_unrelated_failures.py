"""An incident describes only its own failures, even if others began in the same second."""

import pytest

from dnslb.decide.status.alerts.outage_parts import PARTS_MAX
from dnslb.incidents.display import shown_alerts
from dnslb.incidents.problems import problems_by_key
from dnslb.model.views.status import StatusAlert
from tests.decide.controller_sim import ControllerSim, make_balancer
from tests.decide.status.alerts.outage_setup import (
    API,
    WWW,
    fail_endpoints,
    healthy_sim,
    outage_alerts,
)

WEB1, WEB2, API1, API2 = "192.0.2.1", "192.0.2.2", "192.0.2.11", "192.0.2.12"


def shown(sim: ControllerSim, severity: str) -> StatusAlert:
    """Return the alert of an incident that has all problems of this severity."""
    problems = problems_by_key(sim.status).values()
    (alert,) = shown_alerts(problem for problem in problems if problem.severity == severity)
    return alert


@pytest.mark.parametrize("shop_count", [0, 2, PARTS_MAX + 1])
def test_warning_and_page_each_describe_their_own_servers(shop_count: int) -> None:
    shops = [make_balancer(f"z{i}.example.org", f"198.51.100.{i}") for i in range(shop_count)]
    sim = healthy_sim(make_balancer(WWW, WEB1, WEB2), make_balancer(API, API1, API2), *shops)
    fail_endpoints(sim, API1)
    sim.wait(3)
    fail_endpoints(sim, WEB1, WEB2, *(address for lb in shops for address in lb.addresses))
    sim.wait(5)
    assert len(outage_alerts(sim)) == 1
    warning = shown(sim, "warning")
    assert warning.sentence == (
        f"{API1} in {API} failed and was withdrawn from DNS; 1 of 2 endpoints healthy"
    )
    assert (warning.next, warning.facts.affected_names) == (f"dnslbctl why {API}", (API,))
    page = shown(sim, "critical")
    assert WWW in page.sentence
    assert API not in page.sentence
    assert {*page.facts.affected_names} == {WWW, *(lb.name for lb in shops)}


def test_names_with_a_common_server_stay_together() -> None:
    sim = healthy_sim(make_balancer(WWW, WEB1, WEB2), make_balancer(API, WEB1, API2))
    fail_endpoints(sim, WEB1, WEB2)
    (outage,) = outage_alerts(sim)
    assert shown(sim, "critical").sentence == outage.sentence
    assert API in outage.sentence


def test_page_for_all_parts_keeps_the_summary() -> None:
    sim = healthy_sim(make_balancer(WWW, WEB1), make_balancer(API, API1))
    fail_endpoints(sim, WEB1, API1)
    (outage,) = outage_alerts(sim)
    assert shown(sim, "critical").sentence == outage.sentence
