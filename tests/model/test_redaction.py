"""A secret is masked in the forms in which servers repeat it, and the rest of the reply stays."""

import pytest

from dnslb.model.redaction import Scrubber, header_secrets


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
