"""Request bodies and queries are accepted whole, or rejected with an error that names the key."""

import contextlib
import json

import pytest
from hypothesis import given, strategies as st

from dnslb.api.codec import REQUEST_BYTES_MAX, Malformed
from dnslb.control.request_parsing import (
    TIMEOUT_DEFAULT_S,
    TIMEOUT_S_MAX,
    parse_cluster_command,
    parse_command,
    parse_count_parameter,
    parse_flag_parameter,
)
from dnslb.model.checks.monitor import Monitor
from dnslb.model.operator_commands import COMMAND_KINDS, Command


def parse_command_fields(**fields: object) -> tuple[Command, float]:
    return parse_command(json.dumps(fields).encode(), "kim", 1000.0)


def test_command_with_all_fields_is_parsed() -> None:
    parsed_command, timeout_s = parse_command_fields(
        kind="drain",
        subjects=["192.0.2.1"],
        reason="kernel update",
        lb="www.example.org",
        for_seconds=60,
        insist=True,
        delete=False,
        timeout=5,
    )
    assert parsed_command == Command(
        kind="drain",
        subjects=("192.0.2.1",),
        by="kim",
        reason="kernel update",
        lb="www.example.org",
        expires_wall=1060.0,
        is_confirmed=True,
        for_s=60.0,
        keep_others=True,
    )
    assert timeout_s == 5.0


def test_omitted_fields_use_defaults() -> None:
    parsed_command, timeout_s = parse_command_fields(kind="sync")
    assert parsed_command == Command("sync", (), "kim")
    assert timeout_s == TIMEOUT_DEFAULT_S
    assert parse_command_fields(kind="sync", timeout=1e9)[1] == TIMEOUT_S_MAX


def test_expires_at_is_parsed_as_absolute_time() -> None:
    parsed_command, _ = parse_command_fields(
        kind="pause", reason="r", expires_at="1970-01-01T01:00:00Z"
    )
    assert parsed_command.expires_wall == 3600.0


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({}, "kind: expected one of drain,"),
        ({"kind": "reboot"}, "kind: expected one of drain,"),
        ({"kind": ["drain"]}, "kind: expected one of drain,"),
        ({"kind": "sync", "expires": 1}, "unknown key 'expires'; valid keys: delete,"),
        ({"kind": "drain"}, "subjects: drain takes one endpoint"),
        ({"kind": "drain", "subjects": ["a", "b"]}, "subjects: drain takes one endpoint"),
        ({"kind": "approve", "subjects": []}, "subjects: approve takes the ids of held changes"),
        ({"kind": "approve", "subjects": ["x"] * 101}, "subjects: expected at most 100"),
        ({"kind": "sync", "subjects": "zone"}, "subjects: expected a list of strings"),
        ({"kind": "sync", "subjects": [1]}, "subjects: expected a string"),
        ({"kind": "sync", "reason": "x" * 1001}, "reason: expected a string of at most 1000"),
        ({"kind": "sync", "reason": "a\nb"}, "reason: expected one line without control"),
        ({"kind": "sync", "reason": "a\x1b[2Jb"}, "reason: expected one line without control"),
        ({"kind": "sync", "reason": "\ud800"}, "reason: expected one line without control"),
        ({"kind": "sync", "reason": "a\u202eb"}, "reason: expected one line without control"),
        ({"kind": "sync", "insist": 1}, "insist: expected true or false"),
        ({"kind": "sync", "timeout": 1e11}, "above 0 and below 10000000000"),
        ({"kind": "sync", "timeout": 0}, "timeout: expected a number of seconds above 0"),
        ({"kind": "sync", "timeout": True}, "timeout: expected a number of seconds"),
        ({"kind": "sync", "for_seconds": -1}, "for_seconds: expected a number of seconds above 0"),
        ({"kind": "sync", "for_seconds": "1h"}, "for_seconds: expected a number of seconds"),
        ({"kind": "sync", "expires_at": "tomorrow"}, "RFC 3339"),
        (
            {"kind": "sync", "for_seconds": 1, "expires_at": "2026-01-01T00:00:00Z"},
            "are mutually exclusive",
        ),
    ],
)
def test_invalid_command_error_names_the_key(fields: dict[str, object], message: str) -> None:
    with pytest.raises(Malformed) as exc_info:
        parse_command_fields(**fields)
    assert message in str(exc_info.value)


@pytest.mark.parametrize(
    "reason",
    [
        "👩\u200d🔧 swaps a disk",
        "می\u200cروم",
        "Platten\u00adtausch",
        "🏴\U000e0067\U000e0062\U000e007f",
    ],
)
def test_reason_accepts_any_writing_system(reason: str) -> None:
    assert parse_command_fields(kind="sync", reason=reason)[0].reason == reason


def test_reason_of_invisible_characters_is_treated_as_empty() -> None:
    assert parse_command_fields(kind="sync", reason=" \u200d\u00ad")[0].reason == ""


@pytest.mark.parametrize("body", [b"", b"[]", b"null", b'"sync"', b"{", b"\xff", b"[" * 9999])
def test_body_that_is_not_an_object_is_malformed(body: bytes) -> None:
    for parse in (
        lambda: parse_command(body, "kim", 0.0),
        lambda: parse_cluster_command(body, "kim"),
    ):
        with pytest.raises(Malformed):
            parse()


@pytest.mark.slow
@given(st.binary(max_size=200) | st.text(max_size=200).map(lambda text: json.dumps(text).encode()))
def test_arbitrary_bytes_parse_or_raise_malformed(body: bytes) -> None:
    with contextlib.suppress(Malformed):
        assert parse_command(body, "kim", 0.0)[0].by == "kim"


@pytest.mark.slow
@given(
    st.dictionaries(
        st.sampled_from(("kind", "subjects", "reason", "lb", "expires_at", "timeout", "insist")),
        st.none() | st.booleans() | st.floats() | st.text() | st.lists(st.text()),
    ),
    st.sampled_from(COMMAND_KINDS),
)
def test_arbitrary_json_object_parses_or_raises_malformed(
    fields: dict[str, object], kind: str
) -> None:
    body = json.dumps({**fields, "kind": fields.get("kind", kind)}).encode()
    try:
        parsed_command, timeout_s = parse_command(body, "kim", 0.0)
    except Malformed:
        return
    assert parsed_command.by == "kim"
    assert parsed_command.kind in COMMAND_KINDS
    assert 0 < timeout_s <= TIMEOUT_S_MAX


def test_oversized_body_is_rejected_before_decoding() -> None:
    body = b'{"kind":"sync","reason":"' + b"x" * REQUEST_BYTES_MAX + b'"}'
    with pytest.raises(Malformed, match="too large"):
        parse_command(body, "kim", 0.0)


def test_cluster_command_is_parsed_and_validated() -> None:
    body = b'{"command":"add_voter","arguments":["b","localhost:3650","0"]}'
    parsed_command = parse_cluster_command(body, "kim")
    assert (parsed_command.name, parsed_command.arguments, parsed_command.by) == (
        "add_voter",
        ("b", "localhost:3650", "0"),
        "kim",
    )
    for invalid_body in (b"{}", b'{"command":""}', b'{"command":"leader","args":[]}'):
        with pytest.raises(Malformed):
            parse_cluster_command(invalid_body, "kim")


def test_only_the_data_of_apply_log_may_be_long() -> None:
    long_text = "x" * 64_000

    def encode_body(name: str, text: str) -> bytes:
        return json.dumps({"command": name, "arguments": [text, ""]}).encode()

    assert parse_cluster_command(encode_body("apply_log", long_text), "kim").arguments == (
        long_text,
        "",
    )
    for name, text in (("apply_log", "x" * 70_000), ("remove_server", "x" * 1001)):
        with pytest.raises(Malformed, match="arguments: expected a string of at most"):
            parse_cluster_command(encode_body(name, text), "kim")


def test_query_flags_and_counts_are_parsed_and_validated() -> None:
    assert parse_flag_parameter({"all": "1"}, "all")
    assert not parse_flag_parameter({}, "all")
    assert parse_count_parameter({"after": "17"}, "after") == 17
    assert parse_count_parameter({}, "after") == 0
    for invalid_value in ("yes", "", "2"):
        with pytest.raises(Malformed, match="all: expected 0 or 1"):
            parse_flag_parameter({"all": invalid_value}, "all")
    for invalid_value in ("-1", "x", "", "9" * 30, "٣"):
        with pytest.raises(Malformed, match="after: expected a whole number"):
            parse_count_parameter({"after": invalid_value}, "after")


def test_secret_in_a_typed_url_does_not_enter_the_command() -> None:
    command, _ = parse_command_fields(kind="drain", subjects=["http://192.0.2.1/?token=hunter"])
    assert command.subjects == (Monitor("http", "192.0.2.1", 80, "/?token=hunter").url,)
    assert "hunter" not in repr(command)


@pytest.mark.parametrize(
    ("starts_at", "starts_wall", "expires_wall"),
    [("1970-01-01T01:00:00Z", 3600.0, 3660.0), ("1970-01-01T00:11:40Z", 700.0, 1060.0)],
)
def test_duration_counts_from_the_start_or_from_now_if_that_has_just_passed(
    starts_at: str, starts_wall: float, expires_wall: float
) -> None:
    command, _ = parse_command_fields(
        kind="drain", subjects=["web1"], starts_at=starts_at, for_seconds=60
    )
    assert (command.starts_wall, command.expires_wall) == (starts_wall, expires_wall)


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"starts_at": "1970-01-01T00:11:39Z", "for_seconds": 60}, "is in the past"),
        ({"starts_at": "23:00Z", "for_seconds": 60}, "not an RFC 3339 time"),
        ({"expires_at": "1970-01-01T00:30:00Z"}, "expected a time after starts_at"),
        ({"for_seconds": 60, "wait": True}, "starts_at and wait are mutually exclusive"),
        ({"kind": "force-down", "for_seconds": 60}, "force-down cannot be scheduled"),
    ],
)
def test_invalid_window_is_refused(fields: dict[str, object], error: str) -> None:
    drain = {"kind": "drain", "subjects": ["web1"], "starts_at": "1970-01-01T01:00:00Z"}
    with pytest.raises(Malformed, match=error):
        parse_command_fields(**drain | fields)
