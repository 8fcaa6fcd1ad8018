"""Decoding of etcd's responses. A key counts as missing only if etcd itself reports that."""

import json
from base64 import b64encode
from typing import Any

import pytest
from hypothesis import given, strategies as st

from dnslb.errors import SourceError
from dnslb.net.http.client import ClientResponse
from dnslb.sources.etcd.codec import (
    CompareFailed,
    EtcdRefused,
    KeyReading,
    KeyVersion,
    is_same_list,
    parse_stored_report,
    parse_v2_reading,
    parse_v3_reading,
    parse_v3_token,
    parse_v3_txn_revision,
    parse_v3_watch_message,
    split_report_timestamp,
    v2_is_supported,
    v3_refusal,
    v3_txn_body,
    v3_watch_body,
)
from tests.sources.etcd.sample_data import REAUTHENTICATION_ERRORS

V2_HEADERS = {"x-etcd-index": "9", "x-etcd-cluster-id": "c"}
V3_HEADER = {"cluster_id": "77", "member_id": "1", "revision": "9", "raft_term": "2"}

# Of etcd's api/v3rpc/rpctypes/error.go.
AUTH_DISABLED_ERROR = "etcdserver: authentication is not enabled"


def v2_response(body: object, status: int = 200, **headers: str) -> ClientResponse:
    return ClientResponse(status, headers or V2_HEADERS, json.dumps(body).encode())


def v3_response(status: int = 200, **body: object) -> ClientResponse:
    return ClientResponse(status, {}, json.dumps(body).encode())


def b64(text: str) -> str:
    return b64encode(text.encode()).decode()


class TestV2:
    def test_v2_value_is_decoded(self) -> None:
        response = v2_response(
            {"action": "get", "node": {"key": "/a", "value": "x", "modifiedIndex": 4}}
        )
        assert parse_v2_reading(response, "a") == KeyReading(KeyVersion("a", b"x", 4), 9, "c")

    def test_v2_missing_key_decodes_as_absent(self) -> None:
        response = v2_response({"errorCode": 100, "message": "Key not found", "index": 9}, 404)
        assert parse_v2_reading(response, "a") == KeyReading(KeyVersion("a", None, 0), 9, "c")

    @pytest.mark.parametrize("action", ["delete", "expire", "compareAndDelete"])
    def test_v2_deleted_or_expired_key_decodes_as_absent(self, action: str) -> None:
        node = {"key": "/a", "modifiedIndex": 5}
        assert parse_v2_reading(
            v2_response({"action": action, "node": node}), "a"
        ).version == KeyVersion("a", None, 5)

    def test_v2_directory_decodes_as_empty_value(self) -> None:
        node = {"key": "/a", "dir": True, "modifiedIndex": 5}
        assert (
            parse_v2_reading(v2_response({"action": "get", "node": node}), "a").version.value == b""
        )

    @pytest.mark.parametrize(
        ("code", "status", "error_type"),
        [
            (101, 412, CompareFailed),
            (105, 412, CompareFailed),
            (110, 401, EtcdRefused),
            (300, 500, EtcdRefused),
            (401, 400, EtcdRefused),
        ],
    )
    def test_v2_error_codes_map_to_exceptions(
        self, code: int, status: int, error_type: type[SourceError]
    ) -> None:
        with pytest.raises(error_type, match="that is why"):
            parse_v2_reading(
                v2_response({"errorCode": code, "message": "that is why"}, status), "a"
            )

    @pytest.mark.parametrize(
        "response",
        [
            v2_response({"errorCode": 100}, 404, server="nginx"),
            v2_response({"errorCode": 100}, 200),
            v2_response({}, 404),
            v2_response({}),
            v2_response(None),
            v2_response({"node": {"value": "x"}}),
            v2_response({"node": {"value": 7, "modifiedIndex": 1}}),
            v2_response({"errorCode": 100}, 404, **{"x-etcd-index": "1e3"}),
            v2_response({"errorCode": 100}, 404, **{"x-etcd-index": "\uff19"}),
            ClientResponse(404, V2_HEADERS, b"404 page not found"),
            ClientResponse(200, V2_HEADERS, b"[" * 100_000),
            ClientResponse(200, V2_HEADERS, b"\xff\xfe"),
            ClientResponse(200, V2_HEADERS, b""),
        ],
    )
    def test_malformed_v2_response_raises_error(self, response: ClientResponse) -> None:
        with pytest.raises(SourceError):
            parse_v2_reading(response, "a")

    def test_v2_support_is_detected_from_response(self) -> None:
        assert v2_is_supported(v2_response({"errorCode": 110}, 401))
        assert not v2_is_supported(
            ClientResponse(404, {"content-type": "text/plain"}, b"404 page not found")
        )
        for status, content_type in (
            (502, "text/html"),
            (200, "text/html"),
            (404, "application/json"),
        ):
            with pytest.raises(SourceError):
                v2_is_supported(ClientResponse(status, {"content-type": content_type}, b""))


class TestV3:
    def test_v3_value_is_decoded(self) -> None:
        kv = {"key": b64("a"), "mod_revision": "4", "value": b64("x"), "version": "1"}
        response = v3_response(header=V3_HEADER, kvs=[kv], count="1")
        assert parse_v3_reading(response, "a") == KeyReading(KeyVersion("a", b"x", 4), 9, "77")

    def test_v3_omitted_value_decodes_as_empty(self) -> None:
        kv = {"key": b64("a"), "mod_revision": "4"}
        assert (
            parse_v3_reading(v3_response(header=V3_HEADER, kvs=[kv], count="1"), "a").version.value
            == b""
        )

    def test_v3_missing_key_decodes_as_absent(self) -> None:
        assert parse_v3_reading(v3_response(header=V3_HEADER), "a") == KeyReading(
            KeyVersion("a", None, 0), 9, "77"
        )

    @pytest.mark.parametrize(
        "response",
        [
            v3_response(),
            v3_response(header={}),
            v3_response(header={"cluster_id": "77"}),
            v3_response(header={"revision": "9"}),
            v3_response(header=V3_HEADER, count="1"),
            v3_response(header=V3_HEADER, kvs=[{"key": b64("b"), "mod_revision": "4"}]),
            v3_response(header=V3_HEADER, kvs=[{"key": b64("a"), "mod_revision": "4"}] * 2),
            v3_response(header=V3_HEADER, kvs=[{"key": "~", "mod_revision": "4"}]),
            v3_response(404, header=V3_HEADER),
            v3_response(
                503, error="etcdserver: no leader", code=14, message="etcdserver: no leader"
            ),
            ClientResponse(404, {}, b"Not Found"),
            ClientResponse(200, {}, b""),
            ClientResponse(200, {}, b"<html>"),
        ],
    )
    def test_malformed_v3_response_raises_error(self, response: ClientResponse) -> None:
        with pytest.raises(SourceError):
            parse_v3_reading(response, "a")

    def test_write_is_conditional_on_replaced_revision(self) -> None:
        for old_version, revision in (
            (KeyVersion("a", b"x", 4), "4"),
            (KeyVersion("a", None, 7), "0"),
        ):
            (compare,) = json.loads(v3_txn_body(old_version, b"y"))["compare"]
            assert compare["mod_revision"] == revision
        assert parse_v3_txn_revision(v3_response(header=V3_HEADER, succeeded=True)) == 9
        with pytest.raises(CompareFailed):
            parse_v3_txn_revision(v3_response(header=V3_HEADER))

    def test_watch_request_creates_one_watch_per_key(self) -> None:
        requests = [
            json.loads(line)["create_request"] for line in v3_watch_body(["a", "b"]).splitlines()
        ]
        assert [request["key"] for request in requests] == [b64("a"), b64("b")]

    def test_watch_put_and_delete_events_are_decoded(self) -> None:
        events = [
            {"kv": {"key": b64("a"), "mod_revision": "8", "value": b64("x")}},
            {"type": "DELETE", "kv": {"key": b64("b"), "mod_revision": "9"}},
        ]
        line = json.dumps({"result": {"header": V3_HEADER, "events": events}}).encode()
        assert parse_v3_watch_message(line).versions() == [
            KeyVersion("a", b"x", 8),
            KeyVersion("b", None, 9),
        ]

    @pytest.mark.parametrize(
        ("line", "error_type"),
        [
            (
                {"result": {"header": V3_HEADER, "canceled": True, "compact_revision": "5"}},
                EtcdRefused,
            ),
            (
                {"result": {"header": V3_HEADER, "canceled": True, "cancel_reason": "no"}},
                EtcdRefused,
            ),
            ({"error": {"grpc_code": 14, "message": "no leader"}}, EtcdRefused),
            ({"result": {}}, SourceError),
            ({}, SourceError),
            ([], SourceError),
        ],
    )
    def test_terminated_watch_raises_error(
        self, line: object, error_type: type[SourceError]
    ) -> None:
        with pytest.raises(error_type):
            parse_v3_watch_message(json.dumps(line).encode())

    @pytest.mark.parametrize("message", REAUTHENTICATION_ERRORS)
    def test_watch_cancelled_for_authentication_is_marked_unauthorized(self, message: str) -> None:
        reason = f"rpc error: code = InvalidArgument desc = {message}"
        watch_message = {"result": {"header": V3_HEADER, "canceled": True, "cancel_reason": reason}}
        with pytest.raises(EtcdRefused, match=message) as exc_info:
            parse_v3_watch_message(json.dumps(watch_message).encode())
        assert exc_info.value.is_unauthorized

    def test_token_invalid_as_header_value_is_rejected(self) -> None:
        assert parse_v3_token(v3_response(token="abc.7")) == "abc.7"
        assert parse_v3_token(v3_response(412, error=AUTH_DISABLED_ERROR, code=9)) == ""
        for token in ("a\r\nX: y", "ä", "x" * 5000):
            with pytest.raises(SourceError):
                parse_v3_token(v3_response(token=token))


JSON_VALUE_STRATEGY = st.recursive(
    st.none() | st.booleans() | st.integers(-5, 500) | st.text(max_size=5),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(
            st.sampled_from(["node", "errorCode", "header", "revision", "kvs", "count", "key"]),
            inner,
            max_size=4,
        )
    ),
    max_leaves=12,
)


@pytest.mark.slow
@given(JSON_VALUE_STRATEGY, st.sampled_from([200, 201, 204, 301, 401, 404, 500, 503]))
def test_only_genuine_etcd_response_decodes_as_missing_key(body: Any, status: int) -> None:
    for decode, headers in (
        (parse_v2_reading, V2_HEADERS),
        (parse_v2_reading, {}),
        (parse_v3_reading, {}),
    ):
        try:
            reading = decode(ClientResponse(status, headers, json.dumps(body).encode()), "a")
        except SourceError:
            continue
        if reading.version.value is None and decode is parse_v2_reading:
            assert headers
            assert status == 404
            assert body["errorCode"] == 100
        elif reading.version.value is None:
            assert status == 200
            assert not body.get("kvs")
            assert body["header"]["revision"]


def test_value_stored_by_healthd_is_decoded() -> None:
    report = parse_stored_report(b'{"Status":[{"IP":"a"}],"Time":1700000000}')
    assert report.statuses_json == b'[{"IP":"a"}]'
    assert report.sent_wall == 1_700_000_000
    assert parse_stored_report(b'{"Status":null,"Time":5,"More":1}').statuses_json == b"[]"
    for value in (b"", b"[]", b'{"Time":5}', b'{"Status":[]}', b'{"Status":[],"Time":"5"}'):
        with pytest.raises(SourceError):
            parse_stored_report(value)
    for time_text in ("0", "-1", "1e12", "null", "true"):
        with pytest.raises(SourceError):
            parse_stored_report(b'{"Status":[],"Time":' + time_text.encode() + b"}")


STATUSES_STRATEGY = st.sampled_from(
    [b"[]", b'[{"IP":"a"}]', b'[{"IP":"]}"},{"IP":"b"}]', b"null", b"{}"]
)
VALUE_SUFFIX_STRATEGY = st.sampled_from(
    [
        *(b',"Time":5}', b',"Time":1700000000}', b',"Time":0}', b',"Time":100000000000}'),
        *(b',"Time":5.5}', b',"Time":5} ', b',"Time":5,"Status":[]}', b',"Time":5}}', b"}", b""),
        *(b' ,"Time":5}', b',"Time":5,"St\\u0061tus":[]}', b',"Time":5,"Time":6}', b',"Time":05}'),
    ]
)


@given(
    STATUSES_STRATEGY,
    VALUE_SUFFIX_STRATEGY,
    st.sampled_from([b'{"Status":', b'{ "Status":', b'{"Time":4,"Status":']),
    VALUE_SUFFIX_STRATEGY,
)
def test_unchanged_value_shortcut_agrees_with_full_parse(
    statuses: bytes, first: bytes, front: bytes, then: bytes
) -> None:
    """The shortcut agrees with a full parse, or returns nothing. Only valid values are cached."""
    value, other_value = front + statuses + first, front + statuses + then
    try:
        report = parse_stored_report(value)
    except SourceError:
        return
    prefix, _ = split_report_timestamp(value)
    other_prefix, sent_wall = split_report_timestamp(other_value)
    if other_prefix == prefix and sent_wall is not None:
        other_report = parse_stored_report(other_value)
        assert (other_report.sent_wall, other_report.statuses_json) == (
            sent_wall,
            report.statuses_json,
        )
    if then == b',"Time":1700000000}':
        assert sent_wall == 1_700_000_000


def test_monitor_lists_are_compared_by_parsed_content() -> None:
    own_list = b'["tcp://192.0.2.1:80","http://192.0.2.2:80"]'
    assert is_same_list(b'[ "tcp://192.0.2.1:80",\n"http:\\/\\/192.0.2.2:80" ]', own_list)
    for other_list in (
        None,
        b"",
        b"[]",
        b"{}",
        b'["http://192.0.2.2:80","tcp://192.0.2.1:80"]',
        b"\xff",
    ):
        assert not is_same_list(other_list, own_list)
    assert not is_same_list(None, b"[]")


@pytest.mark.parametrize(
    ("status", "body", "message"),
    [
        (
            400,
            b"CommonName of client sending a request against gateway will be ignored\nmore",
            "will be ignored",
        ),
        (400, b"Client sent an HTTP request to an HTTPS server.\n", "to an HTTPS server."),
        (502, b"<html>Bad gateway</html>", "502, without an etcd error message"),
        (404, b"404 page not found", "the v3 JSON gateway is not available"),
    ],
)
def test_a_refusal_in_plain_text_is_passed_on(status: int, body: bytes, message: str) -> None:
    refusal = v3_refusal(ClientResponse(status, {}, body))
    assert str(refusal).endswith(message)
    assert refusal.has_common_name is (b"CommonName" in body)


def test_plain_http_to_tls_port_error_includes_server_message() -> None:
    with pytest.raises(SourceError, match="400 Client sent an HTTP request to an HTTPS server"):
        v2_is_supported(
            ClientResponse(400, {}, b"Client sent an HTTP request to an HTTPS server.\n")
        )
