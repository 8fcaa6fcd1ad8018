"""Connecting to the API server: configurations, rotating credentials and deadlines."""

import base64
import json
import ssl
from functools import partial
from pathlib import Path

import pytest
import trio

from dnslb.election.kubernetes.api_codec import ApiRequest, ObjectKind
from dnslb.election.kubernetes.client import KubernetesClient
from dnslb.errors import (
    ConfigError,
    KubernetesOutcomeUnknown,
    KubernetesRefusal,
    KubernetesTemporary,
)
from dnslb.net.clock import boot_s
from dnslb.net.kubernetes import reloading_connection
from dnslb.net.kubernetes.session import CONCURRENT_CALLS_MAX, make_connector
from dnslb.net.kubernetes.threads import CancellableCall
from dnslb.net.system import replaced_files
from tests.doubles.kubernetes_api.calls_and_faults import Fault
from tests.doubles.kubernetes_api.config_files import NAME, NAMESPACE, USER, ClientFiles
from tests.doubles.kubernetes_api.serving import ApiServerHarness, running_api, wait_until_idle
from tests.election.kubernetes.real_client import real_client
from tests.net.certificates import CertificateAuthority
from tests.patience import WAIT_TIMEOUT_S
from tests.system.kubernetes.kube_namespace import KubeNamespace, shipped_rbac_rules

SECRET = "c2VjcmV0-very-secret"


def make_connection(*paths: Path | None) -> object:
    """Import the Kubernetes package late, since that takes as long as a dozen of these tests."""
    from dnslb.net.kubernetes.connection import ApiServerConnection

    return ApiServerConnection(*paths)


def make_in_cluster_client(
    kube_api: ApiServerHarness, monkeypatch: pytest.MonkeyPatch
) -> tuple[KubernetesClient, Path]:
    directory = kube_api.client_files.write_service_account()
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(kube_api.client_files.port))
    client = KubernetesClient(NAMESPACE, partial(make_connection, None, directory))
    kube_api.clients.append(client)
    return client, directory


# ----------------------------------------------------------------------------- configurations


async def test_in_a_pod_its_service_account_is_used(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running_api(tmp_path) as kube_api:
        client, _ = make_in_cluster_client(kube_api, monkeypatch)
        assert await client.load_config() == kube_api.client_files.url
        assert await client.read(ObjectKind.LEASE, NAME) is None
        assert kube_api.api.requests[0].user == USER


async def test_a_token_that_was_replaced_is_read_again_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reloading_connection, "RELOAD_WAIT_S_MAX", WAIT_TIMEOUT_S)
    """The package alone would keep using the old token for a minute, which is longer than
    a lease.
    """
    async with running_api(tmp_path) as kube_api:
        client, directory = make_in_cluster_client(kube_api, monkeypatch)
        lease = await client.create(ObjectKind.LEASE, NAME, {})
        kube_api.api.users_by_token = {"another": USER}
        (directory / "token").write_text("another")
        assert await client.replace(lease, {"leaseTransitions": 1}) is not None
        assert [request.status for request in kube_api.api.requests] == [201, 200]


@pytest.mark.slow
async def test_rejected_token_is_reloaded_even_if_no_file_seems_changed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replaced_files, "file_signature", lambda path: None)
    async with running_api(tmp_path) as kube_api:
        client = kube_api.make_client()
        await client.read(ObjectKind.LEASE, NAME)
        kube_api.client_files.rotate_token("a", "another")
        assert await client.read(ObjectKind.LEASE, NAME) is None
        assert [request.status for request in kube_api.api.requests] == [404, 401, 404]


@pytest.mark.slow
async def test_rejected_token_fails_after_one_reload_and_retry(tmp_path: Path) -> None:
    async with running_api(tmp_path) as kube_api:
        client = kube_api.make_client()
        await client.load_config()
        kube_api.api.users_by_token.clear()
        for _ in range(2):
            with pytest.raises(KubernetesRefusal, match="rejected dnslb's token") as exc_info:
                await client.read(ObjectKind.LEASE, NAME)
            assert "token-of" not in str(exc_info.value)
        assert [request.status for request in kube_api.api.requests] == [401] * 4


@pytest.mark.slow
async def test_client_certificate_authenticates_requests(tmp_path: Path) -> None:
    async with running_api(tmp_path) as kube_api:
        tls_files = kube_api.client_files.authority.issue("dns", common_name="robot")
        assert tls_files.cert is not None
        assert tls_files.key is not None
        inline_user = {
            "client-certificate-data": base64.b64encode(tls_files.cert.read_bytes()).decode(),
            "client-key-data": base64.b64encode(tls_files.key.read_bytes()).decode(),
        }
        by_path = {"client-certificate": str(tls_files.cert), "client-key": str(tls_files.key)}
        for name, user in (("inline", inline_user), ("path", by_path)):
            client = kube_api.make_client(kube_api.client_files.write_kubeconfig(name, {**user}))
            assert await client.read(ObjectKind.LEASE, NAME) is None
        assert [request.user for request in kube_api.api.requests] == ["robot", "robot"]


@pytest.mark.slow
async def test_token_from_a_credential_plugin_authenticates_requests(tmp_path: Path) -> None:
    async with running_api(tmp_path) as kube_api:
        kube_api.api.allow_token("of-the-plug-in", "robot")
        credential = {
            "apiVersion": "client.authentication.k8s.io/v1",
            "kind": "ExecCredential",
            "status": {"token": "of-the-plug-in"},
        }
        (tmp_path / "credential.json").write_text(json.dumps(credential))
        exec_config = {
            "apiVersion": "client.authentication.k8s.io/v1",
            "command": "/bin/cat",
            "args": [str(tmp_path / "credential.json")],
            "interactiveMode": "Never",
        }
        client = kube_api.make_client(
            kube_api.client_files.write_kubeconfig("plug-in", {"exec": exec_config})
        )
        assert await client.read(ObjectKind.LEASE, NAME) is None
        assert kube_api.api.requests[0].user == "robot"


async def test_a_ca_without_key_identifiers_is_trusted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Amazon EKS issues such CAs. urllib3 rejects them by default."""
    tls_files = CertificateAuthority.make(tmp_path / "eks").issue_with_uris("api", "localhost")
    assert tls_files.cert is not None
    tls_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls_context.load_cert_chain(tls_files.cert, tls_files.key)
    monkeypatch.setattr(ClientFiles, "server_tls_context", lambda place: tls_context)
    async with running_api(tmp_path) as kube_api:
        kube_api.api.allow_token("t", USER)
        server_url = f"https://localhost:{kube_api.client_files.port}"
        client = kube_api.make_client(
            kube_api.client_files.write_kubeconfig(
                "eks", {"token": "t"}, ca_file=tls_files.ca, server=server_url
            )
        )
        assert await client.read(ObjectKind.LEASE, NAME) is None


async def test_proxy_environment_variables_are_honored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HTTPS_PROXY", "http://127.0.0.1:1")
    monkeypatch.setenv("NO_PROXY", "192.0.2.0/24,fd00::/8")
    async with running_api(tmp_path) as kube_api:
        assert await kube_api.make_client().read(ObjectKind.LEASE, NAME) is None
        remote_kubeconfig = kube_api.client_files.write_kubeconfig(
            "a", {"token": "t"}, server="https://k8s.example.org"
        )
        with pytest.raises(KubernetesTemporary, match=r"connect to the proxy at 127\.0\.0\.1:1 "):
            await kube_api.make_client(remote_kubeconfig).read(ObjectKind.LEASE, NAME)
        monkeypatch.setenv("HTTPS_PROXY", "http://kim:s3cret@a:b")
        with pytest.raises(ConfigError, match="HTTPS_PROXY: expected a URL"):
            await kube_api.make_client(remote_kubeconfig).load_config()


@pytest.mark.parametrize(
    "text",
    [
        "",
        "[]",
        "\x00",
        f"{{token: {SECRET}",
        f"users: [{{name: u, user: {{token: {SECRET}}}}}]",
        "clusters: 3\ncontexts: 4\ncurrent-context: x",
        f"""{{current-context: x, contexts: [{{name: x, context: {{cluster: c, user: u}}}}],
        clusters: [{{name: c, cluster: {{server: 'https://x', certificate-authority-data: '%%'}}}}],
        users: [{{name: u, user: {{client-key-data: {SECRET}}}}}]}}""",
    ],
)
async def test_invalid_kubeconfig_error_names_the_file_without_its_contents(
    tmp_path: Path, text: str
) -> None:
    path = tmp_path / "broken.kubeconfig"
    path.write_text(text)
    client = KubernetesClient(NAMESPACE, make_connector(path))
    with pytest.raises(ConfigError, match=f"The kubeconfig {path} cannot be used: ") as exc_info:
        await client.load_config()
    assert SECRET not in str(exc_info.value)
    is_invalid_yaml = text.startswith("{token")
    assert ("invalid YAML at line 1, column" in str(exc_info.value)) == is_invalid_yaml
    with pytest.raises(KubernetesRefusal, match="cannot be used"):
        await client.read(ObjectKind.LEASE, NAME)


async def test_error_outside_a_pod_asks_for_a_kubeconfig(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    client = KubernetesClient(NAMESPACE, make_connector(None))
    with pytest.raises(ConfigError, match="Outside a pod, set --k8s-kubeconfig"):
        await client.load_config()


# --------------------------------------------------------------------------------- deadlines


async def test_slow_call_is_cancelled_with_the_cancel_scope_of_its_caller(tmp_path: Path) -> None:
    async with running_api(tmp_path) as kube_api:
        client = kube_api.make_client()
        lease = await client.create(ObjectKind.LEASE, NAME, {})
        kube_api.api.faults.append(Fault(verb="update", delay_s=0.5, takes_effect=True))
        with trio.move_on_after(0.1) as scope:
            await client.replace(lease, {"leaseTransitions": 1})
        assert scope.cancelled_caught
        # A new read decides the outcome, not the abandoned response.
        stored_lease = await client.read(ObjectKind.LEASE, NAME)
        assert stored_lease == lease
        await wait_until_idle(client)


@pytest.mark.slow
async def test_threads_of_abandoned_calls_exit_at_the_deadline(tmp_path: Path) -> None:
    """Many more calls than there is room for: each ends in time, and so do the threads."""
    async with running_api(tmp_path) as kube_api:
        client = kube_api.make_client()
        await client.load_config()
        kube_api.api.faults.append(Fault(times=1000, delay_s=30))

        async def abandon_call() -> None:
            with trio.move_on_after(0.3):
                await client.read(ObjectKind.LEASE, NAME)

        async with trio.open_nursery() as nursery:
            for _ in range(CONCURRENT_CALLS_MAX * 3):
                nursery.start_soon(abandon_call)
        assert client.busy_thread_count <= CONCURRENT_CALLS_MAX
        await wait_until_idle(client)
        kube_api.api.faults.clear()
        assert await client.read(ObjectKind.LEASE, NAME) is None


async def test_slowly_trickling_response_is_aborted_at_the_deadline(tmp_path: Path) -> None:
    """Each byte comes before the socket gives up; the whole has a deadline, too."""
    async with running_api(tmp_path) as kube_api:
        client = kube_api.make_client()
        lease = await client.create(ObjectKind.LEASE, NAME, {})
        kube_api.api.faults.append(Fault(drip_s=0.05))
        with trio.move_on_after(0.3) as scope:
            await client.replace(lease, {"leaseTransitions": 1})
        assert scope.cancelled_caught
        await wait_until_idle(client)


@pytest.mark.parametrize("is_abandoned", [False, True])
async def test_abandoned_or_expired_request_is_not_sent(tmp_path: Path, is_abandoned: bool) -> None:
    async with running_api(tmp_path) as kube_api:
        connection = await trio.to_thread.run_sync(
            make_connection, kube_api.client_files.write_token_kubeconfig("a")
        )
        pending_call = CancellableCall(boot_s() + (60 if is_abandoned else -0.001))
        if is_abandoned:
            pending_call.abandon()
        request = ApiRequest("get", ObjectKind.LEASE, kube_api.make_client().namespace, NAME)
        with pytest.raises(KubernetesTemporary, match="timed out before it was sent") as exc_info:
            await trio.to_thread.run_sync(connection.request, request, None, pending_call)
        assert not isinstance(exc_info.value, KubernetesOutcomeUnknown)
        assert kube_api.api.requests == []


def test_cleanup_runs_once_whether_registered_before_or_after_abandonment() -> None:
    cleanups: list[str] = []
    early_call, late_call = CancellableCall(0), CancellableCall(0)
    early_call.on_abandon(lambda: cleanups.append("held before"))
    early_call.abandon()
    early_call.abandon()
    late_call.abandon()
    late_call.on_abandon(lambda: cleanups.append("held after"))
    assert cleanups == ["held before", "held after"]


# ----------------------------------------------------------------------------- least privilege


@pytest.mark.slow
@pytest.mark.parametrize("resource", ["leases", "configmaps"])
@pytest.mark.parametrize("verb", ["create", "update", "get", "list", "watch"])
async def test_each_permission_of_the_role_is_needed(
    kube_namespace: KubeNamespace, resource: str, verb: str
) -> None:
    kind = ObjectKind.LEASE if resource == "leases" else ObjectKind.CONFIG_MAP

    async def use_all_permissions(client: KubernetesClient) -> None:
        await client.replace(await client.create(kind, NAME, {}), {})
        await client.read(kind, NAME)
        async with client.watch(kind, NAME) as changes:
            await anext(changes)
            await anext(changes)

    reduced_rules = [
        {**rule, "verbs": [rule_verb for rule_verb in rule["verbs"] if rule_verb != verb]}
        for rule in shipped_rbac_rules()
        if rule["verbs"] != [verb]
    ]
    async with real_client(kube_namespace, reduced_rules) as client:
        with pytest.raises(KubernetesRefusal, match=f"must allow {verb} on {resource}"):
            await use_all_permissions(client)
