"""Help pages, `dnslb run`, the aliases of -cfg, and errors for mistyped flags and keys."""

import shlex
from pathlib import Path

import pytest

from dnslb.cli.framework import help_lookup
from dnslb.cli.framework.help_lookup import PAGES, find_page
from dnslb.cli.main import COMMAND_MODULES, run
from dnslb.config.config import FLAGS, Config
from dnslb.config.syntax.arguments import format_flag, scan_arguments
from dnslb.daemon import process
from dnslb.model.typo_hints import typo_hint

type Capture = pytest.CaptureFixture[str]


@pytest.fixture(autouse=True)
def empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for flag in FLAGS:
        monkeypatch.delenv(flag.env_variable, raising=False)


def test_overview_fits_one_screen_and_lists_every_command(
    capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(help_lookup, "find_manual", lambda: "/usr/share/doc/dnslb/docs")
    assert run(["--help"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert len(lines) <= 23  # the prompt needs a line, too
    assert max(map(len, lines)) <= 80
    assert {line.split()[0] for line in lines if line.startswith("  ")} == set(COMMAND_MODULES)


@pytest.mark.parametrize("name", PAGES)
def test_command_help_has_description_options_and_example(name: str, capsys: Capture) -> None:
    assert run([*name.split(), "--help"]) == 0
    text = capsys.readouterr().out
    assert run(["help", *name.split()]) == 0
    assert capsys.readouterr().out == text
    assert text.startswith(f"usage: dnslb {name}")
    assert PAGES[name].description.split(". ")[0] in " ".join(text.split()) + "."
    assert f"dnslb {name}" in text.partition("\nExample")[2]
    for option in PAGES[name].options:
        assert format_flag(option.name) in text
    assert max(map(len, text.splitlines())) <= 80


@pytest.mark.parametrize("name", PAGES)
def test_examples_use_only_flags_that_the_command_accepts(name: str) -> None:
    for example in PAGES[name].examples:
        args = shlex.split(example.partition("dnslb ")[2])
        page, page_args = find_page(args)
        assert page is not None
        assert [
            arg.raw_args
            for arg in scan_arguments(page_args, page.flags)
            if arg.name and not arg.flag
        ] == []


def test_run_help_lists_every_flag_with_two_dashes(capsys: Capture) -> None:
    assert run(["run", "--help"]) == 0
    help_tokens = capsys.readouterr().out.split()
    assert [flag.name for flag in FLAGS if format_flag(flag.name) not in help_tokens] == []


@pytest.mark.parametrize(
    "line",
    ["run --config a.conf", "run -c a.conf", "--config=a.conf", "-c a.conf", "run -cfg a.conf"],
)
def test_every_spelling_starts_the_daemon_with_the_file(
    line: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("a.conf").write_text('election = "singleton"\ninstance-identifier = "from-file"')
    started_ids: list[str] = []

    def run_process(config: Config, reload: object) -> int:
        started_ids.append(config.instance_id)
        return 0

    monkeypatch.setattr(process, "run_process", run_process)
    monkeypatch.setattr("dnslb.cli.main.set_up_logging", lambda **_: None)
    assert run(line.split()) == 0
    assert started_ids == ["from-file"]


@pytest.mark.parametrize("alias", ["--config", "-c"])
@pytest.mark.parametrize(
    "command",
    [
        "check",
        "check provider",
        "plan",
        "replay",
        "simulate --down x",
        "adopt a.example",
        "fence reset a.example",
        "notify test",
        "raft recover",
        "cluster new a=192.0.2.1",
    ],
)
def test_commands_accept_the_aliases_of_cfg(command: str, alias: str, capsys: Capture) -> None:
    assert run([*command.split(), alias, "missing.conf"]) == 1
    assert "missing.conf" in (error := capsys.readouterr().err)
    assert "no such file" in error


def test_config_is_neither_a_variable_nor_a_key(
    monkeypatch: pytest.MonkeyPatch, capsys: Capture
) -> None:
    monkeypatch.setenv("CONFIG", "missing.toml")
    monkeypatch.setenv("C", "missing.toml")
    assert run(["check", "--election=singleton"]) == 0
    Path("a.toml").write_text('election = "singleton"\nconfig = "b.toml"')
    assert run(["check", "a.toml"]) == 1
    assert "a.toml:2: config:" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("line", "suggestion"),
    [
        ("--confg a.toml", "--config"),
        ("run --electon singleton", "--election"),
        ("plan --jsno", "--json"),
        ("agent --upsteam https://192.0.2.1", "--upstream"),
        ("adopt a.example --form x", "--from"),
    ],
)
def test_mistyped_flag_gives_one_error(line: str, suggestion: str, capsys: Capture) -> None:
    assert run(line.split()) == 1
    [error] = capsys.readouterr().err.splitlines()
    assert error.endswith(f"did you mean {suggestion}?")


def test_check_suggests_its_own_options(capsys: Capture) -> None:
    assert run(["check", "--ofline"]) == 1
    error, summary = capsys.readouterr().err.splitlines()
    assert error.endswith("did you mean --offline?")
    assert summary == "1 error, 0 warnings"


@pytest.mark.parametrize(
    ("typed_name", "known_name"),
    [
        ("max-published", "min-published"),
        ("maximum_published", "min-published"),
        ("min-withdraw", "max-withdraw"),
        ("when-all-up", "when-all-down"),
        ("warn-above", "warn-below"),
        ("up-before", "up-after"),
        ("raft-secure", "raft-insecure"),
        ("no-debug", "debug"),
        ("online", "offline"),
        ("downstream", "upstream"),
        ("live-codes", "dead-codes"),
    ],
)
def test_an_opposite_is_never_suggested(typed_name: str, known_name: str) -> None:
    assert typo_hint(typed_name, [known_name]) == ""
    assert (
        typo_hint(known_name[:-2] + known_name[-1], [known_name]) == f"; did you mean {known_name}?"
    )
