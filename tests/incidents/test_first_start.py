"""A server that is down at the first start pages once, although its names are checked in turn."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import ReportArrived
from dnslb.incidents.incident_log import IncidentLog
from dnslb.incidents.recovery import STARTUP_GRACE_S
from dnslb.model.dns.records import RRsetKey
from dnslb.model.votes.health import UNKNOWN
from tests.decide.auto_check_servers import REFUSED_MESSAGE, auto_checked_balancer, report_responses
from tests.decide.controller_sim import ControllerSim, settings
from tests.incidents.notifying_controller import NotifyingController

FIRST, LATER = "first.example.org", "later.example.org"
A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
DOWN_SERVER = (REFUSED_MESSAGE, REFUSED_MESSAGE)
RESPONSES = {A: ("200", "200"), B: DOWN_SERVER, C: DOWN_SERVER}


class SlowAgentsSim(ControllerSim):
    """The agents have no result for the website `LATER` while ``is_waiting``."""

    is_waiting = True

    def feed(self, event):
        if isinstance(event, ReportArrived) and self.is_waiting:
            report = event.report
            is_later = [monitor.host_header == LATER for monitor in report.monitors.monitors]
            votes = bytes(UNKNOWN if is_later[i] else vote for i, vote in enumerate(report.votes))
            reasons = {i: reason for i, reason in report.reasons.items() if not is_later[i]}
            event = ReportArrived(replace(report, votes=votes, reasons=reasons))
        return super().feed(event)


class FirstStart(NotifyingController):
    def __init__(self, later_addresses):
        addresses_by_name = {FIRST: (A, B), LATER: later_addresses}
        balancers = (auto_checked_balancer(*a, name=name) for name, a in addresses_by_name.items())
        records = {RRsetKey(name, "A"): (60, a) for name, a in addresses_by_name.items()}
        self.sim = SlowAgentsSim(settings(*balancers), records=records).start()
        self.log = IncidentLog((), self.sim.now.advanced_by(-STARTUP_GRACE_S))

    def pages_within(self, seconds):
        messages = []
        for _ in range(seconds):
            report_responses(self.sim, RESPONSES)
            self.sim.wait(1, keep_fresh=False)
            messages += self.sample()
        return [message for message in messages if message.startswith("firing failover blocked")]


@pytest.mark.parametrize(
    ("later_addresses", "delay_s", "page_count"),
    [((A, B), 45, 0), ((A, B), 110, 1), ((A, C), 45, 1), ((B,), 45, 1)],
    ids=["same-server", "much-later", "other-server", "no-healthy-server"],
)
def test_page_briefly_takes_in_the_names_that_have_the_same_failed_server(
    later_addresses, delay_s, page_count
):
    start = FirstStart(later_addresses)
    assert start.pages_within(delay_s) == [f"firing failover blocked ({FIRST})"]
    start.sim.is_waiting = False
    assert start.pages_within(50) == [f"firing failover blocked ({LATER})"] * page_count
