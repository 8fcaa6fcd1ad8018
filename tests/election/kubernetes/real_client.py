"""dnslb's Kubernetes client, connected to the real API server."""

from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing, asynccontextmanager

import trio

from dnslb.election.kubernetes.client import KubernetesClient
from dnslb.net.kubernetes.session import make_connector
from tests.patience import WAIT_TIMEOUT_S
from tests.system.kubernetes.kube_namespace import KubeNamespace, KubeObject


@asynccontextmanager
async def real_client(
    kube_namespace: KubeNamespace, rules: Sequence[KubeObject] | None = None
) -> AsyncIterator[KubernetesClient]:
    """Yield a client whose service account has ``rules`` (default: the shipped Role)."""
    async with aclosing(
        KubernetesClient(kube_namespace.name, make_connector(kube_namespace.kubeconfig(rules)))
    ) as client:
        with trio.fail_after(WAIT_TIMEOUT_S):
            yield client
