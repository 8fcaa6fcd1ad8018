"""``kubectl`` and ``helm`` as the guides call them, with pods that are processes.

The real programs talk to the real API server, in the test's namespace instead of "dns". This module
adds what controllers and kubelets would do, as far as the guides need it.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Callable, Mapping
from pathlib import Path

from tests.deploy.guides import Reply
from tests.deploy.manifests import Object, Pod
from tests.deploy.pods import RunningPod
from tests.deploy.sandbox import Sandbox
from tests.deploy.virtual_network import GATEWAY, Switch
from tests.patience import poll_attempts
from tests.system.faults.tcp_relay import TcpRelay
from tests.system.kubernetes.kube_namespace import Namespace
from tests.system.raft.harness import RETRYABLE_ERROR
from tests.system.servers.kube_apiserver import IN_CLUSTER_NAME

SERVICE_ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
WORKLOADS = ("StatefulSet", "Deployment")
# A new Lease has no holder for its duration; 15 s is too long for a test.
SHORT_LEASE = {"K8S_LEASE_DURATION": "5", "K8S_RENEW_DEADLINE": "4", "K8S_RETRY_PERIOD": "0.5"}
# Errors that an operator would retry: a busy machine loses leaders, and stalls a plan.
AGAIN = re.compile(f"{RETRYABLE_ERROR.pattern}|after an event loop stall")


class Cluster:
    """The objects of one namespace, and their pods.

    ``pods`` are the workload's, by name. ``runs`` is whether they are started; a command in a pod
    that is not started always succeeds. ``kept`` has the volumes of earlier members, by name.
    """

    def __init__(
        self, kube: Namespace, seal: Callable[..., Sandbox], switch: Switch, directory: Path
    ) -> None:
        self.kube = kube
        self._seal, self._switch, self._directory = seal, switch, directory
        self.pods: dict[str, RunningPod] = {}
        self.runs = True
        self.kept: Mapping[str, Mapping[str, Path]] = {}
        self._templates: list[Object] = []
        self._relay = TcpRelay(kube.server.port, switch.place(GATEWAY))
        kube.create(
            "ConfigMap", "kube-root-ca.crt", data={"ca.crt": kube.server.ca_file.read_text()}
        )

    def close(self) -> None:
        self._relay.close()

    def helm(self, argv: list[str], directory: Path, stdin: str) -> Reply:
        return self._run("helm", argv, directory, stdin)

    def kubectl(self, argv: list[str], directory: Path, stdin: str) -> Reply:
        """Run the command, or emulate it if it needs a controller or a kubelet."""
        match argv[2:] if argv[:2] == ["-n", "dns"] else argv:
            case ["create", "namespace", "dns"]:
                pass
            case ["exec", "-it", name, "--", _]:
                assert name in self.pods  # and the program needs a terminal
            case ["exec", target, "--", *command]:
                return self._execute(target, command)
            case ["rollout", "status", target]:
                self._check(target)
                for pod in self.pods.values() if self.runs else ():
                    pod.wait_probes(self._switch)
            case ["rollout", "undo", target]:
                self._check(target)
                (workload,) = self._workloads()
                workload["spec"]["template"] = self._templates[-2]
                path = self.kube.path(workload["kind"], workload["metadata"]["name"])
                self.kube.admin.put(path, json=workload).raise_for_status()
            case ["patch", "pvc", name, "-p", patch]:
                assert name.removeprefix("data-") in self.pods
                json.loads(patch)
            case ["delete", "pod", "-l", "app.kubernetes.io/instance=dnslb"]:
                running = [pod for pod in self.pods.values() if pod.is_started]
                for pod in running:
                    pod.terminate()
                for pod in running:
                    pod.wait_end()
                self._start_pods()
            case ["delete", "pvc", *names, "--wait=false"]:
                assert {name.removeprefix("data-") for name in names} < self.pods.keys()
            case ["delete", "statefulset", name, "--cascade=orphan"]:
                self.kube.delete("StatefulSet", name)
            case _:
                return self._run("kubectl", argv, directory, stdin)
        return Reply()

    def _run(self, program: str, argv: list[str], directory: Path, stdin: str) -> Reply:
        namespace = self.kube.name
        words = [namespace if word == "dns" else word for word in argv]
        done = self.kube.run(program, *words, stdin=stdin, cwd=directory)
        self._reconcile()
        printed = done.stdout.replace(f"-n {namespace} ", "-n dns ")
        return Reply(done.returncode, printed, done.stderr)

    def _check(self, target: str) -> None:
        """Assert that there is such a workload."""
        (workload,) = self._workloads()
        assert target == f"{workload['kind'].lower()}/{workload['metadata']['name']}"

    def _execute(self, target: str, command: list[str]) -> Reply:
        kind, _, name = target.rpartition("/")
        if kind:
            self._check(target)
        pod = next(iter(self.pods.values())) if kind else self.pods[name]
        if not self.runs:
            return Reply()
        for in_time in poll_attempts():
            done = pod.run(*command)
            if not in_time or done.returncode == 0 or not AGAIN.search(done.stderr):
                break
        return Reply(done.returncode, done.stdout, done.stderr)

    # ------------------------------------------------------------------------ what controllers do

    def _workloads(self) -> list[Object]:
        return [found for kind in WORKLOADS for found in self.kube.list_objects(kind)]

    def _reconcile(self) -> None:
        for workload in self._workloads():
            if workload["spec"]["template"] not in self._templates[-1:]:
                self._templates.append(workload["spec"]["template"])
            if not self.pods:
                self._make_pods(workload)
                self._start_pods()

    def _make_pods(self, workload: Object) -> None:
        names = [f"{workload['metadata']['name']}-{i}" for i in range(workload["spec"]["replicas"])]
        addresses = {name: f"10.1.0.{number}" for number, name in enumerate(names, 1)}
        service = workload["spec"].get("serviceName", "")
        hosts = {f"{name}.{service}": address for name, address in addresses.items()}
        for name, address in addresses.items():
            pod = Pod(workload, name, self.kube.name)
            self.pods[name] = RunningPod(
                self._seal,
                pod,
                self.kube.list_objects("ConfigMap"),
                address,
                self._directory / f"{name}.log",
                secrets=self._secrets(),
                more=self._service_account(pod),
                names={**hosts, IN_CLUSTER_NAME: GATEWAY},
                kept=self.kept.get(name),
            )

    def _start_pods(self) -> None:
        maps = {
            found["metadata"]["name"]: found["data"]
            for found in self.kube.list_objects("ConfigMap")
        }
        (workload,) = self._workloads()
        variables = {
            "KUBERNETES_SERVICE_HOST": IN_CLUSTER_NAME,
            "KUBERNETES_SERVICE_PORT": str(self._relay.port),
            **(SHORT_LEASE if workload["kind"] == "Deployment" else {}),
        }
        for name, pod in self.pods.items() if self.runs else ():
            pod.pod = Pod(workload, name, self.kube.name)
            pod.start(self._switch, config_maps=maps, more=variables)

    def _secrets(self) -> dict[str, dict[str, bytes]]:
        return {
            found["metadata"]["name"]: {k: base64.b64decode(v) for k, v in found["data"].items()}
            for found in self.kube.list_objects("Secret")
        }

    def _service_account(self, pod: Pod) -> dict[str, bytes]:
        """Return the files that a kubelet mounts for the pod's service account."""
        if not pod.spec["automountServiceAccountToken"]:
            return {}
        files = {
            "token": self.kube.token(pod.spec["serviceAccountName"]),
            "ca.crt": self.kube.server.ca_file.read_text(),
            "namespace": self.kube.name,
        }
        return {f"{SERVICE_ACCOUNT}/{name}": text.encode() for name, text in files.items()}
