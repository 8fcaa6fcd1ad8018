"""An open page takes in further names only briefly, so that an old problem hides no new outage."""

from dataclasses import replace

import pytest

from dnslb.incidents.incident_log import IncidentLog
from dnslb.incidents.recovery import RESOLVE_S
from dnslb.model.state.decision_settings import GuardSettings
from tests.decide.controller_sim import make_balancer, make_endpoint
from tests.incidents.notifying_controller import NotifyingController

pytestmark = pytest.mark.slow

OLD, NEW, THIRD = "old.example.org", "new.example.org", "third.example.org"
A, B, IP_C = (f"192.0.2.{n}" for n in range(1, 4))
A6, B6 = "2001:db8::1", "2001:db8::2"
PORT_BY_NAME = {OLD: 81, NEW: 82, THIRD: 83}
HOLD_DOWN_S = 10


def website(name, *addresses, interval_s=1.0, **policy):
    """Return a name with checks of its own, so that it can fail alone."""
    hosts = (f"[{address}]" if ":" in address else address for address in addresses)
    endpoints = (make_endpoint(f"tcp://{host}:{PORT_BY_NAME[name]}") for host in hosts)
    endpoints = (replace(e, monitor=replace(e.monitor, interval_s=interval_s)) for e in endpoints)
    return make_balancer(name, *endpoints, **policy)


class Hoster(NotifyingController):
    def vote(self, name, vote, addresses=None):
        endpoints = self.sim.settings.by_name[name].endpoints
        chosen = (e for e in endpoints if addresses is None or e.address in addresses)
        self.sim.vote_all({endpoint.monitor.url: vote for endpoint in chosen})

    def break_old_website(self):
        self.vote(OLD, "down")
        assert self.collect_incidents(HOLD_DOWN_S) == [f"firing outage ({OLD})"]
        return self


@pytest.mark.parametrize(
    ("interval_s", "delay_s", "pages"),
    [(1, 19, False), (1, 22, True), (80, 98, False), (80, 101, True), (600, 141, True)],
)
def test_page_takes_in_further_names_for_20_s_and_an_interval(interval_s, delay_s, pages):
    hoster = Hoster(website(OLD, A, B), website(NEW, A, B, interval_s=interval_s))
    assert hoster.break_old_website().collect_incidents(delay_s) == []
    hoster.vote(NEW, "down")
    assert hoster.collect_incidents(15) == [f"firing outage ({NEW})"] * pages


@pytest.mark.parametrize("changes_leader", [False, True])
def test_later_outage_of_the_same_servers_resolves_while_the_old_one_lasts(changes_leader):
    hoster = Hoster(website(OLD, A, B), website(NEW, A, B)).break_old_website()
    hoster.collect_incidents(30)
    if changes_leader:
        hoster.log = IncidentLog(hoster.log.incidents, hoster.sim.now)
    hoster.sim.vote_all("down")
    assert hoster.collect_incidents(15) == [f"firing outage ({NEW})"]
    hoster.vote(NEW, "up")
    assert hoster.collect_incidents(RESOLVE_S + 10) == [f"resolved outage ({NEW})"]


@pytest.mark.parametrize("old_vote", ["up", "down"])
def test_outage_pages_right_after_that_of_another_name_has_ended(old_vote):
    hoster = Hoster(website(OLD, A, B), website(NEW, A, B)).break_old_website()
    hoster.vote(OLD, "up")
    assert hoster.collect_incidents(5) == []
    hoster.vote(OLD, old_vote)
    hoster.vote(NEW, "down")
    assert hoster.collect_incidents(15) == [f"firing outage ({NEW})"]
    assert len(hoster.log.incidents) == 2


def test_later_loss_of_ipv4_pages():
    hoster = Hoster(website(OLD, A, B, A6, B6), website(NEW, A, B, A6, B6)).break_old_website()
    hoster.collect_incidents(30)
    hoster.vote(NEW, "down", (A, B))
    (message,) = hoster.collect_incidents(15)
    assert NEW in message
    assert [incident.severity for incident in hoster.log.incidents] == ["critical"] * 2


def test_later_held_withdrawal_pages():
    held_lb = website(NEW, A, B, IP_C, max_withdraw=0.0)
    hoster = Hoster(website(OLD, A, B, IP_C), held_lb, guard=GuardSettings(1.0))
    hoster.break_old_website().collect_incidents(30)
    hoster.vote(NEW, "down", (A,))
    assert hoster.collect_incidents(15) == [f"firing withdrawal held ({NEW})"]
    assert len(hoster.log.incidents) == 2


def test_later_warning_is_sent():
    hoster = Hoster(website(OLD, A, B), website(NEW, A, B), warn_below=2).break_old_website()
    hoster.collect_incidents(30)
    hoster.vote(NEW, "down", (A,))
    (message,) = hoster.collect_incidents(70)
    assert message.startswith("firing endpoint failure")


@pytest.mark.parametrize("first_failures", [(A6,), (A, B)], ids=["held", "family-down"])
def test_name_that_a_page_has_reported_as_less_than_down_pages_when_it_goes_down(first_failures):
    addresses = (A, B, A6, B6)
    new_lb = website(NEW, *addresses, max_withdraw=0.0 if first_failures == (A6,) else 1.0)
    hoster = Hoster(website(OLD, *addresses), new_lb, guard=GuardSettings(1.0))
    hoster.vote(OLD, "down")
    hoster.vote(NEW, "down", first_failures)
    assert len(hoster.collect_incidents(40)) == 1
    assert NEW in {alert.key.name for alert in hoster.log.incidents[0].problems}
    hoster.vote(NEW, "down")
    assert hoster.collect_incidents(15) == [f"firing outage ({NEW})"]


def test_old_page_for_a_held_withdrawal_is_not_worsened_by_another_name():
    held_lb = website(OLD, A, B, IP_C, max_withdraw=0.0)
    hoster = Hoster(held_lb, website(NEW, A), guard=GuardSettings(1.0))
    hoster.vote(OLD, "down", (A,))
    assert hoster.collect_incidents(40) == [f"firing withdrawal held ({OLD})"]
    hoster.vote(NEW, "down")
    assert hoster.collect_incidents(15) == [f"firing outage ({NEW})"]
    assert [incident.has_worsened for incident in hoster.log.incidents] == [False, False]


def test_old_page_that_worsens_takes_in_the_names_that_go_down_with_its_own():
    held_lb = website(OLD, A, B, max_withdraw=0.0)
    hoster = Hoster(held_lb, website(NEW, A, B), guard=GuardSettings(1.0))
    hoster.sim.vote_all({A: "down"})
    assert hoster.collect_incidents(60) == [f"firing withdrawal held ({OLD})"]
    hoster.sim.vote_all("down")
    assert hoster.collect_incidents(15) == [f"firing outage ({NEW} and {OLD})"]
    assert [incident.has_worsened for incident in hoster.log.incidents] == [True]


@pytest.mark.parametrize("other_vote", ["up", "down"])
def test_blocked_failover_does_not_join_an_outage_that_has_ended(other_vote):
    hoster = Hoster(website(OLD, A, B), website(NEW, A, B))
    hoster.sim.vote_all("down")
    assert len(hoster.collect_incidents(HOLD_DOWN_S)) == 1
    hoster.vote(OLD, other_vote)
    hoster.vote(NEW, "up")
    assert hoster.collect_incidents(5) == []
    hoster.vote(NEW, "unknown")
    assert f"firing failover blocked ({NEW})" in hoster.collect_incidents(90)


def go_down_briefly(hoster, name, times):
    """Return the messages during outages that are too brief for a page of their own."""
    messages = []
    for _ in range(times):
        for vote, seconds in (("down", 2), ("up", 4)):
            hoster.vote(name, vote)
            messages += hoster.collect_incidents(seconds)
    return messages


@pytest.mark.parametrize(("first_delay_s", "pages"), [(5, False), (30, True)])
def test_page_for_repeated_outages_takes_in_a_name_whose_own_began_with_them(first_delay_s, pages):
    hoster = Hoster(website(OLD, A, B), website(NEW, A, B))
    assert go_down_briefly(hoster, OLD, times=3) == [f"firing repeated outages ({OLD})"]
    hoster.collect_incidents(first_delay_s)
    messages = go_down_briefly(hoster, NEW, times=1) + hoster.collect_incidents(60)
    messages += go_down_briefly(hoster, NEW, times=2)
    assert messages == [f"firing repeated outages ({NEW})"] * pages


def test_overload_that_keeps_spreading_is_one_page():
    hoster = Hoster(*(website(name, A, B) for name in (OLD, NEW, THIRD)))
    assert len(go_down_briefly(hoster, OLD, times=3)) == 1
    messages = go_down_briefly(hoster, NEW, times=1) + hoster.collect_incidents(60)
    messages += go_down_briefly(hoster, THIRD, times=1) + go_down_briefly(hoster, NEW, times=2)
    messages += hoster.collect_incidents(60) + go_down_briefly(hoster, THIRD, times=2)
    assert messages == []


def test_website_that_keeps_going_down_does_not_hide_an_outage():
    hoster = Hoster(website(OLD, A, B), website(NEW, A, B))
    go_down_briefly(hoster, NEW, times=1)
    assert len(go_down_briefly(hoster, OLD, times=8)) == 1
    hoster.sim.vote_all("down")
    assert hoster.collect_incidents(15) == [f"firing outage ({NEW})"]


def test_broken_website_does_not_hide_repeated_outages_that_began_with_it():
    hoster = Hoster(website(OLD, A, B), website(NEW, A, B))
    go_down_briefly(hoster, NEW, times=1)
    hoster.break_old_website().collect_incidents(60)
    assert go_down_briefly(hoster, NEW, times=2) == [f"firing repeated outages ({NEW})"]


@pytest.mark.parametrize(("delay_s", "incident_count"), [(5, 1), (30, 2)])
def test_outage_worsens_a_recent_page_about_the_unknown_health_of_its_name(delay_s, incident_count):
    hoster = Hoster(website(OLD, A, B), website(NEW, A, IP_C))
    hoster.sim.vote_all("unknown")
    assert hoster.collect_incidents(70)[-1].startswith("firing failover blocked")
    hoster.collect_incidents(delay_s)
    hoster.sim.vote_all("down")
    assert hoster.collect_incidents(15) == [f"firing outage ({NEW} and {OLD})"]
    assert sum(one.severity == "critical" for one in hoster.log.incidents) == incident_count
