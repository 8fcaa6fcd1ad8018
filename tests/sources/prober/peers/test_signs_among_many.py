"""A website that has failed by a sign does not return with the others on its server."""

import pytest

from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.checks.check_failure_reason import EXPIRED_NOTICE, SELF_SIGNED_NOTICE, Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.codec import CheckResponse
from dnslb.sources.prober.checks.web.request_target import first_target
from dnslb.sources.prober.result import CheckResult
from dnslb.sources.prober.scheduling.websites import WebsiteMemory
from tests.sources.prober.hosting_sim import HostingSim


def page_with(monitor: Monitor, notice: Reason) -> CheckResult:
    response = CheckResponse(200, True, certificate_notice=notice)
    result = http.evaluate_response(monitor, first_target(monitor), response, ())
    assert isinstance(result, CheckResult)
    return result


def start(memory: WebsiteMemory) -> HostingSim:
    check = AutoCheck("https", 443, unverified="own-name")
    return HostingSim(check=check, name_count=100, memory=memory)


@pytest.mark.parametrize("expired_s", [0.01, 2.0], ids=["responds first", "responds last"])
def test_website_with_an_expired_certificate_does_not_follow_a_recovery(expired_s: float) -> None:
    memory = WebsiteMemory({}, {})
    sim = start(memory)
    expired = sim.pages_by_due_time()[30]
    current = sim.other_pages[sim.pages.index(expired)]
    sim.faults = {
        expired: (page_with(expired, EXPIRED_NOTICE), expired_s),
        current: (page_with(current, SELF_SIGNED_NOTICE), 1.0),
    }
    assert sim.started().run(20).reported([expired]) == {DOWN}

    sim = start(memory).run(2)
    sim.restart_server()
    sim.faults = {expired: None}  # Only a check of its own could now tell.
    assert sim.run(20).reported(set(sim.pages) - {expired}) == {UP}
    assert UP not in sim.ever_reported([expired])


@pytest.mark.parametrize(("notice", "vote"), [(SELF_SIGNED_NOTICE, DOWN), (EXPIRED_NOTICE, UP)])
def test_expired_certificate_stays_down_after_a_restart_until_the_other_server_responds(
    notice: Reason, vote: int
) -> None:
    memory = WebsiteMemory({}, {})
    sim = start(memory)
    expired = sim.pages_by_due_time()[30]
    current = sim.other_pages[sim.pages.index(expired)]
    expired_fault = {expired: (page_with(expired, EXPIRED_NOTICE), 0.01)}
    sim.faults = expired_fault | {current: (page_with(current, SELF_SIGNED_NOTICE), 1.0)}
    assert sim.started().run(20).reported([expired]) == {DOWN}

    sim = start(memory)
    sim.faults = expired_fault | {current: (page_with(current, notice), 5.0)}
    sim.started()
    assert vote == UP or UP not in sim.ever_reported([expired])
    assert sim.run(300).reported([expired]) == {vote}
