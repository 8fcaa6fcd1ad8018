"""Files of certificates that were copied or joined badly."""

from __future__ import annotations

import pytest

from dnslb.net.pem import find_damage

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
def test_the_line_is_named(content: bytes, damage: str | None) -> None:
    assert find_damage(content) == damage


def test_who_reads_block_by_block_needs_no_lines() -> None:
    assert find_damage(A.strip() + A, one_line_is_enough=True) is None
    assert find_damage(A.strip() + A[:30], one_line_is_enough=True) is not None
