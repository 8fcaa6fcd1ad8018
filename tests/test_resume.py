"""A resumed run repeats exactly the tests that have not passed."""

import re

import pytest

from tests.inner_pytest import run_inner_pytest

pytestmark = pytest.mark.slow

TESTS = """
import os, pytest
IS_FIXED = os.path.exists("fixed")
@pytest.fixture
def cleanup():
    yield
    assert IS_FIXED
def test_passes(): ...
def test_passes_later(): assert IS_FIXED
def test_teardown(cleanup): ...
def test_killed(): IS_FIXED or os._exit(9)
def test_unreached(): ...
"""


@pytest.mark.parametrize("workers", ["0", "2"])
def test_killed_run_continues_with_failed_and_unreached_tests(tmp_path, workers):
    def run(*options):
        options += ("-p", "tests.resume", "-p", "xdist", "--passed-tests=passed", "-rp")
        result = run_inner_pytest(tmp_path, *options)
        return result.returncode, set(re.findall(r"PASSED \S+::test_(\w+)", result.stdout))

    (tmp_path / "test_it.py").write_text(TESTS)
    assert run() == (9, set())
    (tmp_path / "fixed").touch()
    assert run("-n", workers) == (0, {"passes_later", "teardown", "killed", "unreached"})
    assert run("-n", workers) == (0, set())
