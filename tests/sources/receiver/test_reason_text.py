"""The reasons as text, in the Go programs' format and in journals of format 1.

The strings in this file are wire formats. Do not update them when a message is reworded.
"""

from typing import get_args

import pytest

from dnslb.model.checks.check_failure_reason import Reason, ReasonKind
from dnslb.sources.receiver.reason_text import decode_reason, encode_reason

URL = "https://www.example.org:8443/a"
LOGIN_URL = "https://login.example.com"
REASONS_BY_MESSAGE = {
    "Redis primary with run ID ab, never promoted": Reason("primary", "run ID ab, never promoted"),
    "dial tcp 192.0.2.1:80: i/o timeout": Reason("other", "dial tcp 192.0.2.1:80: i/o timeout"),
    "connection refused": Reason("refused"),
    "timed out after 1 s": Reason("timeout", " after 1 s"),
    "status code is `503`": Reason("status", status=503),
    f"status code is `404` at {URL}": Reason("status", f" at {URL}", 404),
    f"status code is `302`: it leads to {LOGIN_URL}, which is not this endpoint": Reason(
        "external-redirect", ", which is not this endpoint", 302, LOGIN_URL
    ),
    f"redirected to {URL}: status code is `403`": Reason("status", status=403, redirected_to=URL),
    f"redirected to {URL}: hung up": Reason("other", "hung up", redirected_to=URL),
    "the answer is not HTTP": Reason("not-http"),
    "the answer does not match the expression": Reason("no-match"),
    "it shows the first page of a new web server": Reason("default-page"),
    "certificate: it is for another host name": Reason("certificate-name"),
    "certificate: it has expired": Reason("certificate-expired"),
    "certificate: it has been revoked": Reason("certificate", "it has been revoked"),
    "exit 1 (warning)": Reason("warning"),
    "connection only: no response in time": Reason("connect-only", "no response in time"),
    "the check's login is refused": Reason("login-refused"),
    'passes despite the error "ERR no"': Reason("service-error", '"ERR no"'),
    "passes with its status": Reason("response"),
    "passes unverified: it is self-signed": Reason("untrusted", "it is self-signed"),
    "passes with a certificate for another host name": Reason("untrusted-name"),
    "does not resolve: a. has no address": Reason("unresolved", "a. has no address"),
    "presumed down": Reason("presumed"),
    "the Redis server is a replica, not a primary": Reason("wrong-role", "replica, not a primary"),
    "not checked: no route": Reason("not-checked", "no route"),
    "the Go healthagent cannot run this check": Reason("unsupported"),
}


def test_every_kind_has_a_pinned_message() -> None:
    assert {reason.kind for reason in REASONS_BY_MESSAGE.values()} == set(get_args(ReasonKind))


@pytest.mark.parametrize(("message", "reason"), REASONS_BY_MESSAGE.items())
def test_messages_keep_their_spelling_in_both_directions(message: str, reason: Reason) -> None:
    assert encode_reason(reason) == message
    assert decode_reason(message) == reason


def test_truncated_message_is_relayed_unchanged() -> None:
    for message in REASONS_BY_MESSAGE:
        for length in range(1, len(message)):
            truncated_message = message[:length].strip()
            assert encode_reason(decode_reason(truncated_message)) == truncated_message


def test_reworded_detail_does_not_become_part_of_the_redirect_target() -> None:
    reason = Reason("external-redirect", "; not followed", 302, LOGIN_URL)
    assert decode_reason(encode_reason(reason)).leads_to == LOGIN_URL


def test_phrase_quoted_in_a_detail_is_not_taken_for_the_kind() -> None:
    reason = Reason("other", "the answer lacks 'status code is `200`'")
    assert decode_reason(encode_reason(reason)) == reason


def test_server_text_is_sent_and_shown_as_one_bounded_line() -> None:
    reason = Reason("status", " a\x1b[2J\n" + "x" * 1000, 500)
    for text in (encode_reason(reason), str(reason)):
        assert text.isprintable()
        assert len(text) == 200
