"""A configuration for release 0.1.0, with all of its keys, is accepted unchanged."""

from pathlib import Path

import pytest

from dnslb.decide.changes.config_digests import load_balancer_digests
from tests.config.loading import ConfigLoader

GENERAL_TOML = """
instance-identifier = "m1"
agents = ["m1", "ams-1", "waw-1"]
owner-id = "tests"
zone-sync-interval-upload = "1s"
zone-sync-interval-download = 300
listen = "127.0.0.1"
port = 0
control-socket = "s.sock"
control-group = "root"
state-dir = "state"
report-max-age = 45
adopt-existing = true
drift = "report"
verify-servers = ["127.0.0.1:5353"]
verify-timeout = "1m"
dry-run = false
debug = true
json-logging = true
dump-http = true
"""
TOML_BY_ELECTION = {
    "singleton": "",
    "raft": """
raft-address = "localhost:3648"
raft-listen = "127.0.0.1:3648"
raft-dir = "."
raft-bootstrap = true
raft-new-epoch = true
raft-profile = "wan"
raft-ca = "some.file"
raft-crt = "some.file"
raft-key = "some.file"
raft-insecure = false
""",
    "k8s": """
k8s-kubeconfig = "some.file"
k8s-lock-name = "dnslb"
k8s-lock-namespace = "dns"
k8s-lease-duration = 15
k8s-renew-deadline = 10
k8s-retry-period = 2
""",
}
TOML_BY_PROVIDER = {
    "file": """
file-dir = "."
file-reload-command = "rndc reload"
file-shared = true
""",
    "bind": """
bind-server = "127.0.0.1:5353"
bind-key-file = "tsig.key"
bind-ownership = "on"
""",
    "autodns": """
autodns-username = "u"
autodns-password = "p"
autodns-context = 4
autodns-url = "http://127.0.0.1:1/v1"
""",
    "octodns": 'octodns-class = "octodns.provider.yaml.YamlProvider"',
}
TOML_BY_SOURCE = {
    "healthd": """
healthd-listen = "127.0.0.1:0"
healthd-ca = "some.file"
healthd-crt = "some.file"
healthd-key = "some.file"
""",
    "etcd": """
etcd = ["https://127.0.0.1:2379"]
etcd-api = "v3"
etcd-interval-monitoring = 30
etcd-ca = "some.file"
etcd-crt = "some.file"
etcd-key = "some.file"
etcd-user = "u"
etcd-password = "secret"
""",
}
TABLES_TOML = """
[lb]
"api.example.org" = ["https://192.0.2.1:443", "none://192.0.2.2:443"]
"münchen.example" = ["tcp://192.0.2.1:443"]
[lb."www.example.org"]
endpoints = [
  "http://192.0.2.1:80",
  { monitor = "http://10.1.0.2:8081/ready", address = "192.0.2.2", priority = 1 },
]
ttl = 60
interval = 1
timeout = "1s"
host-header = "www.example.org:80"
expect = [200, 399]
rise = 2
fall = 2
up-after = 3
down-after = 0
when-all-down = "fallback"
fallback = ["192.0.2.9"]
min-published = 2
max-withdraw = "50%"
[guard]
max-withdraw-total = "50%"
window = 60
"""
OCTODNS_TOML = """
[octodns]
directory = "."
dnslb-zones = ["example.org"]
dnslb-accept-writes = "zone"
dnslb-ownership = true
"""


CONFIG_0_1_0 = """
[lb."www.example.org"]
endpoints = [
  "https://192.0.2.1:443",
  { monitor = "http://10.1.0.2:8081/ready", address = "192.0.2.2", priority = 1 },
]
ttl = 30
interval = 5
timeout = "2s"
host-header = "www.example.org:80"
expect = [200, 399]
rise = 3
fall = 3
up-after = 4
down-after = 1
when-all-down = "fallback"
fallback = ["192.0.2.9"]
min-published = 2
max-withdraw = "50%"
[guard]
max-withdraw-total = "40%"
window = 70
"""
CONFIG_0_2_0 = """
[lb."www.example.org"]
endpoints = [
  "https://192.0.2.1:443",
  { monitor = "exec:///bin/true {host}", address = "192.0.2.2", site = "ams" },
]
endpoints-from = "srv://_http._tcp.web.example.org"
site = "fra"
method = "POST"
headers = { X-Probe = "dnslb" }
body = "ok"
server-name = "backend.example.org"
failback = "manual"
"""


@pytest.mark.parametrize(
    ("text", "config_digest", "lb_digests"),
    [
        (
            CONFIG_0_1_0,
            "f375f893d1e10022",
            "cb682ce922632701073c7aa1643026a9d5bea949b0956d4f70b825991b3e",
        ),
        (
            CONFIG_0_2_0,
            "61716e051ccc02a7",
            "6a2f6913922e5d6bc21b30a328975731f43896e58f3dba1f57b0956d4f70",
        ),
    ],
)
def test_digests_match_those_of_earlier_releases(
    loader: ConfigLoader, text: str, config_digest: str, lb_digests: str
) -> None:
    """Otherwise a rolling upgrade of a cluster would hold changes for approval."""
    raft_flags = ("-election", "raft", "-raft-address", "127.0.0.1:1", "-raft-dir", "/")
    config = loader.load(text, raft_flags)
    (lb,) = config.loadbalancers
    assert (config.digest, load_balancer_digests(lb).hex()) == (config_digest, lb_digests)


@pytest.mark.parametrize(
    ("provider", "expected_digest"),
    [
        ('"file"\nfile-dir = "/"', "65abaa7527ded8ec"),
        (
            '"bind"\nowner-id = "o"\nbind-server = "192.0.2.53"\nbind-key-file = "KEY"',
            "a8c31343754f4b8d",
        ),
        (
            '"autodns"\nowner-id = "o"\nautodns-username = "u"\nautodns-password = "p"',
            "561cd0e980a0c1c0",
        ),
        (
            (
                '"octodns"\nowner-id = "o"\n'
                'octodns-class = "octodns.provider.yaml.YamlProvider"\n[octodns]\ndirectory = "/"'
            ),
            "78ee79a8ec374c16",
        ),
    ],
)
def test_write_destination_matches_release_0_2_0(
    loader: ConfigLoader, tmp_path: Path, provider: str, expected_digest: str
) -> None:
    """Otherwise all records would be unmanaged after the upgrade."""
    key_file = tmp_path / "key"
    key_file.write_text('key "k" { algorithm hmac-sha256; secret "YQ=="; };')
    key_file.chmod(0o600)
    assert (
        loader.load(f"provider = {provider.replace('KEY', str(key_file))}\n").destination_digest
        == expected_digest
    )


@pytest.mark.parametrize("health_source", TOML_BY_SOURCE)
@pytest.mark.parametrize("provider", TOML_BY_PROVIDER)
@pytest.mark.parametrize("election", TOML_BY_ELECTION)
def test_configuration_with_all_keys_of_release_0_1_0_loads(
    election: str,
    provider: str,
    health_source: str,
    loader: ConfigLoader,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("some.file").write_text("")
    key_file = Path("tsig.key")
    key_file.write_text(
        'key "k" { algorithm hmac-sha256; secret "YWJjZGVmZ2hpamtsbW5vcHFyc3R1dnd4"; };'
    )
    key_file.chmod(0o600)
    text = f'election = "{election}"\nprovider = "{provider}"\n{GENERAL_TOML}'
    text += TOML_BY_ELECTION[election]
    text += TOML_BY_PROVIDER[provider] + TOML_BY_SOURCE[health_source] + "\n" + TABLES_TOML
    text += OCTODNS_TOML if provider == "octodns" else ""
    config = loader.load(text, ())
    assert (config.election, config.provider) == (election, provider)
    assert len(config.loadbalancers) == 3
