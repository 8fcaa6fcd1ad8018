"""A new detection does not excuse a server that is down."""

import pytest

from dnslb.model.balancers.auto_checks.detected import StoredAutoCheck
from tests.decide.auto_check_servers import (
    OTHER_NAME,
    REDIRECT_MESSAGE,
    REFUSED_MESSAGE,
    UNTRUSTED,
    WWW,
    report_responses,
)
from tests.decide.controller_sim import ControllerSim
from tests.decide.state.detection_setup import (
    BOTH,
    HTTP,
    HTTPS,
    ONLY_HTTP,
    A,
    B,
    only_https,
    respond,
    start,
    warnings,
)

REDIRECTING = ("200", REDIRECT_MESSAGE)
CACHED_REDIRECTING = ("502", REDIRECT_MESSAGE)
"""Only the https check has noticed the failure of the application behind a cache."""


def down_addresses(sim):
    return set(sim.status.loadbalancers[WWW].down_since)


@pytest.mark.slow
@pytest.mark.parametrize("stored", [None, StoredAutoCheck(HTTP, (A, B))], ids=["new", "stored"])
@pytest.mark.parametrize("failure", ["502", "timed out"])
def test_redirect_to_https_does_not_beat_https(stored, failure):
    sim = start(stored)
    assert respond(sim, (failure, REDIRECT_MESSAGE), REDIRECTING, 10) == HTTPS
    assert sim.dns(WWW) == (B,)


def test_redirect_to_https_on_another_port_is_checked_over_http():
    assert respond(start(), (REFUSED_MESSAGE, REDIRECT_MESSAGE)) == HTTP


@pytest.mark.slow
@pytest.mark.parametrize("learn_count", [1, 2])
@pytest.mark.parametrize(
    ("working", "failed"),
    [
        (REDIRECTING, CACHED_REDIRECTING),
        (BOTH, ("502", "200")),
        (BOTH, (f"{OTHER_NAME}200", "200")),
        (BOTH, ONLY_HTTP),
        (only_https("200"), only_https("404")),
        (only_https("200"), only_https(f"{UNTRUSTED}200")),
        (only_https(f"{UNTRUSTED}200"), only_https(f"{UNTRUSTED}502")),
    ],
)
def test_failed_server_stays_down_until_it_passes_the_new_check(working, failed, learn_count):
    sim = start()
    check = respond(sim, working)
    respond(sim, failed, working, 10)
    for _ in range(learn_count):
        assert sim.command("learn", WWW).ok
    sim = ControllerSim(sim.settings, state=sim.state, records=sim.records).start()
    for _ in range(10):
        report_responses(sim, {A: failed, B: working})
        assert sim.dns(WWW) == (B,)
        sim.wait(1, keep_fresh=False)
    assert sim.state.auto_checks[WWW].check == check
    assert down_addresses(sim) == {A}
    assert not any("never passed" in alert.sentence for alert in warnings(sim))
    respond(sim, working, seconds=120)
    assert sim.dns(WWW) == (A, B)


@pytest.mark.slow
@pytest.mark.parametrize("failed", [CACHED_REDIRECTING, ("502", "200"), only_https("502")])
def test_outage_continues_through_learn(failed):
    sim = start()
    respond(sim, BOTH)
    respond(sim, failed, seconds=10)
    assert sim.command("learn", WWW).ok
    respond(sim, failed, seconds=60)
    assert sim.status.loadbalancers[WWW].state == "down"
    assert respond(sim, BOTH, seconds=10) == HTTPS
    assert sim.status.loadbalancers[WWW].state == "healthy"


@pytest.mark.slow
def test_learn_accepts_http_once_no_server_has_https():
    sim = start()
    respond(sim, BOTH)
    respond(sim, ONLY_HTTP, seconds=10)
    assert sim.command("learn", WWW).ok
    assert respond(sim, ONLY_HTTP, seconds=120) == HTTP
    assert sim.dns(WWW) == (A, B)


def test_learn_keeps_http_if_https_has_never_worked():
    sim = start()
    respond(sim, ("502", "200"))
    respond(sim, ("502", "404"), seconds=10)
    assert sim.command("learn", WWW).ok
    assert respond(sim, ("502", "404"), seconds=10) == HTTP._replace(status=404)
