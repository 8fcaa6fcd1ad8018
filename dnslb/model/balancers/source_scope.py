"""The cluster and the namespace that a source of names reads. No I/O.

The functions take a file's path, or a canonical ``k8s://`` URL (`KubernetesSource.place`).
"""

from collections.abc import Iterable
from urllib.parse import parse_qsl


def cluster_of(source: str) -> tuple[str, str] | None:
    """Return the kubeconfig and the context of a source; None for a file."""
    if not source.startswith("k8s://"):
        return None
    parameters = dict(parse_qsl(source.partition("?")[2]))
    return parameters.get("kubeconfig", ""), parameters.get("context", "")


def only_namespace_of(source: str) -> str:
    """Return the namespace to which a source is limited, or "" if it can declare names for any."""
    if not source.startswith("k8s://"):
        return ""
    namespace = source.split("/")[2]
    return "" if namespace == "*" else namespace


def sources_for(namespace: str, sources: Iterable[str]) -> list[str]:
    """Return the sources that could declare a name that belongs to ``namespace``, or to none."""
    return [s for s in sources if not namespace or only_namespace_of(s) in ("", namespace)]
