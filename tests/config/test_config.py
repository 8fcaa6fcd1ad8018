"""Loading a whole configuration: precedence, defaults, collected errors and derived values."""

import socket
from pathlib import Path

import pytest

from dnslb.config.load import load_config
from dnslb.config.provider_sections import AutodnsConfig
from dnslb.config.syntax.errors import PROBLEMS_MAX, ConfigProblems
from dnslb.config.syntax.flag_types import Address
from dnslb.config.syntax.value_parsing import Secret
from dnslb.config.tables.octodns_table import OctodnsTable, reveal_secrets
from dnslb.config.tables.table_keys import REFERENCE_HINT
from dnslb.errors import ConfigError
from dnslb.model.dns.records import Capabilities
from dnslb.model.state.decision_settings import GuardSettings
from tests.config.loading import MINIMAL_ARGV, ConfigLoader

INVALID_CONFIG_DIR = Path(__file__).with_name("invalid")


def test_all_errors_are_reported_at_once_with_their_locations(loader: ConfigLoader) -> None:
    argv = ["-prot", "5", "--listen=1.2.3", "extra"]
    problems = loader.problems((INVALID_CONFIG_DIR / "dnslb.toml").read_text(), argv)
    assert problems == (INVALID_CONFIG_DIR / "errors.txt").read_text().splitlines()


@pytest.mark.parametrize(
    ("toml", "advice"),
    [
        ("provider = file", "strings must be quoted"),
        ("autodns-password = hunter2", "strings must be quoted"),
        ("report-max-age = 45s", "strings must be quoted"),
        ("verify-servers = [10.0.0.1]", "strings must be quoted"),
        ("dry-run = True", "write true or false, in lower case"),
        ("port = 8080;", "remove the semicolon"),
        ("; the port\nport = 8080", "a comment begins with #"),
        ('agents = [\n  "a"\n  "b"\n]', "is a comma or a ] missing on the previous line?"),
        ('agents = ["a" "b"]', "is a comma or a ] missing before that column?"),
        ('dry-run = "true"', "write it without quotation marks"),
        ("owner-id = 2024", "write it in quotation marks"),
    ],
)
def test_syntax_of_other_formats_gets_toml_advice(
    loader: ConfigLoader, toml: str, advice: str
) -> None:
    (problem,) = loader.problems(toml)
    assert problem.endswith(f"; {advice}")
    assert "hunter2" not in problem


@pytest.mark.parametrize(
    "table_header", ["[lb]", '[lb."www.example.org"]', "[guard]", "[octodns]\nport = 53"]
)
def test_top_level_key_inside_a_table_gets_advice_to_move_it(
    loader: ConfigLoader, table_header: str
) -> None:
    endpoints_line = 'endpoints = ["http://192.0.2.1:80"]\n' if "www" in table_header else ""
    problems = loader.problems(f'{table_header}\n{endpoints_line}owner-id = "one"\n')
    assert [problem.partition("owner-id: ")[2] for problem in problems] == [
        "this is a top-level key; move it above the first [table] header"
    ]


def test_top_level_list_under_lb_is_not_taken_for_a_load_balancer(loader: ConfigLoader) -> None:
    problems = loader.problems('[lb]\netcd = ["http://10.0.0.1:2379"]\n')
    assert (
        "dnslb.toml:2: lb.etcd: this is a top-level key; move it above the first [table] header"
        in problems
    )


def test_config_problems_are_raised_as_one_config_error(loader: ConfigLoader) -> None:
    with pytest.raises(ConfigError) as exc_info:
        loader.load(argv=["-port", "x", "-listen", "y z"])
    assert isinstance(exc_info.value, ConfigProblems)
    assert str(exc_info.value).count("\n") == 2


@pytest.mark.slow
def test_number_of_reported_errors_is_capped(loader: ConfigLoader) -> None:
    toml = "\n".join(f"x{i} = 1" for i in range(PROBLEMS_MAX + 7))
    problems = loader.problems(toml)
    assert problems[0] == "dnslb.toml:1: x0: unknown key" + REFERENCE_HINT
    assert len(problems) == PROBLEMS_MAX + 1
    assert problems[-1] == "stopped after 1000 errors; fix these to see the rest"


def test_flag_overrides_environment_which_overrides_file(loader: ConfigLoader) -> None:
    toml = 'port = 1\nlisten = "127.0.0.2"\ndrift = "hold"\n'
    environ = {"PORT": "2", "LISTEN": "127.0.0.3"}
    config = loader.load(toml, [*MINIMAL_ARGV, "-port", "3"], environ)
    assert (config.port, config.listen, config.drift) == (3, "127.0.0.3", "hold")
    assert config.source == loader.file


def test_cfg_variable_selects_the_file_and_empty_variables_are_ignored(
    loader: ConfigLoader,
) -> None:
    loader.file.write_text('election = "singleton"\ninstance-identifier = "two"\n')
    config = load_config([], {"CFG": str(loader.file), "PORT": "", "INSTANCE_ID": ""})
    assert (config.instance_id, config.port, config.is_port_explicit) == ("two", 3649, False)


def test_invalid_file_value_is_reported_even_if_a_flag_overrides_it(loader: ConfigLoader) -> None:
    assert loader.problems("port = -1", [*MINIMAL_ARGV, "-port", "3"]) == [
        "dnslb.toml:1: port: expected a whole number from 0 to 65535, found -1"
    ]


def test_invalid_environment_value_is_ignored_if_a_flag_overrides_it(
    loader: ConfigLoader,
) -> None:
    """Other programs set variables of such names too."""
    environ = {"PORT": "tcp://10.0.0.1:80"}
    assert loader.problems(argv=[*MINIMAL_ARGV, "-port", "3"], environ=environ) == []
    assert loader.problems(environ=environ) == [
        (
            "environment variable PORT: expected a whole number from 0 to 65535, "
            "found 'tcp://10.0.0.1:80'"
        )
    ]


def test_list_values_are_parsed_from_the_environment(loader: ConfigLoader) -> None:
    environ = {
        "AGENT": "a, b,c",
        "LB": "x.example=http://192.0.2.1:80,tcp://192.0.2.2:1; y.example=none://192.0.2.3:9",
    }
    config = loader.load(environ=environ)
    assert config.agents == ("a", "b", "c")
    assert [lb.name for lb in config.loadbalancers] == ["x.example", "y.example"]


def test_minimal_configuration_has_the_expected_defaults(loader: ConfigLoader) -> None:
    config = loader.load()
    assert config.agents == ("one",)
    assert config.local_agent == "one"
    assert (config.listen, config.port, config.is_port_explicit) == ("127.0.0.1", 8080, False)
    assert (config.upload_interval_s, config.download_interval_s) == (None, 300)
    assert (config.report_max_age_s, config.drift, config.adopt_existing) == (45, "restore", False)
    assert config.guard == GuardSettings()
    assert (config.provider, config.owner_id, config.source) == (None, None, None)
    assert config.verify.enabled
    assert config.verify.servers == ()
    assert config.verify.timeout_s == 60
    assert not any((config.dry_run, config.debug, config.json_logging, config.dump_http))


def test_instance_id_defaults_to_the_host_name(
    loader: ConfigLoader, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(socket, "gethostname", lambda: "fra-1.example.org")
    assert loader.load(argv=["-election", "singleton"]).instance_id == "fra-1.example.org"
    monkeypatch.setattr(socket, "gethostname", lambda: "my host")
    assert loader.problems(argv=["-election", "singleton"]) == [
        (
            "--instance-id: required, because the default (this machine's host name) is not a "
            "valid instance ID"
        )
    ]


def test_explicit_port_sets_port_given(loader: ConfigLoader) -> None:
    assert loader.load(argv=[*MINIMAL_ARGV, "-port", "8080"]).is_port_explicit
    assert loader.load("port = 8080").is_port_explicit
    assert loader.load(environ={"PORT": "8080"}).is_port_explicit


def test_config_converts_to_controller_settings(loader: ConfigLoader) -> None:
    toml = """
        agents = ["one", "two", "three"]
        report-max-age = 60
        drift = "hold"
        adopt-existing = true
        dry-run = true
        zone-sync-interval-upload = "2s"
        zone-sync-interval-download = "1h"
        [lb]
        "www.example.org" = ["http://192.0.2.1:80"]
        [guard]
        max-withdraw-total = "25%"
        window = "2m"
    """
    capabilities = Capabilities(batch_max=7)
    config = loader.load(toml)
    settings = config.to_settings((config.to_provider_settings(capabilities),))
    assert [lb.name for lb in settings.loadbalancers] == ["www.example.org"]
    assert settings.agents == ("one", "two", "three")
    assert settings.local_agent == "one"
    assert settings.guard == GuardSettings(max_withdraw_total=0.25, window_s=120)
    assert (settings.report_max_age_s, settings.drift, settings.adopt_existing) == (60, "hold", 1)
    assert (settings.upload_interval_s, settings.download_interval_s) == (2, 3600)
    assert settings.provider_of("example.org").capabilities is capabilities
    assert settings.dry_run


FILE_PROVIDER_TOML = 'provider = "file"\nfile-dir = "{a}"\nzone-sync-interval-upload = 5\n'
BIND_TOML = (
    'provider = "bind"\nbind-server = "192.0.2.53"\nowner-id = "o"\nbind-key-file = "{key}"\n'
)
AUTODNS_TOML = (
    'provider = "autodns"\nowner-id = "o"\nautodns-username = "u"\nautodns-password = "p"\n'
)
OCTODNS_TOML = (
    'provider = "octodns"\nowner-id = "o"\noctodns-class = "a.B"\n[octodns]\n'
    'token = "env:T"\nproject = "a"\n'
)


@pytest.mark.parametrize(
    ("toml", "replacements", "is_same_destination"),
    [
        (FILE_PROVIDER_TOML, {"upload = 5": "upload = 6"}, True),
        (FILE_PROVIDER_TOML, {"{a}": "{b}/../a"}, True),
        (FILE_PROVIDER_TOML, {"{a}": "{b}"}, False),
        (BIND_TOML, {'"192.0.2.53"': '"192.0.2.54"'}, False),
        (BIND_TOML, {'"192.0.2.53"': '"192.0.2.53:54"'}, False),
        (BIND_TOML, {'"o"': '"p"'}, False),
        (BIND_TOML, {"{key}": "{rotated}"}, True),
        (BIND_TOML, {"{key}": "{view}"}, False),
        (AUTODNS_TOML, {'"p"': '"q"'}, True),
        (AUTODNS_TOML, {'"u"': '"v"'}, False),
        (OCTODNS_TOML, {"env:T": "env:U"}, True),
        (OCTODNS_TOML, {'"a"': '"b"'}, False),
    ],
)
def test_write_destination_changes_only_with_relevant_settings(
    loader: ConfigLoader,
    tmp_path: Path,
    toml: str,
    replacements: dict[str, str],
    is_same_destination: bool,
) -> None:
    paths_by_placeholder = {name: tmp_path / name for name in ("a", "b")}
    for path in paths_by_placeholder.values():
        path.mkdir()
    for file_name, name, secret in (
        ("key", "k", "YQ=="),
        ("rotated", "k", "Yg=="),
        ("view", "v", "YQ=="),
    ):
        paths_by_placeholder[file_name] = tmp_path / file_name
        text = f'key "{name}" {{ algorithm hmac-sha256; secret "{secret}"; }};'
        paths_by_placeholder[file_name].write_text(text)
        paths_by_placeholder[file_name].chmod(0o600)
    changed_toml = toml
    for old_text, new_text in replacements.items():
        changed_toml = changed_toml.replace(old_text, new_text)

    def destination_digest(text: str) -> str:
        for placeholder, path in paths_by_placeholder.items():
            text = text.replace(f"{{{placeholder}}}", str(path))
        return loader.load(text, environ={"T": "one", "U": "two"}).destination_digest

    assert destination_digest(toml) != ""
    assert (destination_digest(toml) == destination_digest(changed_toml)) == is_same_destination


def test_write_destination_is_empty_without_a_provider(loader: ConfigLoader) -> None:
    assert loader.load("").destination_digest == ""


def test_no_local_agent_if_the_instance_is_not_in_agents(loader: ConfigLoader) -> None:
    config = loader.load('agents = ["a", "b", "c"]')
    assert config.local_agent is None
    settings = config.to_settings()
    assert (settings.local_agent, settings.unlisted) == (None, config.instance_id)


def test_raft_voters_are_the_default_agents(loader: ConfigLoader, tmp_path: Path) -> None:
    argv = ["-election=raft", "-instance-id=a", "-raft-address=localhost:3648"]
    config = loader.load(argv=[*argv, f"-raft-dir={tmp_path}", "-raft-bootstrap"])
    assert config.agents == ()
    assert config.local_agent == "a"
    assert config.state_dir == tmp_path / "a"
    assert config.to_settings((), ("a", "b", "c")).agents == ("a", "b", "c")
    assert config.raft is not None
    assert config.raft.address == config.raft.bind == Address("localhost", 3648)
    assert config.raft.bootstrap
    assert config.raft.tls is None


def test_each_part_gets_its_own_settings(loader: ConfigLoader, tmp_path: Path) -> None:
    for name in ("ca", "crt", "key"):
        (tmp_path / name).touch()
    toml = f"""
        election = "k8s"
        instance-identifier = "one"
        k8s-lock-namespace = "dns"
        provider = "autodns"
        owner-id = "o"
        autodns-username = "u"
        autodns-password = "env:PW"
        etcd = "https://192.0.2.1:2379/"
        etcd-user = "e"
        etcd-password = "geheim-1"
        agents = ["one", "two", "three"]
        healthd-listen = "[::]:443"
        healthd-ca = "{tmp_path}/ca"
        healthd-crt = "{tmp_path}/crt"
        healthd-key = "{tmp_path}/key"
        verify-servers = ["192.0.2.53", "[2001:db8::53]:54"]
    """
    config = loader.load(toml, [], {"PW": "geheim-2"})
    assert config.kubernetes is not None
    assert (config.kubernetes.lock_name, config.kubernetes.lock_namespace) == ("dnslb", "dns")
    assert isinstance(config.section, AutodnsConfig)
    assert config.section.password == Secret("geheim-2")
    assert (config.section.context, config.section.url) == (4, "https://api.autodns.com/v1")
    assert config.etcd is not None
    assert config.etcd.urls == ("https://192.0.2.1:2379",)
    assert config.etcd.password == Secret("geheim-1")
    assert config.healthd is not None
    assert config.healthd.listen == Address("::", 443)
    assert config.verify.servers == (Address("192.0.2.53", 53), Address("2001:db8::53", 54))
    assert (config.bind, config.file, config.raft, config.octodns) == (None,) * 4
    assert set(config.secrets) == {Secret("geheim-1"), Secret("geheim-2")}
    assert "geheim" not in repr(config)


def test_international_host_names_are_converted_to_punycode(loader: ConfigLoader) -> None:
    config = loader.load('verify-servers = ["ns.straße.example", "straße.example:54"]')
    assert config.verify.servers == (
        Address("ns.xn--strae-oqa.example", 53),
        Address("xn--strae-oqa.example", 54),
    )
    toml = """
        provider = "octodns"
        owner-id = "o"
        octodns-class = "octodns_bind.Rfc2136Provider"
        [octodns]
        dnslb-zones = ["straße.example"]
    """
    config = loader.load(toml)
    assert config.octodns is not None
    assert config.octodns.table.zones == ("xn--strae-oqa.example",)
    (problem,) = loader.problems('verify-servers = "a\u200db.example"')
    assert "Joiner U+200D not allowed" in problem


def test_octodns_settings_are_loaded_and_hidden_from_repr(loader: ConfigLoader) -> None:
    toml = """
        provider = "octodns"
        owner-id = "o"
        octodns-class = "octodns_bind.Rfc2136Provider"
        [octodns]
        host = "192.0.2.53"
        keys = [{ secret = "env:TSIG", n = 5 }]
    """
    config = loader.load(toml, environ={"TSIG": "geheim-3"})
    assert config.octodns is not None
    assert config.octodns.class_name == "octodns_bind.Rfc2136Provider"
    assert config.octodns.table.settings == {
        "host": "192.0.2.53",
        "keys": [{"secret": Secret("geheim-3"), "n": 5}],
    }
    assert reveal_secrets(config.octodns.table.settings)["keys"] == [{"secret": "geheim-3", "n": 5}]
    assert config.secrets == (Secret("geheim-3"),)
    assert "192.0.2.53" not in repr(config)


def test_dnslb_keys_in_octodns_table_are_separated_from_provider_settings(
    loader: ConfigLoader,
) -> None:
    toml = 'provider = "octodns"\nowner-id = "o"\noctodns-class = "a.B"\n[octodns]\ntoken = "t"\n'
    config = loader.load(toml)
    assert config.octodns is not None
    assert config.octodns.table == OctodnsTable({"token": "t"})
    config = loader.load(
        f'{toml}dnslb-zones = ["Example.org.", "example.net"]\ndnslb-accept-writes = "gap"\n'
        "dnslb-ownership = false"
    )
    assert config.octodns is not None
    zones = ("example.org", "example.net")
    assert config.octodns.table == OctodnsTable({"token": "t"}, zones, "gap", ownership=False)
    problems = loader.problems(
        f'{toml}dnslb-zones = ["a..b"]\ndnslb-accept-writes = "all"\ndnslb-zone = "x"'
    )
    assert problems == [
        "dnslb.toml:6: octodns.dnslb-zones[0]: expected a zone name, found 'a..b'",
        "dnslb.toml:7: octodns.dnslb-accept-writes: expected rrset, gap or zone, found 'all'",
        "dnslb.toml:8: octodns.dnslb-zone: unknown key; did you mean dnslb-zones?",
    ]


def test_octodns_env_syntax_and_world_readable_secret_give_warnings(loader: ConfigLoader) -> None:
    toml = (
        'provider = "octodns"\nowner-id = "o"\noctodns-class = "a.B"\n'
        f'[octodns]\na = "env/AWS_KEY"\nb = "file:{loader.directory}/open"'
    )
    (loader.directory / "open").write_text("geheim-4")
    (loader.directory / "open").chmod(0o644)
    warnings = loader.warnings(toml)
    assert (
        "dnslb.toml:5: octodns.a: is passed to the octoDNS provider literally; to "
        'read the environment variable, write "env:AWS_KEY"'
    ) in warnings
    assert any("octodns.b: " in text and "is world-readable" in text for text in warnings)


def test_octodns_table_errors_do_not_show_values(loader: ConfigLoader) -> None:
    toml = '[octodns]\na = "env:NOT_SET"\nb = 2020-01-01\nc = {d = "file:/nonexistent/x"}\n'
    problems = loader.problems(toml + "e = " + "[" * 9 + "]" * 9)
    assert problems == [
        "dnslb.toml:2: octodns.a: environment variable NOT_SET is unset or empty",
        "dnslb.toml:3: octodns.b: expected a string, found a date or time",
        (
            "dnslb.toml:4: octodns.c.d: cannot read the secret file '/nonexistent/x' "
            "(no such file or directory)"
        ),
        "dnslb.toml:5: octodns.e: is nested more than 8 levels deep",
    ]


def test_non_table_value_for_a_table_key_is_rejected(loader: ConfigLoader) -> None:
    assert loader.problems("lb = 1\nguard = []\noctodns = true") == [
        "dnslb.toml:1: lb: expected a table [lb], found 1",
        "dnslb.toml:2: guard: expected a table [guard], found a list",
        "dnslb.toml:3: octodns: expected a table [octodns], found true",
    ]


def test_file_zones_maps_zones_to_paths(loader: ConfigLoader) -> None:
    zones_line = 'file-zones = { "example.org" = "/etc/x", www.example.net = "y" }'
    config = loader.load(f'provider = "file"\nfile-dir = "{loader.directory}"\n{zones_line}')
    assert config.file is not None
    assert dict(config.file.zones) == {
        "example.org": Path("/etc/x"),
        "www.example.net": Path("y"),
    }
    (problem,) = loader.problems("file-zones = { a = 5 }")
    assert problem.startswith("dnslb.toml:1: file-zones: expected zones and their files, such as")


def test_verification_can_be_switched_off(loader: ConfigLoader) -> None:
    config = loader.load('verify-servers = "off"')
    assert not config.verify.enabled
    assert config.to_provider_settings(Capabilities()).unverified == "verify-servers is off"
    assert loader.problems('verify-servers = ["off", "192.0.2.53"]') == [
        "dnslb.toml:1: verify-servers: off cannot be combined with a list of servers"
    ]


def test_authoritative_verifies_any_provider_at_the_servers_of_the_zone(
    loader: ConfigLoader,
) -> None:
    config = loader.load('verify-servers = "authoritative"')
    assert config.verify.enabled
    assert (config.verify.servers, config.guesses_name_servers) == ((), False)
    assert loader.problems('verify-servers = ["authoritative", "192.0.2.53"]') == [
        "dnslb.toml:1: verify-servers: authoritative cannot be combined with a list of servers"
    ]


class TestFile:
    def test_missing_file_is_reported(self, loader: ConfigLoader) -> None:
        assert loader.problems(argv=["-cfg", str(loader.file)]) == [
            "cannot read dnslb.toml (no such file or directory)"
        ]

    def test_directory_as_file_is_reported_with_other_errors(self, loader: ConfigLoader) -> None:
        loader.file.mkdir()
        assert loader.problems(argv=["-cfg", str(loader.file), "-port", "x"]) == [
            "cannot read dnslb.toml (is a directory)",
            "--port: expected a whole number from 0 to 65535, found 'x'",
        ]

    @pytest.mark.slow
    def test_file_over_4_mib_is_rejected(self, loader: ConfigLoader) -> None:
        assert loader.problems("#" * (4 * 1024 * 1024)) == []
        assert loader.problems("#" * (4 * 1024 * 1024 + 1)) == ["dnslb.toml: is larger than 4 MiB"]

    def test_invalid_utf_8_is_reported_with_its_line(self, loader: ConfigLoader) -> None:
        loader.file.write_bytes(b"# one\n# two \xff")
        assert loader.problems(argv=["-cfg", str(loader.file)]) == [
            "dnslb.toml:2: invalid UTF-8; save the file as UTF-8"
        ]

    @pytest.mark.parametrize(
        ("content", "problem"),
        [
            ("port = 1\n".encode("utf-16"), "dnslb.toml: contains NUL bytes"),
            ("port = 1\n".encode("utf-16le"), "dnslb.toml: contains NUL bytes"),
            (b"\xef\xbb\xbf#\n#\xff", "dnslb.toml:2: invalid UTF-8"),
        ],
    )
    def test_other_encodings_are_refused(
        self, loader: ConfigLoader, content: bytes, problem: str
    ) -> None:
        loader.file.write_bytes(content)
        problems = loader.problems(argv=["-cfg", str(loader.file)])
        assert problems == [f"{problem}; save the file as UTF-8"]

    def test_byte_order_mark_and_windows_line_endings_are_accepted(
        self, loader: ConfigLoader
    ) -> None:
        loader.file.write_bytes("port = 1234\r\nx = 1\r\n".encode("utf-8-sig"))
        argv = ["-cfg", str(loader.file), *MINIMAL_ARGV]
        assert loader.problems(argv=argv) == ["dnslb.toml:2: x: unknown key" + REFERENCE_HINT]
        loader.file.write_bytes("port = 1234\r\n".encode("utf-8-sig"))
        assert loader.load(argv=argv).port == 1234

    @pytest.mark.parametrize(
        ("toml", "message"),
        [
            ("a = 1\nb =\n", "dnslb.toml:2: invalid TOML: invalid value at column 4"),
            (
                "a = 1\na = 2\n",
                "dnslb.toml:2: invalid TOML: the key or table on this line is already defined",
            ),
            (
                'provider = "bind"\n[provider.eu]\n',
                (
                    "dnslb.toml:2: invalid TOML: the key or table on this line is already "
                    "defined; replace the earlier 'provider = "
                ),
            ),
            ("a = [\n", "dnslb.toml:2: invalid TOML: "),
            ("a = " + "9" * 5000, "dnslb.toml: invalid TOML: invalid value"),
            ("a = " + "[" * 5000, "dnslb.toml: invalid TOML: lists or tables are nested"),
        ],
    )
    def test_invalid_toml_gives_one_error(
        self, loader: ConfigLoader, toml: str, message: str
    ) -> None:
        (problem,) = loader.problems(toml)
        assert problem.startswith(message)

    @pytest.mark.parametrize(
        ("header", "advice"),
        [("", "move this line directly below [lb]"), ("[lb]", "may appear only once")],
    )
    def test_name_appended_after_a_table_is_explained(self, loader, header, advice) -> None:
        lines = ["[lb]", '[lb."a.example.org"]', 'endpoints = ["192.0.2.1"]']
        lines += [header, '"b.example.org" = ["192.0.2.1"]']
        (problem,) = loader.problems("\n".join(lines))
        assert advice in problem

    def test_pasted_unicode_character_is_named_in_the_error(self, loader: ConfigLoader) -> None:
        (problem,) = loader.problems("a =\u00a01\n")
        assert "; the text contains a no-break space (U+00A0)" in problem
        (problem,) = loader.problems("a = 1\nb = \u201cx\u201d\n")
        assert "; the text contains a left double quotation mark (U+201C)" in problem

    def test_yaml_file_error_suggests_config_convert(self, loader: ConfigLoader) -> None:
        loader.file = loader.file.with_suffix(".yaml")
        (problem,) = loader.problems("port: 8080\n")
        assert problem.startswith("dnslb.yaml:1: invalid TOML: ")
        assert problem.endswith("run: dnslb config convert dnslb.yaml")

    def test_huge_number_is_not_echoed_in_the_error(self, loader: ConfigLoader) -> None:
        huge_number = "0x" + "f" * 1000
        problems = loader.problems(f"port = {huge_number}\nreport-max-age = {huge_number}\n")
        assert [problem.rpartition(", ")[2] for problem in problems] == [
            "found a number that is too large"
        ] * 2

    @pytest.mark.parametrize("number", ["0x" + "f" * 5000, "0o" + "7_" * 5000, "0b" + "1" * 20_000])
    def test_number_that_python_cannot_print_is_an_error_anywhere(
        self, loader: ConfigLoader, number: str
    ) -> None:
        problems = loader.problems(f'[lb."www.example.org"]\nendpoints = [{number}1]\n')
        assert problems == ["dnslb.toml:2: a number has more than 1000 digits"]

    def test_key_in_the_wrong_table_gets_advice_where_it_belongs(
        self, loader: ConfigLoader
    ) -> None:
        toml = """
            rise = 5
            window = 60
            [lb]
            up-after = 5
            "a.example.org" = { endpoints = ["tcp://192.0.2.1:80"], address = "192.0.2.2" }
            [guard]
            webhook = "http://127.0.0.1"
        """
        hints = [problem.rpartition("; ")[2] for problem in loader.problems(toml)]
        assert hints == [
            'this key belongs in a table [lb."NAME"]',
            "this key belongs in [guard]",
            (
                'this key belongs in a table [lb."NAME"] or, as the default for all names, '
                "above the first table"
            ),
            "this key belongs in an endpoint, such as { monitor = URL, ... }",
            "this key belongs in [notify]",
        ]

    def test_misplaced_ttl_may_be_meant_as_the_default(self, loader: ConfigLoader) -> None:
        (problem,) = loader.problems("[lb]\nttl = 30")
        assert problem.endswith("or, as the default for all names, above the first table")

    def test_unknown_receiver_points_to_the_alerting_guide(self, loader: ConfigLoader) -> None:
        assert loader.problems('[notify]\nslack = "x"')[-1].endswith("operations/alerting.md")

    def test_flag_names_used_as_file_keys_are_rejected_with_a_hint(
        self, loader: ConfigLoader
    ) -> None:
        assert loader.problems('cfg = "x"\ninstance-id = "y"\nagent = ["z"]') == [
            (
                "dnslb.toml:1: cfg: unknown key; to read more files, write include = "
                '["conf.d/*.toml"] above the first table'
            ),
            "dnslb.toml:2: instance-id: unknown key; did you mean instance-identifier?",
            "dnslb.toml:3: agent: unknown key; did you mean agents?",
        ]
