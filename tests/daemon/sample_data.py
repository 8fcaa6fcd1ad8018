"""Sample values for the daemon's tests: a plan, a lease, a report and an event collector."""

from dnslb.decide.controller import Controller
from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.current_time import Now
from dnslb.model.dns.records import Plan, RRset, RRsetChange, RRsetKey
from dnslb.model.election.lease import FencingToken, Lease
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import ControllerStatus
from dnslb.model.votes.health import Report

ZONE = "example.org"


def make_change(name: str = "www.example.org", *addresses: str) -> RRsetChange:
    key = RRsetKey(name, "A")
    return RRsetChange(
        key, None, RRset(key, 60, addresses or ("192.0.2.1",)), "for a test", "health"
    )


def plan(*changes: RRsetChange, term: int = 0, zone: str = ZONE, basis: object = None) -> Plan:
    return Plan(zone, changes or (make_change(),), term, basis)


def lease(term: int = 0, nonce: str = "n1", until_boot: float = float("inf")) -> Lease:
    return Lease("here", FencingToken("owner", 1, term, nonce), until_boot)


def report(agent: str, at_mono: float, age_s: float = 0.0) -> Report:
    return Report(agent, MonitorList(), b"", at_mono, 0.0, age_s=age_s)


def empty_status() -> ControllerStatus:
    controller = Controller()
    controller.step(SettingsChanged(Settings()), Now(0, 0, 0))
    assert controller.status is not None
    return controller.status
