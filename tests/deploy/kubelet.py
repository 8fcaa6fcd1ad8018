"""Runs the pods that real controllers create, as a scheduler and a kubelet would.

Each pod is a sandbox. Its readiness probe sets the condition that a rolling update waits for, and
its object is deleted once its process has exited. A container that fails is not restarted.
"""

import threading
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import httpx

from tests.deploy.cluster import SHORT_LEASE_ENV, read_secrets, service_account_files
from tests.deploy.manifests import Manifest, Pod
from tests.deploy.pods import ContentsByFileName, RunningPod
from tests.deploy.sandbox import Sandbox
from tests.deploy.virtual_network import GATEWAY, VirtualSwitch
from tests.system.faults.tcp_relay import TcpRelay
from tests.system.kubernetes.kube_namespace import KubeNamespace
from tests.system.servers.kube_apiserver import IN_CLUSTER_NAME

SOURCE_DIR = "/opt/release"
"""Has a directory for each image tag, whose Python packages precede the installed ones."""
_SYNC_INTERVAL_S = 0.5
_ADDRESS_BY_MEMBER = {f"dnslb-{i}": f"10.1.0.{i + 1}" for i in range(3)}
"""The pods of the StatefulSet, which find each other by name."""


@dataclass
class Container:
    """The process of one pod object. A StatefulSet's pods of one name share their volumes."""

    name: str
    tag: str
    pod: RunningPod
    is_ready: bool = False
    is_terminating: bool = False

    @property
    def is_running(self) -> bool:
        return not self.is_terminating and self.pod.is_running


class Kubelet:
    """Runs one namespace's pods in a thread. ``files_by_tag`` has what each image adds."""

    def __init__(
        self,
        kube_namespace: KubeNamespace,
        make_sandbox: Callable[..., Sandbox],
        switch: VirtualSwitch,
        directory: Path,
        files_by_tag: Mapping[str, ContentsByFileName],
    ) -> None:
        self._kube_namespace = kube_namespace
        self._make_sandbox = make_sandbox
        self._switch = switch
        self._directory = directory
        self._files_by_tag = files_by_tag
        self._relay = TcpRelay(kube_namespace.server.port, switch.netns_at(GATEWAY))
        self._pods_by_name: dict[str, RunningPod] = {}
        self._containers_by_uid: dict[str, Container] = {}
        self._stop_event = threading.Event()
        self._executor = ThreadPoolExecutor(1)
        self._sync_loop = self._executor.submit(self._run)

    def close(self) -> None:
        self._stop_event.set()
        self._executor.shutdown()
        self._relay.close()

    def containers(self, tag: str = "") -> list[Container]:
        """Return the containers started so far, oldest first; with ``tag``, that image's only."""
        if self._sync_loop.done():
            self._sync_loop.result()  # Raises the error that ended the loop.
        containers = list(self._containers_by_uid.values())
        return [container for container in containers if tag in ("", container.tag)]

    def _run(self) -> None:
        while not self._stop_event.wait(_SYNC_INTERVAL_S):
            for manifest in self._kube_namespace.list_objects("Pod"):
                self._sync(manifest)

    def _sync(self, manifest: Manifest) -> None:
        metadata, admin = manifest["metadata"], self._kube_namespace.admin
        path = self._kube_namespace.path("Pod", metadata["name"])
        identity = {"name": metadata["name"], "uid": metadata["uid"]}
        container = self._containers_by_uid.get(metadata["uid"])
        if "nodeName" not in manifest["spec"]:
            binding = {"metadata": identity, "target": {"name": "node"}}
            _check_unless_pod_is_gone(admin.post(f"{path}/binding", json=binding))
        elif "deletionTimestamp" in metadata:
            if container and container.is_running:
                container.is_terminating = True
                container.pod.terminate()
            if not (container and container.pod.is_running):
                options = {"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}}
                _check_unless_pod_is_gone(admin.request("DELETE", path, json=options))
        elif container is None:
            self._containers_by_uid[metadata["uid"]] = self._start(manifest)
        elif self._passes_readiness_probe(container) != container.is_ready:
            container.is_ready = not container.is_ready
            condition = {
                "type": "Ready",
                "status": str(container.is_ready),
                "lastTransitionTime": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}",
            }
            patch = {"status": {"phase": "Running", "conditions": [condition]}}
            headers = {"Content-Type": "application/merge-patch+json"}
            _check_unless_pod_is_gone(admin.patch(f"{path}/status", json=patch, headers=headers))

    def _passes_readiness_probe(self, container: Container) -> bool:
        target = container.pod.pod.probe_target("readinessProbe")
        return self._switch.probe_succeeds(container.pod.address, *target)

    def _start(self, manifest: Manifest) -> Container:
        name = manifest["metadata"]["name"]
        pod = Pod({"spec": {"template": manifest}}, name, self._kube_namespace.name)
        tag = pod.container["image"].rpartition(":")[2]
        config_maps = self._kube_namespace.list_objects("ConfigMap")
        if name not in self._pods_by_name:
            self._pods_by_name[name] = self._create_sandbox(pod, config_maps)
        running_pod = self._pods_by_name[name]
        running_pod.pod = pod
        extra_env = {
            "KUBERNETES_SERVICE_HOST": IN_CLUSTER_NAME,
            "KUBERNETES_SERVICE_PORT": str(self._relay.port),
            "PYTHONPATH": f"{SOURCE_DIR}/{tag}",
            **({} if name in _ADDRESS_BY_MEMBER else SHORT_LEASE_ENV),
        }
        data_by_name = {item["metadata"]["name"]: item.get("data", {}) for item in config_maps}
        running_pod.start(self._switch, config_maps=data_by_name, extra_env=extra_env)
        return Container(name, tag, running_pod)

    def _create_sandbox(self, pod: Pod, config_maps: list[Manifest]) -> RunningPod:
        image_files = {
            f"{SOURCE_DIR}/{tag}/{path}": content
            for tag, files in self._files_by_tag.items()
            for path, content in files.items()
        }
        member_hosts = {f"{name}.dnslb-raft": ip for name, ip in _ADDRESS_BY_MEMBER.items()}
        return RunningPod(
            self._make_sandbox,
            pod,
            config_maps,
            _ADDRESS_BY_MEMBER.get(pod.name, f"10.1.0.{10 + len(self._pods_by_name)}"),
            self._directory / f"{pod.name}.log",
            files_by_secret=read_secrets(self._kube_namespace),
            extra_files=image_files | service_account_files(self._kube_namespace, pod),
            addresses_by_hostname={**member_hosts, IN_CLUSTER_NAME: GATEWAY},
        )


def _check_unless_pod_is_gone(response: httpx.Response) -> None:
    """A controller may delete or replace a pod at any time."""
    assert response.is_success or response.status_code in (404, 409), response.text
