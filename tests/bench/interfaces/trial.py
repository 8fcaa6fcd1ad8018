"""Collects the rows of one installation."""

from collections.abc import Callable, Container, Iterator
from contextlib import contextmanager

from tests.bench.interfaces.installation import Installation, Unsupported
from tests.bench.interfaces.meter import Cost, Meter, finished_children_cpu_s
from tests.bench.output import print_progress

REPEAT_COUNT = 3
REPEATED_S_MAX = 1.0
"""A query that takes more CPU time than this is measured only once."""
SERVER = "web2"
"""The server that fails or is drained."""


class Trial:
    def __init__(self, title: str, site: Installation, idle_s: float, *, is_baseline: bool) -> None:
        self._is_baseline = is_baseline
        self._title = title
        self.site = site
        self.idle_s = idle_s
        """How long to measure an idle daemon."""
        self.meter = Meter(finished_children_cpu_s, site.daemon_cpu_s)
        self.cost_by_row: dict[str, Cost] = {}
        self.outage_time = ""
        """A time at which `SERVER` was down, once it has failed."""

    def record(self, row: str, cost: Cost) -> None:
        self.cost_by_row[row] = cost
        print_progress(f"{self._title}, {row}: {cost.client_s:.3f} + {cost.daemon_s:.3f} CPU-s")

    @contextmanager
    def skipping_unsupported(self, row: str) -> Iterator[None]:
        """Leave the block if the baseline lacks what it measures. This release must have it all."""
        try:
            yield
        except Unsupported:
            if not self._is_baseline:
                raise
            print_progress(f"{self._title}, {row}: skipped, because this release lacks it")

    def measure_change(self, row: str, change: Callable[[], object]) -> None:
        with self.skipping_unsupported(row):
            self.record(row, self.meter.measure(change))

    def measure_query(self, row: str, query: Callable[[], object]) -> None:
        """Record the cheapest of several runs of an action that changes nothing."""
        with self.skipping_unsupported(row):
            costs = [self.meter.measure(query, settles=False)]
            while len(costs) < REPEAT_COUNT and costs[0].cpu_s < REPEATED_S_MAX:
                costs.append(self.meter.measure(query, settles=False))
            self.record(row, min(costs, key=lambda cost: cost.cpu_s))

    def measure_commands(self, *commands: str, exit_codes: Container[int] = (0,)) -> None:
        """Measure commands that change nothing, each in a row of the same name."""
        for command in commands:
            self.measure_query(command, lambda command=command: self.run(command, exit_codes))

    def run(self, command: str, exit_codes: Container[int] = (0,)) -> None:
        """Run a command, in which NAME, SERVER, TIME, LATER and FILE stand for their values."""
        values = {
            "NAME": self.site.name(0),
            "SERVER": SERVER,
            "TIME": self.outage_time,
            "LATER": "2999-01-01T00:00Z",
            "FILE": str(self.site.config_file(self.site.leader)),
        }
        program, *arguments = (values.get(word, word) for word in command.split())
        timeout = ["--timeout", "120"] if program == "dnslbctl" else []
        self.site.run([program, *timeout, *arguments], exit_codes)
