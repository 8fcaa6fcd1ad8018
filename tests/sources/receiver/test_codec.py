"""The receiver's codec: encoding monitor lists, decoding statuses, and the error messages."""

import json

import pytest
from hypothesis import given, strategies as st

from dnslb.errors import SourceError
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.sanitize_text import MESSAGE_LENGTH_MAX
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from dnslb.sources.receiver.codec import CONTRADICTION_REASON, UNPRINTABLE_REASON, MatchedVotes
from tests.reasons import decode_reasons, reason_texts
from tests.sources.statuses import (
    BODY_STRATEGY,
    EMPTY_STATUS,
    HTTP_MONITOR,
    IPV6_MONITOR,
    OTHER_TCP_MONITOR,
    READY_PATH_MONITOR,
    TCP_MONITOR,
    make_wire_monitors,
    match_legacy,
    match_rich,
    result,
    status,
    wire_checks,
)

# ------------------------------------------------------------------------------------- lists


def test_the_legacy_list_has_one_entry_per_endpoint_in_order() -> None:
    monitors = make_wire_monitors(HTTP_MONITOR, OTHER_TCP_MONITOR, slots=(0, 1, 0))
    assert json.loads(monitors.legacy_body) == [
        "http://10.0.0.1:80",
        "tcp://10.0.0.2:443",
        "http://10.0.0.1:80",
    ]


@pytest.mark.parametrize(
    "monitor",
    [
        IPV6_MONITOR,
        READY_PATH_MONITOR,
        Monitor("http", "10.0.0.1", 80, host_header="www.example.org"),
        Monitor("http", "10.0.0.1", 80, expect=(200, 399)),
    ],
    ids=["IPv6", "path", "host header", "expected codes"],
)
def test_monitors_unsupported_by_legacy_agents_are_omitted_and_listed(monitor: Monitor) -> None:
    monitors = make_wire_monitors(HTTP_MONITOR, monitor, OTHER_TCP_MONITOR)
    assert json.loads(monitors.legacy_body) == ["http://10.0.0.1:80", "tcp://10.0.0.2:443"]
    assert monitors.omitted_urls == (monitor.url,)


def test_default_healthz_path_is_omitted_from_legacy_list() -> None:
    monitors = make_wire_monitors(Monitor("http", "10.0.0.1", 80, path="/healthz"))
    assert monitors.legacy_body == b'["http://10.0.0.1:80"]'
    assert monitors.omitted_urls == ()


def test_rich_list_has_each_monitor_once_with_all_settings() -> None:
    monitor = Monitor(
        "https",
        "2001:db8::1",
        8443,
        path="/ready",
        interval_s=2.5,
        timeout_s=0.5,
        host_header="www.example.org",
        expect=(200, 204),
        rise=3,
        fall=4,
    )
    assert wire_checks(make_wire_monitors(monitor, slots=(0, 0))) == [
        {
            "id": monitor.id,
            "url": "https://[2001:db8::1]:8443/ready",
            "kind": "url",
            "interval_s": 2.5,
            "timeout_s": 0.5,
            "rise": 3,
            "fall": 4,
            "host_header": "www.example.org",
            "expect": [200, 204],
        }
    ]


def test_an_empty_configuration_is_an_empty_list() -> None:
    assert make_wire_monitors().legacy_body == b"[]"
    assert wire_checks(make_wire_monitors()) == []


# -------------------------------------------------------------------------- legacy statuses


def test_report_in_list_order_is_matched_by_position() -> None:
    matched_votes = match_legacy(
        make_wire_monitors(HTTP_MONITOR, OTHER_TCP_MONITOR),
        status(HTTP_MONITOR, True, "success"),
        status(OTHER_TCP_MONITOR, False, "no"),
    )
    assert matched_votes == MatchedVotes(
        bytes([UP, DOWN]), decode_reasons({1: "no"}), True, "position"
    )


def test_position_distinguishes_two_monitors_of_one_address() -> None:
    matched_votes = match_legacy(
        make_wire_monitors(HTTP_MONITOR, TCP_MONITOR),
        status(HTTP_MONITOR, False, "code"),
        status(TCP_MONITOR, True),
    )
    assert matched_votes.votes == bytes([DOWN, UP])
    assert matched_votes.matched_by == "position"


def test_position_means_nothing_to_an_agent_that_did_not_fetch_this_list() -> None:
    monitors = make_wire_monitors(HTTP_MONITOR, TCP_MONITOR, OTHER_TCP_MONITOR)
    statuses = (
        status(HTTP_MONITOR, False),
        status(TCP_MONITOR, True),
        status(OTHER_TCP_MONITOR, False),
    )
    matched_votes = match_legacy(monitors, *statuses, trust_position=False)
    assert matched_votes.votes == bytes([UNKNOWN, UNKNOWN, DOWN])
    assert matched_votes.reasons == {0: CONTRADICTION_REASON, 1: CONTRADICTION_REASON}
    assert matched_votes.is_complete


@pytest.mark.parametrize("is_healthy", [True, False])
def test_without_position_statuses_of_one_address_count_where_they_agree(is_healthy: bool) -> None:
    matched_votes = match_legacy(
        make_wire_monitors(HTTP_MONITOR, TCP_MONITOR, OTHER_TCP_MONITOR),
        status(HTTP_MONITOR, is_healthy),
        status(TCP_MONITOR, is_healthy),
    )
    vote = UP if is_healthy else DOWN
    assert matched_votes == MatchedVotes(bytes([vote, vote, UNKNOWN]), {}, True, "address")


def test_one_misplaced_status_falls_back_to_matching_by_address() -> None:
    matched_votes = match_legacy(
        make_wire_monitors(HTTP_MONITOR, TCP_MONITOR, OTHER_TCP_MONITOR),
        status(HTTP_MONITOR, False),
        status(OTHER_TCP_MONITOR, True),
        status(TCP_MONITOR, True),
    )
    assert matched_votes.votes == bytes([UNKNOWN, UNKNOWN, UP])
    assert matched_votes.matched_by == "address"


def test_a_blank_status_is_no_vote_and_makes_the_report_incomplete() -> None:
    matched_votes = match_legacy(
        make_wire_monitors(HTTP_MONITOR, OTHER_TCP_MONITOR),
        EMPTY_STATUS,
        status(OTHER_TCP_MONITOR, True),
    )
    assert matched_votes == MatchedVotes(bytes([UNKNOWN, UP]), {}, False, "position")


def test_a_blank_status_out_of_place_is_no_vote_either() -> None:
    matched_votes = match_legacy(
        make_wire_monitors(HTTP_MONITOR, OTHER_TCP_MONITOR),
        status(OTHER_TCP_MONITOR, True),
        EMPTY_STATUS,
        EMPTY_STATUS,
    )
    assert matched_votes == MatchedVotes(bytes([UNKNOWN, UP]), {}, False, "address")


def test_blank_status_marked_healthy_is_no_vote() -> None:
    matched_votes = match_legacy(
        make_wire_monitors(HTTP_MONITOR), {**EMPTY_STATUS, "Healthy": True}
    )
    assert matched_votes == MatchedVotes(bytes([UNKNOWN]), {}, False, "position")


def test_monitors_that_the_agents_list_lacked_are_unknown_but_leave_the_report_complete() -> None:
    matched_votes = match_legacy(
        make_wire_monitors(HTTP_MONITOR, OTHER_TCP_MONITOR, IPV6_MONITOR),
        status(HTTP_MONITOR, True),
    )
    reasons = {2: Reason("unsupported")}
    assert matched_votes == MatchedVotes(bytes([UP, UNKNOWN, UNKNOWN]), reasons, True, "address")


def test_statuses_of_what_we_do_not_monitor_are_counted_and_dropped() -> None:
    matched_votes = match_legacy(
        make_wire_monitors(HTTP_MONITOR),
        status(OTHER_TCP_MONITOR, False),
        status(HTTP_MONITOR, True),
    )
    assert matched_votes == MatchedVotes(bytes([UP]), {}, True, "address", unmatched_count=1)


def test_legacy_status_is_never_matched_to_rich_only_monitor() -> None:
    """READY has the ip:port of OTHER, but an old agent never requested its path."""
    monitors = make_wire_monitors(OTHER_TCP_MONITOR, READY_PATH_MONITOR)
    assert match_legacy(monitors, status(OTHER_TCP_MONITOR, False)).votes == bytes([DOWN, UNKNOWN])
    matched_votes = match_legacy(
        monitors, status(OTHER_TCP_MONITOR, True), status(READY_PATH_MONITOR, True)
    )
    assert matched_votes.votes == bytes([UP, UNKNOWN])


def test_a_monitor_in_several_slots_has_one_vote_when_they_agree() -> None:
    monitors = make_wire_monitors(HTTP_MONITOR, OTHER_TCP_MONITOR, slots=(0, 1, 0))
    matched_votes = match_legacy(
        monitors,
        status(HTTP_MONITOR, True),
        status(OTHER_TCP_MONITOR, True),
        status(HTTP_MONITOR, True),
    )
    assert matched_votes == MatchedVotes(bytes([UP, UP]), {}, True, "position")


def test_a_monitor_in_several_slots_is_unknown_when_they_disagree() -> None:
    monitors = make_wire_monitors(HTTP_MONITOR, OTHER_TCP_MONITOR, slots=(0, 1, 0, 0))
    up_status, down_status = status(HTTP_MONITOR, True), status(HTTP_MONITOR, False, "refused")
    for statuses in (
        (up_status, down_status, down_status),
        (down_status, up_status, up_status),
        (up_status, down_status, up_status),
        (down_status, up_status, down_status),
    ):
        status_a, status_b, status_c = statuses
        matched_votes = match_legacy(
            monitors, status_a, status(OTHER_TCP_MONITOR, True), status_b, status_c
        )
        assert matched_votes == MatchedVotes(
            bytes([UNKNOWN, UP]), {0: CONTRADICTION_REASON}, True, "position"
        )


def test_an_empty_report_is_no_vote() -> None:
    assert match_legacy(make_wire_monitors(HTTP_MONITOR)) == MatchedVotes(
        bytes([UNKNOWN]), {}, True, "address"
    )


@pytest.mark.slow
@given(st.data())
def test_position_and_address_agree_wherever_every_address_has_one_monitor(
    data: st.DataObject,
) -> None:
    monitors = [Monitor("tcp", f"10.0.0.{n}", 80) for n in range(1, 6)]
    health_states = data.draw(
        st.lists(st.sampled_from([None, True, False]), min_size=5, max_size=5)
    )
    statuses = [
        EMPTY_STATUS if is_healthy is None else status(monitor, is_healthy)
        for monitor, is_healthy in zip(monitors, health_states, strict=True)
    ]
    matched_votes = match_legacy(make_wire_monitors(*monitors), *statuses)
    shuffled_statuses = data.draw(st.permutations(statuses))
    shuffled_votes = match_legacy(
        make_wire_monitors(*monitors), *shuffled_statuses, trust_position=False
    )
    assert (matched_votes.votes, matched_votes.is_complete) == (
        shuffled_votes.votes,
        shuffled_votes.is_complete,
    )
    assert list(matched_votes.votes) == [
        {None: UNKNOWN, True: UP, False: DOWN}[is_healthy] for is_healthy in health_states
    ]


# ---------------------------------------------------------------------------- rich statuses


def test_rich_statuses_are_matched_by_id_in_any_order() -> None:
    monitors = make_wire_monitors(HTTP_MONITOR, TCP_MONITOR, IPV6_MONITOR)
    statuses = [
        result(IPV6_MONITOR, "down", Reason("other", "refused")),
        result(HTTP_MONITOR, "up"),
        result(TCP_MONITOR, "down"),
    ]
    expected_votes = MatchedVotes(
        bytes([UP, DOWN, DOWN]),
        decode_reasons({2: "refused"}),
        True,
        "id",
        pass_ages_s={},
        error_counts={},
    )
    assert match_rich(monitors, *statuses) == expected_votes
    assert match_rich(monitors, statuses[1], statuses[2], statuses[0]) == expected_votes


def test_rich_statuses_of_removed_monitors_are_ignored() -> None:
    matched_votes = match_rich(
        make_wire_monitors(HTTP_MONITOR),
        result(OTHER_TCP_MONITOR, "down"),
        result(HTTP_MONITOR, "up"),
    )
    assert matched_votes == MatchedVotes(
        bytes([UP]), {}, True, "id", unmatched_count=1, pass_ages_s={}, error_counts={}
    )


def test_status_for_old_monitor_id_does_not_match_changed_monitor() -> None:
    changed_monitor = Monitor("http", "10.0.0.1", 80, timeout_s=2.0)
    assert match_rich(
        make_wire_monitors(changed_monitor), result(HTTP_MONITOR, "down")
    ).votes == bytes([UNKNOWN])


def test_rich_report_says_whether_it_is_complete() -> None:
    monitors = make_wire_monitors(HTTP_MONITOR, OTHER_TCP_MONITOR)
    matched_votes = match_rich(monitors, result(OTHER_TCP_MONITOR, "up"), complete=False)
    assert matched_votes == MatchedVotes(
        bytes([UNKNOWN, UP]), {}, False, "id", pass_ages_s={}, error_counts={}
    )


def test_duplicate_id_is_one_vote_if_consistent_and_otherwise_unknown() -> None:
    up_status, down_status = (
        result(HTTP_MONITOR, "up"),
        result(HTTP_MONITOR, "down"),
    )
    assert match_rich(make_wire_monitors(HTTP_MONITOR), up_status, up_status).votes == bytes([UP])
    assert match_rich(make_wire_monitors(HTTP_MONITOR), up_status, down_status).votes == bytes(
        [UNKNOWN]
    )


# ------------------------------------------------------------------------- messages, limits


@pytest.mark.parametrize(
    ("message", "expected_text"),
    [
        ("connection refused", "connection refused"),
        ("", None),
        ("a\nb\x1b[31mc\u202e", "a b [31mc"),
        ("x" * 5000, "x" * (MESSAGE_LENGTH_MAX - 1) + "…"),
    ],
)
def test_messages_are_bounded_and_printable(message: str, expected_text: str | None) -> None:
    matched_votes = match_legacy(
        make_wire_monitors(HTTP_MONITOR), status(HTTP_MONITOR, False, message)
    )
    assert reason_texts(matched_votes.reasons).get(0) == expected_text


def test_typed_reasons_are_bounded_and_printable_and_keep_their_kind() -> None:
    monitors = [Monitor("tcp", f"10.0.{n // 250}.{n % 250}", 80) for n in range(1000)]
    reason = Reason("external-redirect", " \x1b" + "x" * 300, 302, "https://a\nb")
    results = (result(monitor, "down", reason) for monitor in monitors)
    reasons = match_rich(make_wire_monitors(*monitors), *results).reasons
    assert reasons[0] == Reason("external-redirect", f"  {'x' * 186}…", 302, "https://a b")
    assert reasons[999] == Reason("external-redirect", status=302)


@pytest.mark.parametrize("reason", [["unheard-of"], ["status", "", 2**70], "timed out"])
def test_report_with_an_invalid_reason_is_refused(reason: object) -> None:
    invalid_result = {**result(HTTP_MONITOR, "down"), "reason": reason}
    with pytest.raises(SourceError, match=r"results\[0\]\.reason"):
        match_rich(make_wire_monitors(HTTP_MONITOR), invalid_result)


def test_healthy_status_keeps_no_message() -> None:
    assert (
        match_legacy(
            make_wire_monitors(HTTP_MONITOR), status(HTTP_MONITOR, True, "success")
        ).reasons
        == {}
    )


def test_number_of_sanitized_messages_is_limited() -> None:
    monitors = [Monitor("tcp", f"10.0.{n // 250}.{n % 250}", 80) for n in range(1000)]
    matched_votes = match_legacy(
        make_wire_monitors(*monitors), *(status(monitor, False, "a\tb") for monitor in monitors)
    )
    assert matched_votes.votes == bytes([DOWN]) * 1000
    assert str(matched_votes.reasons[0]) == "a b"
    assert matched_votes.reasons[999] == UNPRINTABLE_REASON


@pytest.mark.parametrize(
    ("body", "message"),
    [
        (b"", "the list of status entries: input data was truncated"),
        (b"null", "the list of status entries: expected array, got null"),
        (b'{"Status":[]}', "the list of status entries: expected array, got object"),
        (b"[1]", "status 1: expected object, got int"),
        (b'[{"IP":"10.0.0.1"}]', "status 1: object missing required field Port"),
        (
            b'[{"IP":"","Port":0,"Healthy":false},{"IP":"","Port":"80","Healthy":true}]',
            "status 2, Port: expected int, got str",
        ),
        (
            b'[{"IP":"","Port":0,"Healthy":"yes"}]',
            "status 1, Healthy: expected bool, got str",
        ),
        (
            b'[{"IP":"","Port":0,"Healthy":true,"x":' + b"[" * 2_000_000,
            "the list of status entries is nested too deep",
        ),
    ],
)
def test_malformed_status_error_names_its_location(body: bytes, message: str) -> None:
    with pytest.raises(SourceError) as exc_info:
        make_wire_monitors(HTTP_MONITOR).match(body, is_rich=False)
    assert str(exc_info.value) == message


def test_invalid_utf8_is_refused() -> None:
    """The message is msgspec's, and differs between its releases."""
    with pytest.raises(SourceError, match="UTF-8"):
        make_wire_monitors(HTTP_MONITOR).match(
            b'[{"IP":"\xff","Port":0,"Healthy":true}]', is_rich=False
        )


def test_rich_statuses_without_ids_are_refused() -> None:
    with pytest.raises(SourceError, match=r"results\[0\]: object missing required field id"):
        match_rich(make_wire_monitors(HTTP_MONITOR), status(HTTP_MONITOR, True))


@pytest.mark.slow
@given(BODY_STRATEGY, st.booleans())
def test_arbitrary_bytes_yield_votes_or_printable_error(body: bytes, is_rich: bool) -> None:
    message = ""
    try:
        assert (
            len(make_wire_monitors(HTTP_MONITOR, TCP_MONITOR).match(body, is_rich=is_rich).votes)
            == 2
        )
    except SourceError as error:
        message = str(error)
    assert message.isprintable()
