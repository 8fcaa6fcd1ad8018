"""``kubectl`` and ``helm`` as the guides call them, with pods that are processes.

The real programs talk to the real API server, in the test's namespace instead of "dns". This module
adds what controllers and kubelets would do, as far as the guides need it.
"""

import base64
import json
import re
from collections.abc import Callable, Mapping
from pathlib import Path

from tests.deploy.guides import ProgramResult
from tests.deploy.manifests import Manifest, Pod
from tests.deploy.pods import RunningPod
from tests.deploy.sandbox import Sandbox
from tests.deploy.virtual_network import GATEWAY, VirtualSwitch
from tests.patience import poll_attempts
from tests.system.faults.tcp_relay import TcpRelay
from tests.system.kubernetes.kube_namespace import KubeNamespace
from tests.system.raft.harness import RETRYABLE_ERROR_PATTERN
from tests.system.servers.kube_apiserver import IN_CLUSTER_NAME

SERVICE_ACCOUNT_DIR = "/var/run/secrets/kubernetes.io/serviceaccount"
WORKLOAD_KINDS = ("StatefulSet", "Deployment")
# A new Lease has no holder for its duration; 15 s is too long for a test.
SHORT_LEASE_ENV = {"K8S_LEASE_DURATION": "5", "K8S_RENEW_DEADLINE": "4", "K8S_RETRY_PERIOD": "0.5"}
# Errors that an operator would retry: a busy machine loses leaders, and stalls a plan.
RETRY_PATTERN = re.compile(f"{RETRYABLE_ERROR_PATTERN.pattern}|after an event loop stall")


class EmulatedCluster:
    """The objects of one namespace, and their pods.

    ``pods_by_name`` are the workload's, by name. ``runs_pods`` is whether they are started; a
    command in a pod that is not started always succeeds. ``persistent_dirs_by_pod`` has the volumes
    of earlier members, by name.
    """

    def __init__(
        self,
        kube_namespace: KubeNamespace,
        make_sandbox: Callable[..., Sandbox],
        switch: VirtualSwitch,
        directory: Path,
    ) -> None:
        self.kube_namespace = kube_namespace
        self._make_sandbox, self._switch, self._directory = make_sandbox, switch, directory
        self.pods_by_name: dict[str, RunningPod] = {}
        self.runs_pods = True
        self.persistent_dirs_by_pod: Mapping[str, Mapping[str, Path]] = {}
        self._template_history: list[Manifest] = []
        self._relay = TcpRelay(kube_namespace.server.port, switch.netns_at(GATEWAY))
        kube_namespace.create(
            "ConfigMap",
            "kube-root-ca.crt",
            data={"ca.crt": kube_namespace.server.ca_file.read_text()},
        )

    def close(self) -> None:
        self._relay.close()

    def helm(self, argv: list[str], directory: Path, stdin: str) -> ProgramResult:
        return self._run_and_reconcile("helm", argv, directory, stdin)

    def kubectl(self, argv: list[str], directory: Path, stdin: str) -> ProgramResult:
        """Run the command, or emulate it if it needs a controller or a kubelet."""
        match argv[2:] if argv[:2] == ["-n", "dns"] else argv:
            case ["create", "namespace", "dns"]:
                pass
            case ["exec", "-it", name, "--", _]:
                assert name in self.pods_by_name  # and the program needs a terminal
            case ["exec", resource_ref, "--", *command]:
                return self._exec_in_pod(resource_ref, command)
            case ["rollout", "status", resource_ref]:
                self._assert_workload_exists(resource_ref)
                for pod in self.pods_by_name.values() if self.runs_pods else ():
                    pod.wait_probes(self._switch)
            case ["rollout", "undo", resource_ref]:
                self._assert_workload_exists(resource_ref)
                (workload,) = self._list_workloads()
                workload["spec"]["template"] = self._template_history[-2]
                path = self.kube_namespace.path(workload["kind"], workload["metadata"]["name"])
                self.kube_namespace.admin.put(path, json=workload).raise_for_status()
            case ["patch", "pvc", name, "-p", patch]:
                assert name.removeprefix("data-") in self.pods_by_name
                json.loads(patch)
            case ["delete", "pod", "-l", "app.kubernetes.io/instance=dnslb"]:
                running_pods = [pod for pod in self.pods_by_name.values() if pod.is_started]
                for pod in running_pods:
                    pod.terminate()
                for pod in running_pods:
                    pod.wait_exit()
                self._start_pods()
            case ["delete", "pvc", *names, "--wait=false"]:
                assert {name.removeprefix("data-") for name in names} < self.pods_by_name.keys()
            case ["delete", "statefulset", name, "--cascade=orphan"]:
                self.kube_namespace.delete("StatefulSet", name)
            case _:
                return self._run_and_reconcile("kubectl", argv, directory, stdin)
        return ProgramResult()

    def _run_and_reconcile(
        self, program: str, argv: list[str], directory: Path, stdin: str
    ) -> ProgramResult:
        namespace = self.kube_namespace.name
        args = [namespace if arg == "dns" else arg for arg in argv]
        result = self.kube_namespace.run(program, *args, stdin=stdin, cwd=directory)
        self._reconcile()
        output = result.stdout.replace(f"-n {namespace} ", "-n dns ")
        return ProgramResult(result.returncode, output, result.stderr)

    def _assert_workload_exists(self, workload_ref: str) -> None:
        """Assert that there is such a workload."""
        (workload,) = self._list_workloads()
        assert workload_ref == f"{workload['kind'].lower()}/{workload['metadata']['name']}"

    def _exec_in_pod(self, resource_ref: str, command: list[str]) -> ProgramResult:
        kind, _, name = resource_ref.rpartition("/")
        if kind:
            self._assert_workload_exists(resource_ref)
        pod = next(iter(self.pods_by_name.values())) if kind else self.pods_by_name[name]
        if not self.runs_pods:
            return ProgramResult()
        for has_time_left in poll_attempts():
            result = pod.run(*command)
            if (
                not has_time_left
                or result.returncode == 0
                or not RETRY_PATTERN.search(result.stderr)
            ):
                break
        return ProgramResult(result.returncode, result.stdout, result.stderr)

    # ------------------------------------------------------------------------ what controllers do

    def _list_workloads(self) -> list[Manifest]:
        return [
            workload
            for kind in WORKLOAD_KINDS
            for workload in self.kube_namespace.list_objects(kind)
        ]

    def _reconcile(self) -> None:
        for workload in self._list_workloads():
            if workload["spec"]["template"] not in self._template_history[-1:]:
                self._template_history.append(workload["spec"]["template"])
            if not self.pods_by_name:
                self._make_pods(workload)
                self._start_pods()

    def _make_pods(self, workload: Manifest) -> None:
        pod_names = [
            f"{workload['metadata']['name']}-{i}" for i in range(workload["spec"]["replicas"])
        ]
        addresses_by_pod = {name: f"10.1.0.{octet}" for octet, name in enumerate(pod_names, 1)}
        service = workload["spec"].get("serviceName", "")
        addresses_by_hostname = {
            f"{name}.{service}": address for name, address in addresses_by_pod.items()
        }
        for name, address in addresses_by_pod.items():
            pod = Pod(workload, name, self.kube_namespace.name)
            self.pods_by_name[name] = RunningPod(
                self._make_sandbox,
                pod,
                self.kube_namespace.list_objects("ConfigMap"),
                address,
                self._directory / f"{name}.log",
                files_by_secret=read_secrets(self.kube_namespace),
                extra_files=service_account_files(self.kube_namespace, pod),
                addresses_by_hostname={**addresses_by_hostname, IN_CLUSTER_NAME: GATEWAY},
                persistent_dirs_by_mount=self.persistent_dirs_by_pod.get(name),
            )

    def _start_pods(self) -> None:
        config_maps_by_name = {
            config_map["metadata"]["name"]: config_map["data"]
            for config_map in self.kube_namespace.list_objects("ConfigMap")
        }
        (workload,) = self._list_workloads()
        extra_env = {
            "KUBERNETES_SERVICE_HOST": IN_CLUSTER_NAME,
            "KUBERNETES_SERVICE_PORT": str(self._relay.port),
            **(SHORT_LEASE_ENV if workload["kind"] == "Deployment" else {}),
        }
        for name, pod in self.pods_by_name.items() if self.runs_pods else ():
            pod.pod = Pod(workload, name, self.kube_namespace.name)
            pod.start(self._switch, config_maps=config_maps_by_name, extra_env=extra_env)


def read_secrets(kube_namespace: KubeNamespace) -> dict[str, dict[str, bytes]]:
    return {
        secret["metadata"]["name"]: {k: base64.b64decode(v) for k, v in secret["data"].items()}
        for secret in kube_namespace.list_objects("Secret")
    }


def service_account_files(kube_namespace: KubeNamespace, pod: Pod) -> dict[str, bytes]:
    """Return the files that a kubelet mounts for the pod's service account."""
    if not pod.spec["automountServiceAccountToken"]:
        return {}
    text_by_filename = {
        "token": kube_namespace.token(pod.spec["serviceAccountName"]),
        "ca.crt": kube_namespace.server.ca_file.read_text(),
        "namespace": kube_namespace.name,
    }
    return {
        f"{SERVICE_ACCOUNT_DIR}/{name}": text.encode() for name, text in text_by_filename.items()
    }
