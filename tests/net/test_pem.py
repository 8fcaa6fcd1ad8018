"""Diagnosis of PEM files that were copied or concatenated incorrectly."""

from __future__ import annotations

import pytest

from dnslb.net.pem_diagnosis import find_damage

A = b"-----BEGIN CERTIFICATE-----\nQQ==\n-----END CERTIFICATE-----\n"
KEY = b"-----BEGIN PRIVATE KEY-----\r\nQQ==\r\n-----END PRIVATE KEY-----\r\n"


@pytest.mark.parametrize(
    ("content", "damage"),
    [
        (A + b"a comment\n" + KEY + A, None),
        (b"", None),
        (A + A[:30], "line 4: the certificate that begins here has no END line"),
        (A[:30] + A, "line 1: the certificate that begins here has no END line"),
        (A.strip() + KEY, "line 3: the private key must begin on a new line"),
    ],
)
def test_corrupt_pem_error_names_the_line(content: bytes, damage: str | None) -> None:
    assert find_damage(content) == damage


def test_missing_newline_between_blocks_is_accepted_if_allowed() -> None:
    assert find_damage(A.strip() + A, one_line_is_enough=True) is None
    assert find_damage(A.strip() + A[:30], one_line_is_enough=True) is not None
