"""Names that the checks find late join their servers' page, unless they have passed since."""

from dataclasses import replace

import pytest

from dnslb.daemon.notify.delivery import build_payload
from dnslb.daemon.reported_passes import ReportedPasses
from dnslb.decide.events_and_actions import ReportArrived
from dnslb.incidents import failing_servers
from dnslb.incidents.incident_log import IncidentLog
from dnslb.incidents.website_results import WebsiteResults
from dnslb.model.balancers.auto_checks.check_sets import checks_before_detection
from dnslb.model.balancers.auto_checks.endpoints import template_endpoint
from dnslb.model.balancers.loadbalancer import LoadBalancer, Policy
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.votes.health import DOWN, UNKNOWN, UP, Report
from tests.decide.controller_sim import ControllerSim
from tests.incidents.notifying_controller import NotifyingController

pytestmark = pytest.mark.slow

A, B = "192.0.2.1", "192.0.2.2"
NAMES = [f"s{number:02}.example.org" for number in range(30)]
LATE, STATIC = NAMES[-1], NAMES[-2]
INTERVAL_S = 320
MOST_FAIL = f"Most websites that were checked on {A} and {B} since this outage began are failing."
BAD_GATEWAY = Reason("status", status=502)

with_and_without_passes = pytest.mark.parametrize("report_passes", [True, False])
with_each_handover = pytest.mark.parametrize("handover", ["stay", "change_leader", "restart"])


def website(name, interval_s, addresses=(A, B)):
    servers = [template_endpoint(name, address, interval_s=interval_s) for address in addresses]
    checks = checks_before_detection(servers)
    return LoadBalancer(name, checks.checks, Policy(), visits=checks)


class Hoster(NotifyingController):
    """Two servers with 30 websites, each of which is checked only when a test says so.

    Unless the agents ``report_passes``, the instance knows only the majority's states.
    """

    def __init__(self, report_passes=True, interval_s=INTERVAL_S, late_addresses=(A, B)):
        websites = (website(name, interval_s) for name in NAMES if name != LATE)
        super().__init__(*websites, website(LATE, interval_s, late_addresses))
        self.report_passes = report_passes
        self.votes = dict.fromkeys(NAMES, UP)
        self.unreported_passes = {}
        self.pages = []
        self.check(NAMES, UP, every_s=0)
        self.wait(15)

    def check(self, names, vote, every_s=1):
        for name in names:
            if vote == UP:
                self.unreported_passes[name] = self.sim.now.mono
            self.votes[name] = vote
            self.wait(every_s)

    def wait(self, seconds):
        for _ in range(seconds):
            self._report()
            self.sim.wait(1, keep_fresh=False)
            self.sample(should_deliver=False)
            for message in list(self.log.due_messages(self.sim.now)):
                self.log.record_delivery(message, self.sim.now)
                if (message.state, message.incident.severity) == ("firing", "critical"):
                    self.pages.append(build_payload(message, "one", self.sim.now.wall))

    def _report(self):
        monitors, now = self.sim.status.monitors, self.sim.now
        votes = bytes(self.votes.get(monitor.host_header, UP) for monitor in monitors.monitors)
        reasons = {index: BAD_GATEWAY for index, vote in enumerate(votes) if vote == DOWN}
        # The checks of the ports have no name, and always pass.
        passes, self.unreported_passes = self.unreported_passes | {None: now.mono}, {}
        ages_s = {
            index: now.mono - passes[monitor.host_header]
            for index, monitor in enumerate(monitors.monitors)
            if monitor.host_header in passes
        }
        for agent in self.sim.settings.agents:
            report = Report(agent, monitors, votes, now.mono, now.wall, reasons)
            if self.report_passes:
                self.passes.add_report(replace(report, pass_ages_s=ages_s))
            self.sim.feed(ReportArrived(report))

    def report_cut_off_agent(self):
        """Add a report of an agent that lists passes, but whose checks all fail."""
        monitors, now = self.sim.status.monitors, self.sim.now
        votes = bytes([DOWN] * len(monitors))
        self.passes.add_report(Report("cut", monitors, votes, now.mono, now.wall, pass_ages_s={}))

    def fail_database(self):
        self.check(NAMES[:12], DOWN)
        assert self.page_count == 1
        return self

    @property
    def page_count(self):
        """Return how often a pager that deduplicates by id has rung."""
        return len({(page["id"], page["worsened"]) for page in self.pages})

    def pages_for(self, name):
        """Return whether a name opens another incident when it fails."""
        old_count = self.page_count
        self.check([name], DOWN, every_s=12)
        return self.page_count > old_count

    def stay(self):
        pass

    def change_leader(self):
        self.log = IncidentLog(self.log.incidents, self.sim.now)

    def restart(self):
        old = self.sim
        self.sim = ControllerSim(old.settings, records=old.records, state=old.state, now=old.now)
        self.sim.start()
        self.change_leader()
        self.passes = ReportedPasses()
        if self.report_passes:
            self.votes = dict.fromkeys(NAMES, UNKNOWN)
        self.wait(2)


@with_and_without_passes
@with_each_handover
def test_name_that_is_found_minutes_later_joins_the_page(report_passes, handover):
    hoster = Hoster(report_passes).fail_database()
    assert MOST_FAIL in hoster.pages[0]["text"]
    hoster.wait(150)
    getattr(hoster, handover)()
    hoster.check(reversed(NAMES), DOWN)
    hoster.wait(12)
    assert len(hoster.pages) == 1
    (incident,) = (one for one in hoster.log.incidents if one.severity == "critical")
    assert {alert.subject for alert in incident.problems} == set(NAMES)


@with_each_handover
def test_name_that_has_passed_since_the_page_pages_again(handover):
    hoster = Hoster().fail_database()
    hoster.check([STATIC], UP, every_s=25)
    getattr(hoster, handover)()
    assert not hoster.pages_for(LATE)
    assert hoster.pages_for(STATIC)
    assert hoster.pages[-1]["title"] == f"outage ({STATIC})"


def test_name_that_also_fails_on_another_server_pages_again():
    hoster = Hoster(late_addresses=(A, B, "192.0.2.3")).fail_database()
    hoster.change_leader()
    assert hoster.pages_for(LATE)


def test_pass_that_only_the_new_leader_has_seen_counts():
    hoster = Hoster().fail_database()
    hoster.wait(25)
    hoster.check([STATIC], UP, every_s=0)
    hoster.change_leader()
    assert hoster.pages_for(STATIC)


@pytest.mark.parametrize("checks", ["Go agents", "cut off", "reliable"])
def test_name_that_stays_up_for_an_interval_has_passed_unless_reports_show_otherwise(checks):
    hoster = Hoster(report_passes=checks == "reliable", interval_s=40).fail_database()
    if checks == "cut off":
        hoster.report_cut_off_agent()
    hoster.wait(55)
    if checks == "cut off":
        hoster.report_cut_off_agent()
    hoster.wait(10)
    assert hoster.pages_for(LATE) is (checks != "reliable")


def test_name_that_has_recovered_and_left_the_incident_pages_again():
    hoster = Hoster(report_passes=False).fail_database()
    hoster.check(NAMES[:1], UP, every_s=90)
    assert hoster.pages_for(NAMES[0])


@with_and_without_passes
@pytest.mark.parametrize(("recovered_count", "pages"), [(9, False), (10, True)])
def test_failure_of_the_servers_ends_when_ten_names_recover(report_passes, recovered_count, pages):
    hoster = Hoster(report_passes).fail_database()
    hoster.check(NAMES[12:24], DOWN, every_s=12)
    hoster.check(NAMES[:recovered_count], UP, every_s=0)
    hoster.wait(15)
    assert hoster.pages_for(LATE) is pages


def test_failure_of_the_servers_ends_when_most_websites_turn_out_to_pass():
    hoster = Hoster().fail_database()
    hoster.check(NAMES[12:25], UP, every_s=11)
    assert hoster.pages_for(LATE)


def test_page_stops_taking_in_names_when_too_many_passes_would_be_stored(monkeypatch):
    monkeypatch.setattr(failing_servers, "PASSED_NAMES_MAX", 2)
    hoster = Hoster().fail_database()
    hoster.check(NAMES[12:15], UP, every_s=48)
    assert hoster.pages_for(LATE)


def test_page_stops_taking_in_names_when_the_wall_clock_is_set_back():
    hoster = Hoster().fail_database()
    hoster.wait(140)
    hoster.sim.now = hoster.sim.now._replace(wall=hoster.sim.now.wall - 3600)
    hoster.check([STATIC], UP)
    assert hoster.pages_for(STATIC)


@with_and_without_passes
def test_page_for_a_minority_of_websites_neither_claims_most_nor_hides_a_later_outage(
    report_passes,
):
    hoster = Hoster(report_passes)
    for broken, working in zip(NAMES[:10], NAMES[10:20], strict=True):
        hoster.check([broken], DOWN)
        hoster.check([working], UP)
    hoster.wait(140)
    assert hoster.pages_for(LATE)
    assert not any("Most websites" in page["text"] for page in hoster.pages)


def test_websites_that_were_broken_before_are_no_evidence():
    hoster = Hoster()
    hoster.check(NAMES[:6], DOWN, every_s=0)
    hoster.wait(160)
    hoster.check(NAMES[6:9], DOWN, every_s=5)
    assert ["Most websites" in page["text"] for page in hoster.pages] == [False, False]


def test_page_has_no_note_if_no_name_remains_to_be_found():
    hoster = Hoster()
    hoster.check(NAMES, DOWN, every_s=0)
    hoster.wait(15)
    assert ["Most websites" in page["text"] for page in hoster.pages] == [False]


def test_page_is_sent_again_with_its_id_if_the_evidence_comes_later():
    hoster = Hoster()
    hoster.check(NAMES[:10], DOWN, every_s=16)
    assert [MOST_FAIL in page["text"] for page in hoster.pages] == [False, True]
    assert not hoster.pages_for(LATE)
    assert hoster.page_count == 1


@pytest.mark.parametrize("has_passed", [False, True])
def test_page_for_one_website_briefly_takes_in_only_names_that_have_not_passed(has_passed):
    hoster = Hoster()
    assert hoster.pages_for(NAMES[0])
    hoster.check([LATE] * has_passed, UP)
    hoster.wait(60)
    assert hoster.pages_for(LATE) is has_passed


def test_websites_with_the_default_interval_share_one_check_per_second():
    views = Hoster().sim.status.loadbalancers
    views = {name: replace(view, config=website(name, 10)) for name, view in views.items()}
    assert WebsiteResults(views, {}).interval_s(LATE) == len(NAMES)


def after_ended_outage(report_passes=True, *, still_down=0, up_s=40):
    hoster = Hoster(report_passes)
    hoster.check(NAMES, DOWN, every_s=0)
    hoster.wait(30)
    hoster.check(NAMES[still_down:], UP, every_s=0)
    hoster.wait(up_s)
    assert hoster.page_count == 1
    return hoster


@with_and_without_passes
@pytest.mark.parametrize("still_down", [0, 8])
def test_name_that_recovers_and_then_fails_alone_pages_again(report_passes, still_down):
    hoster = after_ended_outage(report_passes, still_down=still_down)
    hoster.check([LATE], DOWN, every_s=25)
    assert [page["title"] for page in hoster.pages[1:]] == [f"outage ({LATE})"]
    hoster.wait(60)
    assert len(hoster.log.incidents) == 1 + bool(still_down)
    assert hoster.page_count == 2


@pytest.mark.parametrize("failed_s", [0, 10])
def test_name_that_fails_alone_pages_again_under_a_new_leader(failed_s):
    hoster = after_ended_outage()
    hoster.check([LATE], DOWN, every_s=failed_s)
    hoster.change_leader()
    hoster.wait(25)
    assert [page["title"] for page in hoster.pages[1:]] == [f"outage ({LATE})"]


@pytest.mark.parametrize(
    ("name_count", "failing_count", "up_s", "page_count"),
    [(2, 1, 10, 2), (1, 1, 40, 2), (2, 2, 40, 2), (12, 12, 40, 2), (1, 1, 10, 1), (12, 12, 10, 1)],
)
def test_second_outage_pages_at_any_size_unless_it_flaps(
    name_count, failing_count, up_s, page_count
):
    hoster = Hoster()
    hoster.check(NAMES[:name_count], DOWN, every_s=0)
    hoster.wait(30)
    hoster.check(NAMES[:name_count], UP, every_s=0)
    hoster.wait(up_s)
    hoster.check(NAMES[:failing_count], DOWN, every_s=0)
    hoster.wait(25)
    assert hoster.page_count == page_count


@pytest.mark.parametrize("found_count", [7, len(NAMES)])
@pytest.mark.parametrize(("up_s", "page_count"), [(15, 1), (40, 2)])
def test_outage_that_flaps_pages_again_only_after_a_stable_recovery(found_count, up_s, page_count):
    hoster = after_ended_outage(up_s=up_s)
    for down_s in (4, 30, 60):
        hoster.check(NAMES[:7], DOWN, every_s=2)
        hoster.check(NAMES[7:found_count], DOWN, every_s=0)
        hoster.wait(down_s)
        hoster.check(NAMES[1:found_count], UP, every_s=0)
        hoster.wait(5)
        hoster.check(NAMES[:1], UP)
        hoster.wait(20)
    assert hoster.page_count == page_count


def test_name_that_flaps_after_an_outage_pages_once_more_at_most():
    hoster = after_ended_outage()
    for _ in range(4):
        hoster.check([LATE], DOWN, every_s=30)
        hoster.check([LATE], UP, every_s=30)
    assert hoster.page_count == 2


def test_name_that_passes_once_during_an_outage_stays_in_its_page():
    hoster = Hoster().fail_database()
    hoster.check(NAMES[:1], UP, every_s=10)
    hoster.check(NAMES[:1], DOWN, every_s=5)
    hoster.check(NAMES[1:12], UP, every_s=8)
    assert hoster.page_count == 1
