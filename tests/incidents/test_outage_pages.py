"""When the controller's real outages page, and page again because a withdrawal is held."""

from dataclasses import replace

import pytest
from msgspec import UNSET

from dnslb.incidents.notification import Notification
from dnslb.incidents.problems import problems_by_key
from dnslb.incidents.receipts import SOLE_RECIPIENT, Recipient
from dnslb.incidents.tracker import IncidentTracker
from dnslb.model.state.decision_settings import GuardSettings
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.incidents.migrated_incidents import migrated

pytestmark = pytest.mark.slow

SERVERS = [f"192.0.2.{n}" for n in range(1, 5)]
FALLBACK = "192.0.2.9"


class Installation:
    """Six names on four servers, with the default guard."""

    def __init__(self, first_vote: str = "up", **policy: object) -> None:
        balancers = (make_balancer(f"s{n}.example.org", *SERVERS, **policy) for n in range(6))
        self.sim = ControllerSim(settings(*balancers, guard=GuardSettings()), ("example.org",))
        self.sim.start()
        self.recipient = SOLE_RECIPIENT
        self.keeps_state = False
        self.change_leader(())
        self.sim.vote_all(first_vote)
        if first_vote == "up":
            self.sim.wait(70)

    def change_leader(self, incidents) -> None:
        self.tracker = IncidentTracker(
            "example", lambda: None, self.sim.now, keeps_state=lambda: self.keeps_state
        )
        self.tracker.set_stored_incidents(incidents)

    def run(self, seconds: int) -> list[Notification]:
        sim, messages = self.sim, []
        sim.vote_all({})
        for _ in range(seconds):
            sim.wait(1)
            self.tracker.update(problems_by_key(sim.status), sim.now, is_leader=True, can_send=True)
            for log, message in list(self.tracker.due(sim.now, None, self.recipient)):
                self.tracker.record_delivery(log, message, sim.now)
                messages.append(message)
        return messages

    def page_and_then_hold(self) -> Notification:
        """Return the page for a total outage, after one server's recovery has led to a hold."""
        self.sim.vote_all("down")
        (page,) = self.run(30)
        self.sim.vote_all({SERVERS[0]: "up"})
        for _ in range(60):
            assert self.run(1) == []
            if "held-withdrawal" in self.sim.alert_kinds():
                return page
        pytest.fail("no withdrawal was held")


def test_database_restart_pages_only_the_second_time():
    installation = Installation()
    for page_count in (0, 1):
        installation.sim.vote_all("down")
        assert len(installation.run(20)) == page_count
        installation.sim.vote_all("up")
        assert installation.run(50) == []


def start_outage_with_hold(installation: Installation, held_s: int) -> None:
    """Fail all servers, the last one after the others' withdrawal was held for ``held_s``."""
    installation.sim.vote_all(dict.fromkeys(SERVERS[1:], "down"))
    assert installation.run(held_s) == []
    installation.sim.vote_all("down")
    assert installation.run(2) == []
    assert {"all-down", "held-withdrawal"} <= set(installation.sim.alert_kinds())


@pytest.mark.parametrize("held_s", [0, 5])
def test_short_outage_with_a_hold_pages_only_the_second_time(held_s):
    installation = Installation(when_all_down="fallback", fallback=(FALLBACK,))
    start_outage_with_hold(installation, held_s)
    assert installation.run(16) == []
    installation.sim.vote_all("up")
    assert installation.run(70) == []
    start_outage_with_hold(installation, held_s)
    assert len(installation.run(9)) == 1


@pytest.mark.parametrize("later_vote", ["down", "up"])
def test_hold_pages_when_the_outages_wait_is_over(later_vote):
    installation = Installation(when_all_down="fallback", fallback=(FALLBACK,))
    start_outage_with_hold(installation, 5)
    assert installation.run(12) == []
    installation.sim.vote_all({SERVERS[0]: later_vote})
    (page,) = installation.run(17)
    assert "dnslbctl approve" in page.alerts[0].next


@pytest.mark.parametrize(("keeps_state", "wait_s"), [(False, 10), (True, 25)])
def test_outage_that_predates_a_process_waits_only_if_the_wait_can_be_stored(keeps_state, wait_s):
    installation = Installation(first_vote="down")
    installation.keeps_state = keeps_state
    assert installation.run(wait_s - 2) == []
    assert len(installation.run(4)) == 1


@pytest.mark.parametrize("has_broken_receiver", [False, True])
def test_page_is_repeated_once_for_a_hold_that_lasts(has_broken_receiver):
    installation = Installation()
    if has_broken_receiver:
        installation.recipient = Recipient(0, frozenset({0, 1}))
    page = installation.page_and_then_hold()
    assert installation.run(8) == []
    (repeat,) = installation.run(60)
    assert repeat.incident.id == page.incident.id
    assert repeat.id != page.id
    assert "held for approval" in repeat.incident.summary
    assert "dnslbctl approve" in repeat.alerts[0].next


def test_page_is_not_repeated_for_a_brief_hold():
    installation = Installation()
    installation.page_and_then_hold()
    installation.sim.vote_all("up")
    assert installation.run(30) == []


@pytest.mark.parametrize("held_s", [5, 15])
def test_leader_change_neither_loses_nor_repeats_the_message_about_a_hold(held_s):
    installation = Installation()
    installation.page_and_then_hold()
    messages = installation.run(held_s)
    installation.change_leader(installation.tracker.cluster.incidents)
    assert len(messages + installation.run(30)) == 1


def test_page_that_opened_with_a_hold_is_not_repeated_even_after_an_upgrade():
    installation = Installation()
    installation.sim.vote_all(dict.fromkeys(SERVERS[1:], "down"))
    assert len(installation.run(30)) == 1
    (incident,) = installation.tracker.cluster.incidents
    installation.change_leader(migrated(replace(incident, has_named_hold=UNSET)))
    assert installation.run(30) == []
