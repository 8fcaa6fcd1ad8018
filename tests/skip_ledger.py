"""Sums up the skipped tests, and fails the run if one is skipped without a reason.

Under DNSLB_REQUIRE_REAL=1 every skip is a failure, unless tests/allowed-skips names the test.
"""

import os
import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

ALLOWED_SKIPS_FILE = Path(__file__).with_name("allowed-skips")
DEFAULT_SKIP_REASON_RE = re.compile(
    r"(Skipped:?)?\s*(unconditional skip|got empty parameter set.*)?"
)
"""What pytest reports for a skip whose author gave no reason."""
SUMMARY_VARIABLE = "DNSLB_SKIP_SUMMARY"
"""Names the file that receives the summary, which `tests/run` prints in its last line."""
MISSING_THING_RE = re.compile(r"(?:Skipped: )?(.+?) not found")
NEEDS_NAMED_MAX = 8


class MalformedAllowance(ValueError):
    """A line of tests/allowed-skips that allows nothing, or gives no reason."""


@dataclass(frozen=True, slots=True)
class AllowedSkip:
    """One line of tests/allowed-skips: a pattern of node ids, in which only ``*`` is special."""

    pattern: str
    reason: str

    def covers(self, nodeid: str) -> bool:
        literals = (re.escape(literal) for literal in self.pattern.split("*"))
        return re.fullmatch(".*".join(literals), nodeid) is not None


def parse_allowances(text: str) -> tuple[AllowedSkip, ...]:
    """Read lines ``nodeid-pattern  # reason``; blank lines and whole-line comments are nothing.

    Raises `MalformedAllowance` for a line without a pattern or without a reason.
    """
    allowances = []
    for lineno, line in enumerate(text.splitlines(), start=1):
        if not line.strip() or line.startswith("#"):
            continue
        pattern, _, reason = (part.strip() for part in line.partition(" # "))
        if not pattern or not reason:
            raise MalformedAllowance(f"line {lineno}: wanted 'nodeid-pattern  # reason': {line!r}")
        allowances.append(AllowedSkip(pattern, reason))
    return tuple(allowances)


@dataclass(slots=True, eq=False)
class SkipLedger:
    """A pytest plugin that compares every skip with the allowances. It is compared by identity."""

    allowances: tuple[AllowedSkip, ...]
    requires_allowance: bool
    summary_file: str = ""
    unexplained_skips: list[str] = field(default_factory=list)
    disallowed_skips: list[str] = field(default_factory=list)
    used_allowances: set[AllowedSkip] = field(default_factory=set)
    nodeids: list[str] = field(default_factory=list)
    skips_by_need: Counter[str] = field(default_factory=Counter)

    def record_skip(self, nodeid: str, reason: str) -> None:
        matching_allowances = [
            allowance for allowance in self.allowances if allowance.covers(nodeid)
        ]
        self.used_allowances.update(matching_allowances)
        self.skips_by_need[_need_of(reason)] += 1
        if DEFAULT_SKIP_REASON_RE.fullmatch(reason):
            self.unexplained_skips.append(nodeid)
        elif self.requires_allowance and not matching_allowances:
            self.disallowed_skips.append(f"{nodeid}: {reason}")

    def summarize(self) -> str:
        """Return the number of skipped tests and what they need, or "" if there are none."""
        if not (count := self.skips_by_need.total()):
            return ""
        needs = [need for need, _ in self.skips_by_need.most_common()]
        if len(needs) > NEEDS_NAMED_MAX:
            needs[NEEDS_NAMED_MAX - 1 :] = [f"and {len(needs) - NEEDS_NAMED_MAX + 1} more"]
        subject = "1 test that needs" if count == 1 else f"{count} tests that need"
        return f"{subject} {', '.join(needs)}"

    def describe_unused_allowances(self) -> list[str]:
        """Return the allowances that this run did not need, each with the reason."""
        return [
            f"{allowance.pattern}: the test ran"
            if any(allowance.covers(nodeid) for nodeid in self.nodeids)
            else f"{allowance.pattern}: no test of this run has that name"
            for allowance in self.allowances
            if allowance not in self.used_allowances
        ]

    @pytest.hookimpl
    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self.nodeids = [item.nodeid for item in session.items]

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids: list[str]) -> None:
        self.nodeids = ids

    @pytest.hookimpl
    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        # An expected failure is reported as skipped too; `strict` looks after those.
        if report.skipped and not hasattr(report, "wasxfail"):
            self.record_skip(report.nodeid, _skip_reason(report))

    @pytest.hookimpl
    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.skipped:
            self.record_skip(report.nodeid, _skip_reason(report))

    @pytest.hookimpl(tryfirst=True)
    def pytest_sessionfinish(self, session: pytest.Session, exitstatus: int) -> None:
        has_passed = exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED)
        if has_passed and (self.disallowed_skips or self.unexplained_skips):
            session.exitstatus = pytest.ExitCode.TESTS_FAILED
        if self.summary_file:
            Path(self.summary_file).write_text(self.summarize())

    @pytest.hookimpl
    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        sections = (
            ("skipped without a reason: failures", self.unexplained_skips, {"red": True}),
            (
                "skipped, but not in tests/allowed-skips: failures",
                self.disallowed_skips,
                {"red": True},
            ),
            (
                "tests/allowed-skips: not needed by this run",
                self.describe_unused_allowances(),
                {"yellow": True},
            ),
        )
        for title, lines, markup in sections:
            if lines:
                terminalreporter.write_sep("=", title, **markup)
                for line in lines:
                    terminalreporter.write_line(line)


class TrioSkipReasons:
    """A pytest plugin that restores the reason of a skip in a trio test or fixture.

    pytest-trio replaces such a skip with a new one that has no reason.
    """

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self) -> Iterator[None]:
        try:
            return (yield)
        except pytest.skip.Exception as skip:
            original = skip.__context__
            if skip.msg or not isinstance(original, BaseExceptionGroup):
                raise
            while isinstance(original, BaseExceptionGroup):
                original = original.exceptions[0]
            raise original from None


def _need_of(reason: str) -> str:
    """Return what a skipped test lacks, in a word or two."""
    if match := MISSING_THING_RE.match(reason):
        return match[1]
    return "root" if "as root" in reason else "another kind of host"


def _skip_reason(report: pytest.TestReport | pytest.CollectReport) -> str:
    longrepr = report.longrepr
    return longrepr[2] if isinstance(longrepr, tuple) else str(longrepr)


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(TrioSkipReasons())
    if hasattr(config, "workerinput"):
        return  # The xdist controller receives all reports.
    requires_real = os.environ.get("DNSLB_REQUIRE_REAL") == "1"
    try:
        allowances = parse_allowances(ALLOWED_SKIPS_FILE.read_text()) if requires_real else ()
    except MalformedAllowance as error:
        raise pytest.UsageError(f"{ALLOWED_SKIPS_FILE}: {error}") from error
    ledger = SkipLedger(allowances, requires_real, os.environ.pop(SUMMARY_VARIABLE, ""))
    config.pluginmanager.register(ledger, "skip-ledger")
