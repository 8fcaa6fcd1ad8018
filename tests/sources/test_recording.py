"""Parsing of recorded reports, and the error for each invalid line."""

import contextlib
import json

import pytest
from hypothesis import given, strategies as st

from dnslb.errors import ConfigError
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.sanitize_text import MESSAGE_LENGTH_MAX
from dnslb.model.votes.health import DOWN, UNKNOWN, UP, Report
from tests.doubles import replay
from tests.doubles.replay import RecordedReport, format_report_line, parse_recording
from tests.reasons import decode_reasons

WEB_MONITOR = Monitor("http", "192.0.2.1", 80)
MAIL_MONITOR = Monitor("tcp", "2001:db8::1", 25)
OTHER_TCP_MONITOR = Monitor("tcp", "192.0.2.9", 80)
REPORT_FIELDS = {"at": 1.5, "agent": "fra-1", "votes": {"http://192.0.2.1:80": "up"}}


def recording_line(**changes: object) -> str:
    return json.dumps({**REPORT_FIELDS, **changes})


def test_recording_is_parsed_into_reports() -> None:
    text = f"""# what happened on Tuesday

{recording_line()}
{
        recording_line(
            at=2,
            agent="ber 1",
            votes={WEB_MONITOR.url: "down", "tcp://[2001:DB8::1]:25": "unknown"},
            messages={WEB_MONITOR.url: "connection refused"},
            complete=False,
        )
    }
"""
    assert parse_recording(text, "tuesday") == (
        RecordedReport(1.5, "fra-1", {WEB_MONITOR.url: UP}),
        RecordedReport(
            2.0,
            "ber 1",
            {WEB_MONITOR.url: DOWN, MAIL_MONITOR.url: UNKNOWN},
            {WEB_MONITOR.url: "connection refused"},
            complete=False,
        ),
    )


def test_empty_recording_is_valid() -> None:
    assert parse_recording("", "nothing") == ()


def test_recorded_votes_are_mapped_to_monitor_list_positions() -> None:
    report = RecordedReport(
        0, "a", {MAIL_MONITOR.url: DOWN, WEB_MONITOR.url: UP}, {MAIL_MONITOR.url: "gone"}
    )
    monitors = MonitorList((WEB_MONITOR, OTHER_TCP_MONITOR, MAIL_MONITOR))
    assert report.votes_and_reasons_for(monitors) == (
        bytes([UP, UNKNOWN, DOWN]),
        decode_reasons({2: "gone"}),
    )
    assert report.votes_and_reasons_for(MonitorList()) == (b"", {})


@pytest.mark.parametrize(
    ("bad_line", "message"),
    [
        ("{", "not JSON: expected one object a line"),
        ("[" * 100_000, "not JSON: expected one object a line"),
        ("[]", "expected an object with the keys at, agent, votes"),
        (
            recording_line(vote={}),
            "unknown key 'vote': expected at, agent, votes, messages, complete",
        ),
        ('{"agent": "a", "votes": {}}', '"at" is not a number of seconds since the start'),
        (recording_line(at="1"), '"at" is not a number of seconds since the start'),
        (recording_line(at=True), '"at" is not a number of seconds since the start'),
        (recording_line(at=-1), '"at" is not between 0 and 100000000 seconds'),
        (recording_line(at=float("nan")), '"at" is not between 0 and 100000000 seconds'),
        (recording_line(at=float("inf")), '"at" is not between 0 and 100000000 seconds'),
        (recording_line(at=10**400), '"at" is not between 0 and 100000000 seconds'),
        (recording_line(at=0.5), '"at" is 0.5, before 1 above it'),
        (recording_line(agent=1), '"agent" is not the name of an agent'),
        (recording_line(agent="a\nb"), '"agent" is not the name of an agent'),
        (recording_line(agent=""), '"agent" is not 1 to 255 characters long'),
        (recording_line(agent="a" * 256), '"agent" is not 1 to 255 characters long'),
        (recording_line(votes=[]), '"votes" is not an object with a text for each monitor'),
        (
            recording_line(votes={WEB_MONITOR.url: 1}),
            "in \"votes\", what stands for 'http://192.0.2.1:80' is not",
        ),
        (
            recording_line(votes={WEB_MONITOR.url: "UP"}),
            f"the vote for {WEB_MONITOR.url} is none of unknown, up, down",
        ),
        (
            recording_line(votes={"www": "up"}),
            "invalid endpoint 'www': expected protocol://address:port",
        ),
        (
            recording_line(votes={"tcp://[2001:db8::1]:25": "up", "tcp://[2001:DB8::1]:25": "up"}),
            f'"votes" names {MAIL_MONITOR.url} twice',
        ),
        (recording_line(messages="x"), '"messages" is not an object with a text for each monitor'),
        (recording_line(complete=1), '"complete" is neither true nor false'),
    ],
)
def test_parse_error_names_the_line(bad_line: str, message: str) -> None:
    with pytest.raises(ConfigError) as exc_info:
        parse_recording(f"{recording_line(at=1)}\n\n{bad_line}\n", "rec.jsonl")
    assert str(exc_info.value).startswith(f"rec.jsonl, line 3: {message}")
    assert "\n" not in str(exc_info.value)


def test_the_number_of_reports_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replay, "ENTRIES_MAX", 2)
    with pytest.raises(ConfigError, match="rec, line 3: more than 2 reports"):
        parse_recording("\n".join([recording_line()] * 3), "rec")


def test_messages_are_sanitized_and_truncated() -> None:
    (report,) = parse_recording(
        recording_line(messages={WEB_MONITOR.url: "a\x1b[2J\n" + "x" * 1000}), "rec"
    )
    message = report.messages[WEB_MONITOR.url]
    assert message.startswith("a [2J x")
    assert len(message) == MESSAGE_LENGTH_MAX


@pytest.mark.slow
@given(
    st.text(max_size=100)
    | st.recursive(
        st.none() | st.floats() | st.text(max_size=5),
        lambda children: (
            st.lists(children)
            | st.dictionaries(
                st.sampled_from(["at", "agent", "votes", "messages", "complete", WEB_MONITOR.url]),
                children,
            )
        ),
        max_leaves=8,
    ).map(json.dumps)
)
def test_any_text_reads_or_is_refused(text: str) -> None:
    with contextlib.suppress(ConfigError):
        assert all(isinstance(report, RecordedReport) for report in parse_recording(text, "any"))


def test_report_survives_recording_round_trip() -> None:
    report = Report(
        "fra-1",
        MonitorList((WEB_MONITOR, MAIL_MONITOR, OTHER_TCP_MONITOR)),
        bytes([UP, DOWN, UNKNOWN]),
        arrived_mono=103.25,
        arrived_wall=0.0,
        reasons=decode_reasons({1: "connection refused – „oh“"}),
        complete=False,
    )
    report_line = format_report_line(report, since_mono=100.0)
    assert "\n" not in report_line
    (recorded_report,) = parse_recording(report_line, "rec")
    assert (recorded_report.at_s, recorded_report.agent, recorded_report.complete) == (
        3.25,
        "fra-1",
        False,
    )
    assert recorded_report.votes_and_reasons_for(report.monitors) == (report.votes, report.reasons)


def test_monitors_of_one_url_that_disagree_are_written_as_unknown() -> None:
    vhost_monitor = Monitor("http", "192.0.2.1", 80, host_header="www.example.org")
    monitors = MonitorList((WEB_MONITOR, vhost_monitor))
    for votes, expected_vote in (([UP, UP], UP), ([UP, DOWN], UNKNOWN)):
        report = Report("a", monitors, bytes(votes), arrived_mono=0.0, arrived_wall=0.0)
        (recorded_report,) = parse_recording(format_report_line(report, since_mono=0.0), "rec")
        assert recorded_report.votes == {WEB_MONITOR.url: expected_vote}
