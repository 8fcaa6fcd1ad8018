"""Malformed responses from an API server or its proxy fail a call, but do not stop a watch."""

from pathlib import Path

import pytest
import trio

from dnslb.election.kubernetes import client as kubernetes_client
from dnslb.election.kubernetes.api_codec import ObjectKind
from dnslb.errors import KubernetesError, KubernetesOutcomeUnknown
from dnslb.net.backoff import Backoff
from dnslb.net.kubernetes import threads
from tests.doubles.kubernetes_api.calls_and_faults import Fault, Framing
from tests.doubles.kubernetes_api.config_files import NAME, NAMESPACE
from tests.doubles.kubernetes_api.kinds import LEASES
from tests.doubles.kubernetes_api.serving import ApiServerHarness, running_api, wait_until_idle

FRAMINGS: tuple[Framing, ...] = ("kept", "closed", "unframed", "http/1.0")
_RESPONSE_HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n"
_CHUNKED_HEAD = _RESPONSE_HEAD + b"Transfer-Encoding: chunked\r\n\r\n"
MALFORMED_RESPONSE_BY_NAME = {
    "nothing": b"",
    "no-http": b"SSH-2.0-OpenSSH_9.2\r\n",
    "http-2": b"\x00\x00\x12\x04\x00\x00\x00\x00\x00",
    "half-a-head": b"HTTP/1.1 200 OK\r\nContent-Ty",
    "no-headers": b"HTTP/1.1 200 OK\r\n\r\n",
    "empty": _RESPONSE_HEAD + b"Content-Length: 0\r\n\r\n",
    "empty-and-closed": _RESPONSE_HEAD + b"Content-Length: 0\r\nConnection: close\r\n\r\n",
    "no-content": b"HTTP/1.1 204 No Content\r\n\r\n",
    "not-modified": b"HTTP/1.1 304 Not Modified\r\n\r\n",
    "switching": b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: x\r\n\r\n",
    "continue": b"HTTP/1.1 100 Continue\r\n\r\n",
    "status-999": b"HTTP/1.1 999 What\r\n\r\n",
    "status-of-words": b"HTTP/1.1 good OK\r\n\r\n",
    "short-of-its-length": _RESPONSE_HEAD + b'Content-Length: 99\r\n\r\n{"type":',
    "two-lengths": _RESPONSE_HEAD + b"Content-Length: 1\r\nContent-Length: 2\r\n\r\n{}",
    "length-of-words": _RESPONSE_HEAD + b"Content-Length: long\r\n\r\n{}",
    "negative-length": _RESPONSE_HEAD + b"Content-Length: -1\r\n\r\n{}",
    "length-and-chunks": _RESPONSE_HEAD
    + b"Content-Length: 2\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    "chunk-of-words": _CHUNKED_HEAD + b"what\r\n{}",
    "half-a-chunk": _CHUNKED_HEAD + b'ff\r\n{"type":"ADDED","obj',
    "no-last-chunk": _CHUNKED_HEAD + b"3\r\n{}\n\r\n",
    "long-chunk-line": _CHUNKED_HEAD + b"1" * 70_000,
    "negative-chunk": _CHUNKED_HEAD + b"-5\r\n{}\r\n",
    "compressed": _RESPONSE_HEAD + b"Content-Encoding: gzip\r\nContent-Length: 2\r\n\r\n\x1f\x8b",
    "many-headers": b"HTTP/1.1 200 OK\r\n" + b"A: b\r\n" * 200 + b"\r\n",
    "long-header": b"HTTP/1.1 200 OK\r\nA: " + b"b" * 70_000 + b"\r\n\r\n",
    "odd-headers": b"HTTP/1.1 200 OK\r\n: x\r\nno colon\r\n\xff\xfe: \x00\r\n\r\n",
    "redirect": b"HTTP/1.1 302 Found\r\nLocation: http://[\r\nContent-Length: 0\r\n\r\n",
    "busy": b"HTTP/1.1 429 Busy\r\nRetry-After: soon\r\nContent-Length: 0\r\n\r\n",
    "gone": b"HTTP/1.1 410 Gone\r\nConnection: close\r\n\r\n",
}


def put_lease(kube_api: ApiServerHarness, transition_count: int) -> None:
    """Create or replace the Lease externally."""
    objects, lease_key = kube_api.api.object_store, (LEASES.name, NAMESPACE, NAME)
    lease_manifest = {
        "kind": "Lease",
        "apiVersion": LEASES.api_version,
        "metadata": {"name": NAME},
        "spec": {"leaseTransitions": transition_count},
    }
    if lease_key not in objects.documents_by_key:
        objects.create(LEASES, NAMESPACE, lease_manifest, 0)
        return
    lease_manifest["metadata"] = objects.documents_by_key[lease_key]["metadata"]
    objects.replace(LEASES, NAMESPACE, NAME, lease_manifest, 0)


@pytest.mark.parametrize("framing", FRAMINGS)
async def test_idle_watch_stays_open_with_every_http_framing(
    tmp_path: Path, framing: Framing, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It survives an idle period longer than a call's timeout, without another request."""
    monkeypatch.setattr(threads, "CALL_S_MAX", 0.5)
    async with running_api(tmp_path) as kube_api:
        client = kube_api.make_client()
        await client.load_config()
        kube_api.api.framing = framing
        put_lease(kube_api, 1)
        async with client.watch(ObjectKind.LEASE, NAME) as changes:
            assert (await anext(changes)) is not None
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_put_lease_when_watched, kube_api, 2, 0.8)
                lease = await anext(changes)
        assert lease is not None
        assert lease.payload == {"leaseTransitions": 2}
        assert [request.verb for request in kube_api.api.requests] == ["list", "watch"]
        await wait_until_idle(client)


@pytest.mark.slow
@pytest.mark.parametrize("framing", FRAMINGS)
async def test_calls_succeed_with_every_http_framing(tmp_path: Path, framing: Framing) -> None:
    async with running_api(tmp_path) as kube_api:
        kube_api.api.framing = framing
        client = kube_api.make_client()
        assert await client.read(ObjectKind.LEASE, NAME) is None
        new_lease = await client.create(ObjectKind.LEASE, NAME, {"leaseTransitions": 1})
        updated_lease = await client.replace(new_lease, {"leaseTransitions": 2})
        assert await client.read(ObjectKind.LEASE, NAME) == updated_lease


@pytest.mark.slow
async def test_malformed_response_raises_a_kubernetes_error(
    tmp_path: Path, subtests: pytest.Subtests
) -> None:
    async with running_api(tmp_path) as kube_api:
        client = kube_api.make_client()
        new_lease = await client.create(ObjectKind.LEASE, NAME, {"leaseTransitions": 1})
        for name, raw_response in MALFORMED_RESPONSE_BY_NAME.items():
            with subtests.test(name):
                kube_api.api.faults.append(Fault(raw_response=raw_response, times=2))
                with pytest.raises(KubernetesError):
                    await client.read(ObjectKind.LEASE, NAME)
                with pytest.raises(KubernetesError) as exc_info:
                    await client.replace(new_lease, {"leaseTransitions": 2})
                # Except after a refusal, it is unknown whether it was written.
                is_refusal = raw_response.startswith(b"HTTP/1.1 429")
                assert isinstance(exc_info.value, KubernetesOutcomeUnknown) != is_refusal
        assert await client.read(ObjectKind.LEASE, NAME) == new_lease


@pytest.mark.slow
async def test_watch_survives_malformed_responses(
    tmp_path: Path, subtests: pytest.Subtests, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kubernetes_client, "_RETRY_BACKOFF", Backoff(initial_s=0.01, max_s=0.01))
    async with running_api(tmp_path) as kube_api:
        client = kube_api.make_client()
        put_lease(kube_api, 0)
        for transition_count, (name, raw_response) in enumerate(
            MALFORMED_RESPONSE_BY_NAME.items(), 1
        ):
            with subtests.test(name):
                kube_api.api.faults.append(Fault(verb="watch", raw_response=raw_response))
                async with client.watch(ObjectKind.LEASE, NAME) as changes:
                    assert (await anext(changes)) is not None
                    async with trio.open_nursery() as nursery:
                        nursery.start_soon(_put_lease_when_watched, kube_api, transition_count)
                        async for lease in changes:
                            assert lease is not None
                            if lease.payload == {"leaseTransitions": transition_count}:
                                break


async def test_throttled_watch_honors_retry_after(tmp_path: Path) -> None:
    async with running_api(tmp_path) as kube_api:
        throttle_fault = Fault(verb="watch", status=429, headers={"retry-after": "1"})
        kube_api.api.faults.append(throttle_fault)
        put_lease(kube_api, 1)
        async with kube_api.make_client().watch(ObjectKind.LEASE, NAME) as changes:
            for _ in range(2):
                assert (await anext(changes)) is not None
        throttled_request, retry_request = kube_api.api.requests[1:]
        assert (throttled_request.status, retry_request.verb) == (429, "list")
        assert retry_request.received_at - throttled_request.received_at >= 1.0


async def _put_lease_when_watched(
    kube_api: ApiServerHarness, transition_count: int, after_s: float = 0.0
) -> None:
    await kube_api.api.wait_for_watch()
    await trio.sleep(after_s)
    put_lease(kube_api, transition_count)
