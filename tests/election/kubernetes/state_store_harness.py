"""Lease holders and their state stores on one set of objects, without an elector."""

import math
from dataclasses import dataclass, field

import trio

from dnslb.election.kubernetes.state_store import KubernetesStateStore
from dnslb.model.election.lease import FencingToken, Lease
from dnslb.model.views.status import Severity
from tests.doubles.kubernetes_api.direct import DirectObjectClient
from tests.doubles.kubernetes_api.kinds import LEASES, RequestRefused
from tests.doubles.kubernetes_api.objects import ObjectStore
from tests.fake_clock import FakeClock

NAME, NAMESPACE = "dnslb", "dns"


@dataclass
class FakeAlerts:
    active_alerts_by_kind: dict[str, tuple[Severity, str]] = field(default_factory=dict)
    next_steps_by_kind: dict[str, str] = field(default_factory=dict)
    raised_alerts: list[tuple[Severity, str]] = field(default_factory=list)
    raised_event: trio.Event = field(default_factory=trio.Event)
    """Set by the first alert."""

    def put(
        self, severity: Severity, kind: str, subject: str, sentence: str, next_step: str, facts=None
    ) -> None:
        self.active_alerts_by_kind[kind] = (severity, sentence)
        self.next_steps_by_kind[kind] = next_step
        self.raised_alerts.append((severity, kind))
        self.raised_event.set()

    def clear(self, kind: str, subject: str | None = None) -> None:
        self.active_alerts_by_kind.pop(kind, None)


class LeaseHolder:
    """One instance: holds the Lease from `take_lease` to `lose_lease`."""

    def __init__(self, harness: ConfigMapStoreHarness, name: str) -> None:
        self.harness = harness
        self.name = name
        self.alerts = FakeAlerts()
        self.api_client = DirectObjectClient(harness.objects)
        self.lease: Lease | None = None
        self.store = KubernetesStateStore(
            self.api_client,
            NAMESPACE,
            NAME,
            harness.clock,
            self.alerts,
            lambda: self.lease,
            self.look_up_newest_epoch,
            hand_over=self._hand_over,
        )
        self.handover_count = 0
        self.epoch = self.epoch_lookup_count = 0

    async def take_lease(self, *, for_s: float = math.inf) -> None:
        harness = self.harness
        harness.term += 1
        term = harness.term
        self.epoch = await self.store.begin_term(harness.give_lease(self.name), term, self.name)
        token = FencingToken("ours", self.epoch, term, self.name)
        self.lease = Lease(self.name, token, harness.clock.now().boot + for_s)

    async def look_up_newest_epoch(self) -> int:
        self.epoch_lookup_count += 1
        return self.harness.newest_epoch

    async def _hand_over(self, reason: str) -> None:
        self.handover_count += 1
        self.lose_lease()

    def lose_lease(self) -> None:
        self.lease = None
        self.store.end_term()


class ConfigMapStoreHarness:
    def __init__(self) -> None:
        self.objects = ObjectStore()
        self.clock = FakeClock()
        self.term = self.newest_epoch = 0
        self.holders: list[LeaseHolder] = []

    def give_lease(self, name: str) -> str:
        """Write the Lease as the elector of ``name`` would in the current term; return its uid."""
        spec = {"holderIdentity": f"pod_{name}", "leaseTransitions": self.term}
        try:
            lease = self.objects.get(LEASES, NAMESPACE, NAME)
        except RequestRefused:
            new_lease = {"kind": "Lease", "apiVersion": "coordination.k8s.io/v1"}
            lease = self.objects.create(
                LEASES, NAMESPACE, new_lease | {"metadata": {"name": NAME}}, 0
            )
        self.objects.replace(LEASES, NAMESPACE, NAME, lease | {"spec": spec}, 0)
        return str(lease["metadata"]["uid"])

    def add_holder(self, name: str) -> LeaseHolder:
        self.holders.append(LeaseHolder(self, name))
        return self.holders[-1]


async def wait_until_tasks_blocked() -> None:
    """Wait on the mock clock until all tasks are blocked."""
    await trio.testing.wait_all_tasks_blocked()
