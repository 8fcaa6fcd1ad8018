"""A server with a certificate that no client accepts is down if another has a valid one."""

import pytest

from tests.decide.auto_check_servers import (
    OTHER_NAME,
    SELF_SIGNED,
    UNTRUSTED,
    WWW,
    auto_checked_balancer,
    report_responses,
)
from tests.decide.controller_sim import ControllerSim, settings
from tests.decide.state.detection_setup import HTTPS, A, B, only_https, respond, start, warnings

pytestmark = pytest.mark.slow

VALID = only_https("200")
PLACEHOLDERS = [only_https(f"{SELF_SIGNED}200"), only_https(f"{OTHER_NAME}200")]
EXPIRED = only_https("certificate: it has expired")


@pytest.mark.parametrize("refused", [EXPIRED, *PLACEHOLDERS])
def test_server_is_withdrawn_at_the_first_start_and_returns_with_a_valid_certificate(refused):
    sim = start()
    assert respond(sim, refused, VALID, 20) == HTTPS
    assert (sim.dns(WWW), warnings(sim)) == ((B,), [])
    respond(sim, VALID, seconds=20)
    assert sim.dns(WWW) == (A, B)


@pytest.mark.parametrize("placeholder", PLACEHOLDERS)
def test_server_that_keeps_its_placeholder_is_withdrawn_after_a_wait(placeholder):
    sim = start()
    assert respond(sim, placeholder, seconds=60).unverified
    respond(sim, placeholder, VALID, 20)
    assert sim.dns(WWW) == (A, B)
    assert respond(sim, placeholder, VALID, 30) == HTTPS
    assert sim.dns(WWW) == (B,)


@pytest.mark.parametrize("first", [VALID, only_https(f"{UNTRUSTED}200")])
def test_certificate_from_an_unknown_ca_keeps_its_server(first):
    sim = start()
    private = only_https(f"{UNTRUSTED}200")
    respond(sim, private, first)
    respond(sim, private, VALID, 120)
    assert sim.dns(WWW) == (A, B)


@pytest.mark.parametrize("first", [VALID, PLACEHOLDERS[0]])
def test_proxied_name_keeps_a_server_with_a_placeholder(first):
    sim = ControllerSim(settings(auto_checked_balancer(A, B, proxied=True)))
    sim.publish(WWW, A, B)
    sim.start()
    respond(sim, PLACEHOLDERS[0], first)
    respond(sim, PLACEHOLDERS[0], VALID, 120)
    assert sim.dns(WWW) == (A, B)


def test_first_valid_certificate_among_three_servers_withdraws_none():
    third = "192.0.2.3"
    sim = ControllerSim(settings(auto_checked_balancer(A, B, third)))
    sim.publish(WWW, A, B, third)
    sim.start()
    for first in (*[PLACEHOLDERS[0]] * 10, *[VALID] * 30):
        report_responses(sim, {A: first, B: PLACEHOLDERS[0], third: PLACEHOLDERS[0]})
        sim.wait(5, keep_fresh=False)
    assert sim.state.auto_checks[WWW].check.unverified == "own-name"
    assert sim.dns(WWW) == (A, B, third)
