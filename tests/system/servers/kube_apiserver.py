"""A real kube-apiserver and etcd on loopback, shared by all test processes of a run.

The main pytest process starts them after collection if a selected test needs them, and stops them
after the last such test. Authentication, RBAC, admission and validation are real. There is no
controller manager and no kubelet: pods never start, and deleted namespaces are never purged.
Tests use the `kube_namespace` fixture of `kube_namespace.py`.
"""

import json
import os
import pickle
import secrets
import ssl
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

import httpx
import pytest
from xdist.workermanage import WorkerController

from tests.doubles.pki import Authority
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.programs import find_program, require_program
from tests.system.ports import HOST, free_port

IN_CLUSTER_NAME = "kubernetes.default.svc"
# Also ends the servers when pytest is killed.
_EXIT_WITH_PARENT_PREFIX = ("setpriv", "--pdeathsig", "KILL")
_PROGRAMS = ("kube-apiserver", "etcd")


class KubeApiServer:
    """The two server processes. The constructor starts them and does not wait."""

    def __init__(self, directory: Path) -> None:
        for program in _PROGRAMS:
            require_program(program)
        self.directory = directory
        self.port = free_port()
        self.url = f"https://{HOST}:{self.port}"
        self.admin_token = secrets.token_hex(16)
        authority = Authority(directory / "pki")
        self.ca_file = authority.ca_file
        etcd_url, peer_url = (f"http://{HOST}:{free_port()}" for _ in range(2))
        etcd_flags = {
            "data-dir": directory / "etcd",
            "listen-client-urls": etcd_url,
            "advertise-client-urls": etcd_url,
            "listen-peer-urls": peer_url,
            "initial-advertise-peer-urls": peer_url,
            "initial-cluster": f"default={peer_url}",
            "unsafe-no-fsync": "true",
        }
        self._processes = [
            self._start_process("etcd", etcd_flags),
            self._start_process(
                "kube-apiserver", self._prepare_apiserver_flags(authority, etcd_url)
            ),
        ]

    def __getstate__(self) -> dict[str, object]:
        """Leave out the processes, which only their parent can stop."""
        return {**vars(self), "_processes": []}

    def _prepare_apiserver_flags(self, authority: Authority, etcd_url: str) -> dict[str, object]:
        server_tls_files = authority.issue(HOST, IN_CLUSTER_NAME, name="server")
        signing_key = authority.issue(name="service-accounts").key
        users_file = self.directory / "users.csv"
        users_file.write_text(f"{self.admin_token},admin,1,system:masters\n")
        return {
            "etcd-servers": etcd_url,
            "bind-address": HOST,
            "advertise-address": HOST,
            "secure-port": self.port,
            "tls-cert-file": server_tls_files.cert,
            "tls-private-key-file": server_tls_files.key,
            "token-auth-file": users_file,
            "authorization-mode": "RBAC",
            "service-account-issuer": f"https://{IN_CLUSTER_NAME}",
            "service-account-key-file": signing_key,
            "service-account-signing-key-file": signing_key,
            "service-cluster-ip-range": "10.96.0.0/16",
            # The default reconciler refuses to advertise a loopback address.
            "endpoint-reconciler-type": "none",
        }

    def _start_process(
        self, program: str, flags: Mapping[str, object], environ: Mapping[str, str] | None = None
    ) -> subprocess.Popen[bytes]:
        arguments = [f"--{name}={value}" for name, value in flags.items()]
        with (self.directory / f"{program}.log").open("wb") as log:
            return subprocess.Popen(
                [*_EXIT_WITH_PARENT_PREFIX, program, *arguments],
                env=environ,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def start_controller(self, program: str, flags: Mapping[str, object]) -> None:
        """Run a program as this cluster's administrator, until the server stops."""
        require_program(program)
        kubeconfig = self.write_kubeconfig(
            self._kubeconfig_of(program), self.admin_token, "default"
        )
        environ = {"PATH": os.environ["PATH"], "KUBECONFIG": str(kubeconfig)}
        self._processes.append(self._start_process(program, flags, environ))

    def start_controller_manager(self, *controllers: str) -> None:
        """Run these controllers of kube-controller-manager, such as "deployment"."""
        program = "kube-controller-manager"
        flags = {
            "kubeconfig": self._kubeconfig_of(program),
            "controllers": ",".join(controllers),
            "service-account-private-key-file": self.directory / "pki" / "service-accounts.key",
            "leader-elect": "false",
            "secure-port": 0,
        }
        self.start_controller(program, flags)

    def _kubeconfig_of(self, program: str) -> Path:
        return self.directory / f"{program}.kubeconfig"

    def client(self, token: str) -> httpx.Client:
        """Return an HTTP client that authenticates with ``token``. The caller closes it."""
        return httpx.Client(
            base_url=self.url,
            verify=ssl.create_default_context(cafile=self.ca_file),
            headers={"Authorization": f"Bearer {token}"},
            trust_env=False,
            timeout=WAIT_TIMEOUT_S,
        )

    def write_kubeconfig(self, path: Path, token: str, namespace: str, url: str = "") -> Path:
        """Write a kubeconfig, and the token beside it. ``url`` names a relay to the server."""
        token_file = path.with_suffix(".token")
        token_file.write_text(token)
        cluster = {"server": url or self.url, "certificate-authority": str(self.ca_file)}
        context = {"cluster": "test", "user": "test", "namespace": namespace}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "contexts": [{"name": "test", "context": context}],
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"tokenFile": str(token_file)}}],
        }
        path.write_text(json.dumps(config))
        path.chmod(0o600)
        return path

    def wait_ready(self) -> None:
        with self.client(self.admin_token) as admin_client:
            for _ in poll_attempts():
                try:
                    if admin_client.get("/readyz").status_code == 200:
                        return
                except httpx.TransportError:
                    continue  # not listening yet
        logs = (f"{log.name}:\n{log.read_text()[-2000:]}" for log in self.directory.glob("*.log"))
        pytest.fail("kube-apiserver did not become ready.\n" + "\n".join(logs))

    def stop(self) -> None:
        while self._processes:
            process = self._processes.pop()
            process.kill()
            process.wait()


class SharedKubeServerPlugin:
    """A pytest plugin that runs the server until its last test ends: an idle one still uses CPU.

    Only xdist's workers know the tests' fixtures, so the first one lists those tests in a file.
    """

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._server: KubeApiServer | None = None
        self._pending_tests: set[str] = set()

    @pytest.hookimpl(wrapper=True)  # before xdist notifies the controller
    def pytest_collection_finish(self, session: pytest.Session) -> Iterator[None]:
        nodeids = [item.nodeid for item in session.items if "kube_apiserver" in item.fixturenames]
        if not hasattr(self._config, "workerinput"):
            self._start_server(nodeids)
        elif self._config.workerinput["workerid"] == "gw0":
            _shared_file(self._config, "kube-tests").write_text(json.dumps(nodeids))
        return (yield)

    def pytest_xdist_node_collection_finished(self, node: WorkerController) -> None:
        if node.gateway.id == "gw0":
            self._start_server(json.loads(_shared_file(self._config, "kube-tests").read_text()))

    def pytest_runtest_logfinish(self, nodeid: str) -> None:
        self._pending_tests.discard(nodeid)
        if self._server and not self._pending_tests:
            self._server.stop()

    def _start_server(self, nodeids: list[str]) -> None:
        config = self._config
        if not nodeids or config.option.collectonly or not all(map(find_program, _PROGRAMS)):
            return
        self._pending_tests = set(nodeids)
        self._server = KubeApiServer(config._tmp_path_factory.mktemp("kube-apiserver"))
        config.add_cleanup(self._server.stop)
        _shared_file(config, "kube-server").write_bytes(pickle.dumps(self._server))


def _shared_file(config: pytest.Config, name: str) -> Path:
    directory = config._tmp_path_factory.getbasetemp()
    return (directory.parent if hasattr(config, "workerinput") else directory) / name


@pytest.fixture(scope="session")
def kube_apiserver(pytestconfig: pytest.Config) -> KubeApiServer:
    """The ready server. It is shared: do not stop it or change cluster-wide objects."""
    for program in _PROGRAMS:
        require_program(program)
    server = pickle.loads(_shared_file(pytestconfig, "kube-server").read_bytes())
    server.wait_ready()
    return server
