"""Command dispatch, help and version; every error prints one message and exits with 1."""

import importlib
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from dnslb import __version__
from dnslb.cli import main
from dnslb.cli.framework.async_runner import run_async
from dnslb.cli.main import COMMAND_MODULES, run
from dnslb.config.config import Config
from dnslb.daemon import process
from dnslb.errors import LocalError

REPO_ROOT = Path(__file__).resolve().parents[2]
type Capture = pytest.CaptureFixture[str]


@pytest.fixture(autouse=True)
def bare_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("ELECTION", "CFG", "PORT", "DEBUG", "LB", "AGENT", "PROVIDER"):
        monkeypatch.delenv(name, raising=False)


@pytest.mark.parametrize("argv", [["-h"], ["--help"], ["-help"], ["help"]])
def test_help_prints_usage_to_stdout(argv: list[str], capsys: Capture) -> None:
    assert run(argv) == 0
    output = capsys.readouterr()
    assert output.err == ""
    assert output.out.startswith("usage: dnslb COMMAND")


@pytest.mark.parametrize("argv", [["-version"], ["--version"], ["version"]])
def test_version_prints_name_and_version(argv: list[str], capsys: Capture) -> None:
    assert run(argv) == 0
    assert capsys.readouterr().out == f"dnslb {__version__}\n"


@pytest.mark.parametrize(
    ("argv", "message"),
    [
        (["status"], "unknown command 'status'; did you mean dnslbctl status?"),
        (["chek"], "unknown command 'chek'; did you mean check?"),
        (["\x1b[31m"], "unknown command '\\x1b[31m'"),
        (["-bogus"], "unknown flag '-bogus'"),
        (["check", "provider", "-cfg", "/nonexistent"], "cannot read /nonexistent"),
    ],
)
def test_wrong_usage_is_exit_code_1(argv: list[str], message: str, capsys: Capture) -> None:
    assert run(argv) == 1
    output = capsys.readouterr()
    assert output.out == ""
    assert message in output.err
    assert all(line.startswith("dnslb: ") for line in output.err.splitlines())


def test_no_arguments_suggests_the_demo(capsys: Capture) -> None:
    assert run([]) == 1
    error_lines = capsys.readouterr().err.splitlines()
    assert error_lines[0].startswith("dnslb: no configuration file; use --config FILE")
    assert error_lines[-1].endswith("try 'dnslb demo', which needs no configuration")


def test_all_publicly_promised_commands_exist() -> None:
    promised_commands = {
        "check",
        "plan",
        "demo",
        "agent",
        "adopt",
        "fence",
        "config",
        "pki",
        "raft",
    }
    assert promised_commands <= set(COMMAND_MODULES)


@pytest.mark.parametrize("command", sorted(COMMAND_MODULES.keys() - {"run"}))
def test_command_receives_the_remaining_arguments(
    command: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls: list[object] = []

    def fake_command(argv: list[str]) -> int:
        calls.append(argv)
        return 7

    def import_module(module_name: str) -> SimpleNamespace:
        calls.append(module_name)
        return SimpleNamespace(run=fake_command)

    monkeypatch.setattr(importlib, "import_module", import_module)
    assert run([command, "-a", "b"]) == 7
    assert calls == [COMMAND_MODULES[command], ["-a", "b"]]


def test_keyboard_interrupt_prints_no_traceback(
    capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def raise_interrupt() -> None:
        async with trio.open_nursery():
            raise KeyboardInterrupt

    monkeypatch.setattr(
        main, "_import_command", lambda *_args: lambda argv: run_async(raise_interrupt)
    )
    assert run(["demo"]) == 1
    assert capsys.readouterr().err == "dnslb: interrupted\n"


def test_broken_pipe_is_unwrapped_from_the_exception_group() -> None:
    async def raise_broken_pipe() -> None:
        async with trio.open_nursery():
            raise BrokenPipeError

    with pytest.raises(BrokenPipeError):
        run_async(raise_broken_pipe)


def test_command_error_prints_one_line_and_exits_with_1(
    capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    def failing_command(argv: object) -> int:
        raise LocalError("the disk is full")

    monkeypatch.setattr(main, "_import_command", lambda *_args: failing_command)
    assert run(["demo"]) == 1
    assert capsys.readouterr().err == "dnslb: the disk is full\n"


def test_daemon_receives_its_configuration_and_a_reload_function(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: Capture
) -> None:
    config_path = tmp_path / "dnslb.toml"
    config_path.write_text('election = "singleton"\ninstance-identifier = "one"\ndrift = "report"')
    drift_modes: list[str] = []

    def run_process(config: Config, reload_config: Callable[[], Config]) -> int:
        config_path.write_text(
            'election = "singleton"\ninstance-identifier = "one"\ndrift = "hold"'
        )
        drift_modes.extend((config.drift, reload_config().drift))
        return 3

    monkeypatch.setattr(process, "run_process", run_process)
    assert run(["-cfg", str(config_path)]) == 3
    assert drift_modes == ["report", "hold"]
    assert "warning no load balancer is configured" in capsys.readouterr().err


@pytest.mark.slow
def test_closed_stdout_pipe_prints_no_traceback() -> None:
    code = "import sys; from dnslb.cli.main import run; sys.exit(run(['help']))"
    process = subprocess.Popen(
        [sys.executable, "-c", code],
        cwd=REPO_ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    assert process.stdout is not None
    assert process.stderr is not None
    process.stdout.close()
    with process.stderr as stderr:
        assert stderr.read() == ""
    assert process.wait() == 1


@pytest.mark.slow
def test_unencodable_output_is_escaped_without_traceback(tmp_path: Path) -> None:
    argv = ["check", "-election=singleton", f"-control-socket={tmp_path}/\u00e9.sock"]
    code = f"import sys; from dnslb.cli.main import run; sys.exit(run({argv!r}))"
    result = subprocess.run(
        [sys.executable, "-W", "error", "-c", code],
        cwd=REPO_ROOT,
        env={"PYTHONIOENCODING": "ascii", "PYTHONUTF8": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stderr
    assert "\\xe9.sock" in result.stdout


@pytest.mark.slow
def test_check_imports_no_heavy_dependencies(tmp_path) -> None:
    code = (
        "import sys; from dnslb.cli.main import run;"
        f"run(['check', '-election=singleton', '--state-dir={tmp_path}']);"
        "print([m for m in ('trio', 'httpx', 'dns', 'ssl', 'msgspec') if m in sys.modules])"
    )
    result = subprocess.run(
        [sys.executable, "-c", code], cwd=REPO_ROOT, capture_output=True, text=True, check=True
    )
    assert result.stdout.splitlines()[-1] == "[]"
