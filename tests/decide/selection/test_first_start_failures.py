"""Servers that already fail when dnslb first checks them (`checks.md` 4.14, `guard.md` 3.3)."""

from collections.abc import Collection

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.model.views.status import StatusAlert
from tests.decide.auto_check_servers import (
    REFUSED_MESSAGE,
    WWW,
    ResponsesByHost,
    auto_checked_balancer,
    report_responses,
)
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

A, B, C, D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"
A6, B6, C6 = "2001:db8::1", "2001:db8::2", "2001:db8::3"
WORKING, REFUSED = ("200", "200"), (REFUSED_MESSAGE, REFUSED_MESSAGE)
UNKNOWN_CA = "certificate: its CA is unknown"
DEFAULT_PAGE = "it shows the first page of a new web server"
WELCOME_PAGE = ("200", DEFAULT_PAGE)
"""Over https, the check cannot tell a web server's default page from a website."""
with_each_kind_of_check = pytest.mark.parametrize(
    "make", [auto_checked_balancer, lambda *addresses: make_balancer(WWW, *addresses)]
)


def run(sim: ControllerSim, failing: Collection[str], seconds: int = 10) -> None:
    """Let all agents report that only the ``failing`` addresses refuse connections."""
    responses = {a: REFUSED if a in failing else WORKING for a in (A, B, C, D, A6, B6, C6)}
    respond(sim, responses, seconds)


def respond(sim: ControllerSim, responses: ResponsesByHost, seconds: int = 60) -> None:
    for _ in range(seconds // 5):
        for _ in range(3):
            report_responses(sim, responses)
        sim.wait(5, keep_fresh=False)


def first_start(*addresses: str, make=auto_checked_balancer) -> ControllerSim:
    sim = ControllerSim(settings(make(*addresses)))
    sim.publish(WWW, *(address for address in addresses if "." in address))
    if ipv6 := [address for address in addresses if ":" in address]:
        sim.publish(WWW, *ipv6, rtype="AAAA")
    return sim.start()


def restart(sim: ControllerSim) -> ControllerSim:
    return ControllerSim(sim.settings, state=sim.state, records=sim.records).start()


ONE_SERVER_LEFT = {"outage": "warning", "degraded": "warning"}


def urgent_alerts(sim: ControllerSim) -> dict[str, str]:
    return {a.kind: a.severity for a in sim.status.attention if a.severity != "info"}


def outage_alert(sim: ControllerSim) -> StatusAlert:
    (alert,) = (alert for alert in sim.status.attention if alert.kind == "outage")
    return alert


@pytest.mark.slow
@with_each_kind_of_check
def test_failed_server_is_withdrawn_without_approval_and_returns(make) -> None:
    sim = first_start(A, B, make=make)
    run(sim, {A}, 60)
    assert (sim.dns(WWW), sim.held_ids(), urgent_alerts(sim)) == ((B,), [], ONE_SERVER_LEFT)
    assert [e.verdict.state for e in sim.status.loadbalancers[WWW].endpoints] == ["down", "up"]
    run(sim, ())
    assert sim.dns(WWW) == (A, B)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("working", "broken"),
    [
        (("404", REFUSED_MESSAGE), WELCOME_PAGE),
        (("403", REFUSED_MESSAGE), WELCOME_PAGE),
        (("400", REFUSED_MESSAGE), WELCOME_PAGE),
        ((UNKNOWN_CA, "200"), WELCOME_PAGE),
        ((UNKNOWN_CA, REFUSED_MESSAGE), WELCOME_PAGE),
        (("502", "200"), WELCOME_PAGE),
        ((REFUSED_MESSAGE, "200"), ("404", "404")),
    ],
)
def test_server_that_may_work_stays_if_only_a_broken_one_passes(working, broken) -> None:
    sim = first_start(A, B)
    respond(sim, {A: working, B: broken})
    assert sim.state.auto_checks[WWW].passed_addresses == (B,)
    assert sim.dns(WWW) == (A, B)
    assert urgent_alerts(sim)["visitors"] == "warning"


@pytest.mark.slow
@pytest.mark.parametrize(
    "responses",
    [
        ("502", "502"),
        ("503", REFUSED_MESSAGE),
        ("timed out", "timed out"),
        ("no route to host", "no route to host"),
        (REFUSED_MESSAGE, DEFAULT_PAGE),
    ],
)
def test_server_that_fails_over_every_protocol_is_withdrawn(responses) -> None:
    sim = first_start(A, B)
    respond(sim, {A: responses, B: WORKING})
    assert (sim.dns(WWW), urgent_alerts(sim)) == ((B,), ONE_SERVER_LEFT)


def test_withdrawn_server_that_starts_to_respond_but_fails_the_check_is_reported() -> None:
    sim = first_start(A, B)
    respond(sim, {A: REFUSED, B: WELCOME_PAGE})
    respond(sim, {A: ("404", REFUSED_MESSAGE), B: WELCOME_PAGE})
    assert urgent_alerts(sim) == {"visitors": "warning"}


@pytest.mark.slow
def test_drain_ends_the_advice_to_drain() -> None:
    sim = first_start(A, B)
    responses = {A: ("404", "404"), B: WORKING}
    respond(sim, responses)
    assert any(f"dnslbctl drain {A}" in alert.next for alert in sim.status.attention)
    assert sim.command("drain", A, lb=WWW).ok
    respond(sim, responses)
    assert (sim.dns(WWW), urgent_alerts(sim)) == ((B,), {})


def test_drain_of_the_only_passing_server_is_refused() -> None:
    sim = first_start(A, B)
    run(sim, {A})
    assert not sim.command("drain", B, lb=WWW).ok


def test_address_stays_down_when_the_server_that_passed_fails_too() -> None:
    sim = first_start(A, B)
    run(sim, {A})
    run(sim, {A, B})
    assert urgent_alerts(sim)["all-down"] == "critical"
    assert sim.dns(WWW) == (A, B)


@pytest.mark.slow
def test_family_in_which_nothing_has_passed_stays_in_dns() -> None:
    sim = first_start(A, B, A6, B6)
    run(sim, {A6, B6}, 60)
    assert sim.dns(WWW, "AAAA") == (A6, B6)
    assert urgent_alerts(sim) == {"visitors": "warning", "failover-blocked": "critical"}
    run(sim, {A6})
    assert (sim.dns(WWW, "AAAA"), urgent_alerts(sim)) == ((B6,), {})


def test_force_up_is_no_evidence_that_a_family_can_be_checked() -> None:
    sim = first_start(A, B, A6, B6)
    run(sim, {A6, B6})
    assert sim.command("force-up", A6, lb=WWW).ok
    run(sim, {A6, B6})
    assert sim.dns(WWW, "AAAA") == (A6, B6)


@pytest.mark.slow
@with_each_kind_of_check
@pytest.mark.parametrize("addresses", [(A, B, C), (A, B, C, A6, B6, C6)])
def test_withdrawing_most_addresses_pages_until_one_passes(make, addresses) -> None:
    sim = first_start(*addresses, make=make)
    run(sim, {A, B}, 700)
    assert sim.dns(WWW) == (C,)
    assert urgent_alerts(sim) == {"outage": "critical", "degraded": "critical"}
    assert "without ever having passed" in outage_alert(sim).sentence
    assert "firewall" in outage_alert(sim).next
    run(sim, {A})
    assert urgent_alerts(sim) == {}


@with_each_kind_of_check
def test_withdrawing_half_of_the_addresses_does_not_page(make) -> None:
    sim = first_start(A, B, C, D, make=make)
    run(sim, {A, B}, 60)
    assert (sim.dns(WWW), urgent_alerts(sim)) == ((C, D), {})


@with_each_kind_of_check
def test_addresses_that_have_passed_do_not_page_even_after_a_restart(make) -> None:
    sim = first_start(A, B, C, make=make)
    run(sim, ())
    run(sim, {A, B})
    assert "critical" not in urgent_alerts(sim).values()
    restarted = restart(sim)
    run(restarted, {A, B})
    assert urgent_alerts(restarted) == {"outage": "warning", "degraded": "warning"}


@pytest.mark.slow
@with_each_kind_of_check
def test_new_addresses_that_were_never_in_dns_do_not_page(make) -> None:
    sim = first_start(C, make=make)
    run(sim, ())
    sim.feed(SettingsChanged(settings(make(A, B, C))))
    run(sim, {A, B}, 60)
    assert sim.dns(WWW) == (C,)
    assert set(urgent_alerts(sim).values()) == {"warning"}


@pytest.mark.slow
@with_each_kind_of_check
def test_page_continues_after_a_restart_until_the_addresses_pass(make) -> None:
    sim = first_start(A, B, C, make=make)
    run(sim, {A, B}, 700)
    sim = restart(sim)
    run(sim, {A, B})
    assert urgent_alerts(sim)["degraded"] == "critical"
    run(sim, ())
    sim = restart(sim)
    run(sim, {A, B})
    assert urgent_alerts(sim)["degraded"] == "warning"


def test_drain_of_a_failed_server_ends_the_page() -> None:
    sim = first_start(A, B, C)
    run(sim, {A, B})
    assert sim.command("drain", A, lb=WWW).ok
    run(sim, {A, B})
    assert urgent_alerts(sim) == ONE_SERVER_LEFT


def test_replicas_that_fail_by_design_do_not_page() -> None:
    sim = first_start(A, B, C, make=lambda *addresses: make_balancer(WWW, *addresses, enough=1))
    run(sim, {A, B})
    assert (sim.dns(WWW), urgent_alerts(sim)) == ((C,), {})


@pytest.mark.slow
def test_guard_limits_the_withdrawals_from_adopted_records() -> None:
    names = [f"w{number}.example.org" for number in range(12)]
    sim = ControllerSim(settings(*(auto_checked_balancer(A, B, C, D, name=n) for n in names)))
    for name in names:
        sim.publish(name, A, B, C, D)
    run(sim.start(), {A, B, C})
    assert sum(len(sim.dns(name)) for name in names) == 24
    assert urgent_alerts(sim)["held-withdrawal"] == "critical"
    assert "held-first-contact" not in sim.alert_kinds()
