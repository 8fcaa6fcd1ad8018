"""A ConfigMap in an earlier format is backed up before its first write, on a real API server."""

import json
import tarfile
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import pytest
import trio

from dnslb.election.kubernetes import configmap_codec
from dnslb.election.kubernetes.client import KubernetesClient
from dnslb.election.kubernetes.configmap_codec import CLAIM_KEY, JSON_KEY
from dnslb.election.kubernetes.error_advice import advice_for_error
from dnslb.election.kubernetes.state_store import STATE_ALERT_KIND, KubernetesStateStore
from dnslb.errors import StoreError
from dnslb.net.clock import Clock
from tests.conformance.state_store import PublishedStates, running_store
from tests.election.kubernetes.real_client import real_client
from tests.election.kubernetes.state_store_harness import FakeAlerts
from tests.election.stored.record import release_dir
from tests.system.kubernetes.kube_namespace import KubeNamespace, KubeObject, shipped_rbac_rules

pytestmark = pytest.mark.slow

NAME, NONCE = "dnslb", "n1"
RULES_WITHOUT_CREATE = [rule for rule in shipped_rbac_rules() if "create" not in rule["verbs"]]


def recorded_data(release: str = "0.13.0", file_name: str = "configmap.json") -> dict[str, str]:
    with tarfile.open(release_dir(release) / "data.tar.xz") as archive:
        return json.load(archive.extractfile(file_name))


def backups(kube_namespace: KubeNamespace) -> list[dict[str, str]]:
    return [
        configmap["data"]
        for configmap in kube_namespace.list_objects("ConfigMap")
        if "-before-format-4-" in configmap["metadata"]["name"]
    ]


def replace_state(kube_namespace: KubeNamespace, data: dict[str, str]) -> None:
    kube_namespace.delete("ConfigMap", NAME)
    kube_namespace.create("ConfigMap", NAME, data=data)


async def _no_epoch() -> int:
    return 0


def make_store(
    client: KubernetesClient, alerts: FakeAlerts, name: str = NAME, *, is_dry_run: bool = False
) -> KubernetesStateStore:
    return KubernetesStateStore(
        client,
        client.namespace,
        name,
        Clock(),
        alerts,
        lambda: None,
        _no_epoch,
        is_dry_run=is_dry_run,
    )


@asynccontextmanager
async def loaded_store(
    kube_namespace: KubeNamespace,
    rules: Sequence[KubeObject] | None = None,
    *,
    name: str = NAME,
    is_dry_run: bool = False,
) -> AsyncIterator[KubernetesStateStore]:
    async with real_client(kube_namespace, rules) as client:
        store = make_store(client, FakeAlerts(), name, is_dry_run=is_dry_run)
        async with running_store(store):
            yield store


async def take_over(
    kube_namespace: KubeNamespace, store: KubernetesStateStore, name: str = NAME
) -> None:
    """Claim the state under a new Lease."""
    if kube_namespace.get("Lease", name) is not None:
        kube_namespace.delete("Lease", name)
    spec = {"holderIdentity": f"pod_{NONCE}", "leaseTransitions": 1}
    lease = kube_namespace.create("Lease", name, spec=spec)
    await store.begin_term(lease["metadata"]["uid"], 1, NONCE)


async def upgrade(kube_namespace: KubeNamespace) -> None:
    async with loaded_store(kube_namespace) as store:
        await take_over(kube_namespace, store)


@pytest.mark.parametrize(
    ("release", "file_name"),
    [
        ("0.1.0", "configmap.json"),
        ("0.12.0", "configmap.json"),
        ("0.13.0", "configmap.json"),
        ("0.13.0", "configmap-xz.json"),
    ],
)
async def test_only_the_first_leader_backs_up_the_old_entries(
    kube_namespace: KubeNamespace, release: str, file_name: str
) -> None:
    old_data = recorded_data(release, file_name)
    kube_namespace.create("ConfigMap", NAME, data=old_data)
    async with loaded_store(kube_namespace) as store:
        assert backups(kube_namespace) == []
        await take_over(kube_namespace, store)
    assert backups(kube_namespace) == [old_data]
    new_data = kube_namespace.get("ConfigMap", NAME)["data"]
    assert new_data.keys() == {JSON_KEY, CLAIM_KEY}
    assert json.loads(new_data[JSON_KEY])["format"] == 4

    async with loaded_store(kube_namespace, RULES_WITHOUT_CREATE) as store:
        await take_over(kube_namespace, store)
    assert backups(kube_namespace) == [old_data]


async def test_new_installation_makes_no_backup(kube_namespace: KubeNamespace) -> None:
    await upgrade(kube_namespace)
    await upgrade(kube_namespace)
    assert backups(kube_namespace) == []


async def test_existing_backup_is_reused_only_for_the_same_data(
    kube_namespace: KubeNamespace,
) -> None:
    old_data = recorded_data()
    kube_namespace.create("ConfigMap", NAME, data=old_data)
    await upgrade(kube_namespace)
    replace_state(kube_namespace, old_data)
    await upgrade(kube_namespace)
    assert backups(kube_namespace) == [old_data]

    # An old replica has led since the rollback.
    later_data = old_data | {CLAIM_KEY: "another-lease 9 n9"}
    replace_state(kube_namespace, later_data)
    await upgrade(kube_namespace)
    assert backups(kube_namespace) in ([old_data, later_data], [later_data, old_data])


async def test_backup_has_the_changes_since_the_replica_started(
    kube_namespace: KubeNamespace,
) -> None:
    kube_namespace.create("ConfigMap", NAME, data=recorded_data("0.1.0"))
    later_data = recorded_data() | {CLAIM_KEY: "another-lease 9 n9"}
    async with loaded_store(kube_namespace) as store:
        kube_namespace.patch("ConfigMap", NAME, data=later_data)
        await take_over(kube_namespace, store)
    assert backups(kube_namespace) == [later_data]


async def test_old_state_is_backed_up_from_memory_if_the_configmap_was_deleted(
    kube_namespace: KubeNamespace,
) -> None:
    kube_namespace.create("ConfigMap", NAME, data=recorded_data())
    async with loaded_store(kube_namespace) as store:
        kube_namespace.delete("ConfigMap", NAME)
        await take_over(kube_namespace, store)
    assert backups(kube_namespace) == [recorded_data()]


async def test_state_is_unchanged_until_the_backup_is_allowed(
    kube_namespace: KubeNamespace,
) -> None:
    old_configmap = kube_namespace.create("ConfigMap", NAME, data=recorded_data())
    async with loaded_store(kube_namespace) as store:
        kube_namespace.grant(RULES_WITHOUT_CREATE)
        with pytest.raises(StoreError, match=r"backed up .* must allow create on") as raised:
            await take_over(kube_namespace, store)
        assert "dnslb's Role" in advice_for_error(raised.value, kube_namespace.name)
        assert kube_namespace.get("ConfigMap", NAME) == old_configmap

        kube_namespace.grant(shipped_rbac_rules())
        await take_over(kube_namespace, store)
    assert backups(kube_namespace) == [recorded_data()]


async def test_state_that_would_be_too_large_is_not_loaded_until_it_fits(
    kube_namespace: KubeNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    kube_namespace.create("ConfigMap", NAME, data=recorded_data())
    monkeypatch.setattr(configmap_codec, "STATE_BYTES_MAX", 100)
    alerts, states = FakeAlerts(), PublishedStates()
    async with real_client(kube_namespace) as client, trio.open_nursery() as nursery:
        nursery.start_soon(make_store(client, alerts).run, states)
        await alerts.raised_event.wait()
        assert states == []
        severity, message = alerts.active_alerts_by_kind[STATE_ALERT_KIND]
        assert severity == "critical"
        assert "over the ConfigMap limit" in message

        monkeypatch.undo()
        await states.update_event.wait()
        assert alerts.active_alerts_by_kind == {}
        nursery.cancel_scope.cancel()


async def test_dry_run_loads_the_old_state_without_permission_to_create(
    kube_namespace: KubeNamespace,
) -> None:
    old_configmap = kube_namespace.create("ConfigMap", NAME, data=recorded_data())
    async with loaded_store(kube_namespace, RULES_WITHOUT_CREATE, is_dry_run=True):
        assert kube_namespace.get("ConfigMap", NAME) == old_configmap
    assert backups(kube_namespace) == []


async def test_longest_name_is_shortened_to_a_valid_one(kube_namespace: KubeNamespace) -> None:
    """The name is cut after a dot, which a dash must not follow."""
    name = "a." * 126 + "a"
    rules = [rule | {"resourceNames": []} for rule in shipped_rbac_rules()]
    kube_namespace.create("ConfigMap", name, data=recorded_data())
    async with loaded_store(kube_namespace, rules, name=name) as store:
        await take_over(kube_namespace, store, name)
    assert backups(kube_namespace) == [recorded_data()]
