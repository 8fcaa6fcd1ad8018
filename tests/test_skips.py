"""Skips: the reason for a missing program, and which skips fail the run."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.programs import PROGRAMS_BY_NAME, Program, needs_program, require_program
from tests.skip_ledger import AllowedSkip, MalformedAllowance, parse_allowances

LEDGER_PLUGIN = Path(__file__).with_name("skip_ledger.py")
SKIPPING_TESTS_SOURCE = """
import pytest

def test_runs():
    pass

@pytest.mark.parametrize("server", ["named"])
def test_skips(server):
    pytest.skip("there is no named here")

@pytest.mark.xfail(strict=True)
def test_expected_failure():
    raise AssertionError
"""
REASONLESS_SKIP_SOURCE = """
import pytest

def test_call():
    pytest.skip()

@pytest.mark.skip
def test_mark():
    pass

@pytest.mark.skipif(True, reason="")
def test_condition():
    pass

@pytest.mark.parametrize("case", [])
def test_no_cases(case):
    pass
"""
TRIO_SKIP_SOURCE = """
import pytest
import trio

@pytest.fixture
async def server():
    pytest.skip("slapd not found: install it")

async def test_in_a_fixture(server):
    pass

async def test_in_the_test():
    pytest.skip("cannot mount: run as root")

async def test_in_a_nursery():
    async with trio.open_nursery():
        pytest.skip("slapd not found: install it")
"""
SKIPPED_MODULE_SOURCE = "import pytest\npytest.importorskip('no_such_module')"


@pytest.fixture
def tests_dir(tmp_path: Path) -> Path:
    """The test directory of a project, below its root as here: pytest treats that specially."""
    (tmp_path / "pytest.ini").write_text("[pytest]\ntestpaths = tests\n")
    directory = tmp_path / "tests"
    directory.mkdir()
    (directory / "conftest.py").write_text(LEDGER_PLUGIN.read_text())
    return directory


def run_pytest(
    tests_dir: Path, allowlist: str, *options: str, requires_real: bool = True
) -> tuple[int, str]:
    (tests_dir / "allowed-skips").write_text(allowlist)
    result = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", *options],
        cwd=tests_dir.parent,
        env={
            **os.environ,
            "DNSLB_REQUIRE_REAL": "1" if requires_real else "0",
            # To load them all takes most of the time.
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        },
        capture_output=True,
        text=True,
        check=False,
    )
    return result.returncode, result.stdout + result.stderr


@pytest.mark.slow
@pytest.mark.parametrize("worker_count", ["0", "2"])
def test_skip_fails_the_run_when_require_real_is_set(tests_dir: Path, worker_count: str) -> None:
    """Unused allowances are also reported."""
    (tests_dir / "test_some.py").write_text(SKIPPING_TESTS_SOURCE)
    (tests_dir / "test_whole.py").write_text(SKIPPED_MODULE_SOURCE)
    allowlist = "tests/test_some.py::test_runs  # once was hard\n*::test_gone  # gone since\n"
    exit_code, output = run_pytest(tests_dir, allowlist, "-p", "xdist.plugin", "-n", worker_count)
    assert exit_code == pytest.ExitCode.TESTS_FAILED
    assert "tests/test_some.py::test_skips[named]: Skipped: there is no named here" in output
    assert "tests/test_whole.py: Skipped: could not import 'no_such_module'" in output
    assert "test_expected_failure:" not in output
    assert "tests/test_some.py::test_runs: the test ran" in output
    assert "*::test_gone: no test of this run has that name" in output


@pytest.mark.slow
def test_skip_passes_when_require_real_is_unset(tests_dir: Path) -> None:
    (tests_dir / "test_some.py").write_text(SKIPPING_TESTS_SOURCE)
    exit_code, output = run_pytest(tests_dir, "", requires_real=False)
    assert exit_code == pytest.ExitCode.OK, output


@pytest.mark.slow
@pytest.mark.parametrize("require_real", [False, True])
def test_skip_without_a_reason_fails_the_run(tests_dir: Path, require_real: bool) -> None:
    (tests_dir / "test_some.py").write_text(REASONLESS_SKIP_SOURCE)
    exit_code, output = run_pytest(tests_dir, "*  # all are allowed", requires_real=require_real)
    assert exit_code == pytest.ExitCode.TESTS_FAILED
    assert output.partition("skipped without a reason")[2].count("test_some.py::") == 4


@pytest.mark.slow
def test_skip_in_a_trio_test_keeps_its_reason_and_is_summed_up(
    tests_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tests_dir / "test_some.py").write_text(TRIO_SKIP_SOURCE)
    monkeypatch.setenv("DNSLB_SKIP_SUMMARY", str(tests_dir / "summary"))
    options = ("-p", "pytest_trio.plugin", "-o", "trio_mode=true")
    exit_code, output = run_pytest(tests_dir, "", *options, requires_real=False)
    assert exit_code == pytest.ExitCode.OK, output
    assert (tests_dir / "summary").read_text() == "3 tests that need slapd, root"


def test_missing_program_skips_and_names_its_package(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(
        PROGRAMS_BY_NAME, "absent", Program(f"{tmp_path}/absent", PROGRAMS_BY_NAME["ip"].package)
    )
    with pytest.raises(pytest.skip.Exception, match="install the Debian package iproute2"):
        require_program("absent")
    assert needs_program("absent").args == (True,)
    (tmp_path / "absent").touch()
    assert needs_program("absent").args == (False,)
    assert require_program("absent") == str(tmp_path / "absent")


def test_undeclared_program_is_an_error_even_if_installed() -> None:
    with pytest.raises(KeyError):
        require_program("sh")


@pytest.mark.slow
def test_allowed_skip_and_unused_allowance_do_not_fail_the_run(tests_dir: Path) -> None:
    (tests_dir / "test_some.py").write_text(SKIPPING_TESTS_SOURCE)
    allowlist = "tests/test_some.py::test_skips[*]  # needs a name server\n*::test_gone  # gone\n"
    exit_code, output = run_pytest(tests_dir, allowlist)
    assert exit_code == pytest.ExitCode.OK, output
    assert "*::test_gone: no test" in output
    assert "test_skips[*]:" not in output


@pytest.mark.slow
def test_an_allowance_without_a_reason_stops_the_run(tests_dir: Path) -> None:
    (tests_dir / "test_some.py").write_text(SKIPPING_TESTS_SOURCE)
    exit_code, output = run_pytest(tests_dir, "tests/test_some.py::test_skips*\n")
    assert exit_code == pytest.ExitCode.USAGE_ERROR
    assert "line 1: wanted 'nodeid-pattern  # reason'" in output


def test_star_is_the_only_wildcard_in_patterns() -> None:
    (allowance,) = parse_allowances("# a remark\n\ntests/test_a.py::test_b[*]  # why\n")
    assert allowance == AllowedSkip("tests/test_a.py::test_b[*]", "why")
    assert allowance.covers("tests/test_a.py::test_b[x-1]")
    assert not allowance.covers("tests/test_axpy::test_b[x]")
    assert not allowance.covers("tests/test_a.py::test_bx")


@pytest.mark.parametrize("line", ["a::b", "a::b  #", "  # only a reason", "a::b#glued"])
def test_malformed_allowance_lines_are_rejected(line: str) -> None:
    with pytest.raises(MalformedAllowance):
        parse_allowances(line)


def test_allowed_skips_file_is_valid() -> None:
    parse_allowances(LEDGER_PLUGIN.with_name("allowed-skips").read_text())
