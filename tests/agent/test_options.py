"""The agent accepts every spelling of healthagent's flags, and reports all errors at once."""

from pathlib import Path

import pytest

from dnslb.agent.options import Options, read_options
from dnslb.config.syntax.errors import ProblemCollector

TLS_FLAGS = ["-ca", "ca.crt", "-crt", "client.crt", "-key", "client.key"]
UPSTREAM_FLAGS = ["-upstream", "https://192.0.2.1:8443"]


def parse_with_required_flags(*arguments: str) -> Options:
    return parse_argv(*TLS_FLAGS, *UPSTREAM_FLAGS, *arguments)


def parse_argv(*arguments: str) -> Options:
    collector = ProblemCollector()
    options = read_options(arguments, "host-1", collector)
    collector.raise_if_errors()
    return options


def test_defaults_match_healthagent() -> None:
    assert parse_with_required_flags() == Options(
        name="host-1",
        upstreams=("https://192.0.2.1:8443/",),
        ca=Path("ca.crt"),
        crt=Path("client.crt"),
        key=Path("client.key"),
        mode="first",
        interval_s=1.0,
        sync_interval_s=30.0,
        keep_alive_s=30.0,
        json_logging=False,
        debug=False,
    )


@pytest.mark.parametrize("dashes", ["-", "--"])
@pytest.mark.parametrize("uses_equals", [True, False])
def test_flags_accept_one_or_two_dashes_and_optional_equals_sign(
    dashes: str, uses_equals: bool
) -> None:
    values_by_flag = {
        "name": "fra-1",
        "upstream": "https://[2001:db8::1]:8443/x",
        "upstream-mode": "all",
        "interval": "5",
        "sync-interval": "60",
        "keep-alive": "10",
    }
    arguments: list[str] = []
    for flag, value in values_by_flag.items():
        arguments += [f"{dashes}{flag}={value}"] if uses_equals else [f"{dashes}{flag}", value]
    options = parse_with_required_flags(*arguments, f"{dashes}json-logging", f"{dashes}debug=true")
    assert options.name == "fra-1"
    assert options.upstreams == ("https://192.0.2.1:8443/", "https://[2001:db8::1]:8443/x")
    assert options.mode == "all"
    assert (options.interval_s, options.sync_interval_s, options.keep_alive_s) == (5, 60, 10)
    assert options.json_logging
    assert options.debug


def test_last_repeated_flag_wins_but_upstreams_accumulate() -> None:
    options = parse_with_required_flags(
        "-name", "a", "-name", "b", "-upstream", "https://b", *UPSTREAM_FLAGS
    )
    assert options.name == "b"
    assert options.upstreams == ("https://192.0.2.1:8443/", "https://b/")


@pytest.mark.parametrize(
    "flags",
    [
        "-logtostderr",
        "--logtostderr=true -v 5",
        "-v=5 -stderrthreshold INFO -alsologtostderr=false",
        "-vmodule a=1 -log_backtrace_at main.go:1 -log_dir /tmp",
    ],
)
def test_the_log_flags_of_healthagent_change_nothing(flags: str) -> None:
    """They come before the other flags, as in its README and its Dockerfile."""
    assert parse_argv(*flags.split(), *TLS_FLAGS, *UPSTREAM_FLAGS) == parse_with_required_flags()
    assert parse_with_required_flags(*flags.split()) == parse_with_required_flags()


def test_switches_can_be_switched_off() -> None:
    assert not parse_with_required_flags("-json-logging=false", "-debug=0").json_logging


def test_empty_flag_value_is_treated_as_unset() -> None:
    assert (
        parse_with_required_flags("-upstream-mode=", "-metrics", "") == parse_with_required_flags()
    )


def test_invalid_flag_does_not_stop_parsing_of_other_flags() -> None:
    """The error messages are in tests/cli/approved/agent.txt."""
    collector = ProblemCollector()
    options = read_options(["-interval", "x", "-colour=red", "-key", "k"], "host-1", collector)
    assert [problem.place for problem in collector.problems] == ["command line", "--interval"]
    assert (options.interval_s, options.tls.key) == (1.0, Path("k"))
