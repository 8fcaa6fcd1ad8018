"""A `ReportSource` that delivers reports at their recorded times, and the recordings' format.

When the monitor list changes, each agent's newest report is delivered again against the new list,
with its age: no old report may look new.
"""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

import trio

from dnslb.errors import ConfigError, InvalidValue
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.sanitize_text import sanitize_message
from dnslb.model.votes.health import UNKNOWN, VOTE_STATES, Report
from dnslb.net.clock import Clock
from dnslb.ports import DeliverReport, Observable
from dnslb.sources.receiver.reason_text import decode_reason, encode_reason

BYTES_MAX = 64_000_000
ENTRIES_MAX = 100_000
AGENT_NAME_LENGTH_MAX = 255
REPORT_TIME_S_MAX = 100_000_000
_REPORT_KEYS = ("at", "agent", "votes", "messages", "complete")


@dataclass(frozen=True, slots=True)
class RecordedReport:
    """One line of a recording. Votes are keyed by monitor URL, since the monitor list may
    change.
    """

    at_s: float
    agent: str
    votes: Mapping[str, int]
    messages: Mapping[str, str] = field(default_factory=dict)
    complete: bool = True

    def votes_and_reasons_for(self, monitors: MonitorList) -> tuple[bytes, dict[int, Reason]]:
        """Return votes and messages in the order of ``monitors``, omitting those for other
        monitors.
        """
        votes = bytes(self.votes.get(monitor.url, UNKNOWN) for monitor in monitors.monitors)
        reasons_by_index = {
            index: decode_reason(self.messages[monitor.url])
            for index, monitor in enumerate(monitors.monitors)
            if monitor.url in self.messages
        }
        return votes, reasons_by_index


def parse_recording(text: str, name: str) -> tuple[RecordedReport, ...]:
    """Reads JSON lines; one bad line refuses the whole recording.

        {"at": 1.5, "agent": "fra-1", "votes": {"http://192.0.2.1:80": "down"},
         "messages": {"http://192.0.2.1:80": "connection refused"}, "complete": true}

    ``at``: seconds since the start, ascending. ``messages`` and ``complete`` (true) are optional. A
    monitor without a vote is "unknown". Blank lines and lines that begin with ``#`` are skipped.
    Raises `ConfigError` that names ``name``, the line, and what was expected there.
    """
    reports: list[RecordedReport] = []
    for line_number, line in enumerate(text.split("\n"), start=1):
        if not line.strip() or line.startswith("#"):
            continue
        try:
            if len(reports) == ENTRIES_MAX:
                raise InvalidValue(f"more than {ENTRIES_MAX} reports")
            report = _parse_report_line(line)
            if reports and report.at_s < reports[-1].at_s:
                raise InvalidValue(f'"at" is {report.at_s:g}, before {reports[-1].at_s:g} above it')
        except InvalidValue as error:
            raise ConfigError(f"{name}, line {line_number}: {error}") from error
        reports.append(report)
    return tuple(reports)


def format_report_line(report: Report, *, since_mono: float) -> str:
    """A report as a line (no line end), ``at`` counted from ``since_mono``: a recorder."""
    urls = [monitor.url for monitor in report.monitors.monitors]
    votes_by_url: dict[str, str] = {}
    for url, vote in zip(urls, report.votes, strict=True):
        # Monitors with one URL differ in other options; a line has only one vote per URL.
        vote_name = VOTE_STATES[vote]
        votes_by_url[url] = (
            vote_name if votes_by_url.get(url, vote_name) == vote_name else VOTE_STATES[UNKNOWN]
        )
    report_fields: dict[str, object] = {
        "at": round(report.arrived_mono - since_mono, 6),
        "agent": report.agent,
        "votes": votes_by_url,
    }
    if report.reasons:
        report_fields["messages"] = {
            urls[index]: encode_reason(reason) for index, reason in report.reasons.items()
        }
    if not report.complete:
        report_fields["complete"] = False
    return json.dumps(report_fields, ensure_ascii=False)


def _parse_report_line(line: str) -> RecordedReport:
    try:
        report_fields = json.loads(line)
    except (ValueError, RecursionError) as error:
        raise InvalidValue("not JSON: expected one object a line") from error
    if not isinstance(report_fields, dict):
        raise InvalidValue(f"expected an object with the keys {', '.join(_REPORT_KEYS[:3])}")
    if unknown_keys := sorted(report_fields.keys() - set(_REPORT_KEYS)):
        raise InvalidValue(
            f"unknown key {unknown_keys[0][:40]!r}: expected {', '.join(_REPORT_KEYS)}"
        )
    is_complete = report_fields.get("complete", True)
    if not isinstance(is_complete, bool):
        raise InvalidValue('"complete" is neither true nor false')
    votes_by_url = _parse_values_by_monitor(report_fields.get("votes"), "votes")
    for url, vote in votes_by_url.items():
        if vote not in VOTE_STATES:
            raise InvalidValue(f"the vote for {url} is none of {', '.join(VOTE_STATES)}")
    messages_by_url = _parse_values_by_monitor(report_fields.get("messages", {}), "messages")
    return RecordedReport(
        at_s=_parse_report_time(report_fields.get("at")),
        agent=_parse_agent_name(report_fields.get("agent")),
        votes={url: VOTE_STATES.index(vote) for url, vote in votes_by_url.items()},
        messages={url: sanitize_message(text) for url, text in messages_by_url.items()},
        complete=is_complete,
    )


def _parse_report_time(value: object) -> float:
    # bool is an int, and JSON readers accept NaN and Infinity.
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise InvalidValue('"at" is not a number of seconds since the start')
    if not 0 <= value <= REPORT_TIME_S_MAX:
        raise InvalidValue(f'"at" is not between 0 and {REPORT_TIME_S_MAX} seconds')
    return float(value)


def _parse_agent_name(value: object) -> str:
    if not isinstance(value, str) or not value.isprintable():
        raise InvalidValue('"agent" is not the name of an agent')
    if not 0 < len(value) <= AGENT_NAME_LENGTH_MAX:
        raise InvalidValue(f'"agent" is not 1 to {AGENT_NAME_LENGTH_MAX} characters long')
    return value


def _parse_values_by_monitor(value: object, key: str) -> dict[str, str]:
    """``value`` as texts by the canonical URLs of monitors."""
    if not isinstance(value, dict):
        raise InvalidValue(f'"{key}" is not an object with a text for each monitor')
    values_by_monitor = {}
    for url, text in value.items():
        if not isinstance(text, str):
            raise InvalidValue(f'in "{key}", what stands for {url[:80]!r} is not a text')
        monitor = Monitor.from_url(url).url
        if monitor in values_by_monitor:
            raise InvalidValue(f'"{key}" names {monitor} twice')
        values_by_monitor[monitor] = text
    return values_by_monitor


class ReplaySource:
    """A `ReportSource` that delivers each of ``reports`` once, in time order."""

    def __init__(self, reports: Iterable[RecordedReport], *, clock: Clock | None = None) -> None:
        self._reports = tuple(sorted(reports, key=lambda report: report.at_s))
        self._clock = clock or Clock()
        self._last_delivery_by_agent: dict[str, tuple[RecordedReport, float]] = {}

    @classmethod
    def from_file(cls, path: Path, *, clock: Clock | None = None) -> ReplaySource:
        """Load a recording from a file. Raises `ConfigError`."""
        return cls(read_recording_file(path), clock=clock)

    async def run(self, deliver: DeliverReport, monitors: Observable[MonitorList]) -> None:
        """Deliver the reports, then keep following changes of ``monitors`` until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow_monitors, deliver, monitors)
            start_mono = self._clock.now().mono
            for report in self._reports:
                await trio.sleep_until(start_mono + report.at_s)
                now = self._clock.now()
                self._last_delivery_by_agent[report.agent] = (report, now.mono)
                await deliver(self._build_report(report, now.mono, monitors.value))

    async def _follow_monitors(
        self, deliver: DeliverReport, monitors: Observable[MonitorList]
    ) -> None:
        revision = monitors.revision
        while True:
            monitor_list = await monitors.wait_changed(revision)
            revision = monitors.revision
            for report, delivered_mono in tuple(self._last_delivery_by_agent.values()):
                await deliver(self._build_report(report, delivered_mono, monitor_list))

    def _build_report(
        self, recorded_report: RecordedReport, delivered_mono: float, monitors: MonitorList
    ) -> Report:
        now = self._clock.now()
        votes, reasons_by_index = recorded_report.votes_and_reasons_for(monitors)
        return Report(
            agent=recorded_report.agent,
            monitors=monitors,
            votes=votes,
            reasons=reasons_by_index,
            arrived_mono=now.mono,
            arrived_wall=now.wall,
            complete=recorded_report.complete,
            age_s=now.mono - delivered_mono,
            via="replay",
        )


def read_recording_file(path: Path) -> tuple[RecordedReport, ...]:
    """Read a recording. Raises `ConfigError` with the problem and its location."""
    try:
        with path.open("rb") as file:
            data = file.read(BYTES_MAX + 1)
    except OSError as error:
        raise ConfigError(f"{path} cannot be read: {error.strerror}") from error
    if len(data) > BYTES_MAX:
        raise ConfigError(f"{path} is larger than {BYTES_MAX} bytes")
    try:
        text = data.decode()
    except UnicodeDecodeError as error:
        raise ConfigError(f"{path} is not UTF-8 text (byte {error.start})") from error
    return parse_recording(text, str(path))
