"""tests/bench/run lists the benchmarks, rejects bad input, and runs each at its smallest size."""

import json
import os
import subprocess
import sys
from types import SimpleNamespace

import pytest

from tests.bench.bench_interfaces import make_table
from tests.bench.catalog import PATH_BY_BENCHMARK
from tests.bench.interfaces.installation import Unsupported
from tests.bench.interfaces.meter import Cost
from tests.bench.interfaces.trial import Trial
from tests.programs import require_program
from tests.repository import ROOT
from tests.system.faults.network import require_namespaces

pytestmark = pytest.mark.slow

PROGRAMS_BY_BENCHMARK = {
    "clients": ("named", "unbound", "curl", "dig"),
    "hosted": ("named",),
    "hosting": ("named", "unbound", "nginx", "pdns_server"),
    "peers": ("named",),
    "prober": ("nginx",),
    "requests": ("named", "unbound", "nginx"),
    "short-of-cpu": ("named", "nginx"),
}


def run_command(*arguments, venv=sys.prefix):
    """Run it from another directory, without an active environment."""
    return subprocess.run(
        [ROOT / "tests/bench/run", *arguments],
        cwd="/",
        env=os.environ | {"PATH": os.defpath, "DNSLB_TEST_VENV": str(venv)},
        capture_output=True,
        text=True,
        check=False,
    )


def measure_smallest(name):
    for program in PROGRAMS_BY_BENCHMARK.get(name, ()):
        require_program(program)
    if name in ("clients", "hosting", "interfaces", "requests"):
        require_namespaces()
    result = run_command(name, "--smallest", "--json")
    assert result.returncode == 0, result.stderr
    return json.loads(result.stdout)["tables"]


def test_command_and_manual_list_every_benchmark():
    listing = run_command().stdout
    page = (ROOT / "docs/internals/measurements.md").read_text()
    assert "controller" in PATH_BY_BENCHMARK
    for name in PATH_BY_BENCHMARK:
        assert f"\n  {name} " in listing
        assert f"\n| `{name}` |" in page


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("peer", "unknown benchmark 'peer'"),
        ("peers --rounds 0", "--rounds: must be between 1 and 10"),
        ("peers --rounds 1", "each interval needs a round"),
        ("interfaces --rows relaod", "invalid choice: 'relaod'"),
    ],
)
def test_bad_input_gets_one_error(arguments, error):
    result = run_command(*arguments.split())
    assert result.returncode != 0
    assert error in result.stderr.splitlines()[-1]
    assert "Traceback" not in result.stderr


def test_missing_environment_names_the_command_that_creates_it(tmp_path):
    result = run_command("peers", venv=tmp_path)
    assert result.returncode == 1
    assert result.stderr.endswith("create it: tests/run --slow --install\n")


def test_interfaces_compares_the_cpu_time_of_client_and_daemon_together():
    costs = {"reload": Cost(0.1, 0.4, 9.0), "healthz": Cost(0.0, 0.002, 0.0)}
    baseline_costs = {"reload": Cost(0.5, 1.5, 1.0), "healthz": Cost(0.0, 0.0, 0.0)}
    _, reload, healthz = make_table("6 names", costs, baseline_costs).rows
    assert reload == ["reload", "0.100 + 0.400", "9.00 s", "0.500 + 1.500", "1.00 s", "0.25"]
    assert healthz[-1] == ""


def test_interfaces_skips_a_missing_command_only_for_the_baseline():
    def run_missing_command():
        raise Unsupported("unknown command 'names'")

    site = SimpleNamespace(daemon_cpu_s=lambda: 0.0)
    with pytest.raises(Unsupported):
        Trial("dnslb", site, 1, is_baseline=False).measure_query("names", run_missing_command)
    baseline = Trial("baseline", site, 1, is_baseline=True)
    baseline.measure_query("names", run_missing_command)
    _, row = make_table("6 names", {"names": Cost(0.1, 0.4, 9.0)}, baseline.cost_by_row).rows
    assert row[3:] == ["-", "-", ""]


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", sorted(PATH_BY_BENCHMARK.keys() - {"peers"}))
def test_benchmark_yields_figures_at_its_smallest_size(name):
    tables = measure_smallest(name)
    assert tables
    for table in tables:
        header, *rows = table["rows"]
        assert rows
        for row in rows:
            assert len(row) == len(header)
            assert any(character.isdigit() for character in "".join(row[1:])), row


@pytest.mark.long
@pytest.mark.timeout(900)
def test_peers_sees_dnslb_withdraw_all_failed_endpoints_and_no_others():
    (table,) = measure_smallest("peers")
    first_column = {label: cell for label, cell, *_ in table["rows"]}
    assert first_column[""] == "dnslb + BIND"
    # Only root gets the third kind of failure.
    assert first_column["failed endpoints that never left DNS"] in ("0 of 20", "0 of 30")
    assert first_column["answers that lack a healthy address"].startswith("0 of ")
