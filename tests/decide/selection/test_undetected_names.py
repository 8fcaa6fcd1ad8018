"""Names whose check is not detected yet follow their servers (`checks.md` 4.14)."""

import pytest

from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.votes.health import PRESUMED_DOWN
from tests.decide.auto_check_servers import auto_checked_balancer
from tests.decide.controller_sim import ControllerSim, settings
from tests.decide.website_reports import Results, report, websites

pytestmark = pytest.mark.slow

A, B = "192.0.2.1", "192.0.2.2"
NAMES = [f"s{number:02}.example.org" for number in range(20)]
CHECKED, UNCHECKED = NAMES[:7], NAMES[7:]
NAME = UNCHECKED[-1]
REFUSED, BAD_GATEWAY = Reason("refused"), Reason("status", status=502)


def closed_ports(address: str, *ports: int) -> Results:
    return {(address, None, port): REFUSED for port in ports}


A_WORKS, B_WORKS = websites(A, CHECKED), websites(B, CHECKED)
A_CRASHED = websites(A, CHECKED, REFUSED) | closed_ports(A, 80, 443)
A_PRESUMED = websites(A, CHECKED, BAD_GATEWAY) | websites(A, UNCHECKED, PRESUMED_DOWN)


def first_start(**policy: object) -> ControllerSim:
    sim = ControllerSim(settings(*(auto_checked_balancer(A, B, name=n, **policy) for n in NAMES)))
    for name in NAMES:
        sim.publish(name, A, B)
    return sim.start()


def urgent_kinds(sim: ControllerSim) -> set[str]:
    return {alert.kind for alert in sim.status.attention if alert.severity != "info"}


@pytest.mark.parametrize("failure", [A_CRASHED, A_PRESUMED], ids=["crash", "502"])
def test_failed_server_leaves_all_names_and_returns_to_them(failure: Results) -> None:
    sim = first_start()
    report(sim, failure | B_WORKS)
    assert {sim.dns(name) for name in NAMES} == {(B,)}
    report(sim, failure | B_WORKS, seconds=45)
    assert NAME not in sim.state.auto_checks
    assert urgent_kinds(sim) == set()
    report(sim, A_WORKS | B_WORKS, seconds=20)
    assert {sim.dns(name) for name in NAMES} == {(A, B)}
    assert urgent_kinds(sim) == set()


def test_refusal_from_before_the_recovery_is_no_reason_to_warn() -> None:
    sim = first_start()
    http_results = websites(A, [NAME], port=80) | websites(B, [NAME], port=80)
    report(sim, websites(A, [NAME], REFUSED) | websites(B, [NAME]) | http_results)
    assert sim.state.auto_checks[NAME].passed_addresses == (B,)
    assert urgent_kinds(sim) == set()


def test_http_check_follows_a_failed_https_check_during_a_presumption() -> None:
    sim = first_start()
    report(sim, A_PRESUMED | B_WORKS | websites(A, [NAME], BAD_GATEWAY))
    assert sim.dns(NAME) == (B,)


def test_failure_of_a_server_without_https_is_not_blamed_on_that_port() -> None:
    sim = first_start()
    no_https = closed_ports(A, 443) | closed_ports(B, 443)
    a_fails = websites(A, [NAME], BAD_GATEWAY, port=80)
    report(sim, no_https | websites(B, CHECKED, port=80) | a_fails)
    assert sim.dns(NAME) == (B,)
    (view,) = (v for v in sim.status.loadbalancers[NAME].endpoints if v.endpoint.address == A)
    assert "502" in view.reason


def test_presumption_also_counts_on_servers_without_http() -> None:
    sim = first_start()
    report(sim, A_PRESUMED | B_WORKS | closed_ports(A, 80) | closed_ports(B, 80))
    assert sim.dns(NAME) == (B,)


@pytest.mark.parametrize(
    "results",
    [
        A_CRASHED | websites(B, CHECKED[:5]),
        A_CRASHED | B_WORKS | websites(B, UNCHECKED[:8], BAD_GATEWAY),
        A_CRASHED | B_WORKS | closed_ports(B, 443),
        A_PRESUMED | B_WORKS | websites(B, [NAME], BAD_GATEWAY),
        A_PRESUMED | B_WORKS | websites(A, [NAME], port=80),
        A_PRESUMED | B_WORKS | websites(A, [NAME], Reason("status", status=404)),
        websites(A, NAMES, REFUSED) | closed_ports(A, 443) | B_WORKS,
    ],
    ids=[
        "too few websites pass on the other server",
        "most websites fail on the other server",
        "the other server has crashed too",
        "this website fails on the other server",
        "this website works over http",
        "this website responds over https",
        "the server may have only http",
    ],
)
def test_address_that_may_be_needed_stays(results: Results) -> None:
    sim = first_start()
    report(sim, results)
    assert sim.dns(NAME) == (A, B)


def test_presumption_does_not_count_if_the_other_server_is_drained() -> None:
    sim = first_start()
    report(sim, A_WORKS | B_WORKS)
    assert sim.command("drain", B, lb=NAME, is_confirmed=True).ok
    report(sim, A_PRESUMED | B_WORKS)
    assert A in sim.dns(NAME)
    assert not sim.status.loadbalancers[NAME].down_addresses


def test_presumption_does_not_count_with_manual_failback() -> None:
    sim = first_start(failback="manual")
    report(sim, A_PRESUMED | B_WORKS | closed_ports(A, 80))
    assert sim.dns(NAME) == (A, B)


def test_wrong_presumption_ends_with_the_first_results_of_the_name() -> None:
    sim = first_start()
    report(sim, A_PRESUMED | B_WORKS)
    assert sim.dns(NAME) == (B,)
    own_results: Results = {}
    for port in (80, 443):
        own_results |= websites(A, [NAME], port=port) | websites(B, [NAME], BAD_GATEWAY, port)
    report(sim, A_PRESUMED | B_WORKS | own_results)
    assert sim.dns(NAME) == (A,)
