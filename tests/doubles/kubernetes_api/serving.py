"""Serves the Kubernetes API double within a test, and creates clients for it."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
import trio

from dnslb.election.kubernetes.client import KubernetesClient
from dnslb.net.kubernetes.session import make_connector
from tests.doubles.kubernetes_api.config_files import NAMESPACE, ClientFiles
from tests.doubles.kubernetes_api.server import KubernetesApi
from tests.patience import WAIT_TIMEOUT_S


class ApiServerHarness:
    """A double that serves, and clients of it."""

    def __init__(self, client_files: ClientFiles, nursery: trio.Nursery) -> None:
        self.client_files = client_files
        self.api = client_files.api
        self.nursery = nursery
        self.clients: list[KubernetesClient] = []

    def make_client(self, kubeconfig: Path | None = None) -> KubernetesClient:
        path = kubeconfig or self.client_files.write_token_kubeconfig("a")
        client = KubernetesClient(NAMESPACE, make_connector(path))
        self.clients.append(client)
        return client

    def verbs_and_statuses(self) -> list[tuple[str, int]]:
        return [(request.verb, request.status) for request in self.api.requests]


async def wait_until_idle(client: KubernetesClient) -> None:
    """Wait until none of its threads is busy."""
    for _ in range(1000):
        if not client.busy_thread_count:
            return
        await trio.sleep(0.01)
    pytest.fail("a thread goes on for nobody")


@asynccontextmanager
async def running_api(directory: Path) -> AsyncIterator[ApiServerHarness]:
    api = KubernetesApi()
    client_files = ClientFiles(directory, api)
    async with trio.open_nursery() as nursery:
        client_files.port = await nursery.start(
            partial(api.serve, client_files.server_tls_context())
        )
        kube_api = ApiServerHarness(client_files, nursery)
        with trio.fail_after(WAIT_TIMEOUT_S):
            yield kube_api
        for client in kube_api.clients:
            await client.aclose()
        nursery.cancel_scope.cancel()
    assert api.object_store.warnings == []
