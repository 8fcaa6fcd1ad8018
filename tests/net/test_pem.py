"""Diagnosis of PEM files that were copied or concatenated incorrectly."""

import pytest

from dnslb.net.pem_diagnosis import describe_broken_block

CERTIFICATE_PEM = b"-----BEGIN CERTIFICATE-----\nQQ==\n-----END CERTIFICATE-----\n"
KEY_PEM = b"-----BEGIN PRIVATE KEY-----\r\nQQ==\r\n-----END PRIVATE KEY-----\r\n"


@pytest.mark.parametrize(
    ("content", "expected_error"),
    [
        (CERTIFICATE_PEM + b"a comment\n" + KEY_PEM + CERTIFICATE_PEM, None),
        (b"", None),
        (
            CERTIFICATE_PEM + CERTIFICATE_PEM[:30],
            "line 4: the certificate that begins here has no END line",
        ),
        (
            CERTIFICATE_PEM[:30] + CERTIFICATE_PEM,
            "line 1: the certificate that begins here has no END line",
        ),
        (CERTIFICATE_PEM.strip() + KEY_PEM, "line 3: the private key must begin on a new line"),
    ],
)
def test_corrupt_pem_error_names_the_line(content: bytes, expected_error: str | None) -> None:
    assert describe_broken_block(content) == expected_error


def test_missing_newline_between_blocks_is_accepted_if_allowed() -> None:
    assert (
        describe_broken_block(CERTIFICATE_PEM.strip() + CERTIFICATE_PEM, allow_inline_begin=True)
        is None
    )
    assert (
        describe_broken_block(
            CERTIFICATE_PEM.strip() + CERTIFICATE_PEM[:30], allow_inline_begin=True
        )
        is not None
    )
