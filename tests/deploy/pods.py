"""Runs pods as sandboxes, each with its manifest's mounts and its own address."""

from __future__ import annotations

import json
import signal
import subprocess
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from tests.deploy.manifests import Object, Pod, one
from tests.deploy.sandbox import (
    ROOT_ACCOUNT,
    Account,
    Entry,
    Sandbox,
    WritableDirectory,
    wait_until,
)
from tests.deploy.virtual_network import Switch
from tests.patience import WAIT_TIMEOUT_S

ENTRYPOINT = ("/opt/dnslb/bin/dnslb",)
"""The image's entry point, which is on its PATH."""
PROBES = ("startupProbe", "readinessProbe", "livenessProbe")
Files = Mapping[str, bytes]


class RunningPod:
    """A running pod and its volumes.

    ``secrets`` has each Secret's files. ``more`` is what a kubelet mounts implicitly. ``names``
    stands for the cluster's DNS. ``kept`` has existing volumes, by mount path.
    """

    def __init__(
        self,
        seal: Callable[..., Sandbox],
        pod: Pod,
        objects: Sequence[Object],
        address: str,
        log: Path,
        *,
        secrets: Mapping[str, Files],
        more: Files | None = None,
        names: Mapping[str, str] | None = None,
        kept: Mapping[str, Path] | None = None,
    ) -> None:
        self.pod, self.address, self.log_file = pod, address, log
        ids = pod.spec["securityContext"]
        self.account = Account("dnslb", ids["runAsUser"], ids["runAsGroup"], (ids["fsGroup"],))
        # As a kubelet leaves them: root's, and open to the group by fsGroup.
        mounted = Account("root", 0, ids["fsGroup"])
        entries = [Entry(path, data, mounted, 0o440) for path, data in (more or {}).items()]
        places = []
        for path, (mount, volume) in pod.mounts.items():
            if "secret" in volume:
                mode = volume["secret"]["defaultMode"]
                files = secrets[volume["secret"]["secretName"]]
                entries += [Entry(f"{path}/{n}", data, mounted, mode) for n, data in files.items()]
            elif "configMap" in volume:
                text = one(objects, "ConfigMap", volume["configMap"]["name"])["data"][
                    mount["subPath"]
                ]
                entries.append(Entry(path, text.encode(), ROOT_ACCOUNT, 0o444))
            else:
                places.append(WritableDirectory(path, mounted, 0o2777, (kept or {}).get(path)))
        self.sealed = seal(
            accounts=(self.account,), entries=entries, places=places, hosts=names or {}
        )
        self._process: subprocess.Popen[bytes] | None = None
        self._environ: dict[str, str] = {}

    @property
    def log(self) -> str:
        return self.log_file.read_text()

    def start(
        self,
        switch: Switch,
        *,
        config_maps: Mapping[str, Mapping[str, str]] | None = None,
        more: Mapping[str, str] | None = None,
    ) -> None:
        """Start the pod, or restart it with its existing volumes.

        ``more`` has the variables that a kubelet sets implicitly.
        """
        if self._process is None:
            switch.connect(self.sealed, self.address)
        self._environ = {**(more or {}), **self.pod.environ(config_maps or {})}
        command = self.pod.command(self._environ, ENTRYPOINT)
        self._process = self.sealed.start(command, self.account, self._environ, self.log_file)

    @property
    def is_started(self) -> bool:
        return self._process is not None

    def wait(self, what: Callable[[], bool]) -> None:
        assert self._process is not None
        wait_until(what, self._process, self.log_file)

    def wait_probes(self, switch: Switch) -> None:
        """Wait until each probe succeeds when sent from the node."""
        for probe in PROBES:
            self.wait(partial(switch.succeeds, self.address, *self.pod.probe(probe)))

    def run(self, *words: str) -> subprocess.CompletedProcess[str]:
        """``kubectl exec``: in the pod, as its user, with its variables."""
        return self.sealed.run(words, self.account, self._environ)

    def exec(self, *words: str) -> str:
        """`run`, which must succeed."""
        done = self.run(*words)
        assert done.returncode == 0, done.stderr + self.log
        return done.stdout

    def status(self) -> Any:
        return json.loads(self.exec("dnslbctl", "--json", "status"))

    def terminate(self) -> None:
        assert self._process is not None
        self._process.send_signal(signal.SIGTERM)

    def wait_end(self) -> int:
        assert self._process is not None
        return self._process.wait(timeout=WAIT_TIMEOUT_S)
