"""Checks the figures that the manual takes from the scorecard, with the manual's command."""

import re
import subprocess
import sys

import pytest

from tests.repository import ROOT

pytestmark = pytest.mark.slow

PAGE = (ROOT / "docs/reference/performance.md").read_text()
SECTION = PAGE.split("## What do clients gain?")[1].split("\n## ")[0]
ROWS = re.findall(r"^\| `(\S+)` \| .+ \| (.+) \| (.+) \| (.+) \|$", SECTION, re.MULTILINE)
WRONG_ANSWER = r"a wrong answer for ([\d.]+) s"


def run_recorded_case(name):
    command = [sys.executable, "-m", "tests.scorecard", name]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    assert "not in the record" not in result.stdout
    return result.stdout


def measured_s(pattern, output):
    return float(re.search(pattern, output)[1])


def stated_s(text):
    """Return the first duration in a text, as a value that equals all that round to it."""
    if text.startswith("none"):
        return 0
    number = re.search(r"([\d.]+) s", text)[1]
    return pytest.approx(float(number), abs=0.05 if "." in number else 0.5)


def test_every_row_of_the_table_is_read():
    assert len(ROWS) == SECTION.count("\n| ") - 1 > 0


@pytest.mark.parametrize(("event", "wrong", "static", "page"), ROWS, ids=[row[0] for row in ROWS])
def test_row_of_the_table(event, wrong, static, page):
    output = run_recorded_case(f"two/ipv4/12/{event}")
    assert measured_s(WRONG_ANSWER, output) == stated_s(wrong)
    assert measured_s(r"a wrong answer .*static records: ([\d.]+) s", output) == stated_s(static)
    if page.startswith("no"):
        assert "critical, firing" not in output
        assert ("warning, firing" in output) == ("warning" in page)
    else:
        assert measured_s(r"([\d.]+) s  pager  critical, firing", output) == stated_s(page)


def test_failure_of_one_website_among_many():
    duration, name_count = re.search(r"(\d+ s) with (\d+) names", SECTION).groups()
    output = run_recorded_case(f"two/ipv4/{name_count}/one-page")
    assert measured_s(WRONG_ANSWER, output) == stated_s(duration)


def test_cost_of_a_rolling_reboot():
    duration = re.search(r"`rolling-reboot`\) adds (\d+ s)", SECTION)[1]
    output = run_recorded_case("two/ipv4/12/rolling-reboot")
    assert measured_s(r"with caches, (\S+) s", output) == stated_s(duration)
