"""Shell completion for `dnslb`: the candidates, and the script in a real bash."""

import subprocess
import sys
from pathlib import Path

import pytest

from dnslb.cli.completion import completion_candidates
from dnslb.cli.main import run
from tests.patience import WAIT_TIMEOUT_S


@pytest.mark.parametrize(
    ("line", "completions"),
    [
        ("c", "check cluster config completion"),
        ("cluster re", "renew remove"),
        ("fence ", "reset"),
        ("help pki ", "init issue"),
        ("check pro", "provider"),
        ("check --off", "--offline"),
        ("check provider --ca", "--canary"),
        ("--conf", "--config"),
        ("run -elect", "-election"),
        ("run -c ", ":files"),
        ("plan --config=", ":files"),
        ("run --election ", "singleton k8s raft"),
        ("run --provider=p", "--provider=powerdns"),
        ("run --port ", ""),
        ("pki issue a --role o", "operator"),
        ("pki init --", "--dir --days --help"),
        ("agent --upstream-mode ", "first all"),
        ("cluster join ", ":files"),
        ("completion ", "bash zsh fish"),
        ("explain held-wi", "held-withdrawal held-wildcard"),
        ("explain min-", "min-published"),
        ("explain ttl ", ""),
        ("nonsense ", ""),
    ],
)
def test_candidates_match_the_command_line(line: str, completions: str) -> None:
    assert [
        candidate.partition("\t")[0] for candidate in completion_candidates(line.split(" "))
    ] == completions.split()


@pytest.mark.slow
def test_bash_completes_commands_values_and_files(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "my file.toml").touch()
    assert run(["completion", "bash"]) == 0
    script = f"""
        {capsys.readouterr().out}
        dnslb() {{ {sys.executable} -c 'from dnslb.cli.main import cli; cli()' "$@"; }}
        for COMP_LINE in 'dnslb sim' 'dnslb run --election=r' 'dnslb check --config=my'; do
            COMP_POINT=${{#COMP_LINE}}; _dnslb; printf '%s\\n' "${{COMPREPLY[@]}}"
        done
    """
    bash_result = subprocess.run(
        ["bash", "-c", script],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=WAIT_TIMEOUT_S,
        check=True,
    )
    assert (bash_result.stdout.splitlines(), bash_result.stderr) == (
        ["simulate", "raft", "my file.toml"],
        "",
    )


@pytest.mark.parametrize("args", [[], ["tcsh"], ["bash", "zsh"]])
def test_completion_needs_one_known_shell(
    args: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["completion", *args]) == 1
    assert "bash|zsh|fish" in capsys.readouterr().err
