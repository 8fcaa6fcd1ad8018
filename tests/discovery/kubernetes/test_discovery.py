"""Discovery from ``k8s://`` sources, on a real API server."""

import json
import re
import shlex
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing
from functools import partial
from pathlib import Path

import pytest
import trio
import trio.testing
import yaml

from dnslb.config.tables.endpoint_sources import read_sources
from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.discovery import endpoints as discovery_module
from dnslb.discovery.endpoints import EndpointDiscovery
from dnslb.discovery.kubernetes import requests, watch
from dnslb.discovery.kubernetes.requests import SourceRequest
from dnslb.discovery.kubernetes.watch import SourceWatch
from dnslb.model.balancers import loadbalancer
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.loadbalancer import EndpointSource, LoadBalancer, Policy
from dnslb.model.balancers.merge_discovered_endpoints import DiscoveredTargets, Target
from dnslb.model.state.decision_settings import Settings
from dnslb.net.backoff import Backoff
from dnslb.net.clock import Clock
from dnslb.net.dns.name_watcher import LookupResult
from dnslb.net.kubernetes import connection
from dnslb.net.kubernetes.request_response_types import ApiResponse
from tests.decide.controller_sim import ControllerSim, settings
from tests.patience import WAIT_TIMEOUT_S
from tests.system.faults.tcp_relay import TcpRelay
from tests.system.kubernetes.kube_namespace import KubeNamespace
from tests.system.kubernetes.kube_objects import (
    NodeManager,
    create_object,
    object_path,
    set_addresses,
)
from tests.system.ports import HOST

IP_A, IP_B, IP_C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
CLOUD_LB_HOSTNAME = "lb.cloud.example"
READ_ALL_RULE = {"apiGroups": ["*"], "resources": ["*"], "verbs": ["list", "watch"]}


class FakeResolver:
    async def find_addresses(self, name: str) -> LookupResult[str]:
        addresses_by_name = {
            f"{CLOUD_LB_HOSTNAME}.": (IP_C,),
            "both.cloud.example.": (IP_C, "10.0.0.3"),
            "www.example.": (IP_B,),
        }
        return LookupResult(addresses_by_name.get(name, ()), 60.0)


class LeaderDiscoveryHarness:
    """A leader's discovery of one source, whose results are stored at once."""

    def __init__(self, url: str, kubeconfig: Path | None, policy: Policy) -> None:
        self._alerts = ActiveAlerts(lambda: 0.0, lambda: None)
        self._status = ControllerSim(settings()).start().status
        self.discovery = EndpointDiscovery(
            Clock(), self._alerts, self._store_targets, FakeResolver, kubeconfig=kubeconfig
        )
        urls = [
            f"{base_url}{'&' if '?' in base_url else '?'}check=tcp:80" for base_url in url.split()
        ]
        lb = LoadBalancer("www.example", (), policy, read_sources(urls, {}, {}))
        self.discovery.configure(Settings((lb,)))
        self.results: list[DiscoveredTargets] = []

    def _store_targets(self, discovered: Discovered) -> None:
        self.results.append(discovered.endpoints)
        self.discovery.use_stored(discovered)

    @property
    def targets(self) -> list[Target]:
        return [target for targets in self.discovery.targets.values() for target in targets]

    @property
    def addresses(self) -> list[str]:
        return [target.address or target.host for target in self.targets]

    @property
    def alert_text(self) -> str:
        alerts = self._alerts.merge_into(self._status).attention
        return "".join(
            f"{a.severity}: {a.sentence} | {a.next}" for a in alerts if a.kind == "endpoints-from"
        )

    async def wait_until(self, condition: Callable[[], object]) -> None:
        with trio.move_on_after(WAIT_TIMEOUT_S):
            while not condition():  # noqa: ASYNC110 - the conditions have no event
                await trio.sleep(0.01)
        assert condition(), (self.targets, self.alert_text)


@asynccontextmanager
async def running_leader(
    url: str, kubeconfig: Path | None, policy: Policy | None = None
) -> AsyncIterator[LeaderDiscoveryHarness]:
    """Run the discovery of ``url``, which may be several URLs separated by spaces."""
    leader = LeaderDiscoveryHarness(url, kubeconfig, policy or Policy())
    leader.discovery.set_leading(True)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(leader.discovery.run)
        yield leader
        nursery.cancel_scope.cancel()


@pytest.fixture(autouse=True)
def fast_retries(monkeypatch: pytest.MonkeyPatch) -> None:
    """Retry at once, and never poll, so that only the watch can trigger an update."""
    monkeypatch.setattr(watch, "BACKOFF", Backoff(initial_s=0.02, max_s=0.02))
    monkeypatch.setattr(discovery_module, "BATCH_INTERVAL_S", 0.01)
    monkeypatch.setattr(discovery_module, "POLL_INTERVAL_S", 3600.0)


@pytest.fixture
def requested_verbs(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The API verbs of the requests that have been sent."""
    sent_verbs: list[str] = []
    get_target = SourceRequest.target.fget
    monkeypatch.setattr(
        SourceRequest, "target", property(lambda r: sent_verbs.append(r.verb) or get_target(r))
    )
    return sent_verbs


def create_readable_nodes(kube_namespace: KubeNamespace, count: int) -> tuple[NodeManager, Path]:
    nodes, kubeconfig = NodeManager(kube_namespace), kube_namespace.kubeconfig([])
    nodes.grant_verbs("list", "watch")
    for number in range(1, count + 1):
        nodes.add(number)
    return nodes, kubeconfig


@pytest.mark.slow
async def test_nodes_are_checked_internally_and_published_externally(
    kube_namespace: KubeNamespace,
) -> None:
    nodes, kubeconfig = create_readable_nodes(kube_namespace, 0)
    internal_addresses = [
        ("InternalIP", "10.0.0.1"),
        ("InternalIP", "10.0.9.1"),
        ("InternalIP", "fd00::1"),
    ]
    external_addresses = [("ExternalIP", IP_A), ("ExternalIP", "2001:db8::1"), ("Hostname", "one")]
    nodes.add(1, internal_addresses + external_addresses, {"topology.kubernetes.io/zone": "Fra-1a"})
    nodes.add(2, [("ExternalIP", IP_B)])
    nodes.add(3, [("InternalIP", "10.0.0.3"), ("ExternalIP", "pending")])
    nodes.add(4, labels={"test": "not-selected"})
    async with running_leader(nodes.url, kubeconfig) as leader:
        await leader.wait_until(lambda: leader.targets)
        assert leader.targets == [
            Target("10.0.0.1", address=IP_A, site="fra-1a"),
            Target("fd00::1", address="2001:db8::1", site="fra-1a"),
            Target(IP_B),
        ]
        assert f"node {nodes.name(3)} is skipped, because it has no ExternalIP" in leader.alert_text
        assert leader.alert_text.startswith("info: ")
        nodes.delete(3)
        await leader.wait_until(lambda: not leader.alert_text)
    async with running_leader(f"{nodes.url}&publish=internal&site=ams", kubeconfig) as leader:
        await leader.wait_until(lambda: leader.targets)
        assert leader.targets == [Target("10.0.0.1", site="ams"), Target("fd00::1", site="ams")]


@pytest.mark.slow
async def test_one_paged_list_and_one_watch_report_changes_but_no_heartbeats(
    kube_namespace: KubeNamespace, requested_verbs: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(requests, "PAGE_SIZE", 2)
    nodes, kubeconfig = create_readable_nodes(kube_namespace, 3)
    async with running_leader(nodes.url, kubeconfig) as leader:
        await leader.wait_until(lambda: "watch" in requested_verbs and leader.targets)
        initial_verbs = requested_verbs.copy()
        for number in (1, 2, 3):
            nodes.send_heartbeat(number)
        nodes.cordon(2)
        await leader.wait_until(lambda: leader.targets[1].cordoned_node == nodes.name(2))
        assert leader.addresses == [IP_A, IP_B, IP_C]
        assert len(leader.results) == 2
        nodes.patch(3, metadata={"labels": {"test": None}})
        await leader.wait_until(lambda: leader.addresses == [IP_A, IP_B])
    assert requested_verbs == initial_verbs
    assert (requested_verbs[:2], requested_verbs.count("watch")) == (["list", "list"], 1)


@pytest.mark.slow
async def test_address_that_moved_from_a_cordoned_node_is_not_drained(
    kube_namespace: KubeNamespace,
) -> None:
    nodes, kubeconfig = create_readable_nodes(kube_namespace, 1)
    nodes.cordon(1)
    nodes.add(2, [("InternalIP", "10.0.0.2"), ("ExternalIP", IP_A)])
    async with running_leader(nodes.url, kubeconfig) as leader:
        await leader.wait_until(lambda: leader.targets == [Target("10.0.0.2", address=IP_A)])


@pytest.mark.slow
@pytest.mark.parametrize("resource", ["services", "ingresses", "gateways"])
async def test_status_addresses_are_followed_and_outlive_their_object(
    kube_namespace: KubeNamespace, resource: str
) -> None:
    create_object(kube_namespace, resource, "front")
    create_object(kube_namespace, resource, "other")
    set_addresses(kube_namespace, resource, "other", IP_B)
    kubeconfig = kube_namespace.kubeconfig([READ_ALL_RULE])
    url = f"k8s://{kube_namespace.name}/{resource}/front?kubeconfig={kubeconfig}"
    async with running_leader(url, None) as leader:
        await leader.wait_until(
            lambda: "has no load balancer address in its status" in leader.alert_text
        )
        set_addresses(kube_namespace, resource, "front", IP_A, CLOUD_LB_HOSTNAME)
        await leader.wait_until(
            lambda: leader.targets == [Target(IP_A), Target(IP_C, name=CLOUD_LB_HOSTNAME)]
        )
        assert not leader.alert_text
        kube_namespace.admin.delete(object_path(kube_namespace, resource, "front"))
        await leader.wait_until(
            lambda: f"{kube_namespace.name}/front does not exist" in leader.alert_text
        )
        assert leader.addresses == [IP_A, IP_C]


@pytest.mark.slow
async def test_empty_result_keeps_the_last_nodes(kube_namespace: KubeNamespace) -> None:
    nodes, kubeconfig = create_readable_nodes(kube_namespace, 1)
    async with running_leader(nodes.url, kubeconfig) as leader:
        await leader.wait_until(lambda: leader.targets)
        nodes.delete(1)
        await leader.wait_until(lambda: "no node matches the selector" in leader.alert_text)
        assert (
            "keeps using and health-checking 1 previously discovered endpoint" in leader.alert_text
        )
        assert leader.addresses == [IP_A]


@pytest.mark.slow
async def test_cordons_of_known_nodes_apply_while_the_list_is_too_long(
    kube_namespace: KubeNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(loadbalancer, "KUBERNETES_ADDRESSES_MAX", 2)
    nodes, kubeconfig = create_readable_nodes(kube_namespace, 2)
    async with running_leader(nodes.url, kubeconfig) as leader:
        await leader.wait_until(lambda: leader.targets)
        nodes.add(3)
        await leader.wait_until(lambda: "above the limit of 2" in leader.alert_text)
        nodes.cordon(1)
        await leader.wait_until(lambda: leader.targets[0].cordoned_node)
        assert leader.addresses == [IP_A, IP_B]
        assert "select fewer nodes" in leader.alert_text


@pytest.mark.slow
async def test_reload_that_adds_a_source_keeps_the_watch_and_the_alert_of_another(
    kube_namespace: KubeNamespace, requested_verbs: list[str]
) -> None:
    nodes, kubeconfig = create_readable_nodes(kube_namespace, 0)
    async with running_leader(nodes.url, kubeconfig) as leader:
        await leader.wait_until(
            lambda: "no node matches" in leader.alert_text and "watch" in requested_verbs
        )
        old_verbs = requested_verbs.copy()
        sources = read_sources(f"{nodes.url}&check=tcp:80", {}, {})
        sources += (EndpointSource(f"{CLOUD_LB_HOSTNAME}.", sources[0].patterns),)
        leader.discovery.configure(Settings((LoadBalancer("www.example", (), sources=sources),)))
        await leader.wait_until(lambda: leader.addresses == [IP_C])
        assert "no node matches" in leader.alert_text
        nodes.add(1)
        await leader.wait_until(lambda: leader.addresses == [IP_A])
    assert requested_verbs == old_verbs


@pytest.mark.slow
async def test_missing_permission_is_named_and_the_advised_role_fixes_it(
    kube_namespace: KubeNamespace,
) -> None:
    create_object(kube_namespace, "ingresses", "front")
    set_addresses(kube_namespace, "ingresses", "front", IP_A)
    async with running_leader(
        f"k8s://{kube_namespace.name}/ingresses/front", kube_namespace.kubeconfig([])
    ) as leader:
        leader.discovery.use_stored(
            Discovered({f"k8s://{kube_namespace.name}/ingresses/front": (Target(IP_B),)})
        )
        await leader.wait_until(lambda: 'cannot list resource "ingresses"' in leader.alert_text)
        assert f"system:serviceaccount:{kube_namespace.name}:dnslb" in leader.alert_text
        assert leader.addresses == [IP_B]
        (command,) = re.findall("`(.*)`", leader.alert_text)
        role_result = kube_namespace.run(*shlex.split(command), "-o", "json")
        kube_namespace.grant(json.loads(role_result.stdout)["rules"])
        await leader.wait_until(lambda: leader.addresses == [IP_A] and not leader.alert_text)


@pytest.mark.slow
async def test_missing_watch_permission_is_reported_while_lists_keep_working(
    kube_namespace: KubeNamespace,
) -> None:
    nodes, kubeconfig = NodeManager(kube_namespace), kube_namespace.kubeconfig([])
    nodes.grant_verbs("list")
    async with running_leader(nodes.url, kubeconfig) as leader:
        await leader.wait_until(lambda: 'cannot watch resource "nodes"' in leader.alert_text)
        assert "kubectl create clusterrole dnslb-nodes" in leader.alert_text
        assert "Helm" not in leader.alert_text, (
            "the chart's values do not affect a kubeconfig's user"
        )
        nodes.add(1)
        await leader.wait_until(lambda: leader.addresses == [IP_A])
        nodes.grant_verbs("list", "watch")
        await leader.wait_until(lambda: not leader.alert_text)


@pytest.mark.slow
async def test_expired_version_causes_a_new_list_and_no_alert(
    kube_namespace: KubeNamespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The server's history of Gateways begins with their CRD, so version 1 is always too old."""
    create_object(kube_namespace, "gateways", "front")
    set_addresses(kube_namespace, "gateways", "front", IP_A)
    kubeconfig = kube_namespace.kubeconfig([READ_ALL_RULE])
    real_relist, real_raise_failure = SourceWatch._relist, SourceRequest.raise_failure
    statuses: list[int] = []
    failures: list[object] = []

    async def list_with_old_version(self: SourceWatch) -> str:
        version = await real_relist(self)
        if statuses:
            return version
        set_addresses(kube_namespace, "gateways", "front", IP_A, IP_B)
        return "1"

    def record_and_raise(self: SourceRequest, response: ApiResponse) -> None:
        statuses.append(response.status)
        real_raise_failure(self, response)

    monkeypatch.setattr(SourceWatch, "_relist", list_with_old_version)
    monkeypatch.setattr(SourceRequest, "raise_failure", record_and_raise)
    monkeypatch.setattr(SourceWatch, "_set_failure", lambda _, failure: failures.append(failure))
    async with running_leader(f"k8s://{kube_namespace.name}/gateways/front", kubeconfig) as leader:
        await leader.wait_until(lambda: leader.addresses == [IP_A, IP_B])
        set_addresses(kube_namespace, "gateways", "front", IP_A, IP_B, IP_C)
        await leader.wait_until(lambda: leader.addresses == [IP_A, IP_B, IP_C])
    assert (statuses, any(failures)) == ([410], False)


@pytest.mark.slow
async def test_outage_keeps_the_nodes_and_missed_changes_arrive_afterwards(
    kube_namespace: KubeNamespace,
) -> None:
    nodes, kubeconfig = create_readable_nodes(kube_namespace, 2)
    token = kube_namespace.token()
    with closing(TcpRelay(kube_namespace.server.port)) as relay:
        kube_namespace.server.write_kubeconfig(
            kubeconfig, token, kube_namespace.name, f"https://{HOST}:{relay.port}"
        )
        async with running_leader(nodes.url, kubeconfig) as leader:
            await leader.wait_until(lambda: leader.targets)
            relay.pause()
            nodes.delete(1)
            relay.drop_all()
            await leader.wait_until(
                lambda: "cannot connect to the API server at" in leader.alert_text
            )
            assert leader.addresses == [IP_A, IP_B]
            kube_namespace.server.write_kubeconfig(kubeconfig, token, kube_namespace.name)
            await leader.wait_until(lambda: leader.addresses == [IP_B] and not leader.alert_text)


@pytest.mark.slow
async def test_rejected_token_is_never_shown_and_a_new_one_is_used_without_a_restart(
    kube_namespace: KubeNamespace, caplog: pytest.LogCaptureFixture
) -> None:
    nodes, kubeconfig = create_readable_nodes(kube_namespace, 1)
    token_file, revoked_token = kubeconfig.with_suffix(".token"), kube_namespace.token()[:-8]
    token_file.write_text(revoked_token)
    with caplog.at_level("DEBUG"):
        async with running_leader(nodes.url, kubeconfig) as leader:
            await leader.wait_until(lambda: "returned 401" in leader.alert_text)
            assert revoked_token[-40:] not in leader.alert_text + caplog.text
            token_file.write_text(kube_namespace.token())
            await leader.wait_until(lambda: leader.addresses == [IP_A] and not leader.alert_text)


@pytest.mark.long
async def test_watch_resumes_with_a_rotated_token_and_without_a_new_list(
    kube_namespace: KubeNamespace, requested_verbs: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The API server caches a successful authentication for 10 s, so the test takes that long."""
    monkeypatch.setattr(connection, "WATCH_TIMEOUT_S", 6)
    nodes, kubeconfig = create_readable_nodes(kube_namespace, 1)
    kube_namespace.grant([], "next")
    nodes.grant_verbs("list", "watch", account="next")
    async with running_leader(nodes.url, kubeconfig) as leader:
        await leader.wait_until(lambda: "watch" in requested_verbs)
        list_count = requested_verbs.count("list")
        kubeconfig.with_suffix(".token").write_text(kube_namespace.token("next"))
        kube_namespace.delete("ServiceAccount", "dnslb")
        await leader.wait_until(lambda: requested_verbs.count("watch") >= 4)
        nodes.add(2)
        await leader.wait_until(lambda: leader.addresses == [IP_A, IP_B])
        assert (requested_verbs.count("list"), leader.alert_text) == (list_count, "")


@pytest.mark.slow
async def test_source_in_a_pod_uses_the_service_account_once_it_is_mounted(
    kube_namespace: KubeNamespace, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes, _ = NodeManager(kube_namespace), kube_namespace.kubeconfig([])
    nodes.add(1)
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", HOST)
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(kube_namespace.server.port))
    connect_in_pod = partial(connection.ApiServerConnection, service_account_dir=tmp_path)
    monkeypatch.setattr(watch, "ApiServerConnection", connect_in_pod)
    async with running_leader(nodes.url, None) as leader:
        await leader.wait_until(
            lambda: "in a pod, mount the service account token" in leader.alert_text
        )
        (tmp_path / "ca.crt").write_bytes(kube_namespace.server.ca_file.read_bytes())
        nodes.grant_verbs("list")
        (tmp_path / "token").write_text(kube_namespace.token())
        await leader.wait_until(lambda: "discovery.nodes=true" in leader.alert_text)
        nodes.grant_verbs("list", "watch")
        await leader.wait_until(lambda: leader.addresses == [IP_A] and not leader.alert_text)
        nodes.cordon(1)
        await leader.wait_until(lambda: leader.targets[0].cordoned_node)


async def test_source_without_a_cluster_advises_a_kubeconfig(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    monkeypatch.delenv("KUBECONFIG", raising=False)
    async with running_leader("k8s://nodes", None) as leader:
        await leader.wait_until(lambda: "outside a pod, add kubeconfig=/PATH" in leader.alert_text)


@pytest.mark.slow
async def test_variable_is_used_outside_a_pod_and_its_first_context_is_kept(
    kube_namespace: KubeNamespace, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    nodes, kubeconfig = create_readable_nodes(kube_namespace, 1)
    document = yaml.safe_load(kubeconfig.read_text())
    first_context = document["current-context"]
    document["users"].append({"name": "nobody", "user": {"token": "wrong"}})
    other_context = {**document["contexts"][0]["context"], "user": "nobody"}
    document["contexts"].append({"name": "other", "context": other_context})
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    monkeypatch.setenv("KUBECONFIG", f"{kube_namespace.directory}/missing:{kubeconfig}")
    caplog.set_level("INFO")
    async with running_leader(nodes.url, None) as leader:
        await leader.wait_until(lambda: leader.addresses == [IP_A])
        assert f"uses the context {first_context!r} of {kubeconfig}" in caplog.text
        kubeconfig.write_text(json.dumps({**document, "current-context": "other"}))
        leader.discovery.set_leading(False)
        await trio.testing.wait_all_tasks_blocked()
        nodes.add(2)
        leader.discovery.set_leading(True)
        await leader.wait_until(lambda: leader.addresses == [IP_A, IP_B])
    async with running_leader(f"{nodes.url}&context={first_context}", None) as leader:
        await leader.wait_until(lambda: leader.addresses == [IP_A, IP_B])
    async with running_leader(f"{nodes.url}&context=typo", None) as leader:
        await leader.wait_until(lambda: "has no context 'typo'" in leader.alert_text)


@pytest.mark.slow
async def test_node_that_is_being_removed_counts_as_cordoned(kube_namespace: KubeNamespace) -> None:
    nodes, kubeconfig = create_readable_nodes(kube_namespace, 4)
    taint_keys = (
        "ToBeDeletedByClusterAutoscaler",
        "karpenter.sh/disrupted",
        "example.org/dedicated",
    )
    for number, key in enumerate(taint_keys, 1):
        nodes.patch(number, spec={"taints": [{"key": key, "effect": "NoSchedule"}]})
    nodes.patch(4, metadata={"finalizers": ["example.org/termination"]})
    nodes.delete(4)
    async with running_leader(nodes.url, kubeconfig) as leader:
        await leader.wait_until(lambda: leader.targets)
        assert [bool(target.cordoned_node) for target in leader.targets] == [
            True,
            True,
            False,
            True,
        ]


@pytest.mark.slow
async def test_internal_address_of_two_nodes_is_reported_unless_one_is_checked_externally(
    kube_namespace: KubeNamespace,
) -> None:
    nodes, kubeconfig = create_readable_nodes(kube_namespace, 0)
    for number, address in enumerate((IP_A, IP_B), 1):
        nodes.add(number, [("InternalIP", "10.0.0.1"), ("ExternalIP", address)], {"n": str(number)})
    first_url, second_url = f"{nodes.url},n=1", f"{nodes.url},n=2"
    async with running_leader(f"{first_url} {second_url}", kubeconfig) as leader:
        await leader.wait_until(
            lambda: "is checked at 10.0.0.1, but so is another node" in leader.alert_text
        )
    urls = f"{first_url} {first_url}&publish=internal {second_url}&check-address=external"
    async with running_leader(urls, kubeconfig) as leader:
        await leader.wait_until(lambda: len(leader.results) >= 3)
        assert (Target(IP_B),) in [v for result in leader.results for v in result.values()]
        assert not leader.alert_text


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "status", "addresses", "alert"),
    [
        (
            "",
            (IP_A, "10.0.0.1"),
            [IP_A, "10.0.0.1"],
            "warning: .* both public and private addresses",
        ),
        ("", ("10.0.0.1", "fd00::1"), ["10.0.0.1", "fd00::1"], "$"),
        ("?publish=external", (IP_A, "10.0.0.1"), [IP_A], "info: .* 10.0.0.1 is skipped"),
        ("?publish=internal", (IP_A,), [], f"warning: .* {IP_A} is skipped"),
        ("?publish=internal", ("both.cloud.example",), ["10.0.0.3"], "$"),
        (
            "?publish=internal",
            (CLOUD_LB_HOSTNAME,),
            [],
            "warning: .* no address for publish=internal",
        ),
        ("", (IP_A, "fe80::1", "169.254.0.1"), [IP_A], "info: .* 'fe80::1' is skipped"),
        ("", ("224.0.0.1", "ff02::1", "::", "127.0.0.1"), ["127.0.0.1"], "info: .* is skipped"),
        ("", (IP_A, "www.example"), [IP_A], "info: .* dnslb publishes that name"),
        ("", ("www.example",), [], "warning: .* dnslb publishes that name"),
    ],
)
async def test_status_entries_that_are_ignored_or_doubtful_are_reported(
    kube_namespace: KubeNamespace,
    query: str,
    status: tuple[str, ...],
    addresses: list[str],
    alert: str,
) -> None:
    create_object(kube_namespace, "services", "front")
    set_addresses(kube_namespace, "services", "front", *status)
    url = f"k8s://{kube_namespace.name}/services/front{query}"
    async with running_leader(url, kube_namespace.kubeconfig([READ_ALL_RULE])) as leader:
        await leader.wait_until(
            lambda: leader.addresses == addresses and re.match(alert, leader.alert_text)
        )


@pytest.mark.slow
async def test_address_without_a_host_name_is_reported_for_a_cname(
    kube_namespace: KubeNamespace,
) -> None:
    create_object(kube_namespace, "services", "front")
    set_addresses(kube_namespace, "services", "front", IP_A)
    url, policy = f"k8s://{kube_namespace.name}/services/front", Policy(record="CNAME")
    async with running_leader(url, kube_namespace.kubeconfig([READ_ALL_RULE]), policy) as leader:
        await leader.wait_until(
            lambda: re.match("warning: .* a CNAME needs a host name", leader.alert_text)
        )
        set_addresses(kube_namespace, "services", "front", IP_A, CLOUD_LB_HOSTNAME)
        await leader.wait_until(
            lambda: re.match("info: .* a CNAME needs a host name", leader.alert_text)
        )
