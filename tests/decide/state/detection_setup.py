"""What the tests of detection and of learn share."""

from msgspec.structs import replace

from dnslb.model.balancers.auto_checks.detected import AutoCheck
from tests.decide.auto_check_servers import (
    REFUSED_MESSAGE,
    WWW,
    auto_checked_balancer,
    report_responses,
)
from tests.decide.controller_sim import ControllerSim, settings

A, B = "192.0.2.1", "192.0.2.2"
HTTP, HTTPS = AutoCheck("http", 80), AutoCheck("https", 443)
ONLY_HTTP = (REFUSED_MESSAGE, "200")
BOTH = ("200", "200")


def start(stored=None):
    sim = ControllerSim(settings(auto_checked_balancer(A, B)))
    if stored is not None:
        sim = ControllerSim(sim.settings, state=replace(sim.state, auto_checks={WWW: stored}))
    sim.publish(WWW, A, B)
    return sim.start()


def respond(sim, first, second=None, seconds=0, step_s=5):
    """Report the https and http responses of both servers for a time; return the stored check."""
    responses = {A: first, B: second or first}
    for _ in range(5):
        report_responses(sim, responses)
    for _ in range(seconds // step_s):
        sim.wait(step_s, keep_fresh=False)
        report_responses(sim, responses)
    return sim.state.auto_checks[WWW].check


def warnings(sim):
    return [alert for alert in sim.status.attention if alert.kind == "visitors"]


def only_https(response):
    return response, REFUSED_MESSAGE
