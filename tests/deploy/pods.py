"""Runs pods as sandboxes, each with its manifest's mounts and its own address."""

import contextlib
import json
import os
import signal
import subprocess
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from tests.deploy.manifests import Manifest, Pod, find_manifest
from tests.deploy.sandbox import (
    ROOT_ACCOUNT,
    Account,
    ReadOnlyFile,
    Sandbox,
    WritableDirectory,
    wait_until,
)
from tests.deploy.virtual_network import VirtualSwitch
from tests.patience import WAIT_TIMEOUT_S

ENTRYPOINT = ("/opt/dnslb/bin/dnslb",)
"""The image's entry point, which is on its PATH."""
PROBE_KEYS = ("startupProbe", "readinessProbe", "livenessProbe")
type ContentsByFileName = Mapping[str, bytes]


class RunningPod:
    """A running pod and its volumes.

    ``files_by_secret`` has each Secret's files. ``extra_files`` is what a kubelet mounts
    implicitly. ``addresses_by_hostname`` stands for the cluster's DNS. ``persistent_dirs_by_mount``
    has existing volumes, by mount path.
    """

    def __init__(
        self,
        make_sandbox: Callable[..., Sandbox],
        pod: Pod,
        manifests: Sequence[Manifest],
        address: str,
        log: Path,
        *,
        files_by_secret: Mapping[str, ContentsByFileName],
        extra_files: ContentsByFileName | None = None,
        addresses_by_hostname: Mapping[str, str] | None = None,
        persistent_dirs_by_mount: Mapping[str, Path] | None = None,
    ) -> None:
        self.pod, self.address, self.log_file = pod, address, log
        security_context = pod.spec["securityContext"]
        self.account = Account(
            "dnslb",
            security_context["runAsUser"],
            security_context["runAsGroup"],
            (security_context["fsGroup"],),
        )
        # As a kubelet leaves them: root's, and open to the group by fsGroup.
        volume_owner = Account("root", 0, security_context["fsGroup"])
        read_only_files = [
            ReadOnlyFile(path, data, volume_owner, 0o440)
            for path, data in (extra_files or {}).items()
        ]
        writable_dirs = []
        for path, (mount, volume) in pod.mounts.items():
            if "secret" in volume:
                mode = volume["secret"]["defaultMode"]
                contents_by_name = files_by_secret[volume["secret"]["secretName"]]
                read_only_files += [
                    ReadOnlyFile(f"{path}/{file_name}", data, volume_owner, mode)
                    for file_name, data in contents_by_name.items()
                ]
            elif "configMap" in volume:
                text = find_manifest(manifests, "ConfigMap", volume["configMap"]["name"])["data"][
                    mount["subPath"]
                ]
                read_only_files.append(ReadOnlyFile(path, text.encode(), ROOT_ACCOUNT, 0o444))
            else:
                writable_dirs.append(
                    WritableDirectory(
                        path, volume_owner, 0o2777, (persistent_dirs_by_mount or {}).get(path)
                    )
                )
        self.sandbox = make_sandbox(
            accounts=(self.account,),
            read_only_files=read_only_files,
            writable_dirs=writable_dirs,
            hosts=addresses_by_hostname or {},
        )
        self._process: subprocess.Popen[bytes] | None = None
        self._environ: dict[str, str] = {}

    @property
    def log(self) -> str:
        return self.log_file.read_text()

    def start(
        self,
        switch: VirtualSwitch,
        *,
        config_maps: Mapping[str, Mapping[str, str]] | None = None,
        extra_env: Mapping[str, str] | None = None,
    ) -> None:
        """Start the pod, or restart it with its existing volumes.

        ``extra_env`` has the variables that a kubelet sets implicitly.
        """
        if self._process is None:
            switch.attach_host(self.sandbox, self.address)
        self._environ = {**(extra_env or {}), **self.pod.build_environ(config_maps or {})}
        command = self.pod.command(self._environ, ENTRYPOINT)
        self._process = self.sandbox.start(command, self.account, self._environ, self.log_file)

    @property
    def is_started(self) -> bool:
        return self._process is not None

    @property
    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def wait(self, condition: Callable[[], bool]) -> None:
        assert self._process is not None
        wait_until(condition, self._process, self.log_file)

    def wait_probes(self, switch: VirtualSwitch) -> None:
        """Wait until each probe succeeds when sent from the node."""
        for probe in PROBE_KEYS:
            self.wait(partial(switch.probe_succeeds, self.address, *self.pod.probe_target(probe)))

    def run(self, *args: str) -> subprocess.CompletedProcess[str]:
        """``kubectl exec``: in the pod, as its user, with its variables."""
        return self.sandbox.run(args, self.account, self._environ)

    def exec(self, *args: str) -> str:
        """`run`, which must succeed."""
        result = self.run(*args)
        assert result.returncode == 0, result.stderr + self.log
        return result.stdout

    def status(self) -> Any:
        return json.loads(self.exec("dnslbctl", "--json", "status"))

    def terminate(self) -> None:
        assert self._process is not None
        self._process.send_signal(signal.SIGTERM)

    def wait_exit(self) -> int:
        """Wait for the main process, and then kill its children, as the end of a container does."""
        assert self._process is not None
        exit_code = self._process.wait(timeout=WAIT_TIMEOUT_S)
        with contextlib.suppress(ProcessLookupError):  # It left no children.
            os.killpg(self._process.pid, signal.SIGKILL)
        return exit_code
