"""The state survives what administrators do to the ConfigMap, on a real API server."""

import math
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import pytest
import trio

from dnslb.election.kubernetes.api_codec import ObjectKind
from dnslb.election.kubernetes.client import KubernetesClient
from dnslb.election.kubernetes.configmap_codec import JSON_KEY
from dnslb.election.kubernetes.error_advice import advice_for_error
from dnslb.election.kubernetes.state_store import STATE_ALERT_KIND, KubernetesStateStore
from dnslb.errors import KubernetesRefusal, StoreError
from dnslb.model.election.lease import FencingToken, Lease
from dnslb.model.state.stored_state import State
from dnslb.net.clock import Clock
from dnslb.net.kubernetes.session import make_connector
from tests.conformance.state_store import DRAIN, PAUSE, PublishedStates, running_store, state_after
from tests.election.kubernetes.state_store_harness import FakeAlerts
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.system.kubernetes.kube_namespace import KubeNamespace, KubeObject, shipped_rbac_rules

NAME = "dnslb"


class Replica:
    """A state store whose Lease the test writes, in place of an elector."""

    def __init__(self, kube_namespace: KubeNamespace, client: KubernetesClient, name: str) -> None:
        self.kube_namespace, self.name = kube_namespace, name
        self.alerts, self.published_states = FakeAlerts(), PublishedStates()
        self.lease: Lease | None = None
        self.log_lines: list[str] = []
        self.marker_epoch = 0
        self.store = KubernetesStateStore(
            client,
            kube_namespace.name,
            NAME,
            Clock(),
            self.alerts,
            lambda: self.lease,
            self._newest_epoch,
            record_event=lambda kind, message, **fields: self.log_lines.append(message),
        )

    async def _newest_epoch(self) -> int:
        return self.marker_epoch

    async def take_lease(self, term: int) -> int:
        """Take the Lease and claim the state; return the epoch."""
        epoch = await self.store.begin_term(
            assign_lease(self.kube_namespace, self.name, term), term, self.name
        )
        self.lease = Lease(self.name, FencingToken("ours", epoch, term, self.name), math.inf)
        return epoch


def assign_lease(kube_namespace: KubeNamespace, name: str, term: int) -> str:
    write_object = (
        kube_namespace.create if kube_namespace.get("Lease", NAME) is None else kube_namespace.patch
    )
    spec = {"holderIdentity": f"pod_{name}", "leaseTransitions": term}
    return write_object("Lease", NAME, spec=spec)["metadata"]["uid"]


@asynccontextmanager
async def running_replica(
    kube_namespace: KubeNamespace, name: str, rules: list[KubeObject] | None = None
) -> AsyncIterator[Replica]:
    client = KubernetesClient(kube_namespace.name, make_connector(kube_namespace.kubeconfig(rules)))
    new_replica = Replica(kube_namespace, client, name)
    async with running_store(new_replica.store) as new_replica.published_states:
        yield new_replica
    await client.aclose()


async def wait_until(condition: Callable[[], object]) -> None:
    with trio.fail_after(WAIT_TIMEOUT_S):
        while not condition():  # noqa: ASYNC110 - polls the API server and plain attributes
            await trio.sleep(0.01)


async def state_after_restart(kube_namespace: KubeNamespace) -> State:
    async with running_replica(kube_namespace, "restarted") as new_replica:
        return new_replica.published_states[0][0]


def read_configmap(kube_namespace: KubeNamespace) -> KubeObject:
    configmap = kube_namespace.get("ConfigMap", NAME)
    assert configmap is not None
    return configmap


def restore_configmap(kube_namespace: KubeNamespace, data: KubeObject) -> None:
    kube_namespace.patch(
        "ConfigMap", NAME, data=dict.fromkeys(read_configmap(kube_namespace)["data"]) | data
    )


def set_configmap_quota(kube_namespace: KubeNamespace, configmap_limit: int) -> None:
    """Allow so many ConfigMaps, with the status that the controller manager would write."""
    hard_limits = {"count/configmaps": str(configmap_limit)}
    quota = kube_namespace.get("ResourceQuota", "few") or kube_namespace.create(
        "ResourceQuota", "few", spec={"hard": hard_limits}
    )
    quota["status"] = {"hard": hard_limits, "used": {"count/configmaps": "0"}}
    kube_namespace.admin.put(
        f"{kube_namespace.path('ResourceQuota', 'few')}/status", json=quota
    ).raise_for_status()
    body = {"metadata": {"name": "trial"}}
    for _ in poll_attempts():
        # Admission reads quotas from a cache.
        response = kube_namespace.admin.post(
            kube_namespace.path("ConfigMap"), params={"dryRun": "All"}, json=body
        )
        if response.is_success == (configmap_limit > 0):
            return
    pytest.fail("the quota has no effect")


@pytest.mark.slow
@pytest.mark.parametrize(
    "loss_kind", ["deleted", "emptied", "damaged", "newer format", "earlier term", "same term"]
)
async def test_idle_holder_rewrites_a_lost_configmap(
    kube_namespace: KubeNamespace, loss_kind: str
) -> None:
    async with running_replica(kube_namespace, "a") as holder:
        await holder.take_lease(1)
        data_by_loss_kind = {"earlier term": read_configmap(kube_namespace)["data"]}
        await holder.take_lease(2)
        data_by_loss_kind["same term"] = read_configmap(kube_namespace)["data"]
        await holder.store.propose((DRAIN,))
        intact_data = read_configmap(kube_namespace)["data"]
        data_by_loss_kind["emptied"] = {}
        data_by_loss_kind["damaged"] = intact_data | {JSON_KEY: intact_data[JSON_KEY][:-10]}
        data_by_loss_kind["newer format"] = intact_data | {JSON_KEY: '{"format": 99}'}
        if loss_kind == "deleted":
            kube_namespace.delete("ConfigMap", NAME)
        else:
            restore_configmap(kube_namespace, data_by_loss_kind[loss_kind])
        await wait_until(lambda: holder.log_lines)
        assert "rewritten from memory" in holder.log_lines[0]
        assert await state_after_restart(kube_namespace) == state_after(DRAIN)
        assert await holder.store.propose((PAUSE,)) == state_after(DRAIN, PAUSE)
        assert holder.alerts.raised_alerts == []


@pytest.mark.slow
async def test_deleted_configmap_is_not_rewritten_if_another_instance_holds_the_lease(
    kube_namespace: KubeNamespace,
) -> None:
    async with running_replica(kube_namespace, "a") as old_holder:
        await old_holder.take_lease(1)
        assign_lease(kube_namespace, "b", 2)
        kube_namespace.delete("ConfigMap", NAME)
        with pytest.raises(StoreError, match="no longer holds the Lease"):
            await old_holder.store.propose((DRAIN,))
        assert kube_namespace.get("ConfigMap", NAME) is None


@pytest.mark.slow
async def test_successor_writes_back_what_a_restored_backup_lacks(
    kube_namespace: KubeNamespace,
) -> None:
    async with running_replica(kube_namespace, "b") as successor:
        async with running_replica(kube_namespace, "a") as holder:
            await holder.take_lease(1)
            backup = read_configmap(kube_namespace)["data"]
            await successor.published_states.wait_for_state(await holder.store.propose((DRAIN,)))
        restore_configmap(kube_namespace, backup)
        await successor.take_lease(2)
    assert await state_after_restart(kube_namespace) == state_after(DRAIN)


@pytest.mark.slow
@pytest.mark.parametrize("saw_state", [False, True])
async def test_takeover_without_the_deleted_state_warns_that_overrides_are_lost(
    kube_namespace: KubeNamespace, saw_state: bool
) -> None:
    async with running_replica(kube_namespace, "a") as holder:
        epoch = await holder.take_lease(1)
        await holder.store.propose((DRAIN,))
        assert holder.alerts.raised_alerts == []
    if not saw_state:
        kube_namespace.delete("ConfigMap", NAME)
    async with running_replica(kube_namespace, "b") as successor:
        if saw_state:
            kube_namespace.delete("ConfigMap", NAME)
        successor.marker_epoch = epoch
        await successor.take_lease(2)
        await successor.store.propose((PAUSE,))
        if saw_state:
            assert successor.alerts.raised_alerts == []
        else:
            await wait_until(lambda: successor.alerts.raised_alerts)
            assert successor.alerts.raised_alerts == [("warning", "kubernetes-state-lost")]
            assert (
                "dnslbctl overrides" in successor.alerts.next_steps_by_kind["kubernetes-state-lost"]
            )


@pytest.mark.slow
async def test_backup_restored_while_no_instance_runs_is_used(
    kube_namespace: KubeNamespace,
) -> None:
    async with running_replica(kube_namespace, "a") as holder:
        await holder.take_lease(1)
        await holder.store.propose((PAUSE,))
        backup = read_configmap(kube_namespace)["data"]
        await holder.store.propose((DRAIN,))
    restore_configmap(kube_namespace, backup)
    assert await state_after_restart(kube_namespace) == state_after(PAUSE)


@pytest.mark.slow
async def test_lease_with_a_lowered_term_gets_a_new_epoch(kube_namespace: KubeNamespace) -> None:
    async with (
        running_replica(kube_namespace, "a") as first_replica,
        running_replica(kube_namespace, "b") as second_replica,
    ):
        epoch = await first_replica.take_lease(7)
        await first_replica.store.propose((DRAIN,))
        first_replica.store.end_term()
        assert await second_replica.take_lease(3) > epoch
        assert await second_replica.store.propose((PAUSE,)) == state_after(DRAIN, PAUSE)


@pytest.mark.slow
async def test_quota_that_blocks_the_rewrite_is_critical_and_overrides_are_refused(
    kube_namespace: KubeNamespace,
) -> None:
    async with running_replica(kube_namespace, "a") as holder:
        await holder.take_lease(1)
        await holder.store.propose((DRAIN,))
        set_configmap_quota(kube_namespace, 0)
        kube_namespace.delete("ConfigMap", NAME)
        await wait_until(lambda: holder.alerts.active_alerts_by_kind)
        severity, message = holder.alerts.active_alerts_by_kind[STATE_ALERT_KIND]
        assert severity == "critical"
        assert "was deleted and cannot be rewritten" in message
        assert (
            "kubectl describe resourcequota" in holder.alerts.next_steps_by_kind[STATE_ALERT_KIND]
        )
        assert "Role" not in message + holder.alerts.next_steps_by_kind[STATE_ALERT_KIND]
        with pytest.raises(StoreError, match="exceeded quota"):
            await holder.store.propose((PAUSE,))
        set_configmap_quota(kube_namespace, 5)
        assert await holder.store.propose(()) == state_after(DRAIN)
        assert holder.alerts.active_alerts_by_kind == {}


@pytest.mark.parametrize("verb", ["create", "update"])
async def test_write_denied_by_rbac_points_to_the_role(
    kube_namespace: KubeNamespace, verb: str
) -> None:
    rules = [{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["get"]}]
    client = KubernetesClient(kube_namespace.name, make_connector(kube_namespace.kubeconfig(rules)))
    kube_namespace.create("ConfigMap", NAME)
    stored_configmap = await client.read(ObjectKind.CONFIG_MAP, NAME)
    assert stored_configmap is not None
    pending_write = (
        client.replace(stored_configmap, {})
        if verb == "update"
        else client.create(stored_configmap.kind, "x", {})
    )
    with pytest.raises(KubernetesRefusal, match=f"must allow {verb} on configmaps") as exc_info:
        await pending_write
    assert "dnslb's Role" in advice_for_error(exc_info.value, kube_namespace.name)
    await client.aclose()


@pytest.mark.slow
async def test_immutable_configmap_is_critical_until_it_is_deleted(
    kube_namespace: KubeNamespace,
) -> None:
    async with running_replica(kube_namespace, "a") as holder:
        await holder.take_lease(1)
        await holder.store.propose((DRAIN,))
        kube_namespace.patch("ConfigMap", NAME, immutable=True)
        await wait_until(lambda: holder.alerts.active_alerts_by_kind)
        assert holder.alerts.active_alerts_by_kind[STATE_ALERT_KIND][0] == "critical"
        with pytest.raises(StoreError, match="is immutable"):
            await holder.store.propose((PAUSE,))
        assert (
            f"kubectl delete configmap {NAME} -n {kube_namespace.name}"
            in holder.alerts.next_steps_by_kind[STATE_ALERT_KIND]
        )
        kube_namespace.delete("ConfigMap", NAME)
        await wait_until(lambda: not holder.alerts.active_alerts_by_kind)
    assert await state_after_restart(kube_namespace) == state_after(DRAIN)


@pytest.mark.slow
async def test_configmap_of_another_application_is_not_overwritten(
    kube_namespace: KubeNamespace,
) -> None:
    async with running_replica(kube_namespace, "a") as holder:
        await holder.take_lease(1)
        restore_configmap(kube_namespace, {"dnslb.toml": "debug = true"})
        await wait_until(lambda: holder.alerts.active_alerts_by_kind)
        assert holder.alerts.active_alerts_by_kind[STATE_ALERT_KIND][0] == "critical"
        assert read_configmap(kube_namespace)["data"] == {"dnslb.toml": "debug = true"}


@pytest.mark.slow
async def test_empty_configmap_made_by_hand_needs_no_create_permission(
    kube_namespace: KubeNamespace,
) -> None:
    labels = {"team": "dns", "app.kubernetes.io/managed-by": "Helm"}
    kube_namespace.create("ConfigMap", NAME, metadata={"labels": labels})
    rules = [rule for rule in shipped_rbac_rules() if rule["verbs"] != ["create"]]
    async with running_replica(kube_namespace, "a", rules) as holder:
        await holder.take_lease(1)
        assert await holder.store.propose((DRAIN,)) == state_after(DRAIN)
    dnslb_labels = {"app.kubernetes.io/name": "dnslb", "app.kubernetes.io/component": "state"}
    assert read_configmap(kube_namespace)["metadata"]["labels"] == labels | dnslb_labels


@pytest.mark.parametrize(
    ("kind", "component"), [(ObjectKind.LEASE, "lease"), (ObjectKind.CONFIG_MAP, "state")]
)
async def test_new_objects_have_the_recommended_labels_except_instance(
    kube_namespace: KubeNamespace, kind: ObjectKind, component: str
) -> None:
    client = KubernetesClient(kube_namespace.name, make_connector(kube_namespace.kubeconfig()))
    await client.create(kind, NAME, {})
    await client.aclose()
    stored_object = kube_namespace.get(kind.value, NAME)
    assert stored_object is not None
    assert stored_object["metadata"]["labels"] == {
        "app.kubernetes.io/name": "dnslb",
        "app.kubernetes.io/component": component,
        "app.kubernetes.io/managed-by": "dnslb",
    }
