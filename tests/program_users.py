"""Lists the tests that use an optional program, and runs them again without those programs.

``--list-program-users FILE`` writes their node ids. ``--without-programs FILE`` runs only the tests
in that file, and hides the programs. Each must then pass, or be skipped with a reason.
"""

import os
import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests import programs


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--list-program-users",
        type=Path,
        metavar="FILE",
        help="write the node ids of the tests that use an optional program to FILE",
    )
    parser.addoption(
        "--without-programs",
        type=Path,
        metavar="FILE",
        help="run only the tests that FILE lists, with the optional programs hidden",
    )


def pytest_configure(config: pytest.Config) -> None:
    if path := config.getoption("list_program_users"):
        config.pluginmanager.register(ProgramUserList(config, path))
    if path := config.getoption("without_programs"):
        config.pluginmanager.register(RunWithoutPrograms(config, path))


class ProgramUserList:
    """A plugin that notes each test that looks for an optional program, or starts one."""

    def __init__(self, config: pytest.Config, path: Path) -> None:
        self._path = path
        self._is_worker = hasattr(config, "workerinput")
        self._nodeids: set[str] = set()
        # A fixture with a wide scope is set up for its first test only.
        self._fixture_names: set[str] = set()
        start_process = subprocess.Popen.__init__

        def noting_start(process: object, args: object, *rest: object, **options: object) -> None:
            # A program may also be the argument of a wrapper, or part of a shell command.
            programs.used_names += programs.OPTIONAL_NAMES & set(re.findall(r"[\w.-]+", str(args)))
            start_process(process, args, *rest, **options)

        patch = pytest.MonkeyPatch()
        patch.setattr(subprocess.Popen, "__init__", noting_start)
        config.add_cleanup(patch.undo)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_logstart(self) -> None:
        programs.used_names.clear()

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(self, fixturedef: pytest.FixtureDef) -> Iterator[object]:
        use_count = len(programs.used_names)
        try:
            return (yield)
        finally:
            if len(programs.used_names) > use_count and fixturedef.scope != "function":
                self._fixture_names.add(fixturedef.argname)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Function) -> Iterator[pytest.TestReport]:
        report = yield
        # xdist passes a report's attributes to the controller.
        report.uses_program = (
            bool(programs.used_names)
            or not self._fixture_names.isdisjoint(item.fixturenames)
            or any("program" in mark.kwargs for mark in item.iter_markers("skipif"))
        )
        return report

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        # The report of a crashed worker lacks the attribute.
        if getattr(report, "uses_program", False):
            self._nodeids.add(report.nodeid)

    def pytest_sessionfinish(self) -> None:
        if not self._is_worker:
            self._path.write_text("".join(f"{nodeid}\n" for nodeid in sorted(self._nodeids)))


class RunWithoutPrograms:
    """A plugin that hides the optional programs, and selects the listed tests."""

    def __init__(self, config: pytest.Config, path: Path) -> None:
        self._nodeids = set(path.read_text().splitlines())
        self._files = {config.rootpath / nodeid.partition("::")[0] for nodeid in self._nodeids}
        programs.hidden_names |= programs.OPTIONAL_NAMES
        if not hasattr(config, "workerinput"):  # Workers inherit the PATH.
            directory = tempfile.TemporaryDirectory(prefix="dnslb-path-")
            config.add_cleanup(directory.cleanup)
            _link_other_programs(Path(directory.name))
            os.environ["PATH"] = directory.name

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        return (collection_path.is_file() and collection_path not in self._files) or None

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        items[:] = [item for item in items if item.nodeid in self._nodeids]


def _link_other_programs(directory: Path) -> None:
    """Fill ``directory`` with links to the programs on the PATH that are not optional."""
    directory.chmod(0o755)
    paths_by_name: dict[str, Path] = {}
    for entry in os.get_exec_path():
        for path in Path(entry).absolute().glob("*"):
            paths_by_name.setdefault(path.name, path)
    for name in paths_by_name.keys() - programs.OPTIONAL_NAMES:
        (directory / name).symlink_to(paths_by_name[name])
