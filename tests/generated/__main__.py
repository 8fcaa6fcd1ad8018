"""Runs generated scenarios, and prints a short reproduction of each failure.

python -m tests.generated 1-100          # a range of seeds
python -m tests.generated -v 17          # one seed, with its steps, DNS changes and dnslb's log
python -m tests.generated -v 'Scenario(...)'
python -m tests.generated --real 1-3     # real processes and BIND, in a network namespace
python -m tests.generated --machines 1-9 # deploys and other work on machines
python -m tests.generated --windows 1-9  # maintenance and scheduled drains
"""

import argparse
import gc
import shlex
import signal
import sys
import time
import traceback
from collections.abc import Iterator
from functools import partial

import trio

from tests.generated import processes, simulation
from tests.generated.generator import generate_scenario
from tests.generated.isolation import forbid_real_io, restart_in_fixed_environment
from tests.generated.machines.fleet import Fleet
from tests.generated.machines.generator import generate_fleet
from tests.generated.machines.past_bugs import REGRESSION_FLEETS
from tests.generated.machines.simulation import run_fleet
from tests.generated.oracle import Violation
from tests.generated.past_bugs import REGRESSION_SCENARIOS
from tests.generated.scenario import Name, Scenario, Step, parse_scenario
from tests.generated.shrink import shrink_scenario
from tests.generated.windows.generator import generate_calendar
from tests.generated.windows.past_bugs import REGRESSION_CALENDARS
from tests.generated.windows.plans import Calendar

GENERATOR_AND_PAST_BUGS_BY_KIND = {
    "faults": (generate_scenario, REGRESSION_SCENARIOS),
    "machines": (generate_fleet, REGRESSION_FLEETS),
    "windows": (generate_calendar, REGRESSION_CALENDARS),
}
CPU_S_MAX = 120
"""The limit for one simulated instant. A loop that never waits would stop that time for ever."""


def scenarios(text: str, kind: str = "faults") -> Iterator[Scenario | Fleet]:
    if text.lstrip().startswith(("Scenario", "Fleet", "Calendar")):
        yield parse_scenario(text, (Scenario, Fleet, Calendar, Name, Step))
        return
    generate, past_bugs = GENERATOR_AND_PAST_BUGS_BY_KIND[kind]
    if text == "past-bugs":
        yield from past_bugs.values()
        return
    for seed_range in text.split(","):
        first_seed, _, last_seed = seed_range.partition("-")
        yield from map(generate, range(int(first_seed), int(last_seed or first_seed) + 1))


def find_violation(
    scenario: Scenario | Fleet, *, verbose: bool = False, uses_real_processes: bool = False
) -> Violation | None:
    signal.signal(signal.SIGVTALRM, partial(_abort_busy_loop, []))
    signal.setitimer(signal.ITIMER_VIRTUAL, CPU_S_MAX, CPU_S_MAX)
    try:
        run = processes.run_scenario if uses_real_processes else simulation.run_scenario
        if isinstance(scenario, Fleet):
            run = run_fleet
        # While dnslbctl runs, `sys.stdout` is its output.
        run(scenario, partial(print, file=sys.stdout) if verbose else None)
    except Violation as violation:
        return violation
    except Exception as error:  # noqa: BLE001 - reported as the scenario's result
        leaf_error: BaseException = error
        while isinstance(leaf_error, BaseExceptionGroup):
            leaf_error = leaf_error.exceptions[0]
        return Violation(
            "crash", "".join(traceback.format_exception(leaf_error, limit=-4, chain=False))
        )
    return None


def _abort_busy_loop(earlier_times: list[float | None], *_: object) -> None:
    now = trio.current_time() if trio.lowlevel.in_trio_run() else None
    if now in earlier_times:
        raise TimeoutError(f"simulated time stood still for {CPU_S_MAX} s of CPU time")
    earlier_times.append(now)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument(
        "scenarios", help="seeds such as 1-100,250, a printed scenario, or past-bugs"
    )
    parser.add_argument("-v", "--verbose", action="store_true", help="print what happens")
    parser.add_argument(
        "--shrink", type=int, default=3, metavar="N", help="shorten the first N failures"
    )
    kinds = parser.add_mutually_exclusive_group()
    for kind in ("machines", "windows"):
        help_text = f"run scenarios with {kind}"
        kinds.add_argument(
            f"--{kind}", dest="kind", action="store_const", const=kind, help=help_text
        )
    parser.set_defaults(kind="faults")
    kinds.add_argument("--real", action="store_true", help="use real processes and real time")
    options = parser.parse_args()
    restart_in_fixed_environment()
    if options.real:
        processes.enter_network_namespace()
    else:
        sys.addaudithook(forbid_real_io)
    gc.freeze()
    gc.set_threshold(50_000, 10, 50)
    count = failures = 0
    _, past_bugs = GENERATOR_AND_PAST_BUGS_BY_KIND[options.kind]
    selected = scenarios(options.scenarios, options.kind)
    for count, scenario in enumerate(selected, 1):  # noqa: B007 - used below
        if (
            violation := find_violation(
                scenario, verbose=options.verbose, uses_real_processes=options.real
            )
        ) is None:
            continue
        failures += 1
        titles = (title for title, past_bug in past_bugs.items() if past_bug is scenario)
        print(f"{next(titles, f'seed {scenario.seed}')}: {violation}", flush=True)
        if failures <= options.shrink and not (options.verbose or options.real):
            rule = violation.rule
            minimal_scenario = shrink_scenario(
                scenario,
                lambda candidate, rule=rule: getattr(find_violation(candidate), "rule", "") == rule,
            )
            text = shlex.quote(repr(minimal_scenario).replace("'", '"'))
            print(f"  reproduce with: python -m tests.generated -v {text}", flush=True)
    print(
        f"{count - failures} of {count} scenarios passed in {time.process_time():.0f} s of CPU time"
    )
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
