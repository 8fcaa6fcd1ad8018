"""Runs the tests in several processes, which are forked after collection.

pytest-xdist repeats the collection in each process, which took a twentieth of a whole run's CPU
time. Use ``--workers N``; without it, or for a few named tests, one process runs all tests.
"""

from __future__ import annotations

import multiprocessing
import os
import random
import signal
import sys
import traceback
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from multiprocessing.connection import Connection, wait
from typing import Any

import pytest

WAITING = (
    "tests/system/",
    "tests/deploy/",
    "tests/dnslbctl/console/",
    "tests/providers/bind/test_races",
)
"""Tests that wait for processes more than they compute."""
LONGEST = (
    "tests/system/test_cname_dnssec",
    "tests/system/test_command_order",
    "tests/system/test_raft_",
    "tests/system/test_releases",
    "tests/dnslbctl/console/test_incidents",
    "tests/deploy/test_container",
    "tests/deploy/test_debian",
    "tests/deploy/test_systemd",
    "tests/providers/bind/test_races",
    "tests/election/raft/consensus/test_lease_",
    "tests/generated/",
    "tests/sim/",
    "tests/decide/",
)
"""The tests that start first in each queue, because a long test that starts last delays the run."""
RUN_MAX = 16
"""The most tests of one file that a process takes at a time; they may share expensive fixtures."""


def pytest_addoption(parser: pytest.Parser) -> None:
    text = "processes to run the tests in; 'auto': some for each core"
    parser.addoption("--workers", metavar="N", default="0", help=text)


def pytest_configure(config: pytest.Config) -> None:
    wanted = config.getoption("--workers")
    if wanted == "auto":  # More than there are cores, since many tests wait.
        wanted = len(os.sched_getaffinity(0)) + 6
    are_few = all("::" in argument for argument in config.args)
    if int(wanted) and not are_few and not config.getoption("usepdb"):
        config.pluginmanager.register(Workers(int(wanted)))


class Hand:
    """Distributes the tests to the workers.

    Three of four workers start with the tests that wait, and the others with those that compute. If
    all did the former, half of the CPU would be idle.
    """

    def __init__(self, nodeids: Sequence[str], workers: int) -> None:
        self._nodeids = nodeids
        self._workers = workers
        order = sorted(range(len(nodeids)), key=lambda i: not nodeids[i].startswith(LONGEST))
        self._waiting = deque(i for i in order if nodeids[i].startswith(WAITING))
        self._computing = deque(i for i in order if not nodeids[i].startswith(WAITING))

    def deal(self, worker: int) -> list[int]:
        """Return the worker's next tests, all from one file, or none if all have been assigned.

        Batches shrink towards the end, so that all workers finish together.
        """
        piles = [self._waiting, self._computing]
        if worker % 4 == 3:
            piles.reverse()
        pile = piles[0] or piles[1]
        left = len(self._waiting) + len(self._computing)
        dealt: list[int] = []
        while pile and len(dealt) < max(1, min(RUN_MAX, left // (4 * self._workers))):
            if dealt and self._file(pile[0]) != self._file(dealt[0]):
                break
            dealt.append(pile.popleft())
        return dealt

    def take_back(self, dealt: Sequence[int]) -> None:
        self._computing.extendleft(reversed(dealt))

    def _file(self, index: int) -> str:
        return self._nodeids[index].partition("::")[0]


@dataclass
class Worker:
    """A process that runs tests, as the main process sees it."""

    number: int
    process_id: int
    pipe: Connection
    begun: list[int] = field(default_factory=list)
    """The tests that it was assigned and has not finished."""


class Workers:
    """Runs the tests of a session in ``count`` processes, and reports as if they ran here."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._workers: dict[Connection, Worker] = {}
        self._hand = Hand((), 1)
        self._session: pytest.Session

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool | None:
        if session.testsfailed or session.config.option.collectonly:
            return None  # pytest's own loop reports the problem
        terminal = session.config.pluginmanager.getplugin("terminalreporter")
        terminal.showfspath = False
        self._session = session
        self._hand = Hand([item.nodeid for item in session.items], self._count)
        self._places = session.config._tmp_path_factory.getbasetemp()
        try:
            for number in range(self._count):
                self._fork(number)
            while self._workers:
                for pipe in wait([*self._workers]):
                    self._hear(self._workers[pipe])
        finally:
            for worker in self._workers.values():
                os.kill(worker.process_id, signal.SIGKILL)
                os.waitpid(worker.process_id, 0)
        if session.shouldfail:
            raise session.Failed(session.shouldfail)
        if session.shouldstop:
            raise session.Interrupted(session.shouldstop)
        return True

    def _fork(self, number: int) -> None:
        ours, theirs = multiprocessing.Pipe()
        sys.stdout.flush()
        sys.stderr.flush()
        if process_id := os.fork():
            theirs.close()
            self._workers[ours] = Worker(number, process_id, ours)
            return
        code = 1
        try:
            for pipe in (ours, *self._workers):
                pipe.close()
            work(self._session, theirs, self._places / f"w{number}")
            code = 0
        except EOFError:
            pass  # The run has ended without us.
        except BaseException:  # noqa: BLE001 - nothing may leave the forked process
            traceback.print_exc()
        finally:
            sys.stdout.flush()
            sys.stderr.flush()
            os._exit(code)

    def _hear(self, worker: Worker) -> None:
        hook, config = self._session.config.hook, self._session.config
        try:
            kind, said = worker.pipe.recv()
        except (EOFError, ConnectionResetError):
            self._bury(worker)
            return
        match kind:
            case "more":
                stops = self._session.shouldfail or self._session.shouldstop
                dealt = [] if stops else self._hand.deal(worker.number)
                worker.begun += dealt
                worker.pipe.send(dealt)
            case "report":
                report = hook.pytest_report_from_serializable(config=config, data=said)
                hook.pytest_runtest_logreport(report=report)
            case "ended":
                worker.begun.remove(said)
                item = self._session.items[said]
                hook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
            case "warning":
                hook.pytest_warning_recorded.call_historic(kwargs=said)

    def _bury(self, worker: Worker) -> None:
        """Clean up after a worker, and start another if it exited during a test."""
        del self._workers[worker.pipe]
        worker.pipe.close()
        _, status = os.waitpid(worker.process_id, 0)
        if not worker.begun:
            return
        item = self._session.items[worker.begun.pop(0)]
        text = f"its process ended: {os.waitstatus_to_exitcode(status)}"
        report = pytest.TestReport(item.nodeid, item.location, {}, "failed", text, "call")
        self._session.config.hook.pytest_runtest_logreport(report=report)
        self._hand.take_back(worker.begun)
        self._fork(worker.number)


def work(session: pytest.Session, pipe: Connection, directory: Any) -> None:
    """Run the assigned tests in a worker process."""
    config = session.config
    random.seed()
    # What a process captures stands in files whose position it would share.
    capture = config.pluginmanager.getplugin("capturemanager")
    capture.stop_global_capturing()
    capture.start_global_capturing()
    directory.mkdir()
    config._tmp_path_factory._basetemp = directory
    needed = session, config.pluginmanager.getplugin("logging-plugin")  # it serves caplog
    for teller in config.hook.pytest_runtest_logreport.get_hookimpls():
        if teller.plugin not in needed:
            config.pluginmanager.unregister(teller.plugin)
    teller = Teller(config, pipe)
    config.pluginmanager.register(teller)
    teller.is_new = False
    indexes = _dealt(pipe)
    index = next(indexes, None)
    while index is not None:
        following = next(indexes, None)
        config.hook.pytest_runtest_protocol(
            item=session.items[index],
            nextitem=None if following is None else session.items[following],
        )
        pipe.send(("ended", index))
        index = following


def _dealt(pipe: Connection) -> Iterator[int]:
    while True:
        pipe.send(("more", None))
        if not (dealt := pipe.recv()):
            return
        yield from dealt


class Teller:
    """Sends a worker's test results to the main process."""

    def __init__(self, config: pytest.Config, pipe: Connection) -> None:
        self._config = config
        self._pipe = pipe
        self.is_new = True
        """Needed because pytest replays all earlier warnings to a new plugin."""

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        to_data = self._config.hook.pytest_report_to_serializable
        self._pipe.send(("report", to_data(config=self._config, report=report)))

    def pytest_warning_recorded(
        self, warning_message: Any, when: str, nodeid: str, location: tuple[str, int, str] | None
    ) -> None:
        if self.is_new:
            return
        warning_message.source = None  # it may be anything
        said = {"warning_message": warning_message, "when": when}
        self._pipe.send(("warning", {**said, "nodeid": nodeid, "location": location}))
