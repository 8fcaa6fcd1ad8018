"""A name that only the leader has adds no incident to those of its causes, and loses no page."""

from collections.abc import Mapping
from dataclasses import replace
from functools import partial

import pytest

from dnslb.api.alert_kinds import Kind
from dnslb.decide.events_and_actions import ReportArrived, SettingsChanged
from dnslb.incidents.incident_log import IncidentLog
from dnslb.incidents.problems import problems_by_key
from dnslb.incidents.recovery import STARTUP_GRACE_S
from dnslb.incidents.resolution import unresolved_reason
from dnslb.incidents.root_causes import link_to_root_causes
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.views.status import StatusAlert
from dnslb.model.votes.health import LACKS_CHECK, Report
from tests.decide.controller_sim import VOTE_BY_NAME, ControllerSim, make_balancer, settings

pytestmark = pytest.mark.slow

WWW, EXTRA = "www.example.org", "extra.example.org"
A, B, IPV6 = "192.0.2.1", "192.0.2.2", "2001:db8::1"
PEERS = ["a2", "a3"]
MISMATCHES = [StatusAlert.new("warning", Kind.CONFIG_DIFFERS, p, "differs", "") for p in PEERS]


def page_url(address: str) -> str:
    return f"http://[{address}]:80/" if ":" in address else f"http://{address}:80/"


def extra_balancer(*addresses: str) -> LoadBalancer:
    """Return a name with a port check and a page check for each address."""
    return make_balancer(EXTRA, *addresses, *map(page_url, addresses))


class Rollout(ControllerSim):
    """A healthy installation whose followers have just lost all page checks."""

    def __init__(self, *balancers: LoadBalancer, earlier_vote: str = "up") -> None:
        super().__init__(settings(*balancers))
        self._lacking_agents: list[str] = []
        self._votes: dict[str, str] = {}
        self.start().vote_all({})
        self.wait(70)
        self.vote_all(earlier_vote)
        self._lacking_agents = PEERS
        self.vote_all({})
        self._incidents = IncidentLog((), self.now.advanced_by(-STARTUP_GRACE_S))

    def vote(self, agent: str, votes: Mapping[str, str] | str, **_: object) -> None:
        """Report on the checks that ``agent`` has. A vote for a URL overrides its address's."""
        monitors = self.status.monitors.monitors
        self._votes |= {m.host: votes for m in monitors} if isinstance(votes, str) else votes
        states = [self._votes.get(m.url, self._votes.get(m.host, "up")) for m in monitors]
        reasons = {}
        for index, monitor in enumerate(monitors):
            if agent in self._lacking_agents and monitor.protocol == "http":
                states[index] = "unknown"
                reasons[index] = LACKS_CHECK
        self._votes_by_agent.setdefault(agent, {})  # `wait` repeats the reports of these agents.
        vote_bytes = bytes(VOTE_BY_NAME[state] for state in states)
        report = Report(agent, self.status.monitors, vote_bytes, self.now.mono, self.now.wall)
        self.feed(ReportArrived(replace(report, reasons=reasons, complete=not reasons)))

    def messages(self, seconds: int, severity: str = "critical") -> list[str]:
        """Return the state and kind of each message of that severity within ``seconds``."""
        messages = []
        for second in range(seconds):
            if second % 20 == 0:
                self.vote_all({})
            self.wait(1)
            alerts = link_to_root_causes([*self.status.attention, *MISMATCHES], self.status.zones)
            status = replace(self.status, attention=tuple(alerts))
            is_unknown = partial(unresolved_reason, status)
            self._incidents.update(problems_by_key(status), self.now, is_unknown=is_unknown)
            for message in list(self._incidents.due_messages(self.now)):
                self._incidents.record_delivery(message, self.now)
                if message.incident.severity == severity:
                    messages.append(f"{message.state} {message.incident.kind}")
        return messages


def after_port_failure() -> Rollout:
    rollout = Rollout(extra_balancer(A))
    rollout.vote_all({A: "down"})
    rollout.wait(5)
    return rollout


def test_failure_ends_when_the_failed_checks_pass_and_the_leader_sees_the_page():
    rollout = after_port_failure()
    rollout.vote_all({A: "up"})
    assert rollout.messages(90) == []
    endpoints = rollout.status.loadbalancers[EXTRA].endpoints
    assert not any("last seen down" in endpoint.reason for endpoint in endpoints)


@pytest.mark.parametrize(
    ("change", "pages"),
    [
        pytest.param({"interval_s": 2.0}, [], id="the same check at another interval"),
        pytest.param({"port": 81}, ["firing failover-blocked"], id="another check"),
    ],
)
def test_failure_ends_after_a_reload_only_if_the_same_check_passes(change: dict, pages: list[str]):
    rollout = after_port_failure()
    port_check, page_check = extra_balancer(A).endpoints
    port_check = replace(port_check, monitor=replace(port_check.monitor, **change))
    rollout.feed(SettingsChanged(settings(make_balancer(EXTRA, port_check, page_check))))
    rollout.vote_all({A: "up"})
    assert rollout.messages(90) == pages


@pytest.mark.parametrize("vote", ["down", "unknown"])
def test_failure_keeps_its_deadline_unless_the_leader_sees_the_page(vote: str):
    rollout = after_port_failure()
    rollout.vote_all({A: "up", page_url(A): vote})
    assert rollout.messages(45) == ["firing failover-blocked"]


def test_page_for_unknown_health_explains_the_check_that_is_unknown():
    rollout = after_port_failure()
    rollout.vote_all({A: "up"})
    rollout.wait(5)
    rollout.vote_all({page_url(A): "down"})
    assert rollout.messages(90) == ["firing failover-blocked"]
    (alert,) = (a for a in rollout.status.attention if a.kind == Kind.FAILOVER_BLOCKED)
    _, page_check = rollout.status.loadbalancers[EXTRA].endpoints
    assert alert.sentence.endswith(f"would go unnoticed: {page_check.reason}")


def test_leader_alone_cannot_end_the_failure_of_a_page_that_a_majority_saw():
    rollout = Rollout(extra_balancer(A), earlier_vote="down")
    rollout.wait(5)
    rollout.vote_all({A: "up"})
    assert rollout.messages(45) == ["firing failover-blocked"]


@pytest.mark.parametrize("addresses", [(A, B), (A, B, IPV6)])
def test_name_joins_the_page_for_an_outage_of_all_its_servers(addresses: tuple[str, ...]):
    rollout = Rollout(
        make_balancer(WWW, *addresses), make_balancer(EXTRA, *map(page_url, addresses))
    )
    rollout.vote_all({A: "down", B: "down"})
    assert rollout.messages(90) == ["firing outage"]
    assert "failover-blocked" in rollout.alert_kinds()
    # The page stays open for as long as either name fails.
    rollout.vote_all({A: "up", B: "up", page_url(A): "down"})
    assert rollout.messages(90) == []


def test_name_does_not_join_an_old_page_about_its_servers():
    rollout = Rollout(make_balancer(WWW, A, B), make_balancer(EXTRA, page_url(A), page_url(B)))
    rollout.vote_all({A: "down", B: "down", page_url(A): "up", page_url(B): "up"})
    assert rollout.messages(70) == ["firing outage"]
    rollout.vote_all({page_url(A): "down", page_url(B): "down"})
    assert rollout.messages(90) == ["firing failover-blocked"]


@pytest.mark.parametrize(
    ("www_addresses", "extra_addresses", "votes"),
    [
        pytest.param((A, B), (A, B), {B: "down", page_url(B): "up"}, id="one server works for it"),
        pytest.param((A,), (A, B), {B: "down"}, id="a further server fails"),
        pytest.param((A, IPV6), (A, IPV6), {page_url(IPV6): "down"}, id="its IPv6 fails too"),
        pytest.param((A, IPV6), (A,), {}, id="it has no IPv6"),
    ],
)
def test_name_pages_by_itself_if_the_outage_does_not_explain_it(
    www_addresses: tuple[str, ...], extra_addresses: tuple[str, ...], votes: dict[str, str]
):
    extra = make_balancer(EXTRA, *map(page_url, extra_addresses))
    rollout = Rollout(make_balancer(WWW, *www_addresses), extra)
    rollout.vote_all({A: "down", **votes})
    assert rollout.messages(90) == ["firing outage", "firing failover-blocked"]


def test_unknown_health_is_part_of_the_mismatch_and_a_later_failure_still_pages():
    rollout = Rollout(extra_balancer(A, B))
    assert rollout.messages(70, "warning") == ["firing config-differs"]
    rollout.vote_all({page_url(A): "down"})
    assert rollout.messages(75) == ["firing failover-blocked"]


def test_mismatch_does_not_explain_unknown_checks_that_all_members_have():
    sim = Rollout(make_balancer(WWW, A), make_balancer(EXTRA, B))
    sim.vote_all({A: "unknown"})
    sim.wait(30)
    alerts = link_to_root_causes([*sim.status.attention, MISMATCHES[0]], sim.status.zones)
    assert [alert.part_of for alert in alerts if alert.kind == Kind.UNKNOWN] == [None]
