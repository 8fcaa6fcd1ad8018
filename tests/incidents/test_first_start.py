"""A server that is down at the first start pages once, although its names are checked in turn."""

from dataclasses import replace

import pytest

from dnslb.daemon.reported_passes import ReportedPasses
from dnslb.decide.events_and_actions import ReportArrived
from dnslb.incidents.incident_log import IncidentLog
from dnslb.incidents.recovery import STARTUP_GRACE_S
from dnslb.model.votes.health import UNKNOWN
from tests.decide.auto_check_servers import REFUSED_MESSAGE, auto_checked_balancer, report_responses
from tests.decide.controller_sim import ControllerSim, settings
from tests.incidents.notifying_controller import NotifyingController

pytestmark = pytest.mark.slow

FIRST, LATER = "first.example.org", "later.example.org"
A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
B6, C6 = "2001:db8::2", "2001:db8::3"
DOWN_SERVER = (REFUSED_MESSAGE, REFUSED_MESSAGE)
RESPONSES = {A: ("200", "200")} | dict.fromkeys((B, C, B6, C6), DOWN_SERVER)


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
    def __init__(self, first_addresses, later_addresses):
        addresses_by_name = {FIRST: first_addresses, LATER: later_addresses}
        balancers = (auto_checked_balancer(*a, name=name) for name, a in addresses_by_name.items())
        self.sim = SlowAgentsSim(settings(*balancers))
        for name, addresses in addresses_by_name.items():
            self.sim.publish(name, *(a for a in addresses if "." in a))
            self.sim.publish(name, *(a for a in addresses if ":" in a), rtype="AAAA")
        self.sim.start()
        self.passes = ReportedPasses()
        self.log = IncidentLog((), self.sim.now.advanced_by(-STARTUP_GRACE_S))

    def messages_within(self, seconds, responses=RESPONSES):
        messages = []
        for _ in range(seconds):
            report_responses(self.sim, responses)
            self.sim.wait(1, keep_fresh=False)
            messages += self.sample()
        return messages

    def pages_within(self, seconds):
        messages = self.messages_within(seconds)
        return [message for message in messages if message.startswith("firing failover blocked")]


@pytest.mark.parametrize(
    ("later_addresses", "delay_s", "page_count"),
    [((A, B6), 45, 0), ((A, B6), 110, 1), ((A, C6), 45, 1), ((B6,), 45, 1)],
    ids=["same-server", "much-later", "other-server", "no-healthy-server"],
)
def test_page_briefly_takes_in_the_names_that_have_the_same_failed_server(
    later_addresses, delay_s, page_count
):
    """The failed addresses stay in DNS, because no IPv6 address has passed."""
    start = FirstStart((A, B6), later_addresses)
    assert start.pages_within(delay_s) == [f"firing failover blocked ({FIRST})"]
    start.sim.is_waiting = False
    assert start.pages_within(50) == [f"firing failover blocked ({LATER})"] * page_count


def test_withdrawal_of_one_of_two_servers_sends_only_a_warning():
    start = FirstStart((A, B), (A, B))
    assert start.messages_within(45) == []
    start.sim.is_waiting = False
    assert start.messages_within(90) == [f"firing endpoint failure ({B} in {FIRST} and {LATER})"]
    assert [incident.severity for incident in start.log.incidents] == ["warning"]
    assert start.sim.dns(FIRST) == start.sim.dns(LATER) == (A,)


def test_withdrawal_of_most_servers_pages_once_within_a_round_of_checks():
    start = FirstStart((A, B, C), (A, B, C))
    assert start.messages_within(20) == [f"firing outage ({FIRST})"]
    start.sim.is_waiting = False
    assert start.messages_within(90) == []
    assert start.sim.dns(FIRST) == start.sim.dns(LATER) == (A,)


def test_failure_of_the_remaining_server_pages_again():
    start = FirstStart((A, B, C), (A, B, C))
    start.sim.is_waiting = False
    assert len(start.messages_within(90)) == 1
    (message,) = start.messages_within(30, RESPONSES | {A: DOWN_SERVER})
    assert message.startswith("firing outage")
