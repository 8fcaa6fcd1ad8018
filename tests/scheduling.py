"""Decides how many pytest-xdist workers start, and which tests each of them runs next."""

import os

import pytest
from xdist.remote import Producer
from xdist.scheduler import LoadScheduling
from xdist.workermanage import WorkerController

from tests.default_run import DEFAULT_SELECTION

IO_BOUND_PATHS = (
    "tests/system/",
    "tests/deploy/",
    "tests/dnslbctl/console/",
    "tests/providers/bind/test_races",
)
"""Tests that wait for processes more than they compute."""
SLOWEST_PATHS = (
    "tests/system/providers/test_cname_dnssec",
    "tests/system/raft",
    "tests/system/upgrades/test_releases",
    "tests/system/upgrades/test_lease",
    "tests/dnslbctl/console/test_incidents",
    "tests/deploy/test_upgrade_",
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
BATCH_SIZE_MAX = 16
"""The most tests of one file that a process takes at a time; they may share expensive fixtures."""
UNBATCHED_FILES = ("tests/generated/test_generated.py",)
"""Files whose tests take minutes each, so that a batch of them would outlast the rest of a run."""


def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """Use no workers for a few named tests, and otherwise more than cores, as many tests wait."""
    if all("::" in argument for argument in config.args):
        return 0
    # Each worker collects all tests, which the few waiting tests of the default run do not repay.
    is_default_run = config.option.markexpr == DEFAULT_SELECTION
    has_paths = config.args_source is pytest.Config.ArgsSource.ARGS
    return len(os.sched_getaffinity(0)) + (2 if is_default_run and not has_paths else 6)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if hasattr(config, "workerinput"):
        items.sort(
            key=lambda item: [
                not item.nodeid.startswith(paths) for paths in (IO_BOUND_PATHS, SLOWEST_PATHS)
            ]
        )


def pytest_xdist_make_scheduler(config: pytest.Config, log: Producer) -> LoadScheduling | None:
    return MixedScheduling(config, log) if config.getoption("dist") == "load" else None


class MixedScheduling(LoadScheduling):
    """Gives three of four workers the tests that wait, and the others those that compute.

    If all did the former, half of the CPU would be idle.
    """

    def _send_tests(self, node: WorkerController, num: int) -> None:
        # A worker starts a test only once it knows the following one.
        while self.pending and len(self.node2pending[node]) < 2:
            batch = self._take_batch(prefers_computing=self.nodes.index(node) % 4 == 3)
            self.node2pending[node] += batch
            node.send_runtest_some(batch)

    def _take_batch(self, *, prefers_computing: bool) -> list[int]:
        """Take pending tests of one file: fewer towards the end, so all workers finish together."""
        nodeids, pending_indexes = self.collection, self.pending
        cpu_bound_indexes = (
            i
            for i, test in enumerate(pending_indexes)
            if not nodeids[test].startswith(IO_BOUND_PATHS)
        )
        start = next(cpu_bound_indexes, 0) if prefers_computing else 0
        batch_size = min(BATCH_SIZE_MAX, len(pending_indexes) // (4 * self.numnodes))
        batch = [pending_indexes.pop(start)]
        file = nodeids[batch[0]].partition("::")[0]
        while (
            len(batch) < batch_size
            and file not in UNBATCHED_FILES
            and start < len(pending_indexes)
            and nodeids[pending_indexes[start]].startswith(file)
        ):
            batch.append(pending_indexes.pop(start))
        return batch
