"""No output of a running daemon has the secret of a damaged file.

The daemon has a network without routes, because a damaged URL may name any host.
"""

import gzip
import random
import re
from contextlib import closing
from http.client import HTTPConnection
from string import Template

import pytest

from tests.credentials.damage import OLD, damaged, leaking_lines
from tests.credentials.files import FILES, load_kubeconfig
from tests.doubles.pki import Authority
from tests.patience import WAIT_TIMEOUT_S
from tests.system.daemons import Process
from tests.system.faults.network import Network, require_namespaces
from tests.system.harness import DaemonHarness

pytestmark = pytest.mark.slow

RELOAD_COUNT = 8
KUBECONFIG_COUNT = 16
KINDS_IN_CI = ("BIND key", "webhook", "check password")


class IsolatedDaemon(DaemonHarness):
    """A daemon whose replies, status, metrics, notifications, log and state are searched."""

    def __init__(self, directory, netns):
        super().__init__(directory, endpoints=0)
        self.path = directory / "credentials"
        self.path.touch(0o600)
        self._netns = netns
        self._messages = directory / "messages"
        self._messages.touch()
        self._outputs = []
        tls_files = Authority(directory).issue("one")
        self._values = {
            "path": self.path,
            "secret": OLD,
            "server": "127.0.0.1:9",
            "certificate": tls_files.cert.read_text(),
            "key": tls_files.key.read_text(),
        }

    def fill(self, template):
        return Template(template).substitute(self._values)

    def start_with(self, settings):
        if "provider =" not in settings:
            settings = self.provider_toml + settings
        if "[notify]" not in settings:
            settings += "\n[notify]"
        command = f"command = \"sh -c 'cat >> {self._messages}'\""
        settings += f"\n{command}\n" if "to =" in settings else f"\nto = [{{ {command} }}]\n"
        self.config.write_text(
            'election = "singleton"\nowner-id = "one"\nverify-servers = "off"\nport = 0\n'
            f'state-dir = "{self.directory}/state"\ncontrol-socket = "{self.socket}"\n'
            f'{self.fill(settings)}[lb."api.example.org"]\nendpoints = ["tcp://127.0.0.1:8080"]\n'
        )
        with (self.directory / "log").open("ab") as log:
            self.process = Process(
                "-cfg", str(self.config), stderr=log, netns=self._netns, preset="early-warnings"
            )
        self.wait(self._responds)

    def reload(self):
        """Return whether the daemon has accepted its files."""
        result = self.ctl("reload")
        self._outputs.append(result.stdout + result.stderr)
        return result.returncode == 0

    def wait_for_message(self, text):
        self.wait(lambda: text in self._messages.read_text())

    def record_views(self):
        status = self.json("status")
        connection = HTTPConnection("127.0.0.1", status["port"], timeout=WAIT_TIMEOUT_S)
        with self._netns.inside(), closing(connection):
            connection.request("GET", "/metrics")
            metrics = connection.getresponse().read().decode()
        assert "dnslb_" in metrics
        self._outputs += map(str, (status, metrics, self.json("endpoints")))

    def stop_and_find_leaks(self):
        assert self.stop() == 0
        state_files = [*self.directory.glob("state/**/*.*")]
        assert any(".jsonl" in path.suffixes for path in state_files), "there is no journal"
        for path in (self._messages, *state_files):
            content = path.read_bytes()
            if path.suffix == ".gz":
                content = gzip.decompress(content)
            self._outputs.append(content.decode(errors="replace"))
        return leaking_lines("\n".join([self.log, *self._outputs]), self._values["key"])


@pytest.fixture
def daemon(tmp_path, monkeypatch):
    require_namespaces()
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    with (
        closing(Network()) as network,
        closing(IsolatedDaemon(tmp_path, network.add_isolated_host())) as daemon,
    ):
        yield daemon


@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=() if name in KINDS_IN_CI else pytest.mark.long)
        for name, file in FILES.items()
        if file.settings
    ],
)
def test_reload_of_a_damaged_file_reveals_no_secret(name, daemon):
    content = daemon.fill(FILES[name].content).encode()
    daemon.path.write_bytes(content)
    daemon.start_with(FILES[name].settings)
    versions = [damaged(content, random.Random(seed)) for seed in range(RELOAD_COUNT)]
    for version in (*versions, b"\xff" + content):
        daemon.path.write_bytes(version)
        if not daemon.reload():
            daemon.wait_for_message("config-refused")
        daemon.record_views()
    daemon.wait(lambda: str(daemon.path) in daemon.log)
    assert daemon.stop_and_find_leaks() == []


@pytest.mark.parametrize("name", [n for n, file in FILES.items() if file.load is load_kubeconfig])
def test_discovery_with_damaged_kubeconfigs_reveals_no_secret(name, daemon):
    content = daemon.fill(FILES[name].content).encode()
    versions = [b"\n  ".join(content.rsplit(b"\n    ", 1))]  # The secret is indented too little.
    versions += [damaged(content, random.Random(seed)) for seed in range(KUBECONFIG_COUNT)]
    # A connection error names the API server, so a secret that is pasted into its host is shown.
    versions = [one for one in versions if not re.search(rb"://\S*" + OLD.encode(), one)]
    settings = ""
    for index, version in enumerate(versions):
        path = daemon.path.with_suffix(f".{index}")
        path.write_bytes(version)
        settings += f'[lb."www{index}.example.org"]\n'
        settings += f'endpoints-from = "k8s://nodes?check=tcp:80&kubeconfig={path}"\n'
    daemon.start_with(settings)
    daemon.wait_for_message(str(daemon.path))
    daemon.record_views()
    assert daemon.stop_and_find_leaks() == []
