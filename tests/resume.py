"""A pytest plugin that lets an interrupted run continue with the tests that have not yet passed.

pytest's ``--last-failed`` omits the tests that never ran, and ``--stepwise`` needs one process.
"""

from pathlib import Path

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--passed-tests",
        type=Path,
        metavar="FILE",
        help="leave out the tests that FILE lists, and add each test that passes to it",
    )


def pytest_configure(config: pytest.Config) -> None:
    if path := config.getoption("--passed-tests"):
        config.pluginmanager.register(PassedTests(path, is_worker=hasattr(config, "workerinput")))


class PassedTests:
    def __init__(self, path: Path, *, is_worker: bool) -> None:
        self._path = path.absolute()
        self._is_worker = is_worker
        self._path.touch()
        self._earlier_ids = set(self._path.read_text(encoding="utf-8").splitlines())
        self._ids_before_teardown: set[str] = set()

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list) -> None:
        config.hook.pytest_deselected(items=[i for i in items if i.nodeid in self._earlier_ids])
        items[:] = [item for item in items if item.nodeid not in self._earlier_ids]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if self._is_worker or not report.passed:
            return
        if report.when == "call":
            self._ids_before_teardown.add(report.nodeid)
        elif report.when == "teardown" and report.nodeid in self._ids_before_teardown:
            with self._path.open("a", encoding="utf-8") as file:
                print(report.nodeid, file=file)

    def pytest_sessionfinish(self, session: pytest.Session, exitstatus: int) -> None:
        if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self._earlier_ids:
            session.exitstatus = pytest.ExitCode.OK
