"""The content of an HTTP dump, which contains no secret in any encoding."""

import json
from urllib.parse import quote

import pytest
from hypothesis import given, strategies as st

from dnslb.model.redaction import REDACTED
from dnslb.providers.common.http_dump import BODY_LENGTH_MAX, HttpDumpFormatter

SECRET_STRATEGY = st.text(min_size=6, max_size=20).filter(lambda text: "*" not in text)


def test_dump_shows_request_and_response_with_sensitive_headers_masked() -> None:
    formatter = HttpDumpFormatter(["s3cret!"])
    headers = {"Authorization": "Basic x", "User-Agent": "dnslb/1", "X-New": "what"}
    assert formatter.request("PATCH", "https://h/v1/zone", headers, b'{"a":1}').splitlines() == [
        "> PATCH https://h/v1/zone",
        "> authorization: ***",
        "> user-agent: dnslb/1",
        "> x-new: ***",
        '> {"a":1}',
    ]
    response_dump = formatter.response(200, {"Content-Type": "text/html", "Set-Cookie": "a=b"}, b"")
    assert response_dump.splitlines() == ["< 200", "< content-type: text/html", "< set-cookie: ***"]


def test_bodies_of_private_calls_are_hidden_whole() -> None:
    formatter = HttpDumpFormatter(["s3cret!"], hide_body=True)
    assert formatter.request("POST", "u", {}, b"anything").splitlines()[-1] == "> ***"
    assert formatter.response(200, {}, b"anything").splitlines()[-1] == "< ***"


@pytest.mark.slow
@given(SECRET_STRATEGY, st.text(max_size=10))
def test_echoed_secret_is_redacted_in_every_encoding(secret: str, around: str) -> None:
    formatter = HttpDumpFormatter([secret])
    for encoded_secret in (secret, json.dumps(secret)[1:-1], quote(secret, safe="")):
        body = f"{around}<{encoded_secret}>".encode(errors="replace")
        if encoded_secret.encode(errors="replace").decode() != encoded_secret:
            continue
        dump = formatter.response(500, {"server": encoded_secret, "date": encoded_secret}, body)
        assert f"<{REDACTED}>" in dump


def test_secret_at_truncation_point_is_not_partly_shown() -> None:
    body = b"x" * (BODY_LENGTH_MAX - 3) + b"s3cret-and-long" + b"y" * 100
    dump = HttpDumpFormatter(["s3cret-and-long"]).response(200, {}, body)
    assert "s3c" not in dump
    assert f"({len(body)} bytes in total)" in dump


def test_control_characters_in_body_cannot_forge_dump_lines() -> None:
    dump = HttpDumpFormatter([]).response(200, {}, b"one\n< 200 forged\x1b[31m\xff")
    assert len(dump.splitlines()) == 2
    assert "\x1b" not in dump


def test_an_empty_secret_hides_nothing() -> None:
    assert HttpDumpFormatter([""]).redact("text") == "text"
