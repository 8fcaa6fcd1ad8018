"""The agent's half of the codec: decoding monitor lists and encoding statuses."""

from __future__ import annotations

import json

import pytest
from hypothesis import given, strategies as st

from dnslb.errors import SourceError
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor
from dnslb.model.sanitize_text import MESSAGE_LENGTH_MAX
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from dnslb.sources.receiver.codec import (
    STATUSES_BYTES_MAX,
    FetchedMonitorList,
    WireMonitors,
    read_monitors,
    write_statuses,
)
from tests.reasons import decoded, texts
from tests.sources.statuses import BLANK, BODIES, HTTP, OTHER, SIX, TCP, wire


def both_ends(monitors: WireMonitors, *, rich: bool) -> FetchedMonitorList:
    return read_monitors(monitors.rich_body if rich else monitors.legacy_body, rich=rich)


@pytest.mark.parametrize("is_rich", [True, False])
def test_monitor_list_and_statuses_survive_round_trip(is_rich: bool) -> None:
    monitors = wire(HTTP, TCP, OTHER, slots=(0, 1, 0, 2))
    announced = both_ends(monitors, rich=is_rich)
    assert announced.monitors.monitors == (HTTP, TCP, OTHER)
    body = write_statuses(
        announced, bytes([DOWN, UP, UNKNOWN]), decoded({0: "refused"}), changed={0}
    )
    found = monitors.match(body, rich=is_rich)
    assert found.votes == bytes([DOWN, UP, UNKNOWN])
    assert texts(found.reasons) == {0: "refused"}
    assert not found.complete


def test_rich_monitor_survives_round_trip() -> None:
    monitor = Monitor("https", "2001:db8::1", 443, "/r", 2.0, 0.3, "example.org", (204, 204), 1, 5)
    assert both_ends(wire(monitor), rich=True).monitors.monitors == (monitor,)


def test_hold_setting_survives_round_trip_and_default_keeps_digests() -> None:
    """The default adds nothing to the wire format or to digests."""
    plain = wire(Monitor("http", "192.0.2.1", 80), Monitor("tcp", "192.0.2.1", 80))
    assert b"hold" not in plain.rich_body
    assert [one.id for one in plain.monitors.monitors] == ["cab12274a25b", "0dc9dd364767"]
    assert not any("hold" in one.fingerprint() for one in plain.monitors.monitors)
    chosen = wire(
        Monitor("http", "192.0.2.1", 80, hold=False), Monitor("tcp", "192.0.2.1", 80, hold=True)
    )
    assert both_ends(chosen, rich=True).monitors == chosen.monitors
    assert not chosen.monitors.index_by_id.keys() & plain.monitors.index_by_id.keys()


def test_http_options_survive_round_trip_and_older_agents_skip_such_checks() -> None:
    ca = SourcedValue("ca.pem", "-----BEGIN CERTIFICATE-----")
    token = SourcedValue("env:TOKEN", "1234")
    first, second = (
        Monitor(
            "https",
            host,
            443,
            http=HttpOptions("POST", (("Authorization", token),), "regex:ok", ca, "a.example"),
        )
        for host in ("192.0.2.1", "192.0.2.2")
    )
    ranges = Monitor("http", "192.0.2.3", 80, expect=(200, 299, 401, 401))
    sent = wire(HTTP, first, second, ranges)
    announced = both_ends(sent, rich=True)
    assert announced.problems == ()
    assert announced.ids == tuple(one.id for one in (HTTP, first, second, ranges))
    for got, meant in zip(announced.monitors.monitors[1:3], (first, second), strict=True):
        assert got.url == meant.url
        assert got.http is not None
        assert got.http.ca == SourcedValue("", ca.value)
        assert got.http.headers == (("Authorization", SourcedValue("", "1234")),)
        assert got.http.body == "regex:ok"
    assert announced.monitors.monitors[3] == ranges
    assert sent.rich_body.count(b"BEGIN CERTIFICATE") == 1
    # Older agents need a URL, and two status codes.
    told = json.loads(sent.rich_body)
    assert ["url" in one and len(one["expect"]) == 2 for one in told] == [True, False, False, False]


def test_certificate_expiry_survives_round_trip() -> None:
    monitors = wire(HTTP, TCP, OTHER)
    announced = both_ends(monitors, rich=True)
    body = write_statuses(announced, bytes([UP] * 3), {}, complete=True, expiring={1: 1.8e9})
    assert monitors.match(body, rich=True).expiring == {1: 1.8e9}
    assert body.count(b"Expires") == 1
    for nonsense in (b"-1", b"253402300800", b"9" * 30):
        assert not monitors.match(body.replace(b"1800000000", nonsense), rich=True).expiring


def test_published_names_survive_round_trip() -> None:
    names = (("www.example.org", "192.0.2.1"), ())
    listing = MonitorList((HTTP, TCP), (0, 1), names)
    assert both_ends(WireMonitors(listing), rich=True).monitors == listing
    assert both_ends(wire(HTTP, TCP), rich=True).monitors.names == ()


def test_legacy_statuses_have_exactly_the_form_of_the_go_agent() -> None:
    none = Monitor("none", "10.0.0.3", 1)
    announced = both_ends(wire(HTTP, OTHER, none, TCP), rich=False)
    body = write_statuses(
        announced, bytes([UP, DOWN, UP, UNKNOWN]), decoded({1: "refused"}), changed={1}
    )
    assert body == (
        b'[{"IP":"10.0.0.1","Port":80,"Healthy":true,"Message":"success","DidChange":false},'
        b'{"IP":"10.0.0.2","Port":443,"Healthy":false,"Message":"refused","DidChange":true},'
        b'{"IP":"10.0.0.3","Port":1,"Healthy":true,"Message":"unknown","DidChange":false},'
        b'{"IP":"","Port":0,"Healthy":false,"Message":"","DidChange":false}]'
    )


def test_inconclusive_check_is_distinguished_from_pending_check() -> None:
    """An agent without IPv6 never knows of SIX; its reports are complete all the same."""
    monitors = wire(HTTP, SIX)
    announced = both_ends(monitors, rich=True)
    votes = bytes([UP, UNKNOWN])
    found = monitors.match(write_statuses(announced, votes, {}, complete=True), rich=True)
    assert (found.votes, found.complete) == (votes, True)
    found = monitors.match(write_statuses(announced, votes, {}, complete=False), rich=True)
    assert (found.votes, found.complete) == (votes, False)


def test_reason_for_unknown_is_sent_only_if_receiver_supports_it() -> None:
    monitors = wire(HTTP, SIX, TCP)
    announced = both_ends(monitors, rich=True)
    votes, said = bytes([UP, UNKNOWN, UNKNOWN]), decoded({1: "no route"})
    body = write_statuses(announced, votes, said, complete=True, has_reasons=True)
    found = monitors.match(body, rich=True)
    assert (found.votes, found.reasons, found.complete) == (votes, said, True)
    body = write_statuses(announced, votes, said, complete=False, has_reasons=True)
    assert not monitors.match(body, rich=True).complete
    assert "no route" not in write_statuses(announced, votes, said, complete=True).decode()


def test_the_interval_is_for_legacy_lists_alone() -> None:
    legacy_list = read_monitors(b'["tcp://10.0.0.1:80"]', rich=False, interval_s=5.0)
    assert legacy_list.monitors.monitors[0].interval_s == 5.0
    rich_list = read_monitors(b'[{"id":"a","url":"tcp://10.0.0.1:80"}]', rich=True, interval_s=5.0)
    assert rich_list.monitors.monitors[0].interval_s == 1.0


def test_unsupported_entry_does_not_affect_other_entries() -> None:
    announced = read_monitors(b'["grpc://10.0.0.9:1","tcp://10.0.0.2:443"]', rich=False)
    assert announced.entries == (None, 0)
    (problem,) = announced.problems
    assert problem.startswith(
        "monitor 1 is not checked: invalid endpoint 'grpc://10.0.0.9:1': unknown protocol 'grpc'"
    )
    body = write_statuses(announced, bytes([UP]), {})
    assert json.loads(body)[0] == BLANK
    body = b'[{"id":"a","url":"tcp://10.0.0.2:443","rise":0},{"id":"b","url":"tcp://10.0.0.2:443"}]'
    announced = read_monitors(body, rich=True)
    assert announced.problems == (
        "monitor 1 is not checked: invalid rise 0: must be between 1 and 100",
    )
    assert [entry["id"] for entry in json.loads(write_statuses(announced, bytes([UP]), {}))] == [
        "b"
    ]


@pytest.mark.parametrize(
    ("body", "is_rich", "sentence"),
    [
        (b"<html>", False, "the list of monitor entries: JSON is malformed"),
        (b'["a", 1]', False, "monitor 2: expected str, got int"),
        (b'{"error":"x"}', True, "the list of monitor entries: expected array, got object"),
    ],
)
def test_malformed_monitor_list_is_rejected_entirely(
    body: bytes, is_rich: bool, sentence: str
) -> None:
    with pytest.raises(SourceError) as refused:
        read_monitors(body, rich=is_rich)
    assert str(refused.value).lower().startswith(sentence.lower())


@given(BODIES, st.booleans())
def test_arbitrary_bytes_yield_list_or_printable_error(body: bytes, is_rich: bool) -> None:
    sentence = ""
    try:
        announced = read_monitors(body, rich=is_rich)
        assert announced.entries.count(None) == len(announced.problems)
    except SourceError as error:
        sentence = str(error)
    assert sentence.isprintable()


def test_mass_failure_report_fits_size_limit() -> None:
    monitors = wire(*(Monitor("tcp", f"10.0.{n // 250}.{n % 250}", 80) for n in range(9000)))
    announced = both_ends(monitors, rich=False)
    messages = dict.fromkeys(range(9000), Reason("other", "m" * MESSAGE_LENGTH_MAX))
    body = write_statuses(announced, bytes([DOWN]) * 9000, messages)
    assert len(body) <= STATUSES_BYTES_MAX
    assert monitors.match(body, rich=False).votes == bytes([DOWN]) * 9000
