"""Compares the scorecard with its record; see `docs/internals/scorecard.md`."""

import itertools
import subprocess
import sys
import zlib
from pathlib import Path

import pytest

from tests.scorecard.case import OPTIONS, parse_case
from tests.scorecard.causes import CAUSES
from tests.scorecard.events import unpaired_events
from tests.scorecard.limiters import LIMITERS
from tests.scorecard.mutations import MUTATIONS
from tests.scorecard.pairs import LOAD_AXES, PLAIN_AXES, missing_pairs
from tests.scorecard.record import RECORD_PATH, Score, read_record, write_record

RECORD = read_record()
DEFAULT_CASES = [
    "two/dual/3/shared-8",
    "two/dual/3/shared-120",
    *(mutation.case for mutation in MUTATIONS.values()),
]
PAST_BUGS = [
    "three/ipv4/10/crash/raft/add-name/leader-last",
    "two/ipv4/60/stall-63/php/ttl-10",
    "two/ipv4/12/restarts-then-loop/fast/ttl-10",
    "two/ipv4/12/renewals/fast",
    "standby/dual/21/one-page",
    "three/ipv4/3/shared-120/website-down",
    "three/dual/3/ipv4-of-all/website-down",
    "standby/ipv4/3/one-page-everywhere/website-just-ended",
    "two/ipv4/60/calm/bucket-503",
    "two/ipv4/12/calm/ban/redirect-2",
    "two/ipv4/12/502/window",
    "two/ipv4/12/502/ban",
    "two/ipv4/12/502/restart/bucket-429",
    "two/ipv4/200/502",
    "two/ipv4/200/502/after-restart",
    "two/ipv4/200/502/first-start",
    "two/ipv4/12/502/before-start",
    "two/ipv4/8/503/redirect-1",
    "two/ipv4/30/redirect-loop",
    "two/ipv4/12/deploy",
    "two/ipv4/12/broken-deploy",
    "two/ipv4/200/broken-deploy",
]
EVENTS_OF_EACH_BACKGROUND = [
    "crash",
    "second-failure",
    "shared-120",
    "one-page-everywhere",
    "ipv4-of-all",
]
CASES_PER_TEST = 10
CI_NAMES_MAX = 60
"""Larger cases are costly, so CI runs only those in `PAST_BUGS`."""


def is_in_ci(name):
    """Choose about a quarter by a hash, so that a new case does not move the others."""
    if name in PAST_BUGS:
        return True
    return parse_case(name).size <= CI_NAMES_MAX and zlib.crc32(name.encode()) % 4 == 0


def batches():
    yield pytest.param(DEFAULT_CASES, id="default")
    others = [name for name in map(str, RECORD) if name not in DEFAULT_CASES]
    slow = [name for name in others if is_in_ci(name)]
    long = [name for name in others if not is_in_ci(name)]
    for names, mark in ((slow, pytest.mark.slow), (long, pytest.mark.long)):
        for start in range(0, len(names), CASES_PER_TEST):
            batch = names[start : start + CASES_PER_TEST]
            yield pytest.param(batch, marks=mark, id=f"{mark.name}-{start}")


def run_python(*arguments):
    command = [sys.executable, *arguments]
    root = Path(__file__).parents[2]
    return subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("names", list(batches()))
def test_no_case_is_worse_than_its_record(names):
    result = run_python("-m", "tests.scorecard", "--jobs=1", *names)
    assert result.returncode == 0, result.stdout + result.stderr
    assert f" of {len(names)} cases are right" in result.stdout


@pytest.mark.slow
@pytest.mark.parametrize("rule", MUTATIONS)
def test_scorecard_fails_without_a_rule(rule):
    result = run_python("-m", "tests.scorecard.mutations", rule)
    assert "0 better and 1 worse" in result.stdout, result.stdout + result.stderr
    assert result.returncode == 1
    assert " s  event  web" in result.stdout


def test_processes_are_forked_without_other_threads_and_a_lost_result_is_an_error():
    code = """
import os, threading
from tests.scorecard.processes import map_in_processes
os.register_at_fork(before=lambda: print("threads:", threading.active_count(), flush=True))
print(sorted(map_in_processes(abs, [-1, -2, -3], jobs=2)))
list(map_in_processes(os._exit, [9], jobs=2))
"""
    result = run_python("-c", code)
    assert set(result.stdout.splitlines()) == {"threads: 1", "[1, 2, 3]"}
    assert "ChildProcessError: 9 exited with 9" in result.stderr


def test_named_cases_are_recorded():
    assert {*DEFAULT_CASES, *PAST_BUGS} <= set(map(str, RECORD))


def test_record_has_every_applicable_pair_of_values():
    cases = [
        case
        for case in RECORD
        if not (case.background_name or case.limiter or case.moment_name or case.has_redirects)
    ]
    assert not missing_pairs([case for case in cases if not case.application], PLAIN_AXES)
    assert not missing_pairs([case for case in cases if case.application], LOAD_AXES)


def test_every_background_meets_a_failover_and_each_kind_of_outage():
    backgrounds = filter(None, OPTIONS["background_name"])
    required = set(itertools.product(backgrounds, EVENTS_OF_EACH_BACKGROUND))
    assert not required - {(case.background_name, case.event_name) for case in RECORD}


@pytest.mark.parametrize("is_lasting", [True, False], ids=["lasting", "ended"])
def test_backgrounds_meet_many_names_a_cluster_and_an_interruption(is_lasting):
    cases = [c for c in RECORD if c.background_name and c.background.is_lasting == is_lasting]
    assert 60 in {case.size for case in cases}
    assert "raft" in {case.election for case in cases}
    assert {"restart", "leader-lost"} <= {case.interruption for case in cases}


@pytest.mark.parametrize("event", ["calm", "502"])
def test_every_limiter_meets_few_and_many_names_and_a_restart(event):
    cases = [case for case in RECORD if case.limiter and case.event_name == event]
    assert set(itertools.product(LIMITERS, (1, 12, 60))) <= {(c.limiter, c.size) for c in cases}
    assert {case.limiter for case in cases if case.interruption == "restart"} == set(LIMITERS)
    assert "raft" in {case.election for case in cases}


def test_every_limiter_meets_an_outage():
    assert set(LIMITERS) <= {case.limiter for case in RECORD if case.event_name == "shared-120"}


@pytest.mark.parametrize("moment", ["", "first-start", "after-restart", "after-reload"])
def test_many_names_meet_each_kind_of_failure_at_each_moment(moment):
    events = {c.event_name for c in RECORD if (c.size, c.moment_name) == (200, moment)}
    assert {"502", "hang", "crash"} <= events


def test_every_moment_redirect_and_unpaired_event_is_recorded():
    assert {case.moment_name for case in RECORD} == set(OPTIONS["moment_name"])
    assert {case.redirects for case in RECORD if case.limiter} == set(OPTIONS["redirects"])
    assert set(unpaired_events(2)) <= {case.event_name for case in RECORD}


def test_each_release_meets_few_and_many_names():
    required = set(itertools.product(("healthy", "broken"), (12, 200)))
    assert required <= {(case.event.release, case.size) for case in RECORD}


def test_every_application_meets_a_stall_and_an_overload():
    applications = filter(None, OPTIONS["application"])
    required = set(itertools.product(applications, ("stall-75", "overload-110")))
    assert not required - {(case.application, case.event_name) for case in RECORD}


def test_missing_pair_is_found():
    cases = [c for c in RECORD if (c.event_name, c.application) != ("renewals", "php")]
    assert (("event_name", "renewals"), ("application", "php")) in missing_pairs(cases, LOAD_AXES)


def test_every_wrong_case_has_a_known_cause_and_every_cause_has_a_case():
    assert {score.cause for score in RECORD.values() if score.faults} == set(CAUSES)


def test_update_without_changes_leaves_the_record_as_it_is(tmp_path):
    write_record(RECORD.values(), tmp_path / "record.txt")
    assert (tmp_path / "record.txt").read_text() == RECORD_PATH.read_text()


@pytest.mark.parametrize(
    ("faults", "percent", "is_worse", "cause"),
    [
        ((), 20, False, ""),
        (("wrong-answer",), 23, False, "guard"),
        (("wrong-answer",), 25, True, "guard"),
        (("missed-page",), 5, True, "unexplained"),
    ],
)
def test_new_fault_or_clearly_higher_share_is_worse(faults, percent, is_worse, cause):
    recorded = Score(parse_case("two/ipv4/12/long-hang/php"), ("wrong-answer",), 20, "guard")
    score = Score(recorded.case, faults, percent)
    assert score.is_worse_than(recorded) == is_worse
    assert score.with_cause_of(recorded).cause == cause


@pytest.mark.parametrize(
    ("name", "error"),
    [
        ("two/dual/crash", "expected LAYOUT/FAMILY/NAMES/EVENT"),
        ("two/dual/3/crush", "unknown event 'crush'; choose from crash, "),
        ("two/dual/3/crash/leader-lost", "needs the option raft"),
        ("two/dual/3/crash/restart/reload", "exclude each other"),
        ("two/ipv4/3/stall-63", "needs an application"),
        ("two/ipv4/2/crash/website-down", "a background needs 3 names"),
        ("two/mixed/3/crash/ipv6-down", "needs IPv6 on the last server"),
        ("two/ipv4/3/stall-63/php/drained", "cannot leave out a background"),
        ("cname/ipv4/3/crash/url/ban", "no model of a limiter"),
        ("cname/ipv4/3/redirect-loop/url", "no model of a redirect"),
        ("two/ipv4/3/crash/first-start/drained", "a background needs minutes"),
        ("two/ipv4/1/crash/after-reload", "needs two names"),
        ("two/ipv4/3/crash/raft/add-name/leader-last/after-reload", "excludes after-reload"),
        ("cname/ipv4/3/deploy/url", "no named server to drain"),
        ("two/ipv4/1/maintenance", "needs two names"),
        ("two/ipv4/3/maintenance/drained", "excludes a background"),
        ("cname/ipv4/3/scheduled-drain/url", "no named server to drain"),
        ("two/ipv4/3/scheduled-drain/min-published", "may rightly refuse"),
        ("two/ipv4/3/deploy/restart", "no fixed duration"),
        ("two/ipv4/3/deploy/min-published", "may rightly stop a deploy"),
        ("two/ipv4/3/deploy/server-down", "a deploy's only background"),
        ("two/ipv4/3/broken-deploy/website-down", "a deploy's only background"),
    ],
)
def test_invalid_name_of_a_case_is_explained(name, error):
    with pytest.raises(ValueError, match=error):
        parse_case(name)


def test_judge_and_clients_import_nothing_from_dnslb():
    code = "import sys, tests.scorecard.judge, tests.scorecard.traffic; print(*sys.modules)"
    modules = run_python("-c", code).stdout.split()
    assert "tests.scorecard.judge" in modules
    assert not [module for module in modules if module.startswith("dnslb")]
