"""A watch delivers the current state and each change, and survives connection failures."""

from pathlib import Path

import pytest
import trio

from dnslb.election.kubernetes.api_codec import KubernetesObject, ObjectKind, ObjectVersions
from dnslb.errors import KubernetesInvalidResponse, KubernetesTemporary
from dnslb.net.kubernetes.session import WATCHES_MAX
from tests.doubles.kubernetes_api.calls_and_faults import Fault
from tests.doubles.kubernetes_api.config_files import NAME, NAMESPACE
from tests.doubles.kubernetes_api.kinds import CONFIG_MAPS, LEASES, Document, ResourceType
from tests.doubles.kubernetes_api.serving import ApiServerHarness, running_api
from tests.election.kubernetes.real_client import real_client
from tests.system.kubernetes.kube_namespace import KubeNamespace


def put_object(kube_api: ApiServerHarness, resource: ResourceType, **fields: object) -> None:
    """Create or replace the object externally."""
    objects = kube_api.api.object_store
    key = (resource.name, NAMESPACE, NAME)
    document: Document = {
        "kind": resource.kind,
        "apiVersion": resource.api_version,
        "metadata": {"name": NAME},
        "spec" if resource is LEASES else "data": fields,
    }
    if key not in objects.documents_by_key:
        objects.create(resource, NAMESPACE, document, 0)
        return
    document["metadata"] = objects.documents_by_key[key]["metadata"]
    objects.replace(resource, NAMESPACE, NAME, document, 0)


async def wait_for_transitions(changes: ObjectVersions, transition_count: int) -> None:
    async for lease in changes:
        if lease is not None and lease.payload.get("leaseTransitions") == transition_count:
            return
    pytest.fail("the watch ended")


def request_verbs(kube_api: ApiServerHarness) -> list[str]:
    return [request.verb for request in kube_api.api.requests]


async def test_watch_yields_the_current_state_and_then_each_change(
    kube_namespace: KubeNamespace,
) -> None:
    async with (
        real_client(kube_namespace) as client,
        client.watch(ObjectKind.LEASE, NAME) as changes,
    ):
        assert await anext(changes) is None
        kube_namespace.create("Lease", NAME, spec={"leaseTransitions": 1})
        created_lease = await anext(changes)
        assert isinstance(created_lease, KubernetesObject)
        assert created_lease.payload == {"leaseTransitions": 1}
        kube_namespace.patch("Lease", NAME, spec={"leaseTransitions": 2})
        changed_lease = await anext(changes)
        assert changed_lease is not None
        assert (changed_lease.uid, changed_lease.payload) == (
            created_lease.uid,
            {"leaseTransitions": 2},
        )
        kube_namespace.delete("Lease", NAME)
        assert await anext(changes) is None


async def test_watch_ignores_other_objects(kube_namespace: KubeNamespace) -> None:
    async with real_client(kube_namespace) as client:
        kube_namespace.create("ConfigMap", NAME, data={"state": "x"})
        async with client.watch(ObjectKind.CONFIG_MAP, NAME) as changes:
            first_change = await anext(changes)
            assert first_change is not None
            assert first_change.payload == {"state": "x"}
            kube_namespace.create("ConfigMap", "other")
            kube_namespace.patch("ConfigMap", NAME, data={"state": "y"})
            second_change = await anext(changes)
            assert second_change is not None
            assert second_change.payload == {"state": "y"}


@pytest.mark.slow
async def test_watch_resumes_after_the_server_timeout_without_relisting(tmp_path: Path) -> None:
    """Nothing is lost between the two, and nothing is listed again."""
    async with running_api(tmp_path) as kube_api:
        kube_api.api.watch_s_max = 0.05
        async with kube_api.make_client().watch(ObjectKind.LEASE, NAME) as changes:
            assert await anext(changes) is None
            with trio.move_on_after(0.4):
                await anext(changes)
            put_object(kube_api, LEASES, leaseTransitions=7)
            await wait_for_transitions(changes, 7)
        assert request_verbs(kube_api).count("list") == 1
        assert request_verbs(kube_api).count("watch") > 1


async def test_watch_that_closes_immediately_is_reopened_with_a_delay(tmp_path: Path) -> None:
    async with running_api(tmp_path) as kube_api:
        kube_api.api.watch_s_max = 0.0
        async with kube_api.make_client().watch(ObjectKind.LEASE, NAME) as changes:
            assert await anext(changes) is None
            with trio.move_on_after(1.0):
                await anext(changes)
        assert request_verbs(kube_api).count("watch") <= 5


@pytest.mark.slow
async def test_bookmarks_advance_the_resume_version(tmp_path: Path) -> None:
    async with running_api(tmp_path) as kube_api:
        kube_api.api.bookmark_interval_s, kube_api.api.watch_s_max = 0.02, 0.5
        async with (
            kube_api.make_client().watch(ObjectKind.LEASE, NAME) as changes,
            trio.open_nursery() as nursery,
        ):
            assert await anext(changes) is None
            nursery.start_soon(wait_for_transitions, changes, 3)
            await kube_api.api.wait_for_watch()
            put_object(kube_api, CONFIG_MAPS, state="x")
            await trio.sleep(0.2)
            # What was before the bookmark is gone: without it the next watch would be too old.
            kube_api.api.object_store.compact()
            kube_api.api.activity_counts.clear()
            await kube_api.api.wait_for_request("watch")
            put_object(kube_api, LEASES, leaseTransitions=3)
        assert request_verbs(kube_api).count("list") == 1


async def test_an_expired_version_lists_again(tmp_path: Path) -> None:
    async with running_api(tmp_path) as kube_api:
        put_object(kube_api, LEASES, leaseTransitions=1)
        async with kube_api.make_client().watch(ObjectKind.LEASE, NAME) as changes:
            await wait_for_transitions(changes, 1)
            put_object(kube_api, LEASES, leaseTransitions=2)
            kube_api.api.object_store.compact()
            await wait_for_transitions(changes, 2)
            put_object(kube_api, LEASES, leaseTransitions=3)
            await wait_for_transitions(changes, 3)
        assert request_verbs(kube_api).count("list") == 2


@pytest.mark.parametrize("status", [410, 429, 500, 503])
async def test_a_watch_that_cannot_be_opened_lists_again(tmp_path: Path, status: int) -> None:
    async with running_api(tmp_path) as kube_api:
        put_object(kube_api, LEASES, leaseTransitions=1)
        kube_api.api.faults.append(Fault(verb="watch", status=status, times=2))
        async with kube_api.make_client().watch(ObjectKind.LEASE, NAME) as changes:
            for _ in range(3):
                await wait_for_transitions(changes, 1)
            put_object(kube_api, LEASES, leaseTransitions=2)
            await wait_for_transitions(changes, 2)
        assert request_verbs(kube_api).count("list") == 3


async def test_a_connection_that_breaks_lists_again(tmp_path: Path) -> None:
    async with running_api(tmp_path) as kube_api:
        put_object(kube_api, LEASES, leaseTransitions=1)
        async with kube_api.make_client().watch(ObjectKind.LEASE, NAME) as changes:
            await wait_for_transitions(changes, 1)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(wait_for_transitions, changes, 2)
                await kube_api.api.wait_for_watch()
                kube_api.api.abort_watches()
                put_object(kube_api, LEASES, leaseTransitions=2)
        assert request_verbs(kube_api)[:3] == ["list", "watch", "list"]


async def test_watch_fails_when_the_server_is_gone(tmp_path: Path) -> None:
    """The watcher must learn that its last state may be stale."""
    async with (
        running_api(tmp_path) as kube_api,
        kube_api.make_client().watch(ObjectKind.LEASE, NAME) as changes,
    ):
        assert await anext(changes) is None
        await watch_during_outage(kube_api, changes)


async def watch_during_outage(kube_api: ApiServerHarness, changes: ObjectVersions) -> None:
    async def take_api_offline() -> None:
        await kube_api.api.wait_for_watch()
        kube_api.api.go_offline()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(take_api_offline)
        with pytest.raises(KubernetesTemporary):
            await anext(changes)


async def test_lines_that_cannot_be_read_list_again(tmp_path: Path) -> None:
    async with running_api(tmp_path) as kube_api:
        put_object(kube_api, LEASES, leaseTransitions=1)
        for line in (b"{}\n", b"nonsense\n", b'{"type":"X","object":{}}\n'):
            kube_api.api.faults.append(Fault(verb="watch", status=200, body=line))
        async with kube_api.make_client().watch(ObjectKind.LEASE, NAME) as changes:
            for _ in range(4):
                await wait_for_transitions(changes, 1)
        assert request_verbs(kube_api)[:7] == ["list", "watch"] * 3 + ["list"]


@pytest.mark.slow
async def test_malformed_list_response_raises_an_invalid_response_error(tmp_path: Path) -> None:
    async with running_api(tmp_path) as kube_api:
        for body in (b"{}", b'{"kind":"LeaseList","metadata":{"resourceVersion":"1"}}'):
            kube_api.api.faults.append(Fault(verb="list", status=200, body=body))
            async with kube_api.make_client().watch(ObjectKind.LEASE, NAME) as changes:
                with pytest.raises(KubernetesInvalidResponse):
                    await anext(changes)


@pytest.mark.slow
async def test_watches_that_are_given_up_leave_no_thread_behind(tmp_path: Path) -> None:
    """The test abandons more watches, one after the other, than may be open at once."""
    async with running_api(tmp_path) as kube_api:
        client = kube_api.make_client()
        watch_count = WATCHES_MAX * 2
        for _ in range(watch_count):
            async with client.watch(ObjectKind.LEASE, NAME) as changes:
                assert await anext(changes) is None
                with trio.move_on_after(0.05):
                    await anext(changes)
        for _ in range(500):
            if not client.busy_thread_count:
                break
            await trio.sleep(0.01)
        assert client.busy_thread_count == 0
        assert request_verbs(kube_api).count("list") == watch_count


async def test_a_watch_that_is_given_up_while_it_opens_is_closed(tmp_path: Path) -> None:
    async with running_api(tmp_path) as kube_api:
        kube_api.api.faults.append(Fault(verb="watch", delay_s=0.3))
        async with kube_api.make_client().watch(ObjectKind.LEASE, NAME) as changes:
            assert await anext(changes) is None
            with trio.move_on_after(0.1) as scope:
                await anext(changes)
        assert scope.cancelled_caught
        await kube_api.api.wait_for_watch()
        for attempt in range(500):
            if not kube_api.api.is_watched:
                break
            put_object(kube_api, LEASES, leaseTransitions=attempt)
            await trio.sleep(0.01)
        assert not kube_api.api.is_watched
