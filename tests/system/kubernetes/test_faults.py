"""Real replicas under token rotation, manual edits and corrupt state.

The tests share one fleet, because starting processes is slow.
"""

import json
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from dnslb.election.kubernetes.configmap_codec import JSON_KEY
from dnslb.election.state_codec import FORMAT_VERSION
from tests.system.daemons import Process
from tests.system.kubernetes.harness import LEASE_DURATION_S, Fleet
from tests.system.kubernetes.kube_namespace import KubeNamespace
from tests.system.provider_setups import ZONE, BindSetup
from tests.system.servers.named import StartNamed
from tests.system.upgrades.witnesses import Pager

pytestmark = pytest.mark.slow

WWW = f"www.{ZONE}"
IP_A, IP_B = "192.0.2.1", "192.0.2.2"
LEASE_KIND, CONFIG_MAP_KIND = "Lease", "ConfigMap"
EDITS_MAX = 400


class KubeObjectEditor:
    """An administrator who edits the objects."""

    def __init__(self, kube_namespace: KubeNamespace) -> None:
        self.kube_namespace = kube_namespace

    def get(self, kind: str) -> Any:
        return self.kube_namespace.get(kind, "dnslb")

    def put(self, kind: str, document: Any) -> int:
        return self.kube_namespace.admin.put(
            self.kube_namespace.path(kind, "dnslb"), json=document
        ).status_code

    def edit_config_map_data(self, **data: str) -> None:
        while True:
            document = self.get(CONFIG_MAP_KIND)
            document["data"] |= data
            if self.put(CONFIG_MAP_KIND, document) == 200:
                return

    @contextmanager
    def keep_relabelling(self, kind: str) -> Iterator[list[int]]:
        """Sets another label all the time; the outcomes."""
        stop_event, status_codes = threading.Event(), list[int]()

        def relabel_repeatedly() -> None:
            for i in range(EDITS_MAX):
                document = self.get(kind)
                document["metadata"]["labels"] = {"edit": str(i)}
                status_codes.append(self.put(kind, document))
                if stop_event.wait(0.01):
                    return

        thread = threading.Thread(target=relabel_repeatedly)
        thread.start()
        try:
            yield status_codes
        finally:
            stop_event.set()
            thread.join()


class ReplicaDeployment:
    def __init__(self, fleet: Fleet, dns_setup: BindSetup, kube_namespace: KubeNamespace) -> None:
        self.fleet, self.dns_setup = fleet, dns_setup
        self.admin = KubeObjectEditor(kube_namespace)
        fleet.start(*fleet.replicas_by_name)
        self.wait_for_addresses(IP_A, IP_B)
        self.lease_holder = fleet.wait_for_holder()

    def wait_for_addresses(self, *values: str) -> None:
        self.fleet.wait(lambda: self.dns_setup.values(WWW) == set(values))

    def lease_spec(self) -> Any:
        return self.admin.get(LEASE_KIND)["spec"]

    def wait_renewed(self) -> None:
        renew_time = self.lease_spec()["renewTime"]
        self.fleet.wait(lambda: self.lease_spec()["renewTime"] != renew_time)

    def check_failover(self, address: str) -> None:
        """Check that a failed endpoint is withdrawn, and published again when it recovers."""
        endpoint = self.fleet.endpoints[(IP_A, IP_B).index(address)]
        (other_address,) = {IP_A, IP_B} - {address}
        endpoint.down()
        self.wait_for_addresses(other_address)
        endpoint.up()
        self.wait_for_addresses(IP_A, IP_B)


@pytest.mark.long
def test_leader_survives_token_rotation_and_edits_of_lease_and_state(
    kube_namespace: KubeNamespace,
    start_named: StartNamed,
    tmp_path: Path,
    make_fleet: Callable[..., Fleet],
) -> None:
    dns_setup = BindSetup(tmp_path, start_named)
    deployment = ReplicaDeployment(make_fleet(publisher=dns_setup.toml), dns_setup, kube_namespace)
    term = deployment.lease_spec()["leaseTransitions"]
    rotate_tokens(deployment)
    edit_lease_continuously(deployment)
    edit_state_continuously(deployment)
    assert (deployment.fleet.wait_for_holder(), deployment.lease_spec()["leaseTransitions"]) == (
        deployment.lease_holder,
        term,
    )
    corrupt_state(deployment)


def rotate_tokens(deployment: ReplicaDeployment) -> None:
    """The Lease is kept when the old tokens are revoked."""
    kube = deployment.admin.kube_namespace
    for name in deployment.fleet.replicas_by_name:
        token_file = deployment.fleet.server.kubeconfig(name).with_suffix(".token")
        revoked_token = token_file.read_text()
        kube.delete("ServiceAccount", name)
        kube.create("ServiceAccount", name)
        token_file.write_text(kube.token(name))
    # The server caches a successful authentication for 10 s.
    with kube.server.client(revoked_token) as client:
        while client.get(kube.path(LEASE_KIND, "dnslb")).status_code != 401:
            deployment.wait_renewed()
    started_at = time.monotonic()
    while time.monotonic() - started_at < LEASE_DURATION_S * 1.5:
        deployment.wait_renewed()
    deployment.check_failover(IP_A)


def edit_lease_continuously(deployment: ReplicaDeployment) -> None:
    with deployment.admin.keep_relabelling(LEASE_KIND) as status_codes:
        for _ in range(5):
            deployment.wait_renewed()
    assert 409 in status_codes or len(status_codes) > 5


def edit_state_continuously(deployment: ReplicaDeployment) -> None:
    with deployment.admin.keep_relabelling(CONFIG_MAP_KIND):
        deployment.check_failover(IP_B)
    assert deployment.admin.get(CONFIG_MAP_KIND)["metadata"]["labels"]["edit"]


def corrupt_state(deployment: ReplicaDeployment) -> None:
    """The holder rewrites the state from memory, and failover goes on."""
    fleet, admin = deployment.fleet, deployment.admin
    valid_state = admin.get(CONFIG_MAP_KIND)["data"][JSON_KEY]
    admin.edit_config_map_data(**{JSON_KEY: valid_state.replace("192.0.2.1", "192.0.2.9", 1)})
    fleet.wait(lambda: "was damaged; rewritten" in fleet[deployment.lease_holder].log)
    fleet.endpoints[0].down()
    deployment.wait_for_addresses(IP_B)
    (follower,) = fleet.replicas_by_name.keys() - {deployment.lease_holder}
    fleet.wait(partial(lambda: fleet.alert_text(follower, "kubernetes-state") == ""))
    assert json.loads(admin.get(CONFIG_MAP_KIND)["data"][JSON_KEY])["format"] == FORMAT_VERSION


def test_start_without_api_server_raises_an_alert_and_stops_cleanly(
    tmp_path: Path, make_fleet: Callable[..., Fleet]
) -> None:
    (tmp_path / "zones").mkdir()
    provider_toml = f'provider = "file"\nfile-dir = "{tmp_path / "zones"}"\nfile-shared = true\n'
    fleet = make_fleet(publisher=provider_toml, size=1)
    fleet.server.close()
    fleet.start("r1")
    fleet.wait(
        lambda: "cannot be read. Cannot connect" in fleet.alert_text("r1", "kubernetes-state")
    )
    assert fleet.status("r1")["role"] != "leader"
    assert fleet.stop("r1") == 0
    assert "forcing exit" not in fleet["r1"].log


def test_start_with_a_damaged_state_pages_until_the_replica_stops(
    kube_namespace: KubeNamespace, make_fleet: Callable[..., Fleet]
) -> None:
    config_map = {"metadata": {"name": "dnslb"}, "data": {JSON_KEY: "{"}}
    collection_path = kube_namespace.path(CONFIG_MAP_KIND, "dnslb").removesuffix("/dnslb")
    kube_namespace.admin.post(collection_path, json=config_map).raise_for_status()
    with closing(Pager()) as pager:
        fleet = make_fleet(publisher="", extra_toml=pager.toml, size=1)
        replica = fleet["r1"]
        with replica.log_file.open("ab") as log:
            replica.process = Process("-cfg", str(fleet.configure(replica)), stderr=log)
        fleet.wait(lambda: bool(pager.messages))
        assert fleet.stop("r1") == 0
        page, resolution = pager.messages
    assert (page["severity"], page["problems"][0]["kind"]) == ("critical", "kubernetes-state")
    assert "r1 cannot start" in page["text"]
    assert (resolution["state"], resolution["id"]) == ("resolved", page["id"])


@pytest.mark.smoke
def test_daemon_works_through_a_proxy_that_closes_each_connection(
    tmp_path: Path, make_fleet: Callable[..., Fleet]
) -> None:
    """The proxy delimits every response, including a watch, by closing the connection."""
    zone_dir = tmp_path / "zones"
    zone_dir.mkdir()
    zone = zone_dir / f"{ZONE}.zone"
    zone.write_text(f"$ORIGIN {ZONE}.\n$TTL 60\n@ SOA ns hostmaster 1 3600 600 86400 60\n@ NS ns\n")
    provider_toml = f'provider = "file"\nfile-dir = "{zone_dir}"\nfile-shared = true\n'
    fleet = make_fleet(publisher=provider_toml, size=1, framing="http/1.0")
    fleet.start("r1")
    fleet.wait_for_holder()
    fleet.wait(lambda: IP_A in zone.read_text())
    fleet.endpoints[0].down()
    fleet.wait(lambda: IP_A not in zone.read_text())
    assert IP_B in zone.read_text()
    assert fleet.stop("r1") == 0
    assert "AttributeError" not in fleet["r1"].log
    assert fleet.server.lease()["holderIdentity"] == ""
