"""A real daemon publishes host names from the status of Kubernetes objects as CNAME targets."""

import contextlib
import re
from pathlib import Path

import pytest

from tests.system.faults.network import NetNamespace, make_network
from tests.system.kubernetes.kube_namespace import KubeNamespace
from tests.system.kubernetes.kube_objects import create_object, set_addresses
from tests.system.providers.signed_zones import (
    CNAME_TARGETS,
    ZONE,
    CnameDaemon,
    configure_dynamic_zone,
    net_namespace,
    resolve_www,
    wait_for_trust_anchors,
    zone_records_text,
)
from tests.system.servers.knot import StartKnot, start_knot
from tests.system.servers.kube_apiserver import KubeApiServer
from tests.system.servers.unbound import running_validating_unbound

__all__ = ["make_network", "net_namespace", "start_knot"]
pytestmark = pytest.mark.long


def test_host_names_in_a_kubernetes_status_are_cname_targets(
    net_namespace: NetNamespace, start_knot: StartKnot, tmp_path: Path
) -> None:
    server = start_knot(ZONE, zone_records_text(net_namespace))
    daemon = CnameDaemon(tmp_path, net_namespace, configure_dynamic_zone(server.port, tmp_path))
    with contextlib.ExitStack() as stack:
        # The API server that other tests share cannot be reached from this network.
        api = KubeApiServer(tmp_path)
        stack.callback(api.stop)
        api.wait_ready()
        kube = KubeNamespace(api, stack.enter_context(api.client(api.admin_token)), tmp_path)
        rule = {"apiGroups": ["*"], "resources": ["*"], "verbs": ["list", "watch"]}
        kubeconfig, urls = kube.kubeconfig([rule]), []
        objects = zip(("services", "gateways"), CNAME_TARGETS, daemon.endpoints, strict=True)
        for resource, target, endpoint in objects:
            create_object(kube, resource, "front")
            set_addresses(kube, resource, "front", target[:-1])
            query = f"check=http:{endpoint.port}&kubeconfig={kubeconfig}"
            urls.append(f"k8s://{kube.name}/{resource}/front?{query}")
        text = re.sub("endpoints = .*", f"endpoints-from = {urls}", daemon.config.read_text())
        daemon.config.write_text(text)
        stack.enter_context(
            running_validating_unbound(
                tmp_path, ZONE, server.port, wait_for_trust_anchors(server.port)
            )
        )
        stack.enter_context(daemon.running())
        daemon.wait(lambda: len(daemon.json("endpoints")) == 2 and daemon.is_settled())
        daemon.endpoints[0].down()
        daemon.wait(lambda: resolve_www() == CNAME_TARGETS[1])
        set_addresses(kube, "gateways", "front", CNAME_TARGETS[0][:-1])
        daemon.endpoints[0].up()
        daemon.wait(lambda: resolve_www() == CNAME_TARGETS[0])
