"""How tests are distributed to the workers of pytest-xdist."""

import os
import re
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from tests import scheduling

TESTS = """
import pytest

@pytest.mark.parametrize("case", range(20))
def test_it(case):
    pass
"""


@pytest.mark.slow
def test_each_test_runs_once_and_one_of_four_workers_starts_by_computing(tmp_path: Path) -> None:
    for name in ("api", "sim", "system"):
        (tmp_path / "tests" / name).mkdir(parents=True)
        (tmp_path / "tests" / name / f"test_{name}.py").write_text(TESTS)
    (tmp_path / "conftest.py").write_text(Path(scheduling.__file__).read_text())
    output = subprocess.check_output(
        [sys.executable, "-m", "pytest", "-v", "-p", "xdist.plugin", "-n", "4"],
        cwd=tmp_path,
        env={**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        text=True,
    )
    results = re.findall(r"\[(gw\d)\].* PASSED (\S+)", output)
    assert len(results) == len({nodeid for _, nodeid in results}) == 60
    first_suite_by_worker = {worker: nodeid.split("/")[1] for worker, nodeid in reversed(results)}
    assert Counter(first_suite_by_worker.values()) == {"system": 3, "sim": 1}
