"""Command-line conventions that users bring from other tools: short flags, help, suggestions."""

import shlex

import pytest

from dnslb.cli.main import COMMAND_MODULES as DNSLB_COMMANDS
from dnslbctl import cli, help_text
from dnslbctl.__main__ import main
from dnslbctl.completion import complete_words
from dnslbctl.usage import raft_usage


@pytest.mark.parametrize(
    "line",
    ["-o json status", "status -o json", "status -ojson", "status -o=JSON", "status --output json"],
)
def test_output_json_equals_the_json_flag(line: str) -> None:
    assert cli.parse_args(line.split()).options == {"--json": ""}


def test_output_text_is_the_default() -> None:
    assert cli.parse_args(["status", "-o", "text"]).options == {}


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("status -o yaml", "--output: invalid value 'yaml'; expected text or json"),
        ("status -o text --json", "--output text and --json cannot be combined"),
        ("availability --csv -o json", "--csv and --json cannot be combined"),
    ],
)
def test_invalid_output_format_is_a_usage_error(line: str, error: str) -> None:
    with pytest.raises(cli.UsageError, match=error):
        cli.parse_args(line.split())


def test_y_is_short_for_yes() -> None:
    assert cli.parse_args(["-y", "clear", "x"]).has("--yes")
    assert cli.parse_args(["clear", "x", "-y"]).has("--yes")


def test_commands_of_dnslb_point_to_dnslb(capsys: pytest.CaptureFixture[str]) -> None:
    daemon_only_commands = [name for name in DNSLB_COMMANDS if cli.find_command(name) is None]
    assert "plan" in daemon_only_commands
    for name in daemon_only_commands:
        assert main([name, "--config", "f"]) == 2
        assert f"did you mean dnslb {name}?" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("line", "suggestion"),
    [("drain 192.0.2.1 --reson disk", "--reason"), ("--sockt /run/s status", "--socket")],
)
def test_mistyped_flag_gives_one_error(
    line: str, suggestion: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(line.split()) == 2
    error, _usage = capsys.readouterr().err.splitlines()
    assert error.startswith("dnslbctl: unknown option")
    assert error.endswith(f"did you mean {suggestion}?")


@pytest.mark.parametrize("spec", cli.COMMANDS, ids=lambda spec: spec.name)
def test_help_has_description_options_and_example(spec: cli.CommandSpec) -> None:
    _usage, description, *_, examples = help_text.command_help(spec).split("\n\n")
    assert len(description) > len(spec.text) + 20
    assert examples.startswith("examples:\n  dnslbctl ")


@pytest.mark.parametrize("command", raft_usage.COMMANDS)
def test_raft_help_has_a_valid_example(command: str) -> None:
    args = shlex.split(raft_usage.command_help_lines(command)[-1])
    assert args[:2] == ["dnslbctl", "raft"]
    assert raft_usage.parse_raft_command(args[2:], raft_usage.DNSLBCTL_PREFIX)[0] == command


@pytest.mark.parametrize("command", [name for name in raft_usage.COMMANDS if "_" in name])
def test_raft_commands_accept_dashes(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    dashed_name, arguments = command.replace("_", "-"), ["1"] * len(raft_usage.COMMANDS[command])
    assert raft_usage.parse_raft_command([dashed_name, *arguments], raft_usage.DNSLBCTL_PREFIX) == (
        command,
        arguments,
    )
    assert main(["raft", dashed_name, "--help"]) == 0
    assert capsys.readouterr().out.startswith(f"usage: dnslbctl raft {dashed_name}")


@pytest.mark.parametrize(
    ("line", "expected_completions"),
    [("raft add-v", ["add-voter"]), ("raft add_v", ["add_voter"]), ("status -o j", ["json"])],
)
def test_completion_offers_the_new_spellings(line: str, expected_completions: list[str]) -> None:
    candidates = complete_words(line.split(), lambda options: pytest.fail("no daemon is needed"))
    assert [candidate.partition("\t")[0] for candidate in candidates] == expected_completions
