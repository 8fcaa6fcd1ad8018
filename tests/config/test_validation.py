"""The rules that span several configuration values, each with invalid and valid examples."""

from pathlib import Path

import pytest

from dnslb.config.load import load_config
from dnslb.config.syntax.errors import ConfigProblems
from dnslb.config.syntax.flag_types import Address
from tests.config.loading import MINIMAL_ARGV, ConfigLoader


def test_mistyped_key_is_not_also_reported_as_missing(loader: ConfigLoader) -> None:
    assert loader.problems('electon = "singleton"') == [
        "dnslb.toml:1: electon: unknown key; did you mean election?"
    ]


def test_an_election_must_be_given(loader: ConfigLoader) -> None:
    assert loader.problems(argv=["-instance-id=one"]) == [
        "no configuration file; use --config FILE, or --election and other flags"
    ]


def test_missing_settings_are_named_as_keys_if_there_is_a_file(loader: ConfigLoader) -> None:
    (problem,) = loader.problems("port = 1", argv=["-instance-id=one"])
    assert problem.startswith('dnslb.toml: missing key election; add election = "singleton"')
    assert loader.problems('etcd = "http://192.0.2.1:1"') == [
        "dnslb.toml: missing key agents, which is required with etcd"
    ]


def test_unknown_table_is_not_taken_for_a_misspelled_key(loader: ConfigLoader) -> None:
    (problem,) = loader.problems("[health]\ninterval = 1")
    assert problem.startswith("dnslb.toml:1: health: unknown table; the settings of a load bal")
    assert loader.problems("[gaurd]")[0].endswith("unknown table; did you mean guard?")


def test_invalid_election_gives_one_error(loader: ConfigLoader) -> None:
    assert loader.problems(argv=["-election=rafd"]) == [
        "--election: expected singleton, k8s or raft, found 'rafd'"
    ]


def test_unparsable_file_causes_no_missing_setting_errors(loader: ConfigLoader) -> None:
    assert loader.problems("provider = ") == [
        "dnslb.toml:1: invalid TOML: invalid value at the end of the file"
    ]


class TestAgents:
    def test_agents_are_required_with_etcd_or_healthd_listener(
        self, loader: ConfigLoader, tmp_path: Path
    ) -> None:
        assert loader.problems(argv=[*MINIMAL_ARGV, "-etcd=http://192.0.2.1:1"]) == [
            "--agent: required with --etcd"
        ]
        tls_flags = [f"-healthd-{name}={tmp_path / name}" for name in ("ca", "crt", "key")]
        for name in ("ca", "crt", "key"):
            (tmp_path / name).touch()
        argv = [*MINIMAL_ARGV, "-healthd-listen=127.0.0.1:1", *tls_flags]
        assert loader.problems(argv=argv) == ["--agent: required with --healthd-listen"]
        assert loader.problems(argv=[*argv, "-agent=a,b,c"]) == []

    def test_duplicate_agent_is_rejected(self, loader: ConfigLoader) -> None:
        assert loader.problems('agents = ["a", "b", "a"]') == [
            "dnslb.toml:1: agents: agent a is configured twice"
        ]

    @pytest.mark.parametrize("count", [100, 1500])
    def test_more_than_99_agents_are_rejected(self, loader: ConfigLoader, count: int) -> None:
        problems = loader.problems(
            argv=[*MINIMAL_ARGV, "-agent", ",".join(f"a{i}" for i in range(count))]
        )
        assert problems == [f"--agent: has {count} entries; the limit is 99"]

    @pytest.mark.parametrize(
        ("agents", "expected_warnings"),
        [
            ("one", ["--agent: only 1 agent is configured; at least three are needed"]),
            ("one,b", ["--agent: only 2 agents are configured; at least three are needed"]),
            ("one,b,c", []),
        ],
    )
    def test_fewer_than_three_agents_give_a_warning(
        self, loader: ConfigLoader, agents: str, expected_warnings: list[str]
    ) -> None:
        warnings = loader.warnings(argv=[*MINIMAL_ARGV, "-agent", agents])
        agent_warnings = [warning for warning in warnings if "at least three" in warning]
        assert [
            warning.removesuffix(" to tolerate one faulty agent") for warning in agent_warnings
        ] == expected_warnings

    def test_remote_agents_without_a_vote_transport_give_a_warning(
        self, loader: ConfigLoader
    ) -> None:
        message = (
            "--agent: dnslb cannot receive reports from b, c, d and others; set --healthd-listen"
        )
        warnings = loader.warnings(argv=[*MINIMAL_ARGV, "-agent=one,b,c,d,e"])
        (warning,) = [w for w in warnings if w.startswith(message)]
        assert "add this instance" not in warning, "it is listed already"

    def test_remote_agents_with_etcd_give_no_transport_warning(self, loader: ConfigLoader) -> None:
        argv = [*MINIMAL_ARGV, "-agent=one,b,c", "-etcd=http://192.0.2.1:1"]
        assert not [w for w in loader.warnings(argv=argv) if "cannot receive reports" in w]


class TestProviders:
    @pytest.mark.parametrize(
        ("provider", "missing_flags"),
        [
            ("autodns", ["owner-id", "autodns-username", "autodns-password"]),
            ("bind", ["owner-id", "bind-server", "bind-key-file"]),
            ("file", ["file-dir"]),
            ("octodns", ["owner-id", "octodns-class"]),
        ],
    )
    def test_required_settings_of_each_provider_are_enforced(
        self, loader: ConfigLoader, provider: str, missing_flags: list[str]
    ) -> None:
        assert loader.problems(argv=[*MINIMAL_ARGV, f"-provider={provider}"]) == [
            f"--{name}: required with provider {provider}" for name in missing_flags
        ]

    def test_file_provider_in_a_cluster_requires_file_shared(
        self, loader: ConfigLoader, tmp_path: Path
    ) -> None:
        raft_flags = ["-election=raft", "-raft-address=localhost:1", f"-raft-dir={tmp_path}"]
        argv = [*raft_flags, "-provider=file", f"-file-dir={tmp_path}"]
        assert loader.problems(argv=argv) == [
            (
                "--provider: provider file with election raft requires a directory that all "
                "instances share; set --file-shared to confirm that they do"
            )
        ]
        assert loader.problems(argv=[*argv, "-file-shared"]) == []
        k8s_flags = ["-election=k8s", "-k8s-lock-namespace=x", *argv[3:]]
        assert len(loader.problems(argv=k8s_flags)) == 1
        assert loader.problems(argv=[*MINIMAL_ARGV, *argv[3:]]) == []

    def test_file_dir_must_exist(self, loader: ConfigLoader, tmp_path: Path) -> None:
        argv = [*MINIMAL_ARGV, "-provider=file", f"-file-dir={tmp_path}/zones"]
        assert loader.problems(argv=argv) == [
            "--file-dir: expected an existing directory, found 'zones'"
        ]

    def test_settings_without_effect_give_warnings(self, loader: ConfigLoader) -> None:
        warnings = loader.warnings('autodns-context = 5\nraft-profile = "wan"\n[octodns]\na = 1')
        assert warnings[-3:] == [
            'dnslb.toml:1: autodns-context: has no effect without provider = "autodns"',
            "dnslb.toml:2: raft-profile: has no effect without --election raft",
            'dnslb.toml:3: octodns: has no effect without provider = "octodns"',
        ]

    def test_healthd_files_without_listener_give_a_warning(
        self, loader: ConfigLoader, tmp_path: Path
    ) -> None:
        (tmp_path / "ca").touch()
        warnings = loader.warnings(argv=[*MINIMAL_ARGV, f"-healthd-ca={tmp_path}/ca"])
        assert "--healthd-ca: has no effect without --healthd-listen" in warnings


class TestRaft:
    def raft_argv(self, tmp_path: Path, *argv: str) -> list[str]:
        return ["-election=raft", "-instance-id=a", f"-raft-dir={tmp_path}", *argv]

    def test_raft_requires_address_and_directory(self, loader: ConfigLoader) -> None:
        assert loader.problems(argv=["-election=raft"]) == [
            "--raft-address: required with election raft",
            "--raft-dir: required with election raft",
        ]

    @pytest.mark.parametrize("address", ["127.0.0.2:1", "[::1]:1", "localhost:1", "LOCALHOST.:1"])
    def test_loopback_needs_no_tls(
        self, loader: ConfigLoader, tmp_path: Path, address: str
    ) -> None:
        assert loader.problems(argv=self.raft_argv(tmp_path, f"-raft-address={address}")) == []

    @pytest.mark.parametrize("address", ["10.0.0.1:1", "[2001:db8::1]:1", "node.example:1"])
    def test_non_loopback_address_requires_tls(
        self, loader: ConfigLoader, tmp_path: Path, address: str
    ) -> None:
        argv = self.raft_argv(tmp_path, f"-raft-address={address}")
        (problem,) = loader.problems(argv=argv)
        assert problem.startswith(
            f"--raft-address: {address} is not a loopback address and requires TLS"
        )
        assert loader.problems(argv=[*argv, "-raft-insecure"]) == []
        assert loader.problems(argv=[*argv, "-raft-listen=127.0.0.1:1"]) == []

    def test_non_loopback_listen_address_requires_tls(
        self, loader: ConfigLoader, tmp_path: Path
    ) -> None:
        argv = self.raft_argv(tmp_path, "-raft-address=localhost:1", "-raft-listen=0.0.0.0:1")
        (problem,) = loader.problems(argv=argv)
        assert problem.startswith("--raft-listen: 0.0.0.0:1 is not a loopback address")

    @pytest.mark.parametrize(
        ("address", "bind_address"),
        [
            ("node.example:1", Address("", 1)),
            ("10.0.0.1:1", Address("10.0.0.1", 1)),
            ("LOCALHOST.:1", Address("localhost", 1)),
        ],
    )
    def test_raft_address_with_host_name_binds_all_interfaces(
        self, loader: ConfigLoader, tmp_path: Path, address: str, bind_address: Address
    ) -> None:
        """/etc/hosts may map the member's own name to loopback."""
        argv = self.raft_argv(tmp_path, f"-raft-address={address}", "-raft-insecure")
        raft_config = loader.load(argv=argv).raft
        assert raft_config is not None
        assert raft_config.bind == bind_address
        raft_config = loader.load(argv=[*argv, "-raft-listen=127.0.0.1:2"]).raft
        assert raft_config is not None
        assert raft_config.bind == Address("127.0.0.1", 2)

    def test_tls_is_all_or_nothing(self, loader: ConfigLoader, tmp_path: Path) -> None:
        for name in ("ca", "crt", "key"):
            (tmp_path / name).touch()
        argv = self.raft_argv(tmp_path, "-raft-address=10.0.0.1:1", f"-raft-ca={tmp_path}/ca")
        assert loader.problems(argv=argv) == [
            "--raft-crt: required with --raft-ca",
            "--raft-key: required with --raft-ca",
        ]
        argv += [f"-raft-crt={tmp_path}/crt", f"-raft-key={tmp_path}/key"]
        assert loader.problems(argv=argv) == []
        raft_config = loader.load(argv=argv).raft
        assert raft_config is not None
        assert raft_config.tls is not None

    @pytest.mark.parametrize(
        ("members", "extra_flag", "problem"),
        [
            ("a=localhost:1,b=b:1", "", None),
            ("a=localhost:1,b=b:1", "-raft-bootstrap", "cannot be combined with --raft-bootstrap"),
            ("a=localhost:1,b=b:1,a=c:1", "", "two members have the same id"),
            ("a=localhost:1,b=localhost:1", "", "two members have the same address"),
            (",".join(f"n{i}=n{i}:1" for i in range(16)), "", "at most 15 members"),
            ("a=localhost", "", "expected ID=HOST:PORT of a member"),
        ],
    )
    def test_raft_first_members_are_validated(
        self,
        loader: ConfigLoader,
        tmp_path: Path,
        members: str,
        extra_flag: str,
        problem: str | None,
    ) -> None:
        argv = self.raft_argv(
            tmp_path, "-raft-address=localhost:1", f"-raft-first-members={members}"
        )
        problems = loader.problems(argv=[*argv, extra_flag] if extra_flag else argv)
        assert len(problems) == (problem is not None)
        assert problem is None or problem in problems[0]


class TestKubernetes:
    ARGV = ("-election=k8s", "-instance-id=a", "-k8s-lock-namespace=dns")

    def test_k8s_requires_a_lock_namespace(self, loader: ConfigLoader) -> None:
        assert loader.problems(argv=["-election=k8s"]) == [
            ("--k8s-lock-namespace: required with election k8s")
        ]

    @pytest.mark.parametrize(
        ("argv", "message"),
        [
            ([], None),
            (["-k8s-lease-duration=30", "-k8s-renew-deadline=15", "-k8s-retry-period=5"], None),
            (["-k8s-lease-duration=11.5"], "--k8s-lease-duration: expected whole seconds"),
            (["-k8s-lease-duration=11"], "--k8s-renew-deadline: 10s is too long: with 10% added"),
            (["-k8s-renew-deadline=15"], "--k8s-renew-deadline: 15s is too long: with 10% added"),
            (
                ["-k8s-retry-period=9"],
                "--k8s-retry-period: 9s is too long: multiplied by 1.2 for jitter",
            ),
        ],
    )
    def test_lease_timing_settings_are_validated(
        self, loader: ConfigLoader, argv: list[str], message: str | None
    ) -> None:
        problems = loader.problems(argv=[*self.ARGV, *argv])
        assert len(problems) == (1 if message else 0)
        assert not message or problems[0].startswith(message)


class TestFiles:
    def test_healthd_listener_requires_ca_certificate_and_key(
        self, loader: ConfigLoader, tmp_path: Path
    ) -> None:
        (tmp_path / "here").touch()
        argv = [*MINIMAL_ARGV, "-agent=a", "-healthd-listen=[::]:443", f"-healthd-crt={tmp_path}"]
        assert loader.problems(argv=[*argv, f"-healthd-key={tmp_path}/gone"]) == [
            "--healthd-ca: required with --healthd-listen",
            f"--healthd-crt: cannot read {str(tmp_path)!r} (not a regular file)",
            "--healthd-key: cannot read 'gone' (no such file)",
        ]
        # So does a file in a directory that may not be entered raise an error of its own.
        name = "a" * 300
        assert loader.problems(argv=[*argv, f"-healthd-key={name}", "-healthd-ca=here"])[-1] == (
            f"--healthd-key: cannot read {name!r} (file name too long)"
        )

    def test_socket_path_over_107_bytes_is_rejected(self, loader: ConfigLoader) -> None:
        assert loader.problems(argv=[*MINIMAL_ARGV, f"-control-socket=/{'x' * 106}"]) == []
        assert loader.problems(argv=[*MINIMAL_ARGV, f"-control-socket=/{'x' * 107}"]) == [
            "--control-socket: a Unix socket path must not exceed 107 bytes"
        ]


class TestReportAge:
    LB = '[lb."x.example"]\nendpoints = ["tcp://192.0.2.1:1"]\ninterval = 40\ntimeout = 5\n'

    def test_report_max_age_not_above_slowest_check_gives_a_warning(
        self, loader: ConfigLoader
    ) -> None:
        message = "--report-max-age: 45s is not longer than the slowest health check"
        assert [w for w in loader.warnings(self.LB) if w.startswith(message)]
        argv = [*MINIMAL_ARGV, "-report-max-age=46"]
        assert not [w for w in loader.warnings(self.LB, argv) if "report-max-age" in w]

    def test_report_max_age_not_above_agent_keep_alive_gives_a_warning(
        self, loader: ConfigLoader
    ) -> None:
        argv = [*MINIMAL_ARGV, "-etcd=http://192.0.2.1:1", "-agent=a,b,c"]
        message = "--report-max-age: 30s is not longer than the agents' default keep-alive"
        warnings = loader.warnings(argv=[*argv, "-report-max-age=30"])
        assert sum(w.startswith(message) for w in warnings) == 1
        assert not [w for w in loader.warnings(argv=argv) if "report-max-age" in w]


def test_nothing_to_publish_is_a_warning(loader: ConfigLoader) -> None:
    assert loader.warnings() == [
        "no load balancer is configured, so there is nothing to publish",
        "no provider is configured, so dnslb will run health checks but will not update DNS",
    ]


def test_missing_provider_is_not_mentioned_if_dnslb_cannot_start() -> None:
    with pytest.raises(ConfigProblems) as exc_info:
        load_config([], {})
    assert not exc_info.value.warnings


def test_etcd_password_over_plain_http_gives_a_warning(loader: ConfigLoader) -> None:
    argv = [*MINIMAL_ARGV, "-agent=a,b,c", "-etcd-user=u", "-etcd-password=geheim"]
    etcd_flag = "-etcd=http://127.0.0.1:2379,https://192.0.2.1:2379,http://192.0.2.2:2379"
    warnings = [w for w in loader.warnings(argv=[*argv, etcd_flag]) if "unencrypted" in w]
    assert warnings == [
        "--etcd: the etcd password is sent unencrypted to http://192.0.2.2:2379; use https"
    ]


def test_relative_paths_give_one_warning_with_their_absolute_paths(
    loader: ConfigLoader, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Cron uses another working directory, so the state would silently be new and empty."""
    working_dir = loader.directory / "elsewhere"
    working_dir.mkdir()
    monkeypatch.chdir(working_dir)
    (working_dir / "zones").mkdir()
    (working_dir / "pw").write_text("secret")
    toml = f"""
    provider = "file"
    state-dir = "state"
    control-socket = "{working_dir}/a.sock"
    file-dir = "zones"
    etcd = "http://127.0.0.1:2379"
    etcd-user = "dnslb"
    etcd-password = "file:pw"
    agents = ["a", "b", "c"]
    """
    [warning] = [text for text in loader.load(toml).warnings if "relative paths" in text]
    for name in (
        "state-dir resolves to {}/state",
        "file-dir resolves to {}/zones",
        "file:pw resolves to {}/pw",
    ):
        assert name.format(working_dir) in warning
    assert "control-socket" not in warning
    provider_table = '[provider.one]\ntype = "file"\nfile-dir = "zones"\n'
    [warning] = [text for text in loader.load(provider_table).warnings if "relative paths" in text]
    assert f"provider.one.file-dir resolves to {working_dir}/zones" in warning
    assert not [text for text in loader.load("").warnings if "relative paths" in text]
    monkeypatch.chdir(loader.directory)
    (loader.directory / "zones").mkdir()
    assert not [text for text in loader.load(provider_table).warnings if "relative paths" in text]


def test_unquoted_table_header_is_corrected_as_a_header(loader: ConfigLoader) -> None:
    [problem] = loader.problems('[lb.www.example.org]\nendpoints = ["tcp://192.0.2.1:1"]\n')
    assert problem.endswith('must be quoted: write [lb."www.example.org"]')
