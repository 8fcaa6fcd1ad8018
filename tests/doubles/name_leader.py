"""A leader's discovery of names, with a store and a resolver that the test controls."""

from contextlib import asynccontextmanager

import trio

from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.discovery.endpoints import EndpointDiscovery
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.state.decision_settings import Settings
from dnslb.net.clock import Clock
from dnslb.net.dns.name_watcher import LookupFailed, LookupResult
from tests.decide.controller_sim import ControllerSim, settings
from tests.patience import WAIT_TIMEOUT_S


class NameDiscoveryHarness:
    def __init__(self, tables, kubeconfig=None):
        self._alerts = ActiveAlerts(lambda: 0.0, lambda: None)
        self._status = ControllerSim(settings()).start().status
        self.discovery = EndpointDiscovery(
            Clock(),
            self._alerts,
            self._on_discovered,
            lambda: self,
            lambda name: self.down_addresses_by_name.get(name, ()),
            kubeconfig=kubeconfig,
        )
        self.configure(*tables)
        self.reports = []
        self.stored = Discovered()
        self.down_addresses_by_name = {}
        self.stores_reports = True
        # The addresses of each host name. A string fails the lookup, and None never returns.
        self.lookup_results_by_host = {}

    def configure(self, *tables):
        self.discovery.configure(Settings((), name_tables=tables))

    async def find_addresses(self, name):
        lookup_result = self.lookup_results_by_host.get(name, "does not exist")
        if lookup_result is None:
            await trio.sleep_forever()
        if isinstance(lookup_result, str):
            raise LookupFailed(lookup_result)
        return LookupResult(lookup_result, 5.0)

    def _on_discovered(self, discoveries, *_):
        if discoveries:
            self.reports.append(discoveries)
            if self.stores_reports:
                self.store(discoveries)

    def store(self, discoveries):
        self.stored = (self.stored | discoveries).without_empty_rows()
        self.discovery.use_stored(self.stored)

    def declarations(self, label):
        declarations_by_label = {
            name.partition(".")[0]: entries for name, entries in self.stored.declarations.items()
        }
        return declarations_by_label.get(label, ())

    @property
    def addresses_by_label(self):
        """The stored addresses, by the first label of each name."""
        return {
            name.partition(".")[0]: sorted(t.host for entry in entries for t in entry.targets)
            for name, entries in self.stored.declarations.items()
        }

    def alert_texts(self, kind=""):
        alerts = self._alerts.merge_into(self._status).attention
        kinds = [kind] if kind else ["endpoints-from", "declaration-refused"]
        return [f"{alert.sentence} | {alert.next}" for alert in alerts if alert.kind in kinds]

    async def wait_until(self, condition):
        with trio.move_on_after(WAIT_TIMEOUT_S):
            while not condition():  # noqa: ASYNC110 - the conditions have no event
                await trio.sleep(0.05)
        assert condition(), (self.addresses_by_label, self.alert_texts())

    @asynccontextmanager
    async def run_as_leader(self):
        self.discovery.set_leading(True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.discovery.run)
            yield self
            nursery.cancel_scope.cancel()
