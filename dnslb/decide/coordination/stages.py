"""Builds the stages that the controller shares with the classes of this package."""

from dnslb.decide.changes.plan import Planner
from dnslb.decide.check_detection import CheckDetector
from dnslb.decide.events_and_actions import Action
from dnslb.decide.guard.startup_gate import StartupGate
from dnslb.decide.health.votes import AgentTracker
from dnslb.decide.selection.balancer_set import BalancerSet
from dnslb.decide.state.discovered import DiscoveryTracker
from dnslb.decide.state.store_client import StoreClient
from dnslb.decide.status.balancer_views import BalancerPresenter
from dnslb.decide.status.change_history import ChangeHistory
from dnslb.decide.status.pass_log import PassLog
from dnslb.decide.status.plan_text import describe_reason, explain_update
from dnslb.decide.status.write_log import WriteLogger
from dnslb.decide.writes.ownership_after_migration import RelocatedOwnershipResolver
from dnslb.decide.writes.write_dispatch import WriteDispatcher
from dnslb.decide.zones.contested_names import ContestedNames
from dnslb.decide.zones.registry import ZoneRegistry


class Stages:
    """The stages from votes to writes, with their memory and their log."""

    def __init__(self) -> None:
        self.actions: list[Action] = []
        """The actions of the current pass. The list is shared, so it must never be replaced."""
        self.discovery = DiscoveryTracker()
        self.agents = AgentTracker()
        self.zones = zones = ZoneRegistry()
        self.check_detector = CheckDetector(zones.may_be_proxied)
        self.contested = ContestedNames(zones)
        self.store = store = StoreClient()
        self.gate = StartupGate()
        self.log = PassLog()
        presenter = BalancerPresenter(zones, store, self.log)
        self.balancers = BalancerSet(self.agents, zones, store, presenter)
        self.history = ChangeHistory(self.balancers.failure_duration_s, zones.replica_cache_s)
        self.write_log = log = WriteLogger(self.log, self.history, self.balancers)
        planner = Planner(describe_reason, explain_update)
        self.writer = WriteDispatcher(zones, store, self.balancers, planner, self.history, log)
        self.relocation = RelocatedOwnershipResolver(zones, store, log)
