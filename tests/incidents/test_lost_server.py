"""The failure of one of two servers sends one warning, however many names it has."""

import pytest

from tests.decide.controller_sim import make_balancer, make_endpoint
from tests.incidents.notifying_controller import NotifyingController

pytestmark = pytest.mark.slow

A, B = "192.0.2.1", "192.0.2.2"
NUMBERS = range(6)


class TwoServers(NotifyingController):
    """Names with checks of their own, so that each can fail alone."""

    def __init__(self) -> None:
        endpoints = ([make_endpoint(f"tcp://{a}:{81 + n}") for a in (A, B)] for n in NUMBERS)
        super().__init__(*(make_balancer(f"s{n}.example.org", *e) for n, e in enumerate(endpoints)))

    def vote_in_turn(self, numbers, vote: str, every_s: int) -> list[str]:
        """Vote on the first server in one name after another, and return the messages."""
        messages = []
        for number in numbers:
            self.sim.vote_all({f"tcp://{A}:{81 + number}": vote})
            messages += self.collect_incidents(every_s)
        return [message.split()[0] for message in messages]


@pytest.mark.parametrize("every_s", [0, 2, 15])
def test_failed_server_sends_one_warning_and_one_resolution(every_s):
    servers = TwoServers()
    messages = servers.vote_in_turn(NUMBERS, "down", every_s) + servers.collect_incidents(200)
    assert len(messages) == 1
    assert [incident.severity for incident in servers.log.incidents] == ["warning"]
    assert servers.vote_in_turn(NUMBERS, "up", 70) == ["resolved"]
    assert servers.log.incidents == ()


def test_failures_that_each_end_within_a_minute_send_nothing():
    servers = TwoServers()
    for _ in range(2):
        assert servers.vote_in_turn(NUMBERS, "down", 0) + servers.collect_incidents(45) == []
        assert servers.vote_in_turn(NUMBERS, "up", 0) + servers.collect_incidents(15) == []


def test_warning_for_broken_websites_takes_in_more_but_does_not_hide_the_failure_of_their_server():
    servers = TwoServers()
    assert servers.vote_in_turn(NUMBERS[:2], "down", 200) == ["firing"]
    messages = servers.vote_in_turn(NUMBERS[2:5], "down", 2) + servers.collect_incidents(200)
    assert len(messages) == 1
    assert servers.vote_in_turn(NUMBERS[5:], "down", 200) == []


def test_warning_stays_open_while_its_failed_server_is_reported_as_unstable_instead():
    servers = NotifyingController(make_balancer("www.example.org", A, B))
    servers.sim.vote_all({A: "down"})
    assert len(servers.collect_incidents(70)) == 1
    for vote in ("up", "down") * 4:
        servers.sim.vote_all({A: vote})
        assert servers.collect_incidents(10) == []
    assert servers.sim.status.loadbalancers["www.example.org"].repeated_failures
    assert {alert.severity for alert in servers.sim.status.attention} == {"info"}
    assert servers.collect_incidents(540) == []
