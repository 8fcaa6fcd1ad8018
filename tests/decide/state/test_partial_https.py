"""The warning about a healthy server that lacks the HTTPS to which another server redirects."""

import pytest

from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.sources.receiver.reason_text import encode_reason
from tests.decide.auto_check_servers import (
    REDIRECT_MESSAGE,
    REFUSED_MESSAGE,
    WWW,
    auto_checked_balancer,
    report_responses,
)
from tests.decide.controller_sim import ControllerSim, settings

IP_A, IP_B = "192.0.2.1", "192.0.2.2"
REDIRECTS = ("200", REDIRECT_MESSAGE)
BOTH = ("200", "200")
ONLY_HTTP = (REFUSED_MESSAGE, "200")
STOPPED = (REFUSED_MESSAGE, REFUSED_MESSAGE)


@pytest.fixture
def sim():
    sim = ControllerSim(settings(auto_checked_balancer(IP_A, IP_B)))
    sim.publish(WWW, IP_A, IP_B)
    return sim.start()


def warnings_after(sim, first_server, second_server, via=""):
    for _ in range(3):
        report_responses(sim, {IP_A: first_server, IP_B: second_server}, via=via)
        sim.wait(2, keep_fresh=False)
    return [alert.sentence for alert in sim.status.attention if alert.kind == "visitors"]


@pytest.mark.parametrize(
    "reason", [Reason("refused"), Reason("certificate-name"), Reason("other", "TLS alert")]
)
def test_server_without_https_is_reported_and_stays_published(sim, reason):
    [warning] = warnings_after(sim, REDIRECTS, (encode_reason(reason), "200"))
    assert warning.startswith(f"HTTPS for {WWW} fails on {IP_B}: {reason}")
    assert f"{IP_A} has redirected" in warning
    assert sim.dns(WWW) == (IP_A, IP_B)


def test_warning_starts_only_with_the_redirect(sim):
    assert warnings_after(sim, BOTH, ONLY_HTTP) == []
    assert warnings_after(sim, REDIRECTS, ONLY_HTTP)


def test_warning_outlasts_the_failover_and_a_restart(sim):
    [warning] = warnings_after(sim, REDIRECTS, ONLY_HTTP)
    assert warnings_after(sim, STOPPED, ONLY_HTTP) == [warning]
    assert sim.dns(WWW) == (IP_B,)
    state = from_bytes(to_bytes(SavedState(sim.state)), "a test").state
    assert state.auto_checks == sim.state.auto_checks
    successor = ControllerSim(sim.settings, state=state, records=sim.records).start()
    assert warnings_after(successor, STOPPED, ONLY_HTTP) == [warning]


def test_relayed_reports_do_not_disprove_the_redirect(sim):
    [warning] = warnings_after(sim, REDIRECTS, ONLY_HTTP)
    assert warnings_after(sim, BOTH, ONLY_HTTP, via="member b") == [warning]


@pytest.mark.slow
@pytest.mark.parametrize(
    "servers", [(REDIRECTS, BOTH), (STOPPED, REDIRECTS), (BOTH, ONLY_HTTP), (REDIRECTS, STOPPED)]
)
def test_warning_ends_with_its_cause(sim, servers):
    assert warnings_after(sim, REDIRECTS, ONLY_HTTP)
    assert warnings_after(sim, *servers) == []
