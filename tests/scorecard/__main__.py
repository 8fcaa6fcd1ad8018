"""Runs cases of the scorecard, and exits with 1 if one is worse than its record.

python -m tests.scorecard                          # all recorded cases
python -m tests.scorecard '*/reboot*'              # the recorded cases that match
python -m tests.scorecard standby/dual/12/reboot   # any one case, with its timeline
python -m tests.scorecard --update                 # records the results
"""

import argparse
import fnmatch
import gc
import os
import sys
from collections.abc import Collection, Iterator
from functools import partial

from tests.generated.isolation import forbid_real_io, restart_in_fixed_environment
from tests.scorecard.case import Case, parse_case
from tests.scorecard.judge import judge
from tests.scorecard.observation import Observation
from tests.scorecard.processes import map_in_processes
from tests.scorecard.record import RECORD_PATH, Score, read_record, summarize, write_record
from tests.scorecard.timeline import describe_clients, describe_timeline


def _make_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        "python -m tests.scorecard",
        description=__doc__,
        formatter_class=argparse.RawTextHelpFormatter,
    )
    parser.add_argument("cases", nargs="*", default=["*"], help="names, or patterns with *")
    parser.add_argument("-v", "--verbose", action="store_true", help="also print dnslb's log")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="cases to run at once")
    exclusive = parser.add_mutually_exclusive_group()
    exclusive.add_argument("--seed", type=int, default=0, help="shift the event against the checks")
    exclusive.add_argument("--update", action="store_true", help="record the results")
    return parser


def _select(pattern: str, recorded: Collection[Case]) -> list[Case]:
    if "*" not in pattern:
        return [parse_case(pattern)]
    if matches := [case for case in recorded if fnmatch.fnmatchcase(str(case), pattern)]:
        return matches
    raise ValueError(f"no recorded case matches {pattern!r}")


def _observe(cases: list[Case], options: argparse.Namespace) -> Iterator[Observation]:
    """Run each case in a process of its own, so that no result depends on an earlier case."""
    from tests.scorecard.simulation import run_case  # Slow, so only after the restart.

    sys.addaudithook(forbid_real_io)
    # dnslb imports many modules only when it needs them. Otherwise each process would do that.
    if len(cases) > 5:
        run_case(parse_case("two/ipv4/1/shared-3/raft"))
    gc.freeze()
    gc.set_threshold(50_000, 10, 50)
    # Name the file, because `sys.stdout` is redirected while a deploy runs dnslbctl.
    log = partial(print, file=sys.stdout, flush=True) if options.verbose else None
    yield from map_in_processes(partial(run_case, seed=options.seed, log=log), cases, options.jobs)


def main(arguments: list[str]) -> int:
    parser = _make_parser()
    options = parser.parse_args(arguments)
    restart_in_fixed_environment()
    record = read_record()
    try:
        cases = [case for pattern in options.cases for case in _select(pattern, record)]
    except ValueError as error:
        parser.error(str(error))
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    scores = {}
    better_count = worse_count = 0
    for observation in _observe(cases, options):
        if len(cases) == 1:
            print(*describe_timeline(observation), "", *describe_clients(observation), sep="\n")
        recorded = record.get(observation.case)
        percent = observation.load.failed_percent if observation.load else None
        score = Score(observation.case, judge(observation), percent).with_cause_of(recorded)
        scores[score.case] = score
        print(score, flush=True)
        if recorded is None:
            print("  not compared, because it is not in the record", flush=True)
        elif score.is_worse_than(recorded):
            worse_count += 1
            print(f"  WORSE than the record: {recorded}", flush=True)
        elif recorded.is_worse_than(score):
            better_count += 1
            print(f"  better than the record: {recorded}", flush=True)
    print(*summarize(scores.values()), sep="\n")
    print(f"{better_count} better and {worse_count} worse than the record")
    if options.update:
        write_record((record | scores).values())
        print(f"updated {RECORD_PATH}")
    return 1 if worse_count else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
