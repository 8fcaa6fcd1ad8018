"""Argument parsing that matches Go's flag package, and the value types."""

from pathlib import Path

import pytest

from dnslb.config.config import FLAGS, FLAGS_BY_NAME, FLAGS_BY_TOML_KEY, Config
from dnslb.config.load import POD_MARKER_VARIABLE, load_config
from dnslb.config.precedence import resolve_settings
from dnslb.config.syntax.errors import ConfigProblems, ProblemCollector
from dnslb.config.syntax.flag_types import Address
from dnslb.config.syntax.raw_and_parsed_values import SettingValues
from tests.config.loading import MINIMAL_ARGV, ConfigLoader
from tests.repository import ROOT


def parse_argv(*argv: str) -> tuple[SettingValues, list[str], tuple[str, ...]]:
    collector = ProblemCollector()
    values = resolve_settings(argv, {}, collector)
    return values, [str(problem) for problem in collector.problems], collector.warnings


@pytest.mark.parametrize(
    "argv", [("-port", "9"), ("--port", "9"), ("-port=9",), ("--port=9",), ("-port=1", "-port=9")]
)
def test_value_is_accepted_with_one_or_two_dashes_and_space_or_equals(
    argv: tuple[str, ...],
) -> None:
    values, problems, _ = parse_argv(*argv)
    assert values[Config.port] == 9
    assert problems == []


@pytest.mark.parametrize(
    ("argument", "is_enabled"),
    [("-debug", True), ("--debug", True)]
    + [(f"-debug={word}", True) for word in ("1", "t", "T", "true", "TRUE", "True")]
    + [(f"-debug={word}", False) for word in ("0", "f", "F", "false", "FALSE", "False")],
)
def test_boolean_flags_do_not_consume_the_next_argument(argument: str, is_enabled: bool) -> None:
    values, problems, _ = parse_argv(argument, "-port=9")
    assert values[Config.debug] is is_enabled
    assert values[Config.port] == 9
    assert problems == []


def test_value_after_equals_sign_may_contain_equals_signs() -> None:
    values, _, _ = parse_argv("-lb=x.example=http://192.0.2.1:80/a=b")
    assert values[Config.lb] == ("x.example=http://192.0.2.1:80/a=b",)


def test_repeated_list_flag_accumulates_values() -> None:
    values, problems, warnings = parse_argv("-agent", "a", "-agent=b,c", "--agent", "d")
    assert values[Config.agents] == ("a", "b", "c", "d")
    assert (problems, warnings) == ([], ())


def test_repeated_single_value_flag_warns() -> None:
    _, _, warnings = parse_argv("-port=1", "-port=2")
    assert warnings == ("--port: given more than once; the last value is used",)


@pytest.mark.parametrize(
    ("argv", "message"),
    [
        (
            ("-debug", "false"),
            "--debug: a boolean flag takes its value after '='; use --debug=false",
        ),
        (("-debug=maybe",), "--debug: expected true or false, found 'maybe'"),
        (("-debug=",), "--debug: expected true or false, found nothing"),
        (("-port",), "--port: missing value; expected a whole number from 0 to 65535"),
        (("-port", "-debug"), "--port: missing value; expected a whole number from 0 to 65535"),
        (("-port=",), "--port: expected a whole number from 0 to 65535, found nothing"),
        (("---port=1",), "expected a flag, found '---port=1'"),
        (("-",), "expected a flag, found '-'"),
        (("--",), "expected a flag, found '--'"),
        (("",), "expected a flag, found nothing"),
        (("-=1",), "expected a flag, found '-=1'"),
        (("-bogus=1",), "unknown flag '-bogus'"),
        (("-agnet", "x"), "unknown flag '-agnet'; did you mean --agent?"),
        (("-Port=1",), "unknown flag '-Port'; did you mean --port?"),
    ],
)
def test_parsing_continues_after_an_invalid_argument(argv: tuple[str, ...], message: str) -> None:
    values, problems, _ = parse_argv(*argv, "-listen=127.0.0.9")
    assert problems == [message]
    assert values[Config.listen] == "127.0.0.9"


VALID_VALUES: list[tuple[str, str, object]] = [
    ("port", "0", 0),
    ("port", "65535", 65535),
    ("report-max-age", "1m30s", 90.0),
    ("instance-id", "identifier_1", "identifier_1"),
    ("agent", "host.example.org", ("host.example.org",)),
    ("listen", "::1", "::1"),
    ("listen", "2001:DB8::1", "2001:db8::1"),
    ("listen", "LocalHost", "localhost"),
    ("healthd-listen", "0.0.0.0:443", Address("0.0.0.0", 443)),
    ("healthd-listen", "[::]:443", Address("::", 443)),
    ("raft-address", "localhost:3648", Address("localhost", 3648)),
    ("bind-server", "192.0.2.53", Address("192.0.2.53", 53)),
    ("bind-server", "2001:db8::53", Address("2001:db8::53", 53)),
    ("bind-server", "[2001:db8::53]", Address("2001:db8::53", 53)),
    ("bind-server", "[2001:db8::53]:5353", Address("2001:db8::53", 5353)),
    ("bind-server", "ns.example:5353", Address("ns.example", 5353)),
    ("bind-ownership", "off", False),
    ("bind-ownership", "on", True),
    ("bind-ownership", "true", True),
    ("etcd", "http://a:1,https://[2001:db8::1]:2/", ("http://a:1", "https://[2001:db8::1]:2")),
    ("etcd", " HTTP://a:1 , Https://b", ("http://a:1", "https://b")),
    ("listen", " [2001:DB8::1]", "2001:db8::1"),
    ("bind-server", " 192.0.2.53:5353 ", Address("192.0.2.53", 5353)),
    ("file-dir", "/var/lib/zones", Path("/var/lib/zones")),
    ("octodns-class", "octodns_bind.Rfc2136Provider", "octodns_bind.Rfc2136Provider"),
    (
        "file-zones",
        "Example.org=/etc/x, b.example=y",
        (("example.org", Path("/etc/x")), ("b.example", Path("y"))),
    ),
    # Legal for the Go program, too.
    ("zone-sync-interval-upload", "7200", 7200.0),
    ("zone-sync-interval-download", "604800", 604800.0),
    ("etcd-interval-monitoring", "7200", 7200.0),
    ("k8s-lock-name", "dnslb.eu-1", "dnslb.eu-1"),
    ("k8s-lock-name", "a" * 63 + ".b" * 95, "a" * 63 + ".b" * 95),
]


@pytest.mark.parametrize(("name", "text", "expected_value"), VALID_VALUES)
def test_valid_values_are_parsed(name: str, text: str, expected_value: object) -> None:
    values, problems, _ = parse_argv(f"-{name}", text)
    assert values[FLAGS_BY_NAME[name]] == expected_value
    assert problems == []


INVALID_VALUES = [
    ("port", "65536"),
    ("port", "-1"),
    ("port", "8_0"),
    ("port", "0x50"),
    ("port", "\u0661"),
    ("report-max-age", "0"),
    ("report-max-age", "2h"),
    ("report-max-age", "nan"),
    ("election", "Raft"),
    ("instance-id", "a/b"),
    ("instance-id", ".."),
    ("instance-id", "-a"),
    ("instance-id", "a" * 64),
    ("agent", "monitors"),
    ("agent", "a,,b"),
    ("listen", "256.1.1.1"),
    ("listen", "a b"),
    ("listen", "fe80::1%eth0"),
    ("healthd-listen", ":443"),
    ("healthd-listen", "443"),
    ("healthd-listen", "192.0.2.1"),
    ("healthd-listen", "2001:db8::1:443"),
    ("healthd-listen", "192.0.2.1:65536"),
    ("raft-address", "http://a:1"),
    ("bind-server", "ns.example:"),
    ("bind-server", ":53"),
    ("bind-ownership", "maybe"),
    ("etcd", "192.0.2.1:2379"),
    ("etcd", "http://"),
    ("etcd", "http://a:99999"),
    ("etcd", "http://a/?q=1"),
    ("file-dir", "a\nb"),
    ("file-dir", "a\0b"),
    ("file-zones", "example.org"),
    ("file-zones", "example.org="),
    ("octodns-class", "Provider"),
    ("octodns-class", "os.system()"),
    *(("k8s-lock-name", name) for name in ("Dnslb", "a..b", ".a", "a.", "a.-b", "a." * 126 + "bc")),
    ("k8s-lock-namespace", "dns.eu"),
    ("autodns-context", "four"),
]


@pytest.mark.parametrize(("name", "text"), INVALID_VALUES)
def test_invalid_value_error_names_what_was_expected_and_found(name: str, text: str) -> None:
    values, problems, _ = parse_argv(f"-{name}={text}")
    (problem,) = problems
    assert problem.startswith(f"--{name}: expected ")
    assert ", found " in problem
    assert not values.is_valid(FLAGS_BY_NAME[name])
    assert values[FLAGS_BY_NAME[name]] == FLAGS_BY_NAME[name].default


def test_a_password_in_a_url_is_not_shown() -> None:
    for url in ("http://me:geheim@192.0.2.1:2379", "htp:/me:geheim@x"):
        _, problems, _ = parse_argv("-etcd", url)
        assert problems == [
            (
                "--etcd: expected a URL without credentials; set the user "
                "name and password with their own flags"
            )
        ]


def test_long_value_is_truncated_in_the_error() -> None:
    _, problems, _ = parse_argv("-port", "x" * 10_000)
    assert len(problems[0]) < 200


def test_list_with_more_than_1000_entries_is_rejected() -> None:
    _, problems, _ = parse_argv("-verify-servers", ",".join(f"a{i}" for i in range(1001)))
    assert problems == ["--verify-servers: has 1001 entries; the limit is 1000"]


def test_every_flag_has_a_variable_and_a_key_of_its_own() -> None:
    assert len(FLAGS_BY_NAME) == len(FLAGS)
    assert len({flag.env_variable for flag in FLAGS}) == len(FLAGS)
    assert len(FLAGS_BY_TOML_KEY) == len(FLAGS) - 1
    assert FLAGS_BY_NAME["autodns-password"].env_variable == "AUTODNS_PASSWORD"
    assert FLAGS_BY_NAME["k8s-lock-namespace"].env_variable == "K8S_LOCK_NAMESPACE"
    for flag in FLAGS:
        assert flag.requirement is None or flag.requirement[0] in FLAGS_BY_NAME


def test_go_helm_chart_arguments_load_with_the_migration_guide_flags() -> None:
    """The chart's probe requests the pod's own address at port 8080."""
    added_flags = ("--listen 0.0.0.0", "--election k8s", "--owner-id")
    guide = (ROOT / "docs/migrating-from-go.md").read_text()
    assert [flag for flag in added_flags if f"`{flag}`" not in guide] == []
    etcd_flags = ("-etcd", "http://etcd-0:2379", "-etcd", "http://etcd-1:2379")
    agent_flags = ("-agent", "foo", "-agent", "bar", "-agent", "baz")
    lb = ("-lb", "www.example.org=http://192.0.2.1:80,tcp://192.0.2.2:81")
    config = load_config(
        (
            "-debug",
            *etcd_flags,
            *agent_flags,
            "-provider",
            "autodns",
            *lb,
            *" ".join(added_flags).split(),
            "us",
        ),
        {
            "AUTODNS_USERNAME": "robot",
            "AUTODNS_PASSWORD": "secret",
            "K8S_LOCK_NAMESPACE": "dns",
            # A kubelet adds these for the chart's service.
            "DNSLB_SERVICE_HOST": "10.0.0.1",
            "DNSLB_PORT": "tcp://10.0.0.1:8080",
            "HOME": "/",
        },
    )
    assert (config.listen, config.port) == ("0.0.0.0", 8080)
    assert config.agents == ("foo", "bar", "baz")
    assert config.kubernetes is not None
    assert (config.kubernetes.lock_namespace, config.kubernetes.lock_name) == ("dns", "dnslb")


def test_error_in_a_pod_warns_that_kubectl_exec_does_not_inherit_arguments() -> None:
    for environ, should_warn in (({}, False), ({POD_MARKER_VARIABLE: "10.0.0.1"}, True)):
        with pytest.raises(ConfigProblems) as exc_info:
            load_config(["-lb=x.example=http://192.0.2.1:80"], environ)
        assert (
            any("flags are not visible" in warning for warning in exc_info.value.warnings)
            is should_warn
        )


def test_whitespace_around_values_is_stripped(loader: ConfigLoader) -> None:
    config = loader.load('agents = ["one "]', environ={"PORT": "8081\r", "OWNER_ID": " us\n"})
    assert (config.port, config.owner_id, config.agents) == (8081, "us", ("one",))


def test_pasted_en_dash_is_named_in_the_error(loader: ConfigLoader) -> None:
    (problem,) = loader.problems(argv=[*MINIMAL_ARGV, "\u2013port=80"])
    assert "the text contains an en dash (U+2013), probably from copy and paste" in problem
