"""``dnslb config convert`` loses no setting, and its output passes `dnslb check`."""

import contextlib
import io
import json
import os
import stat
import tomllib
from pathlib import Path
from typing import Any

import pytest
import yaml
from hypothesis import given, strategies as st

from dnslb.cli.check import main
from dnslb.cli.main import run
from dnslb.config.config import Config
from dnslb.config.legacy.convert import ConversionResult, convert_to_toml
from dnslb.config.load import load_config
from dnslb.config.provider_sections import AutodnsConfig
from dnslb.config.syntax.errors import ConfigProblems
from dnslb.errors import Problem
from dnslb.net.system.yaml_nodes import parse_yaml

type Capture = pytest.CaptureFixture[str]
GOLDEN_DIR = Path(__file__).parent / "converted"
SECRET = "hunter2secret"
EMPTY_ENVIRON: dict[str, str] = {}


def convert_text(text: str, owner_id: str | None = None) -> ConversionResult:
    yaml_file = parse_yaml("dnslb.yaml", text)
    assert not isinstance(yaml_file, Problem), yaml_file
    return convert_to_toml(yaml_file, owner_id)


def converted_settings(text: str, owner_id: str | None = None) -> dict[str, Any]:
    return tomllib.loads(convert_text(text, owner_id).toml)


# ------------------------------------------------------------------------------ what comes out


def test_converted_file_and_warnings_match_the_golden_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    """Regenerate the files with WRITE_GOLDEN=1, and review the diff."""
    monkeypatch.chdir(GOLDEN_DIR)
    assert run(["config", "convert", "dnslb.yaml"]) == 0
    output = capsys.readouterr()
    if os.environ.get("WRITE_GOLDEN"):
        Path("dnslb.toml").write_text(output.out)
    assert output.out == Path("dnslb.toml").read_text()
    warnings = [
        line.removeprefix("dnslb: warning: dnslb.yaml:") for line in output.err.splitlines()
    ]
    key_warning, duplicate_warning, empty_warning = warnings
    assert (
        key_warning == "25: loglevel: unknown key, which the Go program ignored; kept as a comment"
    )
    assert duplicate_warning.startswith(
        "32: Shop.example.org: http://192.0.2.2:80 was listed twice"
    )
    assert empty_warning.startswith("34: old.example.org: has no endpoints; kept as a comment")


YAML_BY_ELECTION = {
    "singleton": "election: singleton\n",
    "k8s": "election: k8s\nk8s-lock-namespace: dns\nk8s-lock-name: dnslb\n",
    "k8s, by environment": "election: k8s\nk8s-kubeconfig: KUBECONFIG\n",
    "raft, one host": "election: raft\nraft-address: localhost:3648\nraft-dir: /tmp/raft\n",
    "raft": (
        "election: raft\nraft-address: 10.0.0.1:3648\nraft-dir: /srv/raft\n"
        "raft-bootstrap: true\ninstance-identifier: node_1\n"
    ),
    "by flag": "",
}
YAML_BY_PROVIDER = {
    "autodns": f"dnsProvider: autodns\nautodns-username: u\nautodns-password: {SECRET}\n",
    "autodns, by environment": "dnsProvider: autodns\n",
    "mock": "dnsProvider: mock\nmockZonePath: /etc/zones.yaml\n",
    "mockjson": "dnsProvider: mockjson\nmockZonePath: a\nmockZoneStatePath: b\n",
}
YAML_BY_LIST_STYLE = {
    "in blocks": (
        "lb:\n  www.example.org:\n    - http://192.0.2.1:80\n    - tcp://192.0.2.2:443\n"
        "  api.example.org:\n  - none://192.0.2.3:1\n"
    ),
    "in lines": (
        "lb: {www.example.org: ['http://192.0.2.1:80', 'tcp://192.0.2.2:443'], "
        'api.example.org: ["none://192.0.2.3:1"]}\n'
    ),
    "as texts": (
        "lb:\n  WWW.Example.org.: http://192.0.2.1:80,tcp://192.0.2.2:443\n"
        "  api.example.org: none://192.0.2.3:1\n"
    ),
    "as flags": (
        "LB:\n- www.example.org=http://192.0.2.1:80,tcp://192.0.2.2:443\n"
        "- api.example.org=none://192.0.2.3:1\n"
    ),
    "folded": (
        "lb:\n  www.example.org: >\n    http://192.0.2.1:80\n    tcp://192.0.2.2:443\n"
        "  api.example.org: none://192.0.2.3:1\n"
    ),
    "by alias": (
        "x-shared: &shared [http://192.0.2.1:80, tcp://192.0.2.2:443]\n"
        "lb:\n  www.example.org: *shared\n  api.example.org: [none://192.0.2.3:1]\n"
    ),
}
YAML_BY_GENERAL_STYLE = {
    "plain": ("agents: [ams-1, fra-1, waw-1]\netcEndpoint:\n- http://10.0.0.1:2379\nport: 8080\n"),
    "as the old reader takes it": (
        "AGENTS: ams-1 fra-1 waw-1\netcendpoint: http://10.0.0.1:2379\nPort: '8080'\n"
        "debug: 'true'\nzone-sync-interval-download: 3600\nzone-sync-interval-upload: 60s\n"
    ),
}


def make_environ(tmp_path: Path) -> dict[str, str]:
    return {
        "AUTODNS_USERNAME": "u",
        "AUTODNS_PASSWORD": SECRET,
        "K8S_LOCK_NAMESPACE": "dns",
        "INSTANCE_ID": "one",
        "CONTROL_SOCKET": str(tmp_path / "s"),
    }


# The choice of writer is independent of how lists are written.
ROUND_TRIP_CASES = [
    *(
        (election, provider, "in blocks", "plain")
        for election in YAML_BY_ELECTION
        for provider in YAML_BY_PROVIDER
    ),
    *(
        ("singleton", "autodns", list_style, "as the old reader takes it")
        for list_style in YAML_BY_LIST_STYLE
    ),
]


@pytest.mark.parametrize(("election", "provider", "list_style", "general_style"), ROUND_TRIP_CASES)
def test_converted_file_passes_dnslb_check(
    tmp_path: Path,
    capsys: Capture,
    monkeypatch: pytest.MonkeyPatch,
    election: str,
    provider: str,
    list_style: str,
    general_style: str,
) -> None:
    # The addresses and the kubeconfig are those of other machines.
    monkeypatch.setattr(main, "find_startup_problems", lambda config: ())
    (tmp_path / "kubeconfig").touch(0o600)
    text = (
        YAML_BY_GENERAL_STYLE[general_style]
        + YAML_BY_ELECTION[election]
        + YAML_BY_LIST_STYLE[list_style]
        + YAML_BY_PROVIDER[provider]
    )
    (tmp_path / "f.yaml").write_text(text.replace("KUBECONFIG", str(tmp_path / "kubeconfig")))
    toml_path = tmp_path / "f.toml"
    assert run(["config", "convert", str(tmp_path / "f.yaml"), "-o", str(toml_path)]) == 0
    assert SECRET not in capsys.readouterr().err
    arguments = ["-cfg", str(toml_path)]
    if not YAML_BY_ELECTION[election]:
        arguments.append("-election=singleton")
    assert main.run([*arguments, "--offline"], make_environ(tmp_path)) == 0
    output = capsys.readouterr()
    assert "chmod" not in output.err  # it is written for its owner alone
    assert SECRET not in output.out + output.err
    config = load_config(arguments, make_environ(tmp_path))
    urls_by_name = {
        lb.name: [e.monitor.go_agent_url for e in lb.endpoints] for lb in config.loadbalancers
    }
    assert urls_by_name == {
        "www.example.org": ["http://192.0.2.1:80", "tcp://192.0.2.2:443"],
        "api.example.org": ["none://192.0.2.3:1"],
    }
    assert config.agents == ("ams-1", "fra-1", "waw-1")
    assert config.etcd is not None
    assert config.etcd.urls == ("http://10.0.0.1:2379",)
    assert config.port == 8080
    assert config.debug is (general_style != "plain")
    assert_provider_and_election(config, election, provider)


def assert_provider_and_election(config: Config, election: str, provider: str) -> None:
    if "autodns" in provider:
        assert isinstance(config.section, AutodnsConfig)
        assert config.section.password.reveal() == SECRET
        assert config.owner_id == "example-org"
    else:
        assert config.provider is None
    if config.election == "k8s":
        assert config.kubernetes is not None
        kubernetes_config = config.kubernetes
        # What the Go program has, with whom it may compete for the lock.
        assert kubernetes_config.lease_duration_s == 30
        assert (kubernetes_config.renew_deadline_s, kubernetes_config.retry_period_s) == (15, 5)
        assert (kubernetes_config.lock_name, kubernetes_config.lock_namespace) == ("dnslb", "dns")
    if config.raft is not None:
        assert config.raft.insecure is (election == "raft")
        assert config.raft.bootstrap is (election == "raft")


def test_changed_defaults_are_written_as_comments() -> None:
    toml = convert_text("agents: [a]\n").toml
    for line in (
        '# listen = "0.0.0.0"',
        "# zone-sync-interval-upload = 1",
        "# zone-sync-interval-download = 300",
        "# adopt-existing = true",
        '# verify-servers = "off"',
        "# [guard]",
    ):
        assert line in toml.splitlines()


def test_commented_example_shows_how_to_keep_the_old_ttl() -> None:
    toml = convert_text("port: 1\n").toml.replace('# "www', '"www')
    assert tomllib.loads(toml)["lb"]["www.example.org"]["ttl"] == 300


def test_instance_id_that_equals_an_agent_name_is_renamed() -> None:
    """Otherwise it would run checks itself, and vote in addition to the healthagent of
    that name.
    """
    for agents in ("[a, fra-1]", "a fra-1", "fra-1"):
        conversion = convert_text(f"instance-identifier: fra-1 # here\nAgents: {agents}\n")
        assert tomllib.loads(conversion.toml)["instance-identifier"] == "dnslb-fra-1"
        assert "# here" in conversion.toml
        (warning,) = conversion.warnings
        assert warning.startswith(
            "dnslb.yaml:1: instance-identifier: 'fra-1' is also an agent name"
        )
    conversion = convert_text("instance-identifier: fra-1\nagents: [fra-10]\n")
    assert tomllib.loads(conversion.toml)["instance-identifier"] == "fra-1"


@pytest.mark.parametrize(
    ("names", "expected_owner_id"),
    [
        (("www.example.org", "api.shop.example.org"), "example-org"),
        (("*.example.org",), "example-org"),
        (("example.org",), "example-org"),
        (("www.example.org", "www.example.com"), "dnslb"),
        (("www.example.org", "www.other.org"), "dnslb"),
        ((f"www.{'a' * 63}.org",), "dnslb"),
        ((), "dnslb"),
    ],
)
def test_owner_id_is_derived_from_load_balancer_names(
    names: tuple[str, ...], expected_owner_id: str
) -> None:
    lb = json.dumps({name: ["http://192.0.2.1:80"] for name in names})
    assert converted_settings(f"lb: {lb}\n")["owner-id"] == expected_owner_id


def test_explicit_owner_id_is_used() -> None:
    assert converted_settings("dnsProvider: autodns\n", "mine")["owner-id"] == "mine"
    # Nothing is published there, so nothing is owned.
    assert "owner-id" not in converted_settings("dnsProvider: mock\n")


def test_flags_and_environment_of_the_go_program_need_no_conversion(tmp_path: Path) -> None:
    """These are the settings of its Helm chart, plus an owner ID."""
    argv = [
        *("-election", "k8s", "-debug", "-json-logging=true", "-instance-id", "dnslb-0"),
        *("-etcd", "http://healthd-etcd-0.healthd-etcd:2379"),
        *("-etcd", "http://healthd-etcd-1.healthd-etcd:2379"),
        *("-agent", "foo", "-agent", "bar", "-agent", "baz", "-provider", "autodns"),
        *("-lb", "test.nect.space=http://127.0.0.1:5080,tcp://192.168.1.215:5081"),
        *("-lb", "foo.bar.nect.space=http://127.0.0.1:6080,tcp://192.168.1.215:6081"),
        *("-zone-sync-interval-upload", "60", "-etcd-interval-monitoring", "30"),
    ]
    config = load_config([*argv, "-owner-id", "me"], make_environ(tmp_path))
    assert [lb.name for lb in config.loadbalancers] == ["test.nect.space", "foo.bar.nect.space"]
    assert config.agents == ("foo", "bar", "baz")
    assert config.upload_interval_s == 60
    assert isinstance(config.section, AutodnsConfig)
    assert config.section.password.reveal() == SECRET
    with pytest.raises(ConfigProblems) as exc_info:
        load_config(argv, make_environ(tmp_path))
    assert [problem.place for problem in exc_info.value.problems] == ["--owner-id"]


# --------------------------------------------------------------------------- nothing gets lost


def test_comments_stay_next_to_their_keys() -> None:
    toml = convert_text(
        "# top\nport: 1 # the port\nagents: # who\n  # first\n  - a # A\n  - b\n# last of agents\n"
        'dnsProvider: mock # not "live"\nlb: # names\n  # one\n  a.example.org: # A\n'
        "  - tcp://192.0.2.1:1#nocomment:1\n".replace("#nocomment:1", "")
        + "    # dead\n  - tcp://192.0.2.2:1 # two\n# end\n"
    ).toml
    lines = [line.strip() for line in toml.splitlines()]
    for ordered_lines in (
        ("# top", "# the port", "port = 1"),
        ("# who", "# first", '"a",  # A'),
        ("# names",),
        ("# A", '"tcp://192.0.2.1:1",', "# dead", '"tcp://192.0.2.2:1",  # two'),
        ("# last of agents",),
        ('#   dnsProvider: mock # not "live"',),
        ("# end",),
    ):
        positions = [lines.index(line) for line in ordered_lines]
        assert positions == sorted(positions), ordered_lines
    for comment in ("# top", "# the port", "# dead", "# two", "# end"):
        assert toml.count(comment) == 1


YAML_KEYS = st.one_of(
    st.sampled_from(["port", "agents", "lb", "election", "Debug", "extra", "mockZonePath", "é"]),
    st.text(max_size=8),
)
YAML_SCALARS = st.one_of(
    st.text(max_size=12),
    st.sampled_from(["http://192.0.2.1:80", "ams-1", "raft", "a.example.org", "8080", "tcp://x"]),
    st.integers(),
    st.booleans(),
    st.none(),
)
YAML_TREES = st.recursive(
    YAML_SCALARS,
    lambda child_strategy: st.one_of(
        st.lists(child_strategy, max_size=3),
        st.dictionaries(st.text(max_size=8), child_strategy, max_size=3),
    ),
    max_leaves=8,
)
LB = st.dictionaries(
    st.sampled_from(["a.example.org", "B.example.org", "x y", ""]),
    st.lists(st.sampled_from(["http://192.0.2.1:80", "tcp://192.0.2.2:1", "x"]), max_size=3),
)
YAML_DOCUMENTS = st.one_of(
    st.dictionaries(YAML_KEYS, YAML_TREES, max_size=5),
    st.fixed_dictionaries({"lb": LB}),
    YAML_TREES,
)


@pytest.mark.slow
@given(YAML_DOCUMENTS, st.booleans(), st.sampled_from(["", "# c\n", "\u2028"]))
def test_any_yaml_is_converted_or_rejected_with_a_printable_error(
    tree: object, flow: bool, before: str
) -> None:
    text = before + yaml.safe_dump(tree, default_flow_style=flow, allow_unicode=True)
    yaml_file = parse_yaml("f", text)
    if isinstance(yaml_file, Problem):
        assert str(yaml_file).isprintable()
        return
    try:
        conversion = convert_to_toml(yaml_file)
    except ConfigProblems as error:
        for problem in error.problems:
            assert str(problem).isprintable()
            assert problem.place.startswith("f:")
        return
    tomllib.loads(conversion.toml)
    assert all(warning.isprintable() for warning in conversion.warnings)
    for key in tree if isinstance(tree, dict) else ():
        printable_key = "".join(c if c.isprintable() else "?" for c in key)
        is_known = key.lower() in {"port", "agents", "lb", "election", "debug"}
        assert is_known or not printable_key.isalnum() or printable_key in conversion.toml


def test_unquoted_numeric_value_is_kept_verbatim_with_a_warning() -> None:
    conversion = convert_text("autodns-password: 0123\nagents: [1, 2]\nautodns-username: 1.0\n")
    document = tomllib.loads(conversion.toml)
    assert (document["autodns-password"], document["autodns-username"]) == ("0123", "1.0")
    assert document["agents"] == ["1", "2"]
    assert [warning.rpartition(":")[0] for warning in conversion.warnings] == [
        "dnslb.yaml:1: autodns-password",
        "dnslb.yaml:3: autodns-username",
    ]
    assert "0123" not in "".join(conversion.warnings)


def test_misspelled_key_gets_a_suggestion() -> None:
    (warning,) = convert_text("autodns-pasword: x\n").warnings
    assert warning.endswith("did you mean autodns-password?")


# ------------------------------------------------------------------------------- the command


def test_output_file_is_private_and_never_overwritten(tmp_path: Path, capsys: Capture) -> None:
    yaml_path, toml_path = tmp_path / "f.yaml", tmp_path / "f.toml"
    yaml_path.write_text("dnsProvider: autodns\n")
    old_umask = os.umask(0)
    try:
        assert (
            run(["config", "convert", str(yaml_path), f"--o={toml_path}", "-owner-id", "me"]) == 0
        )
    finally:
        os.umask(old_umask)
    assert stat.S_IMODE(toml_path.stat().st_mode) == 0o600
    assert f"dnslb check --config {toml_path}" in capsys.readouterr().out
    old_text = toml_path.read_text()
    assert run(["config", "convert", str(yaml_path), "-o", str(toml_path)]) == 1
    assert "already exists; refusing to overwrite it" in capsys.readouterr().err
    assert toml_path.read_text() == old_text
    assert run(["config", "convert", str(yaml_path), "-o", str(tmp_path / "no" / "f")]) == 1
    assert "cannot be written: No such file" in capsys.readouterr().err


def test_nothing_is_written_if_the_input_has_an_error(tmp_path: Path, capsys: Capture) -> None:
    yaml_path, toml_path = tmp_path / "f.yaml", tmp_path / "f.toml"
    yaml_path.write_text("port: x\n")
    assert run(["config", "convert", str(yaml_path), "-o", str(toml_path)]) == 1
    assert not toml_path.exists()
    assert capsys.readouterr().out == ""


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ((), "needs the subcommand sample or convert\n"),
        (("show",), "sample or convert, not 'show'"),
        (("convert",), "expected one file, found nothing"),
        (("convert", "a", "b"), "expected one file, found 'b'"),
        (("convert", "-x", "a"), "unknown flag '-x'"),
        (("convert", "a", "-o"), "-o needs a value"),
        (("convert", "a", "-o=x", "-o=y"), "-o is given 2 times"),
        (("convert", "a", "-owner-id", "x y"), "--owner-id: expected 1 to 63 letters"),
        (("convert", "/nonexistent.yaml"), "cannot read /nonexistent.yaml (no such file"),
        (("convert", "/"), "cannot read / (is a directory)"),
    ],
)
def test_invalid_usage_exits_with_an_error(
    args: tuple[str, ...], message: str, capsys: Capture
) -> None:
    assert run(["config", *args]) == 1
    assert message in capsys.readouterr().err


def test_help_prints_usage() -> None:
    with contextlib.redirect_stdout(io.StringIO()) as stdout:
        assert run(["config", "convert", "--help"]) == 0
    assert "usage: dnslb config convert FILE.yaml" in stdout.getvalue()
