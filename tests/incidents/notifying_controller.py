"""Turns the controller's real alerts into incidents and messages about failovers."""

from dataclasses import replace
from functools import partial

from dnslb.daemon.notify.delivery import build_payload
from dnslb.daemon.notify.failover_detector import FailoverDetector
from dnslb.daemon.notify.failovers import FailoverBatch
from dnslb.daemon.reported_passes import ReportedPasses
from dnslb.incidents.incident_log import IncidentLog
from dnslb.incidents.problems import problems_by_key
from dnslb.incidents.recovery import STARTUP_GRACE_S
from dnslb.incidents.resolution import unresolved_reason
from dnslb.incidents.root_causes import link_to_root_causes
from dnslb.incidents.website_results import WebsiteResults
from tests.decide.controller_sim import ControllerSim, settings


class NotifyingController:
    """A healthy installation whose messages are collected once a second."""

    def __init__(self, *balancers, zones=("example.org",), **options) -> None:
        self.sim = sim = ControllerSim(settings(*balancers, **options), zones).start()
        sim.vote_all("up")
        sim.wait(70)
        self.log = IncidentLog((), sim.now.advanced_by(-STARTUP_GRACE_S))
        self.passes = ReportedPasses()
        self.failover_detector = FailoverDetector()
        self.failover_batch = FailoverBatch(is_for_program=True)
        self.failover_payloads = []

    def collect_incidents(self, seconds, should_deliver=True):
        """Return the state and title of each incident's message within ``seconds``."""
        sim, messages = self.sim, []
        for second in range(round(seconds)):
            if second % 30 == 0:
                sim.vote_all({})
            sim.wait(1)
            messages += self.sample(should_deliver)
        return messages

    def sample(self, should_deliver=True):
        """Update the incidents once, and return the state and title of each due message."""
        sim = self.sim
        alerts = link_to_root_causes(sim.status.attention, sim.status.zones)
        status = replace(sim.status, attention=tuple(alerts))
        is_unknown = partial(unresolved_reason, status)
        results = WebsiteResults(
            status.loadbalancers, {}, partial(self.passes.result, now_mono=sim.now.mono)
        )
        self.log.update(problems_by_key(status), sim.now, is_unknown=is_unknown, results=results)
        notifications = list(self.log.due_messages(sim.now)) if should_deliver else []
        for notification in notifications:
            self.log.record_delivery(notification, sim.now)
        return [f"{message.state} {message.incident.title}" for message in notifications]

    def watch(self, seconds):
        """Return the summary of each message about failovers within ``seconds``."""
        messages = []
        self.sim.vote_all({})
        for _ in range(round(seconds)):
            detector = self.failover_detector
            for failover in detector.observe(self.sim.status) + detector.poll(self.sim.now):
                self.failover_batch.add(failover)
            self.sim.wait(1)
            if notification := self.failover_batch.due_message(self.sim.now, self.sim.status, ()):
                self.failover_payloads.append(build_payload(notification, "one", 0.0))
                messages.append(self.failover_payloads[-1]["summary"])
                self.failover_batch.finish_message(self.sim.now)
        return messages
