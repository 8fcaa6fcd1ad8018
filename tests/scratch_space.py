"""A pytest plugin that empties the `tmp_path` of each test that did not fail.

Otherwise a run keeps every test's databases and root file systems, and can fill the disk. The
directory itself stays. pytest's own retention policy removes it and gives its name to a later test,
which would then inherit whatever the process has cached for that path.
"""

import shutil
from collections.abc import Generator
from pathlib import Path

import pytest

_HAS_FAILED = pytest.StashKey[bool]()


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(
    item: pytest.Function,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    item.stash[_HAS_FAILED] = item.stash.get(_HAS_FAILED, False) or report.failed
    if report.when == "teardown" and not item.stash[_HAS_FAILED]:
        directory = item.funcargs.get("tmp_path")
        if isinstance(directory, Path):
            _empty(directory)
    return report


def _empty(directory: Path) -> None:
    if f" {directory}" in Path("/proc/self/mounts").read_text():
        return  # The files below a mount may not be the test's own.
    # What a test has made read-only stays, until a later run of pytest removes it.
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(exist_ok=True)
