"""The problems of a Kubernetes discovery source, each with the operator's next step.

Where a function takes ``url``, that is the configured URL, and ``source`` has the kubeconfig and
the context that are in use.
"""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from dnslb.api.text import join_limited, plural
from dnslb.discovery.kubernetes.objects import CheckedNode, Listing, is_private
from dnslb.discovery.kubernetes.requests import RESOURCES, describe_objects
from dnslb.discovery.kubernetes.source_url import ALL_NAMESPACES, KubernetesSource
from dnslb.errors import (
    KubernetesError,
    KubernetesInvalidResponse,
    KubernetesRefusal,
    KubernetesThrottled,
)
from dnslb.model.views.status import Severity

_NO_SERVICE_ACCOUNT_STEP = (
    "outside a pod, add kubeconfig=/PATH to the source or set KUBECONFIG; in a pod, mount the "
    "service account token (the Helm chart mounts it if you enable any of its discovery.* values)"
)


class SourceProblem(NamedTuple):
    """A problem of a discovery source, as the two parts of an alert. Neither ends with a period."""

    sentence: str
    step: str
    severity: Severity = "warning"
    namespace: str = ""
    """The namespace whose object has the problem, if there is one."""


def request_problem(url: str, source: KubernetesSource, error: KubernetesError) -> SourceProblem:
    """Describe a failed list or watch request."""
    text = str(error).removesuffix(".")
    return SourceProblem(f"{url}: {text[:1].lower()}{text[1:]}", _next_step_for(source, error))


def _next_step_for(source: KubernetesSource, error: KubernetesError) -> str:
    match error:
        case KubernetesRefusal(status=403):
            return _permission_advice(source)
        case KubernetesRefusal(status=401):
            return (
                "the API server rejects the token or client certificate, so renew it; dnslb "
                "loads the new one without a restart"
            )
        case KubernetesRefusal(status=None) if not source.kubeconfig:
            return _NO_SERVICE_ACCOUNT_STEP
        case KubernetesRefusal(status=None):
            return "fix the kubeconfig; dnslb reloads it without a restart"
        case KubernetesRefusal(status=404) if source.resource in ("gateways", "httproutes"):
            return "install the Gateway API's CRDs, version 1.0 or newer, in that cluster"
        case KubernetesRefusal(status=404) if source.resource == "listenersets":
            return "install the Gateway API's CRDs, version 1.5 or newer, in that cluster"
        case KubernetesRefusal(status=400):
            return "correct the source's URL in the configuration, and reload dnslb"
        case KubernetesRefusal() | KubernetesInvalidResponse():
            return (
                "check that the configured URL points to the Kubernetes API server, not to "
                "another service"
            )
        case KubernetesThrottled():
            return "check the load on the API server"
        case _:
            return "check the API server, the network path to it, and TLS"


def _permission_advice(source: KubernetesSource) -> str:
    resource = f"{source.resource}.{RESOURCES[source.resource].group}".removesuffix(".")
    flags = f"--verb=list,watch --resource={resource}"
    if source.name:
        role = f"role dnslb-{source.resource}-{source.name} -n {source.namespace}"
        flags += f" --resource-name={source.name}"
        chart_hint = f"add {source.namespace}/{source.name} to discovery.{source.resource}"
    elif source.declares_names:
        role = f"role dnslb-{source.resource} -n {source.namespace}"
        if source.namespace == ALL_NAMESPACES:
            role = f"clusterrole dnslb-{source.resource}"
        chart_hint = f"add {source.namespace} to discovery.{source.resource}"
        if source.resource in ("gateways", "listenersets"):
            chart_hint = "add the namespace of the routes to discovery.httproutes"
    else:
        role = "clusterrole dnslb-nodes"
        chart_hint = "set discovery.nodes=true"
    advice = (
        f"grant list and watch on {resource}: run `kubectl create {role} {flags}` and bind that "
        "role to the user named in the error message"
    )
    if not source.kubeconfig:
        advice += f", or {chart_hint} in the Helm chart's values"
    if source.namespace not in ("", ALL_NAMESPACES):
        # The Role is deleted with its namespace, and the response does not tell the cases apart.
        advice += (
            f"; if the namespace {source.namespace} was deleted, remove this source from the "
            "configuration instead, and reload dnslb"
        )
    return advice


def listing_problem(
    url: str, source: KubernetesSource, listing: Listing, object_count: int
) -> SourceProblem:
    """Describe why a discovery source yields no endpoints, or skips some nodes or addresses.

    ``object_count`` is the number of Kubernetes objects that the source matched.
    """
    if listing.skip_reasons:
        first_reason = listing.skip_reasons[0]
        n_more = len(listing.skip_reasons) - 1
        text = f"{first_reason} (and {plural(n_more, 'more warning')})" if n_more else first_reason
    elif not source.name:
        text = "no node matches the selector" if source.selector else "the cluster has no nodes"
    elif object_count:
        text = f"{describe_objects(source)} has no load balancer address in its status"
    else:
        text = f"{describe_objects(source)} does not exist"
    advice = f"run `{_kubectl_command(source)}` to check what Kubernetes reports"
    if listing.skip_reasons and not (source.name or source.publish or source.checks_external_ip):
        advice = (
            "change the source's selector to exclude nodes that have no external address. To "
            "publish the internal addresses of all nodes instead, add publish=internal to the "
            "source"
        )
    elif listing.skip_reasons and source.name and not listing.rows:
        advice += ", and list the load balancer's own address in endpoints if the status lacks it"
    return SourceProblem(f"{url}: {text}", advice, "info" if listing.rows else "warning")


def status_warnings(
    source: KubernetesSource, listing: Listing, cnames: Sequence[str]
) -> Iterator[SourceProblem]:
    """Yield the doubts about the entries of a status. ``cnames`` use the source for a CNAME."""
    addresses = [entry.target.host for entry in listing.rows if source.name and not entry.name]
    private_addresses = list(filter(is_private, addresses))
    if 0 < len(private_addresses) < len(addresses):
        yield SourceProblem(
            f"{source.place}: the status has both public and private addresses, so DNS may list "
            f"{join_limited(private_addresses, 3)}, which clients on the internet cannot reach",
            "add publish=external or publish=internal to the source",
        )
    if cnames and (bare_ips := [item.target.host for item in listing.rows if not item.target.name]):
        yield SourceProblem(
            f"{source.place}: {join_limited(bare_ips, 3)} cannot be used for "
            f"{join_limited(cnames, 3)}, because a CNAME needs a host name",
            'to publish addresses, remove record = "CNAME"',
            "warning" if len(bare_ips) == len(listing.rows) else "info",
        )


def shared_address_warning(
    url: str, nodes_by_source: Mapping[str, Mapping[str, CheckedNode]]
) -> Iterator[SourceProblem]:
    """Yield a warning if another source checks one of this source's addresses for another node."""
    own = nodes_by_source[url]
    for peer, nodes in nodes_by_source.items():
        if ips := sorted(host for host in own.keys() & nodes.keys() if own[host] != nodes[host]):
            yield SourceProblem(
                f"{url}: node {own[ips[0]].name} is checked at {ips[0]}, but so is another "
                f"node, {nodes[ips[0]].name} of {peer}, so a failure of one of them is missed",
                "add check-address=external to the source whose internal network the agents are "
                "not in",
            )
            return


def address_advice(source: KubernetesSource) -> str:
    """Return the next step if the objects were read, but their addresses cannot be used."""
    if not source.name:
        return "select fewer nodes with the source's selector, and reload dnslb"
    return (
        f"run `{_kubectl_command(source)}` to see the host names in the status, then run `getent "
        "ahosts NAME` on this machine to check that each name resolves"
    )


def _kubectl_command(source: KubernetesSource) -> str:
    argv = ["kubectl", "get", source.resource]
    if source.name:
        argv += [source.name, "-n", source.namespace]
    if source.selector:
        argv += ["-l", source.selector]
    if source.kubeconfig:
        argv += ["--kubeconfig", source.kubeconfig]
    if source.context:
        argv += ["--context", source.context]
    return shlex.join([*argv, "-o", "wide"])
