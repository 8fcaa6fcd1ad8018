"""Runs the assembled daemon on generated scenarios; see `docs/internals/testing.md`.

``DNSLB_SEEDS=5000-5999`` replaces the default seeds.
"""

import ast
import os
import re
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.generated.blind_spots import BlindSpots
from tests.generated.disturbances import Disturbances
from tests.generated.generator import generate_scenario
from tests.generated.obstacles import Obstacle
from tests.generated.scenario import Name, Scenario, Step, parse_scenario
from tests.programs import require_program

TEST_DIR = Path(__file__).parent
DEFAULT_SEEDS = (7, 8)
"""Cheap ones. The slow seeds add the other providers and elections."""
LONG_SEEDS = (34, *range(40, 121))
SLOW_SEEDS = [seed for seed in range(1, 40) if seed not in (*DEFAULT_SEEDS, *LONG_SEEDS)]
SEEDS_PER_TEST = 5
ORACLE_MODULES = (
    "oracle",
    "alert_oracle",
    "promise_oracle",
    "recurrence_oracle",
    "capacity_oracle",
    "ipv6_rules",
    "page_oracle",
    "pages",
    "grouping",
    "incident_oracle",
    "recovery_model",
    "escalations",
    "expectations",
    "check_times",
    "obstacles",
    "write_times",
    "blind_spots",
    "known_failures",
    "unconfirmed_hangs",
    "crash_loops",
    "drain_oracle",
    "name_oracle",
    "ipv4_rules",
)


def split_seed_range(seeds: Sequence[int]) -> list[str]:
    chunks = (seeds[i : i + SEEDS_PER_TEST] for i in range(0, len(seeds), SEEDS_PER_TEST))
    return [",".join(map(str, chunk)) for chunk in chunks]


def selected_seeds(
    default: Sequence[int], slow: Sequence[int], long: Sequence[int]
) -> list[object]:
    if seed_range := os.environ.get("DNSLB_SEEDS"):
        first_seed, _, last_seed = seed_range.partition("-")
        return split_seed_range(range(int(first_seed), int(last_seed or first_seed) + 1))
    marked_params = (
        pytest.param(chunk, marks=mark)
        for seeds, mark in ((slow, pytest.mark.slow), (long, pytest.mark.long))
        for chunk in split_seed_range(seeds)
    )
    return [*split_seed_range(default), *marked_params]


def assert_scenarios_pass(*arguments: str, module: str = "tests.generated") -> None:
    command = [sys.executable, "-m", module, *arguments]
    result = subprocess.run(
        command, cwd=TEST_DIR.parent.parent, capture_output=True, text=True, check=False
    )
    if result.returncode != 0:
        pytest.fail(result.stdout + result.stderr, pytrace=False)


@pytest.mark.timeout(1200)  # Shortening a failed scenario takes many runs.
@pytest.mark.parametrize("seed_range", selected_seeds(DEFAULT_SEEDS, SLOW_SEEDS, LONG_SEEDS))
def test_failed_address_leaves_dns_or_raises_a_critical_alert(seed_range: str):
    assert_scenarios_pass(seed_range, "--shrink=1")


@pytest.mark.slow
def test_dual_stack_machine_is_drained_by_name():
    """Few seeds wait for the drain of a machine with two addresses."""
    names = (Name("a", (1, 2, 3, 4), ttl=5), Name("b", (1, 2, 3, 4), source="file", ttl=5))
    actions = ("override", "drain_wait", "await_drain", "edit_check", "clear")
    steps = tuple(Step(action, 1, "a.example.org", "drain") for action in actions)
    assert_scenarios_pass(repr(Scenario(2, names, steps, ipv6=(2, 4), names_servers=True)))


@pytest.mark.slow
@pytest.mark.timeout(1450)
def test_past_bugs_stay_fixed():
    assert_scenarios_pass("past-bugs", "--shrink=0")


@pytest.mark.timeout(1200)
@pytest.mark.parametrize(
    "seed_range", selected_seeds(default=(), slow=(1, 4, 24, 28), long=range(29, 79))
)
def test_machine_is_stopped_only_when_safe_and_only_a_harmful_deploy_stops(seed_range: str):
    assert_scenarios_pass("--machines", seed_range, "--shrink=1")


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_past_bugs_with_machines_stay_fixed():
    assert_scenarios_pass("--machines", "past-bugs", "--shrink=0")


@pytest.mark.timeout(1200)
@pytest.mark.parametrize(
    "seed_range", selected_seeds(default=(), slow=(1, 2, 7, 8, 9), long=range(10, 70))
)
def test_window_hides_only_its_own_downtime_and_a_drain_starts_or_pages(seed_range: str):
    assert_scenarios_pass("--windows", seed_range, "--shrink=1")


@pytest.mark.slow
def test_past_bugs_with_windows_stay_fixed():
    assert_scenarios_pass("--windows", "past-bugs", "--shrink=0")


@pytest.mark.long
def test_oracle_detects_broken_rules_for_windows():
    assert_scenarios_pass(module="tests.generated.windows.window_mutations")


@pytest.mark.long
@pytest.mark.timeout(1200)
@pytest.mark.parametrize("seed_range", split_seed_range(range(1, 16)))
def test_guarantees_hold_if_any_two_names_are_a_large_change(seed_range: str):
    assert_scenarios_pass(seed_range, "--shrink=0", module="tests.generated.large_changes")


@pytest.mark.long
def test_oracle_detects_reverted_fixes_for_the_guarantee():
    assert_scenarios_pass(module="tests.generated.clock_mutations")


@pytest.mark.long
def test_oracle_detects_reverted_fixes_for_servers_that_half_work():
    assert_scenarios_pass(module="tests.generated.server_mutations")


@pytest.mark.long
def test_oracle_detects_broken_notifications():
    assert_scenarios_pass(module="tests.generated.page_mutations")


@pytest.mark.long
def test_oracle_detects_a_missing_message_beside_its_exceptions():
    assert_scenarios_pass(module="tests.generated.promise_mutations")


@pytest.mark.long
def test_oracle_detects_broken_rules_for_discovered_names():
    assert_scenarios_pass(module="tests.generated.name_mutations")


@pytest.mark.long
@pytest.mark.parametrize("seed", [3, 8, 13])
def test_guarantee_holds_with_real_processes_sockets_and_bind(seed: int):
    require_program("named")
    require_program("ip")
    if os.getuid() != 0:
        pytest.skip("cannot create network namespaces: run as root")
    assert_scenarios_pass("--real", str(seed))


def test_printed_scenario_parses_to_the_same_scenario():
    for scenario in map(generate_scenario, range(20)):
        assert parse_scenario(repr(scenario)) == scenario


@pytest.mark.slow
def test_about_half_of_all_scenarios_have_a_recurring_disturbance():
    steps = [step for seed in range(300) for step in generate_scenario(seed).steps]
    disturbances = [step for step in steps if step.action == "disturb"]
    kinds = {name.removeprefix("_strike_") for name in dir(Disturbances) if "_strike_" in name}
    assert 120 < len(disturbances) < 180
    assert {step.how for step in disturbances} == kinds
    assert all(2 <= step.period <= 60 for step in disturbances)


def test_blind_spots_pause_all_waits_and_only_a_new_process_restarts_up_after():
    blind_spots = BlindSpots()
    blind_spots.add(10, 12, "stall")
    blind_spots.add(11, 14, "checks")
    blind_spots.add(20, 22, "restart")
    assert blind_spots.all.after_total(0, 10) == 10
    assert blind_spots.all.after_total(5, 12) == 23
    assert blind_spots.all.after_total(13, 2) == 16
    assert blind_spots.end_of_up_after(5, 7) == 16
    assert blind_spots.end_of_up_after(5, 12) == 34


@pytest.mark.parametrize(
    ("cause", "detected_at"), [("checks", 65), ("stall", 65), ("replica", 65), ("restart", 505)]
)
def test_merged_blind_spots_hide_a_failure_for_a_limited_time(cause, detected_at: float):
    blind_spots = BlindSpots()
    for start in range(0, 500, 2):
        blind_spots.add(start, start + 3, cause)
    assert blind_spots.detected_at(1, 4) == detected_at


def table_first_column(document: str, heading: str) -> list[str]:
    """Return the first column of the table that has this heading, in a document of the rules."""
    text = (TEST_DIR.parent.parent / "docs/internals" / document).read_text()
    table = text.partition(f"| {heading} |")[2].partition("\n\n")[0]
    return [line.split("|")[1].strip() for line in table.splitlines()[1:]]


def test_every_exemption_of_a_drain_cites_an_exception_to_its_guarantee():
    exception_texts = re.findall(
        r"Exceptions?: (.+?)\.", (TEST_DIR / "drain_oracle.py").read_text()
    )
    citations, rows = (
        re.findall(r'"(.+?)"', " ".join(exception_texts)),
        table_first_column("drains.md", "exception"),
    )
    assert citations
    assert not [text for text in citations if not any(row.startswith(text) for row in rows)]


def test_every_exemption_cites_a_row_of_the_table_of_obstacles():
    rows = table_first_column("guard.md", "obstacle")
    modules = (*ORACLE_MODULES, "disturbances")
    oracle_source = "".join((TEST_DIR / f"{module}.py").read_text() for module in modules)
    citations = [
        *re.findall(r'Row: "(.+?)"', oracle_source),
        *(obstacle.row for obstacle in Obstacle),
    ]
    assert len(citations) > len(Obstacle)
    assert not [text for text in citations if not any(row.startswith(text) for row in rows)]


@pytest.mark.parametrize(
    "module",
    [
        "scenario",
        "generator",
        "ground_truth",
        "runner",
        "drain_steps",
        "name_steps",
        "member_steps",
        "server_steps",
        "disturbances",
        "overrides",
        "machines/clients",
        "machines/fleet",
        "machines/generator",
        "machines/oracle",
        "machines/steps",
        "windows/generator",
        "windows/oracle",
        "windows/pager",
        "windows/plans",
        "windows/steps",
        *ORACLE_MODULES,
    ],
)
def test_oracle_and_generator_share_no_code_with_the_product(module: str):
    nodes = list(ast.walk(ast.parse((TEST_DIR / f"{module}.py").read_text())))
    imported_modules = [node.module for node in nodes if isinstance(node, ast.ImportFrom)]
    imported_modules += [
        alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names
    ]
    assert not [name for name in imported_modules if name.startswith("dnslb")]
