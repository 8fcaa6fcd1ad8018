"""A real Traefik as a cluster's ingress controller and Gateway, with one application behind it."""

import json

from dnslb.net.tls import TlsFiles
from tests.system.kubernetes.kube_namespace import KubeNamespace, KubeObject
from tests.system.kubernetes.kube_objects import GATEWAY_GROUP, define_crd
from tests.system.ports import HOST

_PLURAL_BY_KIND = {
    "GatewayClass": "gatewayclasses",
    "Gateway": "gateways",
    "HTTPRoute": "httproutes",
    "GRPCRoute": "grpcroutes",
    "TLSRoute": "tlsroutes",
    "BackendTLSPolicy": "backendtlspolicies",
    "ReferenceGrant": "referencegrants",
}
"""The kinds that Traefik watches. Their CRDs have no defaults here, so objects set all fields."""


class Traefik:
    """Serves HTTPS at an address, for the Service ``web`` with the TLS Secret ``web-tls``."""

    def __init__(self, kube: KubeNamespace, address: str, port: int, tls: TlsFiles) -> None:
        self.kube = kube
        any_object = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
        for kind, plural in _PLURAL_BY_KIND.items():
            version = "v1beta1" if kind == "ReferenceGrant" else "v1"
            properties = {"spec": any_object, "status": any_object}
            define_crd(kube, kind, properties, plural=plural, version_name=version)
        assert tls.cert is not None
        assert tls.key is not None
        files = {"tls.crt": tls.cert.read_text(), "tls.key": tls.key.read_text()}
        kube.create("Secret", "web-tls", type="kubernetes.io/tls", stringData=files)
        kube.create("Service", "web", spec={"ports": [{"name": "http", "port": 80}]})
        self._create_gateway(port)
        flags = {
            "global.checknewversion": "false",
            "global.sendanonymoususage": "false",
            "entrypoints.web.address": f"{address}:{port}",
            "entrypoints.web.http.tls": "true",
            "providers.kubernetesingress.ingressendpoint.ip": address,
            "providers.kubernetesgateway.statusaddress.ip": address,
        }
        kube.server.start_controller("traefik", flags)

    def _create_gateway(self, port: int) -> None:
        self._apply("GatewayClass", {}, spec={"controllerName": "traefik.io/gateway-controller"})
        secret = {"group": "", "kind": "Secret", "name": "web-tls"}
        listener = {
            "name": "https",
            "protocol": "HTTPS",
            "port": port,
            "tls": {"mode": "Terminate", "certificateRefs": [secret]},
            "allowedRoutes": {"namespaces": {"from": "Same"}},
        }
        self._apply("Gateway", {}, spec={"gatewayClassName": "web", "listeners": [listener]})

    def apply_route(self, host: str, **metadata: object) -> None:
        rule = {
            "matches": [{"path": {"type": "PathPrefix", "value": "/"}}],
            "backendRefs": [{"group": "", "kind": "Service", "name": "web", "port": 80}],
        }
        parent = {"group": GATEWAY_GROUP, "kind": "Gateway", "name": "web"}
        spec = {"hostnames": [host], "parentRefs": [parent], "rules": [rule]}
        self._apply("HTTPRoute", metadata, spec=spec)

    def scale(self, replicas: int, pod_port: int) -> None:
        """Write the Service's EndpointSlice, as its controller would for pods on loopback."""
        pod = {"addresses": [HOST], "conditions": {"ready": True, "serving": True}}
        self._apply(
            "EndpointSlice",
            {"labels": {"kubernetes.io/service-name": "web"}},
            apiVersion="discovery.k8s.io/v1",
            addressType="FQDN",  # The type IPv4 cannot hold a loopback address.
            ports=[{"name": "http", "port": pod_port}],
            endpoints=[pod] * replicas,
        )

    def _apply(self, kind: str, metadata: KubeObject, **fields: object) -> None:
        manifest = {"apiVersion": f"{GATEWAY_GROUP}/v1", "kind": kind, **fields}
        manifest["metadata"] = {"name": "web", **metadata}
        result = self.kube.run("kubectl", "apply", "-f", "-", stdin=json.dumps(manifest))
        assert result.returncode == 0, result.stderr
