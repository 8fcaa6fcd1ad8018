"""A secret is masked in the forms in which servers repeat it, and the rest of the reply stays."""

import html
import json
from itertools import product
from urllib.parse import quote, quote_plus

import pytest

from dnslb.model.redaction import TEXT_LENGTH_MAX, Scrubber, header_secrets
from dnslb.providers.common.http_dump import HttpDumpFormatter

ENCODERS = (
    str,
    quote,
    quote_plus,
    html.escape,
    lambda text: html.escape(text).replace("&quot;", "&#34;").replace("&#x27;", "&#039;"),
    lambda text: "".join(f"&#{ord(char)};" for char in text),
    lambda text: json.dumps(text)[1:-1].replace("/", r"\/").replace("&", r"\u0026"),
    lambda text: ascii(text)[1:-1],
    lambda text: repr(text.encode())[2:-1],
)


@pytest.mark.parametrize(
    ("header", "echo"),
    [
        ("Bearer ab+cd&ef==", "ab+cd&ef=="),
        ("Bearer ab+cd&ef==", r"ab+cd\u0026ef=="),
        ("Bearer ab+cd&ef==", r"ab+cd\u0026ef\u003d\u003d"),
        ("Bearer ab+cd&ef==", r"ab\u002Bcd\u0026ef=="),
        ("Bearer MixedCase4711", "mixedcase4711"),
        ("Basic a2ltOnDDpHNz", r"p\xc3\xa4ss"),
        ("session=0123456789; theme=dark", "0123456789"),
    ],
)
def test_echo_of_a_header_is_masked(header, echo):
    assert Scrubber(header_secrets(header))(f"bad login: {echo}") == "bad login: ***"


@pytest.mark.parametrize("echo", ["/in/Ab12-c3", r"\/in\/ab12-c3", "%2FAb12-c3", "x0123456789"])
def test_any_part_of_a_url_is_masked(echo):
    scrub = Scrubber(urls=["https://example.org/in/Ab12-c3?key=0123456789"])
    assert scrub(f'no route for "{echo}"') == 'no route for "***"'


@pytest.mark.parametrize(
    "secret", ["Zq'c&d\"123", "Zq/a&b+c d==", "ä€😀\n<Zq>", r"Zq%41\n&lt;/\&", "&" + "\\" * 64]
)
def test_secret_is_masked_under_any_two_escapings_and_the_rest_stays(secret):
    scrub = Scrubber([secret])
    for inner, outer in product(ENCODERS, repeat=2):
        echo = outer(inner(secret))
        assert scrub(f"a%20b &lt;{echo}&gt; {echo}") == "a%20b &lt;***&gt; ***", echo


def test_http_dump_masks_a_secret_with_mixed_escapes():
    dump = HttpDumpFormatter(["Zq/a&b'c="]).response(400, {}, rb'"Zq\/a\u0026b&#39;c%3d"')
    assert dump == '< 400\n< "***"'


def test_invalid_escapes_stay():
    text = r"%ff%c0%80 %ed%a0%80 \Uffffffff \ud800 &#9999999; &#1; &unknown; \q % &#" + "9" * 5000
    assert Scrubber(["a/b"])(f"{text} a%2Fb") == f"{text} ***"


def test_escaped_secret_is_dropped_wherever_the_text_was_cut():
    echo = r"Zq\u0026ab%C3%A4cd&#39;efgh"
    for start in range(len(echo)):
        assert Scrubber(["Zq&abäcd'efgh"])(f"{echo[start:]} failed", is_cut=True) == " failed"


def test_huge_reply_is_cut_without_leaving_half_a_secret():
    padding = "." * (TEXT_LENGTH_MAX - 3)
    assert Scrubber(["Zq/abc"])(padding + "Zq%2Fabc " * 100_000) == f"{padding}***"
