"""The setup of `tests/run`: which arguments it rejects, and what it does not install."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[1]
SIMULATED_APT_OUTPUT = """\
Inst systemd [252.38-1~deb12u1] (252.39-1~deb12u2 Debian:12.15/oldstable [amd64])
Inst python3.15-venv (3.15.1-1 Debian:12.15/oldstable [amd64])
"""
PYTHON = sys.executable
BARE_PYTHON_SCRIPT = f"""\
# Its environments use ours, and installing takes no time.
case "$*" in
    "-m venv "*) mkdir -p "$4/bin" && cp "$0" "$4/bin/python" ;;
    "-m pip "* | *--collect-only*) ;;
    *) exec {PYTHON} "$@" ;;
esac
"""


class FakeMachine:
    """A fake machine on which the user is root, and whose packages can be listed but not
    changed.
    """

    def __init__(self, directory: Path) -> None:
        self.calls = directory / "calls"
        self.venv_dir = directory / "venv"
        self.upgrades_file = directory / "upgrades"
        self._bin_dir = directory / "bin"
        self._bin_dir.mkdir()
        self.system_root = directory / "system"
        for path in ("usr/sbin", "etc/rc2.d", "etc/systemd/system/multi-user.target.wants"):
            (self.system_root / path).mkdir(parents=True)
        self.calls.touch()
        self.upgrades_file.touch()
        self.add_program("id", "echo 0")
        simulate_script = f'case " $* " in *" -s "*) cat {self.upgrades_file};; esac'
        self.add_program("apt-get", f'echo "$*" >> {self.calls}\n{simulate_script}')
        self.add_program("without-venv", f'case $2 in *venv*) exit 1;; esac; exec {PYTHON} "$@"')
        self.add_program("bare", BARE_PYTHON_SCRIPT)

    def add_program(self, name: str, text: str) -> None:
        program = self._bin_dir / name
        program.write_text(f"#!/bin/sh\n{text}\n")
        program.chmod(0o755)

    def run(
        self, *arguments: str, root: Path = ROOT, **environ: str
    ) -> subprocess.CompletedProcess[str]:
        base_env = {
            "PATH": f"{self._bin_dir}:{os.environ['PATH']}",
            "DNSLB_TEST_VENV": str(self.venv_dir),
            "DNSLB_TEST_PYTHON": "without-venv",
            "DNSLB_REQUIRE_REAL": "",
            "DNSLB_TEST_SYSTEM_ROOT": str(self.system_root),
        }
        return subprocess.run(
            [root / "tests" / "run", *arguments],
            env={**os.environ, **base_env, **environ},
            capture_output=True,
            text=True,
            check=False,
        )

    @property
    def install_calls(self) -> list[str]:
        calls = self.calls.read_text().splitlines()
        return [call for call in calls if " install " in call and " -s " not in f" {call} "]


@pytest.fixture
def machine(tmp_path: Path) -> FakeMachine:
    return FakeMachine(tmp_path)


@pytest.mark.parametrize("argument", ["-h", "--help"])
def test_help_is_shown_and_nothing_else_is_done(machine: FakeMachine, argument: str) -> None:
    result = machine.run("--long", argument)
    assert (result.returncode, result.stderr) == (0, "")
    assert result.stdout.startswith("tests/run [")
    assert "--newest" in result.stdout
    assert machine.calls.read_text() == ""
    assert not machine.venv_dir.exists()


@pytest.mark.parametrize("path", ["tests/nope", "tests/test_run.py/x", "tests/nope.py::test_it"])
def test_a_path_that_does_not_exist_is_refused_first(machine: FakeMachine, path: str) -> None:
    result = machine.run("--long", "-k", "what is/no path", "tests/test_run.py::test_it", path)
    assert result.returncode != 0
    assert result.stdout == ""
    assert result.stderr.startswith(f"tests/run: there is no {path.partition('::')[0]} ")
    assert result.stderr.count("\n") == 1
    assert machine.calls.read_text() == ""
    assert not machine.venv_dir.exists()


@pytest.mark.slow
def test_an_option_that_pytest_does_not_know_is_refused_before_anything_is_installed(
    machine: FakeMachine,
) -> None:
    result = machine.run("--lnog", DNSLB_TEST_PYTHON="bare")
    assert result.returncode != 0
    assert result.stderr == (
        "tests/run: unrecognized arguments: --lnog. tests/run --help lists the options.\n"
    )
    assert machine.calls.read_text() == ""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "expected_options"),
    [
        ([], "-q"),
        (["--slow"], "-m not long and not soak -q"),
        (["tests/sim"], "-m not long and not soak -q"),
        (["--slow", "--long"], "-m not soak "),
    ],
)
def test_slow_tests_are_selected_by_their_option_or_a_path(
    machine: FakeMachine, arguments: list[str], expected_options: str
) -> None:
    # This Python refuses pytest's options, so the run ends with a message that quotes them.
    refusal_script = 'case "$*" in *--markers*) echo "pytest: error: $*"; exit;; esac'
    machine.add_program("refusing", f"{refusal_script}\n{BARE_PYTHON_SCRIPT}")
    result = machine.run("-q", *arguments, DNSLB_TEST_PYTHON="refusing")
    assert f"--markers {expected_options}" in result.stderr


@pytest.mark.slow
def test_installed_packages_are_not_upgraded(machine: FakeMachine) -> None:
    machine.upgrades_file.write_text(SIMULATED_APT_OUTPUT)
    result = machine.run("tests/test_run.py")
    assert result.returncode != 0
    assert "upgrade systemd" in result.stderr
    assert machine.install_calls == []
    machine.run("tests/test_run.py", DNSLB_REQUIRE_REAL="1")
    assert len(machine.install_calls) == 1
    machine.upgrades_file.write_text(SIMULATED_APT_OUTPUT.partition("\n")[2])
    machine.run("tests/test_run.py")
    assert [call.split()[-1] for call in machine.install_calls] == ["python3.15-venv"] * 2


@pytest.fixture
def checkout(machine: FakeMachine, tmp_path: Path) -> Path:
    """A checkout whose checks only print their arguments."""
    (tests := tmp_path / "tests").mkdir()
    shutil.copy(ROOT / "tests/run", tests)
    (tests / "programs.txt").touch()
    for program in ("python", "ruff", "mypy", "lint-imports", "systemctl", "micromamba"):
        machine.add_program(program, 'echo "$*"')
    (machine.venv_dir / "bin").mkdir(parents=True)
    (machine.venv_dir / "bin/python").symlink_to(tmp_path / "bin/python")
    return tmp_path


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "extra_packages"),
    [
        ([], []),
        (["--slow"], ["slow", "mail"]),
        (["tests"], ["slow", "mail"]),
        (["--long"], ["slow", "mail", "long"]),
    ],
)
def test_declared_packages_are_installed_if_a_program_is_missing(
    machine: FakeMachine, checkout: Path, options: list[str], extra_packages: list[str]
) -> None:
    (checkout / "tests/programs.txt").write_text(
        "# apt comment absent\n"
        "apt complete sh /b*/sh\n"
        "apt partial sh absent absent-too\n"
        "apt library /absent/*.so\n"
        "apt-slow slow absent\n"
        "apt-long long absent\n"
        "apt-slow mail absent\n"
    )
    result = machine.run(*options, root=checkout, DNSLB_TEST_PYTHON="python")
    assert [call.split()[-1] for call in machine.install_calls] == [
        "partial",
        "library",
        *extra_packages,
    ]
    assert "--durations=15" in result.stdout


@pytest.mark.slow
@pytest.mark.parametrize("old_policy", [None, "#!/bin/sh\nexit 0\n"])
def test_no_service_is_started_or_enabled_and_existing_ones_stay(
    machine: FakeMachine, checkout: Path, old_policy: str | None
) -> None:
    (checkout / "tests/programs.txt").write_text("apt backend absent\n")
    policy = machine.system_root / "usr/sbin/policy-rc.d"
    if old_policy:
        policy.write_text(old_policy)
    units = machine.system_root / "etc/systemd/system/multi-user.target.wants"
    scripts = machine.system_root / "etc/rc2.d"
    (units / "ssh.service").symlink_to("unit")
    (scripts / "S01ssh").symlink_to("script")
    machine.add_program("update-rc.d", f'echo "$*" >> {machine.calls}')
    machine.add_program(
        "apt-get",
        f"""case " $* " in *" -y "*)
            ln -s unit {units}/pdns.service
            ln -s script {scripts}/S01pdns
            {policy} pdns start
            echo "policy $?" >> {machine.calls}
        esac""",
    )
    machine.run("--install", root=checkout, DNSLB_TEST_PYTHON="python")
    assert machine.calls.read_text().splitlines() == ["policy 101", "pdns disable"]
    assert [path.name for path in units.iterdir()] == ["ssh.service"]
    assert (policy.read_text() if policy.exists() else None) == old_policy


@pytest.mark.slow
def test_only_resume_keeps_the_list_of_passed_tests(machine: FakeMachine, checkout: Path) -> None:
    passed_tests = machine.venv_dir / "passed-tests"
    for options, expected in ([], ""), (["--resume"], "test\n"):
        passed_tests.write_text("test\n")
        result = machine.run("--long", *options, root=checkout, DNSLB_TEST_PYTHON="python")
        assert result.stdout.count(f"--passed-tests={passed_tests}") == 3
        assert passed_tests.read_text() == expected


@pytest.mark.slow
def test_service_that_needs_an_upgrade_does_not_block_the_others(
    machine: FakeMachine, checkout: Path
) -> None:
    (checkout / "tests/programs.txt").write_text("apt-slow ldap absent\napt-slow mail absent\n")
    simulate_script = 'case " $* " in *" -s ldap ") echo "Inst perl [1] (2)";; esac'
    machine.add_program("apt-get", f'echo "$*" >> {machine.calls}\n{simulate_script}')
    result = machine.run("--slow", root=checkout, DNSLB_TEST_PYTHON="python")
    assert [call.split()[-1] for call in machine.install_calls] == ["mail"]
    assert "not installed: ldap. " in result.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "uid", "skipped", "ending"),
    [
        ([], 0, "", " s; skipped the slow tests; to run them: tests/run --slow"),
        (["--slow"], 0, "", " s; skipped any long and soak tests; to run them, add --long --soak"),
        (["--long", "--soak"], 0, "", " s"),
        (
            [],
            1000,
            "2 tests that need named",
            (
                " s; skipped the slow tests, and 2 tests that need named; "
                "to run them: DNSLB_REQUIRE_REAL=1 tests/run --slow as root"
            ),
        ),
    ],
)
def test_last_line_says_what_was_skipped_and_how_to_run_it(
    machine: FakeMachine, checkout: Path, options: list[str], uid: int, skipped: str, ending: str
) -> None:
    machine.add_program("id", f"echo {uid}")
    machine.add_program("python", f'printf "{skipped}" > "${{DNSLB_SKIP_SUMMARY:-/dev/null}}"')
    result = machine.run(*options, root=checkout, DNSLB_TEST_PYTHON="python")
    assert result.returncode == 0
    assert result.stdout.endswith(f"{ending}\n")


@pytest.mark.slow
def test_failure_without_the_optional_programs_fails_the_run(
    machine: FakeMachine, checkout: Path
) -> None:
    machine.add_program(
        "python",
        """for argument; do case $argument in
            --list-program-users=*) echo test > "${argument#*=}" ;;
            --without-programs=*) echo "required: ${DNSLB_REQUIRE_REAL-no}"; exit 1 ;;
        esac; done""",
    )
    result = machine.run(
        "--without-programs", root=checkout, DNSLB_TEST_PYTHON="python", DNSLB_REQUIRE_REAL="1"
    )
    assert result.returncode == 1
    assert "required: no\n" in result.stdout
    assert "FAILED: pytest without the optional programs\n" in result.stdout


@pytest.mark.slow
def test_long_run_plays_the_ordinary_days_after_the_other_tests(
    machine: FakeMachine, checkout: Path
) -> None:
    days = "tests/system/reference/test_ordinary_days.py"
    assert (ROOT / days).exists()
    machine.add_program("python", f'echo "$*"; case "$*" in *" {days}") exit 1 ;; esac')
    result = machine.run("--long", root=checkout, DNSLB_TEST_PYTHON="python")
    runs = [line.split() for line in result.stdout.splitlines() if line.startswith("-m pytest -n")]
    assert [arguments[-1] for arguments in runs] == [f"--ignore={days}", days, days]
    assert result.returncode == 1
    assert "FAILED: ordinary days of a cluster\n" in result.stdout


def test_quick_run_installs_no_system_package_even_as_root(machine: FakeMachine) -> None:
    result = machine.run("--quick", DNSLB_REQUIRE_REAL="1")
    assert "install the package python3.15-venv" in result.stderr
    assert machine.calls.read_text() == ""
