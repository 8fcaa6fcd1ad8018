"""Records what dnslb does in generated scenarios, for `tests.generated.traces`.

This file runs as a script against another commit's source tree, so it may import only modules that
the compared commits have too. Its arguments are a directory for the traces, and the selectors. It
prints the title and the file of each trace, and records only those that the directory lacks.
"""

import fcntl
import gc
import gzip
import hashlib
import json
import multiprocessing
import os
import re
import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest import mock

import msgspec
import trio

from dnslb.model.state.stored_state import State, StateChange
from tests.generated import simulation
from tests.generated.__main__ import scenarios
from tests.generated.ground_truth import GroundTruth
from tests.generated.isolation import forbid_real_io, restart_in_fixed_environment
from tests.generated.network import MEMBER
from tests.generated.oracle import Violation
from tests.generated.past_bugs import REGRESSION_SCENARIOS
from tests.generated.scenario import Scenario


def select_scenarios(selector: str) -> dict[str, Scenario]:
    """Return the scenarios that ``selector`` names, by title."""
    if re.fullmatch(r"\d+(-\d+)?(,\d+(-\d+)?)*", selector):
        return {f"seed {scenario.seed}": scenario for scenario in scenarios(selector)}
    return {
        title: scenario
        for title, scenario in REGRESSION_SCENARIOS.items()
        if selector == "past-bugs" or selector in title
    }


def record_trace(scenario: Scenario, directory_name: str) -> dict[str, list[str]]:
    """Run a scenario, and return the lines of each part of its trace.

    A violation ends the scenario, and is part of the trace.
    """
    log: list[str] = []
    state_changes: list[str] = []
    violations: list[str] = []
    apply_change = State.apply

    def record_change(state: State, change: StateChange) -> State:
        # Like the stored form, this does not tell a tuple from a named tuple.
        content = f"{type(change).__name__} {msgspec.to_builtins(change)}"
        state_changes.append(f"{trio.current_time():7.2f} {MEMBER.get()} {content}")
        return apply_change(state, change)

    with (
        mock.patch.object(State, "apply", record_change),
        mock.patch.object(simulation, "ScenarioRunner", wraps=simulation.ScenarioRunner) as runner,
        mock.patch.object(simulation, "_scenario_directory", return_value=_reserve(directory_name)),
    ):
        try:
            simulation.run_scenario(scenario, log.append)
        except Violation as violation:
            violations.append(str(violation))
    truth: GroundTruth = runner.call_args.args[0]
    return {
        "violations": violations,
        "DNS writes": [line for line in log if line.split()[1] == "DNS:"],
        "notifications": [json.dumps(notification) for notification in truth.notifications],
        "stored state": state_changes,
        "log": log,
    }


@contextmanager
def _reserve(name: str) -> Iterator[Path]:
    """Yield an empty temporary directory, after waiting for any other recording that uses it.

    The path affects the order of some events, so it must be the same for both commits.
    """
    memory = Path("/dev/shm" if os.access("/dev/shm", os.W_OK) else tempfile.gettempdir())
    parent = memory / f"dnslb-traces-{os.getuid()}"
    parent.mkdir(mode=0o700, exist_ok=True)
    directory = parent / name
    with (parent / f"{name}.lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if directory.exists():  # An earlier recording was killed.
            shutil.rmtree(directory)
        directory.mkdir(mode=0o700)
        try:
            yield directory
        finally:
            shutil.rmtree(directory)


def _write_trace(scenario: Scenario, path: Path) -> None:
    trace = record_trace(scenario, path.stem)
    partial_path = path.with_suffix(f".{os.getpid()}")
    partial_path.write_bytes(gzip.compress(json.dumps(trace).encode(), compresslevel=1))
    partial_path.replace(path)


def main() -> None:
    restart_in_fixed_environment()
    directory, *selectors = sys.argv[1:]
    scenarios_by_title: dict[str, Scenario] = {}
    for selector in selectors:
        if not (selected := select_scenarios(selector)):
            sys.exit(f"no seed or past bug matches {selector!r}")
        scenarios_by_title |= selected
    sys.addaudithook(forbid_real_io)
    gc.freeze()
    gc.set_threshold(50_000, 10, 50)
    for title, scenario in scenarios_by_title.items():
        path = Path(directory, f"{hashlib.sha256(title.encode()).hexdigest()[:12]}.gz")
        if not path.exists():
            # A process of its own makes a trace independent of those that were recorded before.
            process = multiprocessing.get_context("fork").Process(
                target=_write_trace, args=(scenario, path)
            )
            process.start()
            process.join()
            if process.exitcode:
                sys.exit(f"cannot record {title}")
        print(json.dumps([title, str(path)]), flush=True)


if __name__ == "__main__":
    main()
