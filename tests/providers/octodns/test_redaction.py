"""Secrets are redacted from third-party messages, in any encoding."""

import json
from base64 import b64encode
from html import escape
from urllib.parse import quote, quote_plus

import pytest
from hypothesis import given, strategies as st

from dnslb.model.redaction import REDACTED
from dnslb.providers.octodns.class_loader import SecretScrubber, to_single_line

SECRET = 'gehe/im\'s "wort"\\+ä'


@pytest.mark.parametrize(
    "encoded_secret",
    [
        SECRET,
        repr(SECRET),
        repr({"token": SECRET}),
        json.dumps({"token": SECRET}),
        json.dumps({"token": SECRET}, ensure_ascii=False),
        f"https://x.example/?token={quote_plus(SECRET)}&a=b",
        f"https://x.example/{quote(SECRET)}/zones",
        "gehe%2fim%27s%20%22wort%22%5c%2b%c3%a4",
        quote(json.dumps(SECRET)),
        repr(json.dumps({"token": SECRET})),
        json.dumps(SECRET).replace("/", "\\/"),
        escape(SECRET),
    ],
)
def test_secret_is_hidden_in_every_encoding(encoded_secret: str) -> None:
    scrubbed_text = SecretScrubber([SECRET], {})(f"before {encoded_secret} after")
    assert REDACTED in scrubbed_text
    assert "gehe" not in scrubbed_text
    assert "wort" not in scrubbed_text
    assert scrubbed_text.startswith("before ")
    assert scrubbed_text.endswith(" after")


@pytest.mark.parametrize("user", ["a", "ab", "abc"])
def test_a_secret_is_hidden_in_basic_authorization(user: str) -> None:
    basic_auth = b64encode(f"{user}:geheimes Wort".encode()).decode()
    scrubbed_text = SecretScrubber(["geheimes Wort"], {})(f"Authorization: Basic {basic_auth}")
    visible_parts = scrubbed_text.partition("Basic ")[2].partition(REDACTED)
    assert visible_parts[1] == REDACTED
    assert len(visible_parts[0] + visible_parts[2]) <= 9, "only the user, and a piece of a letter"


def test_numeric_secret_is_hidden() -> None:
    scrub = SecretScrubber([], {"pin": 471147, "timeout": 3600, "on": True})
    assert scrub("pin 471147, timeout 3600, True") == f"pin {REDACTED}, timeout 3600, True"


def test_each_line_of_a_multiline_secret_is_hidden() -> None:
    pem_key = "-----BEGIN KEY-----\nc2VjcmV0c2VjcmV0\nbW9yZXNlY3JldHM=\n-----END KEY-----"
    scrubbed_text = SecretScrubber([pem_key], {})(
        "bad line 2: c2VjcmV0c2VjcmV0, then 'bW9yZXNlY3JldHM='"
    )
    assert scrubbed_text == f"bad line 2: {REDACTED}, then '{REDACTED}'"


def test_settings_are_hidden_unless_their_key_is_known_to_be_public() -> None:
    settings = {
        "host": "ns1.example.org",
        "key_file": "/etc/some.key",
        "secret_access_key": "plainly-written",
        "odd": ["another-one", {"region": "eu-west-1", "password": "and-a-third"}],
        "short": "eu",
        "n": 5,
    }
    scrub = SecretScrubber([], settings)
    public_text = "ns1.example.org /etc/some.key eu-west-1 eu 5"
    assert scrub(public_text) == public_text
    assert scrub("plainly-written another-one and-a-third") == " ".join([REDACTED] * 3)


def test_known_secret_is_hidden_even_if_short_or_under_a_public_key() -> None:
    assert SecretScrubber(["ab"], {"host": "ab"})("x ab y") == f"x {REDACTED} y"


def test_longer_of_two_overlapping_secrets_is_hidden_first() -> None:
    assert SecretScrubber(["word", "password"], {})("the password") == f"the {REDACTED}"


# Letters that stars are not made of, so that what is hidden is not found again in "***".
@pytest.mark.slow
@given(
    secret=st.text(st.characters(exclude_characters="*"), min_size=1, max_size=40),
    words=st.text(max_size=40),
)
def test_no_secret_survives(secret: str, words: str) -> None:
    scrub = SecretScrubber([secret], {})
    pieces = scrub(f"{words}{secret}{words}").split(REDACTED)
    assert len(pieces) > 1
    assert not any(secret in piece for piece in pieces)


@given(cut=st.integers(0, len(SECRET) * 3))
def test_partial_secret_at_start_of_truncated_text_is_hidden(cut: int) -> None:
    scrubbed_text = SecretScrubber([SECRET], {})((SECRET * 3)[cut:], is_cut=True)
    assert scrubbed_text.replace(REDACTED, "") == ""
    assert SecretScrubber([SECRET], {})("words", is_cut=True) == "words"


def test_to_sentence_collapses_text_to_one_line_and_truncates_it() -> None:
    assert to_single_line("a\n\tb\x1b[31m  c", 80) == "a b [31m c"
    assert to_single_line("x" * 100, 10) == "xxxxxxx..."
