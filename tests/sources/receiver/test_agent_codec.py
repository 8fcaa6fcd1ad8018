"""The agent's half of the codec: decoding monitor lists and encoding statuses."""

import json
from dataclasses import replace

import pytest
from hypothesis import given, strategies as st

from dnslb.errors import SourceError
from dnslb.model.balancers.limits import GO_HEALTHD_BODY_BYTES_MAX
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.http_options import HttpOptions, SourcedValue
from dnslb.model.checks.monitor import Monitor
from dnslb.model.sanitize_text import MESSAGE_LENGTH_MAX
from dnslb.model.votes.health import DOWN, PRESUMED_DOWN, UNKNOWN, UP
from dnslb.sources.receiver.codec import (
    FetchedMonitorList,
    WireMonitors,
    encode_statuses,
    parse_monitors,
)
from tests.reasons import decode_reasons, reason_texts
from tests.sources.statuses import (
    BODY_STRATEGY,
    EMPTY_STATUS,
    HTTP_MONITOR,
    IPV6_MONITOR,
    OTHER_TCP_MONITOR,
    TCP_MONITOR,
    make_wire_monitors,
)


def round_trip(monitors: WireMonitors, *, is_rich: bool) -> FetchedMonitorList:
    return parse_monitors(monitors.rich_body if is_rich else monitors.legacy_body, is_rich=is_rich)


@pytest.mark.parametrize("is_rich", [True, False])
def test_monitor_list_and_statuses_survive_round_trip(is_rich: bool) -> None:
    monitors = make_wire_monitors(HTTP_MONITOR, TCP_MONITOR, OTHER_TCP_MONITOR, slots=(0, 1, 0, 2))
    fetched_list = round_trip(monitors, is_rich=is_rich)
    assert fetched_list.monitors.monitors == (HTTP_MONITOR, TCP_MONITOR, OTHER_TCP_MONITOR)
    body = encode_statuses(
        fetched_list,
        bytes([DOWN, UP, UNKNOWN]),
        decode_reasons({0: "refused"}),
        changed_indexes={0},
    )
    matched_votes = monitors.match(body, is_rich=is_rich)
    assert matched_votes.votes == bytes([DOWN, UP, UNKNOWN])
    assert reason_texts(matched_votes.reasons) == {0: "refused"}
    assert not matched_votes.is_complete


def test_rich_monitor_survives_round_trip() -> None:
    monitor = Monitor("https", "2001:db8::1", 443, "/r", 2.0, 0.3, "example.org", (204, 204), 1, 5)
    assert round_trip(make_wire_monitors(monitor), is_rich=True).monitors.monitors == (monitor,)


def test_hold_setting_survives_round_trip_and_default_keeps_digests() -> None:
    """The default adds nothing to the wire format or to digests."""
    default_list = make_wire_monitors(
        Monitor("http", "192.0.2.1", 80), Monitor("tcp", "192.0.2.1", 80)
    )
    assert b"hold" not in default_list.rich_body
    assert [monitor.id for monitor in default_list.monitors.monitors] == [
        "cab12274a25b",
        "0dc9dd364767",
    ]
    assert not any("hold" in monitor.fingerprint() for monitor in default_list.monitors.monitors)
    explicit_list = make_wire_monitors(
        Monitor("http", "192.0.2.1", 80, hold=False), Monitor("tcp", "192.0.2.1", 80, hold=True)
    )
    assert round_trip(explicit_list, is_rich=True).monitors == explicit_list.monitors
    assert not explicit_list.monitors.index_by_id.keys() & default_list.monitors.index_by_id.keys()


def test_http_options_survive_round_trip_and_a_ca_is_sent_once() -> None:
    ca = SourcedValue("ca.pem", "-----BEGIN CERTIFICATE-----")
    token = SourcedValue("env:TOKEN", "1234")
    monitor_a, monitor_b = (
        Monitor(
            "https",
            host,
            443,
            http=HttpOptions("POST", (("Authorization", token),), "regex:ok", ca, "a.example"),
        )
        for host in ("192.0.2.1", "192.0.2.2")
    )
    ranges_monitor = Monitor("http", "192.0.2.3", 80, expect=(200, 299, 401, 401))
    sent_list = make_wire_monitors(HTTP_MONITOR, monitor_a, monitor_b, ranges_monitor)
    fetched_list = round_trip(sent_list, is_rich=True)
    assert fetched_list.problems == ()
    assert fetched_list.ids == tuple(
        monitor.id for monitor in (HTTP_MONITOR, monitor_a, monitor_b, ranges_monitor)
    )
    for received_monitor, sent_monitor in zip(
        fetched_list.monitors.monitors[1:3], (monitor_a, monitor_b), strict=True
    ):
        assert received_monitor.url == sent_monitor.url
        assert received_monitor.http is not None
        assert received_monitor.http.ca == SourcedValue("", ca.value)
        assert received_monitor.http.headers == (("Authorization", SourcedValue("", "1234")),)
        assert received_monitor.http.body == "regex:ok"
    assert fetched_list.monitors.monitors[3] == ranges_monitor
    assert sent_list.rich_body.count(b"BEGIN CERTIFICATE") == 1


def test_certificate_expiry_survives_round_trip() -> None:
    monitors = make_wire_monitors(HTTP_MONITOR, TCP_MONITOR, OTHER_TCP_MONITOR)
    fetched_list = round_trip(monitors, is_rich=True)
    body = encode_statuses(
        fetched_list, bytes([UP] * 3), {}, is_complete=True, expiries_by_index={1: 1.8e9}
    )
    assert monitors.match(body, is_rich=True).cert_expiries == {1: 1.8e9}
    assert body.count(b"expires") == 1
    for bad_expiry in (b"-1", b"253402300800", b"9" * 30):
        assert not monitors.match(
            body.replace(b"1800000000", bad_expiry), is_rich=True
        ).cert_expiries


def test_published_names_survive_round_trip() -> None:
    names = (("www.example.org", "192.0.2.1"), ())
    monitor_list = MonitorList((HTTP_MONITOR, TCP_MONITOR), (0, 1), names)
    assert round_trip(WireMonitors(monitor_list), is_rich=True).monitors == monitor_list
    assert (
        round_trip(make_wire_monitors(HTTP_MONITOR, TCP_MONITOR), is_rich=True).monitors.names == ()
    )


def test_legacy_statuses_have_exactly_the_form_of_the_go_agent() -> None:
    none_monitor = Monitor("none", "10.0.0.3", 1)
    fetched_list = round_trip(
        make_wire_monitors(HTTP_MONITOR, OTHER_TCP_MONITOR, none_monitor, TCP_MONITOR),
        is_rich=False,
    )
    body = encode_statuses(
        fetched_list,
        bytes([UP, DOWN, UP, UNKNOWN]),
        decode_reasons({1: "refused"}),
        changed_indexes={1},
    )
    assert body == (
        b'[{"IP":"10.0.0.1","Port":80,"Healthy":true,"Message":"success","DidChange":false},'
        b'{"IP":"10.0.0.2","Port":443,"Healthy":false,"Message":"refused","DidChange":true},'
        b'{"IP":"10.0.0.3","Port":1,"Healthy":true,"Message":"unknown","DidChange":false},'
        b'{"IP":"","Port":0,"Healthy":false,"Message":"","DidChange":false}]'
    )


def test_inconclusive_check_is_distinguished_from_pending_check() -> None:
    """An agent without IPv6 never knows of SIX; its reports are complete all the same."""
    monitors = make_wire_monitors(HTTP_MONITOR, IPV6_MONITOR)
    fetched_list = round_trip(monitors, is_rich=True)
    votes = bytes([UP, UNKNOWN])
    matched_votes = monitors.match(
        encode_statuses(fetched_list, votes, {}, is_complete=True), is_rich=True
    )
    assert (matched_votes.votes, matched_votes.is_complete) == (votes, True)
    matched_votes = monitors.match(
        encode_statuses(fetched_list, votes, {}, is_complete=False), is_rich=True
    )
    assert (matched_votes.votes, matched_votes.is_complete) == (votes, False)


def test_reason_for_unknown_is_sent_once_the_round_is_complete() -> None:
    monitors = make_wire_monitors(HTTP_MONITOR, IPV6_MONITOR, TCP_MONITOR)
    fetched_list = round_trip(monitors, is_rich=True)
    votes, reasons_by_index = bytes([UP, UNKNOWN, UNKNOWN]), decode_reasons({1: "no route"})
    body = encode_statuses(fetched_list, votes, reasons_by_index, is_complete=True)
    matched_votes = monitors.match(body, is_rich=True)
    assert (matched_votes.votes, matched_votes.reasons, matched_votes.is_complete) == (
        votes,
        reasons_by_index,
        True,
    )
    body = encode_statuses(fetched_list, votes, reasons_by_index, is_complete=False)
    assert not monitors.match(body, is_rich=True).is_complete
    assert b"no route" not in body


def test_presumed_failure_is_a_down_vote_with_that_reason() -> None:
    monitors = make_wire_monitors(HTTP_MONITOR)
    body = encode_statuses(round_trip(monitors, is_rich=True), bytes([DOWN]), {0: PRESUMED_DOWN})
    (sent_result,) = json.loads(body)["results"]
    assert (sent_result["vote"], sent_result["reason"][0]) == ("down", "presumed")
    matched_votes = monitors.match(body, is_rich=True)
    assert (matched_votes.votes, matched_votes.reasons) == (bytes([DOWN]), {0: PRESUMED_DOWN})


def test_checks_that_differ_only_in_their_kind_have_their_own_votes() -> None:
    monitors = make_wire_monitors(TCP_MONITOR, replace(TCP_MONITOR, kind="port"))
    fetched_list = round_trip(monitors, is_rich=True)
    assert fetched_list.monitors == monitors.monitors
    body = encode_statuses(fetched_list, bytes([DOWN, UP]), {})
    assert monitors.match(body, is_rich=True).votes == bytes([DOWN, UP])


@pytest.mark.parametrize(
    "fields",
    [
        {"kind": "sample"},
        {"service": "ftp"},
        {"retries": 3},
        {"http": {"follow": False}},
        {"http": {"ca": 0}},
    ],
)
def test_check_that_the_agent_does_not_fully_understand_is_skipped(fields: dict) -> None:
    check = {"id": "a", "kind": "url", "url": HTTP_MONITOR.url}
    body = json.dumps({"checks": [check | fields, check]}).encode()
    fetched_list = parse_monitors(body, is_rich=True)
    assert (fetched_list.monitor_indexes, len(fetched_list.problems)) == ((None, 0), 1)


def test_the_interval_is_for_legacy_lists_alone() -> None:
    legacy_list = parse_monitors(b'["tcp://10.0.0.1:80"]', is_rich=False, interval_s=5.0)
    assert legacy_list.monitors.monitors[0].interval_s == 5.0
    rich_list = parse_monitors(
        b'{"checks":[{"id":"a","kind":"url","url":"tcp://10.0.0.1:80"}]}',
        is_rich=True,
        interval_s=5.0,
    )
    assert rich_list.monitors.monitors[0].interval_s == 1.0


def test_unsupported_entry_does_not_affect_other_entries() -> None:
    fetched_list = parse_monitors(b'["grpc://10.0.0.9:1","tcp://10.0.0.2:443"]', is_rich=False)
    assert fetched_list.monitor_indexes == (None, 0)
    (problem,) = fetched_list.problems
    assert problem.startswith(
        "monitor 1 is not checked: invalid endpoint 'grpc://10.0.0.9:1': unknown protocol 'grpc'"
    )
    body = encode_statuses(fetched_list, bytes([UP]), {})
    assert json.loads(body)[0] == EMPTY_STATUS
    check = {"id": "b", "kind": "url", "url": "tcp://10.0.0.2:443"}
    body = json.dumps({"checks": [check | {"id": "a", "rise": 0}, check]}).encode()
    fetched_list = parse_monitors(body, is_rich=True)
    assert fetched_list.problems == (
        "monitor 1 is not checked: invalid rise 0: must be between 1 and 100",
    )
    assert [
        entry["id"]
        for entry in json.loads(encode_statuses(fetched_list, bytes([UP]), {}))["results"]
    ] == ["b"]


@pytest.mark.parametrize(
    ("body", "is_rich", "message"),
    [
        (b"<html>", False, "the list of monitor entries: JSON is malformed"),
        (b'["a", 1]', False, "monitor 2: expected str, got int"),
        (b'{"error":"x"}', True, "the list of monitor entries: object missing required field"),
    ],
)
def test_malformed_monitor_list_is_rejected_entirely(
    body: bytes, is_rich: bool, message: str
) -> None:
    with pytest.raises(SourceError) as exc_info:
        parse_monitors(body, is_rich=is_rich)
    assert str(exc_info.value).lower().startswith(message.lower())


@pytest.mark.slow
@given(BODY_STRATEGY, st.booleans())
def test_arbitrary_bytes_yield_list_or_printable_error(body: bytes, is_rich: bool) -> None:
    message = ""
    try:
        fetched_list = parse_monitors(body, is_rich=is_rich)
        assert fetched_list.monitor_indexes.count(None) == len(fetched_list.problems)
    except SourceError as error:
        message = str(error)
    assert message.isprintable()


@pytest.mark.slow
@pytest.mark.parametrize("is_rich", [True, False])
def test_mass_failure_report_fits_size_limit(is_rich: bool) -> None:
    monitors = make_wire_monitors(
        *(Monitor("tcp", f"10.0.{n // 250}.{n % 250}", 80) for n in range(9000))
    )
    fetched_list = round_trip(monitors, is_rich=is_rich)
    reasons_by_index = dict.fromkeys(range(9000), Reason("other", "m" * MESSAGE_LENGTH_MAX))
    body = encode_statuses(fetched_list, bytes([DOWN]) * 9000, reasons_by_index)
    assert len(body) <= GO_HEALTHD_BODY_BYTES_MAX
    assert monitors.match(body, is_rich=is_rich).votes == bytes([DOWN]) * 9000
