"""The run without optional programs finds a test that uses one without requiring it."""

import os
import re

import pytest

from tests.inner_pytest import run_inner_pytest

pytestmark = pytest.mark.slow

TESTS = """
import subprocess
import pytest
from tests.programs import needs_program, require_program

@pytest.fixture(scope="module")
def server():
    require_program("tmux")

def test_first_user_of_a_fixture(server): ...

def test_second_user_of_a_fixture(server): ...

@needs_program("tmux")
def test_marked(): ...

def test_careless():
    subprocess.run(["sh", "-c", "tmux -V"], check=True)

def test_unrelated():
    subprocess.run(["true"], check=True)
"""


@pytest.mark.parametrize("worker_count", ["0", "1"])
def test_users_of_a_program_run_again_without_it(tmp_path, worker_count):
    (tmp_path / "test_some.py").write_text(TESTS)
    (tmp_path / "tmux").write_text("#!/bin/sh\n")
    (tmp_path / "tmux").chmod(0o755)
    options = ("-p", "tests.program_users", "-p", "xdist.plugin", "-n", worker_count, "-rA")
    path = f"{tmp_path}:{os.environ['PATH']}"
    first = run_inner_pytest(tmp_path, *options, "--list-program-users=users", PATH=path)
    assert " 5 passed in " in first.stdout
    second = run_inner_pytest(tmp_path, *options, "--without-programs=users", PATH=path)
    assert " 1 failed, 3 skipped in " in second.stdout
    assert re.findall(r"^FAILED \S+::(\w+)", second.stdout, re.MULTILINE) == ["test_careless"]
