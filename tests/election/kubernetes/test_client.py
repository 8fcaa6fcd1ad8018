"""The client: every call against a real API server, and injected faults against the double."""

import itertools
import json
from contextlib import aclosing
from pathlib import Path

import pytest

from dnslb.election.kubernetes.api_codec import KubernetesObject, ObjectKind
from dnslb.election.kubernetes.client import KubernetesClient
from dnslb.errors import (
    KubernetesConflict,
    KubernetesError,
    KubernetesInvalidResponse,
    KubernetesOutcomeUnknown,
    KubernetesRefusal,
    KubernetesTemporary,
    KubernetesThrottled,
)
from dnslb.net.kubernetes.session import make_connector
from tests.doubles.kubernetes_api.calls_and_faults import Fault
from tests.doubles.kubernetes_api.config_files import NAME, NAMESPACE
from tests.doubles.kubernetes_api.serving import running_api
from tests.doubles.pki import Authority
from tests.election.kubernetes.real_client import real_client
from tests.election.kubernetes.sample_data import LEASE_SPEC
from tests.system.kubernetes.kube_namespace import KubeNamespace

# --------------------------------------------------------------------------------- every call


async def test_lease_spec_round_trips_through_create_read_and_replace(
    kube_namespace: KubeNamespace,
) -> None:
    async with real_client(kube_namespace) as client:
        assert await client.read(ObjectKind.LEASE, NAME) is None
        new_lease = await client.create(ObjectKind.LEASE, NAME, LEASE_SPEC)
        assert new_lease.payload == LEASE_SPEC
        assert await client.read(ObjectKind.LEASE, NAME) == new_lease
        renewed_spec = {**LEASE_SPEC, "renewTime": "2026-11-25T19:00:02.000000Z"}
        updated_lease = await client.replace(new_lease, renewed_spec)
        assert updated_lease.payload == renewed_spec
        assert updated_lease.uid == new_lease.uid
        assert updated_lease.resource_version != new_lease.resource_version
        assert await client.read(ObjectKind.LEASE, NAME) == updated_lease


async def test_configmap_text_round_trips(kube_namespace: KubeNamespace) -> None:
    async with real_client(kube_namespace) as client:
        text = json.dumps({"ü": "\n\x7f"}) * 1000
        configmap = await client.create(ObjectKind.CONFIG_MAP, NAME, {"state": text})
        assert configmap.payload == {"state": text}
        assert (await client.replace(configmap, {"state": "x"})).payload == {"state": "x"}


async def test_replace_keeps_fields_added_by_other_clients(kube_namespace: KubeNamespace) -> None:
    async with real_client(kube_namespace) as client:
        await client.create(ObjectKind.CONFIG_MAP, NAME, {"state": "x"})
        kube_namespace.patch(
            "ConfigMap", NAME, binaryData={"other": "AAAA"}, metadata={"labels": {"team": "dns"}}
        )
        configmap = await client.read(ObjectKind.CONFIG_MAP, NAME)
        assert configmap is not None
        await client.replace(configmap, {"state": "y"})
        stored_configmap = kube_namespace.get("ConfigMap", NAME)
        assert stored_configmap["metadata"]["labels"]["team"] == "dns"
        assert (stored_configmap["binaryData"], stored_configmap["data"]) == (
            {"other": "AAAA"},
            {"state": "y"},
        )


# ------------------------------------------------------------------------------ compare and set


async def test_only_the_version_that_was_read_is_replaced(kube_namespace: KubeNamespace) -> None:
    async with real_client(kube_namespace) as client:
        new_lease = await client.create(ObjectKind.LEASE, NAME, LEASE_SPEC)
        await client.replace(new_lease, {**LEASE_SPEC, "leaseTransitions": 4})
        with pytest.raises(
            KubernetesConflict, match=f"409 for the request to update Lease {kube_namespace.name}/"
        ):
            await client.replace(new_lease, LEASE_SPEC)
        with pytest.raises(KubernetesConflict, match="already exists"):
            await client.create(ObjectKind.LEASE, NAME, LEASE_SPEC)


@pytest.mark.parametrize("kind", list(ObjectKind))
async def test_replace_of_a_deleted_or_recreated_object_is_a_conflict(
    kube_namespace: KubeNamespace, kind: ObjectKind
) -> None:
    kind_name = {ObjectKind.LEASE: "Lease", ObjectKind.CONFIG_MAP: "ConfigMap"}[kind]
    async with real_client(kube_namespace) as client:
        original_object = await client.create(kind, NAME, {})
        kube_namespace.delete(kind_name, NAME)
        with pytest.raises(KubernetesConflict):
            await client.replace(original_object, {})
        assert kube_namespace.get(kind_name, NAME) is None
        recreated_object = await client.create(kind, NAME, {})
        stale_object = KubernetesObject(
            kind, NAME, original_object.uid, recreated_object.resource_version, {}, {}
        )
        with pytest.raises(KubernetesConflict, match="UID"):
            await client.replace(stale_object, {})


# -------------------------------------------------------------------------------- what goes wrong


async def test_status_429_raises_throttled_with_the_retry_after_time(tmp_path: Path) -> None:
    async with running_api(tmp_path) as kube_api:
        client = kube_api.make_client()
        kube_api.api.faults.append(Fault(status=429, headers={"retry-after": "7"}))
        with pytest.raises(KubernetesThrottled, match="returned 429") as exc_info:
            await client.read(ObjectKind.LEASE, NAME)
        assert exc_info.value.retry_after_s == 7.0
        assert kube_api.verbs_and_statuses() == [("get", 429)]


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault",
    [
        Fault(status=500),
        Fault(status=503),
        Fault(status=504),
        Fault(reset=True),
        Fault(hangs_up=True),
        Fault(reset=True, takes_effect=True),
        Fault(status=500, takes_effect=True),
        Fault(status=200, body=b"<html>", takes_effect=True),
        Fault(status=200, body=b"{}", takes_effect=True),
        Fault(status=302, headers={"location": "https://127.0.0.1:1/"}),
    ],
    ids=str,
)
async def test_bad_response_makes_a_write_unknown_and_a_read_an_error(
    tmp_path: Path, fault: Fault
) -> None:
    fault.times = 2
    async with running_api(tmp_path) as kube_api:
        client = kube_api.make_client()
        new_lease = await client.create(ObjectKind.LEASE, NAME, LEASE_SPEC)
        kube_api.api.faults.append(fault)
        with pytest.raises(KubernetesOutcomeUnknown):
            await client.replace(new_lease, {**LEASE_SPEC, "leaseTransitions": 4})
        with pytest.raises(KubernetesError) as exc_info:
            await client.read(ObjectKind.LEASE, NAME)
        assert isinstance(exc_info.value, KubernetesTemporary | KubernetesInvalidResponse)
        assert not isinstance(exc_info.value, KubernetesOutcomeUnknown)
        stored_lease = await client.read(ObjectKind.LEASE, NAME)
        assert stored_lease is not None
        assert stored_lease.payload["leaseTransitions"] == (4 if fault.takes_effect else 3)
        verbs = [request.verb for request in kube_api.api.requests]
        assert verbs == ["create", "update", "get", "get"], "a request was sent twice"


async def test_refused_connection_is_a_temporary_error_not_an_unknown_outcome(
    tmp_path: Path,
) -> None:
    async with running_api(tmp_path) as kube_api:
        server_url = "https://127.0.0.1:1"
        client = kube_api.make_client(
            kube_api.client_files.write_kubeconfig("x", {"token": "t"}, server=server_url)
        )
        with pytest.raises(
            KubernetesTemporary, match=r"Cannot connect to .* request to get Lease dns/dnslb: Conn"
        ):
            await client.read(ObjectKind.LEASE, NAME)
        with pytest.raises(KubernetesTemporary) as exc_info:
            await client.create(ObjectKind.LEASE, NAME, LEASE_SPEC)
        assert not isinstance(exc_info.value, KubernetesOutcomeUnknown), "it was never sent"


async def test_server_certificate_from_an_untrusted_ca_is_rejected(tmp_path: Path) -> None:
    async with running_api(tmp_path) as kube_api:
        other_ca_file = Authority(tmp_path / "other").ca_file
        client = kube_api.make_client(
            kube_api.client_files.write_kubeconfig("x", {"token": "t"}, ca_file=other_ca_file)
        )
        with pytest.raises(
            KubernetesTemporary, match="certificate failed verification"
        ) as exc_info:
            await client.create(ObjectKind.LEASE, NAME, LEASE_SPEC)
        assert not isinstance(exc_info.value, KubernetesOutcomeUnknown)
        assert kube_api.api.requests == []


@pytest.mark.parametrize(
    ("verb", "kind"), [("get", ObjectKind.LEASE), ("create", ObjectKind.CONFIG_MAP)]
)
async def test_forbidden_error_names_the_missing_permission(
    kube_namespace: KubeNamespace, verb: str, kind: ObjectKind
) -> None:
    async with real_client(kube_namespace, rules=[]) as client:
        with pytest.raises(KubernetesRefusal) as exc_info:
            await (client.read(kind, NAME) if verb == "get" else client.create(kind, NAME, {}))
        message = str(exc_info.value)
        assert f'{kube_namespace.name}:dnslb" cannot {verb} resource' in message
        assert f"dnslb's Role in namespace {kube_namespace.name} must allow {verb}" in message
        # The Role is for one name, and RBAC cannot restrict a create to a name.
        assert (f"/{NAME} -n {kube_namespace.name}" in message) == (verb == "get")
        assert (kube_namespace.directory / "dnslb.token").read_text() not in message


async def test_missing_namespace_is_reported_as_an_error(kube_namespace: KubeNamespace) -> None:
    """Only an account with cluster-wide permissions gets this far."""
    path = kube_namespace.server.write_kubeconfig(
        kube_namespace.directory / "admin", kube_namespace.server.admin_token, "absent"
    )
    async with aclosing(KubernetesClient("absent", make_connector(path))) as client:
        with pytest.raises(KubernetesRefusal, match="Namespace absent does not exist"):
            await client.create(ObjectKind.LEASE, NAME, LEASE_SPEC)


@pytest.mark.parametrize("body", [b"404 page not found\n", b'{"kind":"Status","code":404}', b""])
async def test_unrelated_404_is_not_treated_as_a_missing_lease(tmp_path: Path, body: bytes) -> None:
    async with running_api(tmp_path) as kube_api:
        kube_api.api.faults.append(Fault(status=404, body=body))
        with pytest.raises(KubernetesRefusal, match="returned 404"):
            await kube_api.make_client().read(ObjectKind.LEASE, NAME)


async def test_a_config_map_that_is_too_large_is_refused(kube_namespace: KubeNamespace) -> None:
    async with real_client(kube_namespace) as client:
        with pytest.raises(KubernetesRefusal, match=r"Too long: .* 1048576 bytes"):
            await client.create(ObjectKind.CONFIG_MAP, NAME, {"state": "x" * 1024 * 1025})
        with pytest.raises(KubernetesRefusal, match="returned 413"):
            await client.create(ObjectKind.CONFIG_MAP, NAME, {"state": "x" * 4 * 1024 * 1024})


def lease_json(**fields: object) -> bytes:
    """Build a valid Lease, with the given differences."""
    metadata = {"name": NAME, "namespace": NAMESPACE, "uid": "u", "resourceVersion": "1"}
    for key in {*metadata} & {*fields}:
        metadata[key] = str(fields.pop(key))
    document = {"kind": "Lease", "apiVersion": "coordination.k8s.io/v1", "metadata": metadata}
    return json.dumps({**document, **fields}).encode()


@pytest.mark.slow
@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"[]",
        b"{",
        b"\xff\xfe",
        b"[" * 100_000,
        lease_json(kind="ConfigMap"),
        lease_json(apiVersion="v1"),
        lease_json(name="other"),
        lease_json(namespace="other"),
        lease_json(spec=[]),
        lease_json(uid=""),
        lease_json(resourceVersion=""),
        lease_json(metadata=None),
        b'{"x":"' + b"x" * 5 * 1024 * 1024 + b'"}',
    ],
    ids=itertools.count(),
)
async def test_unparsable_response_raises_an_invalid_response_error(
    tmp_path: Path, body: bytes
) -> None:
    async with running_api(tmp_path) as kube_api:
        kube_api.api.faults.append(Fault(status=200, body=body))
        with pytest.raises(KubernetesInvalidResponse):
            await kube_api.make_client().read(ObjectKind.LEASE, NAME)
